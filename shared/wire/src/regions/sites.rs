//! Regions and providers by number, and sets of them in one word, so that a hard filter is one instruction.

use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};

/// The number of a region or a provider, below [`Site::COUNT`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Site(u8);

impl Site {
    /// How many a mesh may have: the bits of [`SiteSet`].
    pub const COUNT: usize = 64;

    /// The site of this number, if there can be one.
    #[must_use]
    pub fn new(index: usize) -> Option<Self> {
        u8::try_from(index).ok().filter(|_| index < Self::COUNT).map(Self)
    }

    /// Its number.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl TryFrom<u8> for Site {
    type Error = &'static str;

    fn try_from(index: u8) -> Result<Self, Self::Error> {
        Self::new(index.into()).ok_or("a site's number is below 64")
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

    /// One site alone.
    #[must_use]
    pub const fn only(site: Site) -> Self {
        Self(1 << site.0)
    }

    /// Whether `site` is one of them.
    #[must_use]
    pub const fn contains(self, site: Site) -> bool {
        self.0 & Self::only(site).0 != 0
    }

    /// Adds `site`.
    pub const fn insert(&mut self, site: Site) {
        self.0 |= Self::only(site).0;
    }

    /// How many they are.
    #[must_use]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether there is none.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Each of them, by rising number.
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
