//! Site IDs, and sets of sites as one 64-bit word, so that a hard filter is one instruction.

use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

/// The ID of a region or a provider, below [`Site::COUNT`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Site(u8);

impl Site {
    /// Maximum number of sites in a mesh: the bits of [`SiteSet`].
    pub const COUNT: usize = 64;

    /// The site with this index, if it is in range.
    pub fn new(index: usize) -> Option<Self> {
        u8::try_from(index).ok().filter(|_| index < Self::COUNT).map(Self)
    }

    /// The site's index.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl TryFrom<u8> for Site {
    type Error = &'static str;

    fn try_from(index: u8) -> Result<Self, Self::Error> {
        Self::new(index.into()).ok_or("a site ID must be below 64")
    }
}

/// A set of sites: bit `n` stands for site `n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiteSet(pub u64);

impl SiteSet {
    /// No site.
    pub const NONE: Self = Self(0);
    /// Every site.
    pub const ALL: Self = Self(u64::MAX);

    /// The set that contains only `site`.
    pub const fn only(site: Site) -> Self {
        Self(1 << site.0)
    }

    /// Whether the set contains `site`.
    pub const fn contains(self, site: Site) -> bool {
        self.0 & Self::only(site).0 != 0
    }

    /// Adds `site`.
    pub const fn insert(&mut self, site: Site) {
        self.0 |= Self::only(site).0;
    }

    /// The number of sites.
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set is empty.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The sites in ascending order.
    #[inline]
    pub fn iter(mut self) -> impl Iterator<Item = Site> + Clone {
        std::iter::from_fn(move || {
            let site = Site::new(self.0.trailing_zeros() as usize)?;
            self.0 &= self.0 - 1;
            Some(site)
        })
    }
}

impl FromIterator<Site> for SiteSet {
    fn from_iter<I: IntoIterator<Item = Site>>(sites: I) -> Self {
        sites.into_iter().map(Self::only).fold(Self::NONE, BitOr::bitor)
    }
}

impl BitAnd for SiteSet {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for SiteSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for SiteSet {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}
