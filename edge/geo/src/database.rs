//! Maps address blocks to locations, from one GeoIP database or several layered ones.
//!
//! If a database subdivides a block, the widest network in it wins, and the first of equally wide ones. Private
//! addresses never have a location, although some databases assign them a registry's country.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv6Addr};

use maxminddb::{MaxMindDbError, Reader, WithinOptions};

use crate::record::GeoRecord;
use crate::{AddressBlock, BlockRanges, GeoLocation};

/// Maximum networks visited: several times the count in the largest city databases.
const MAX_NETWORKS: u64 = 256 << 20;

/// A tree has one more network than nodes. Shared branches, such as the IPv4 one, multiply that a few times.
const NETWORKS_PER_NODE: u64 = 16;

/// A GeoIP database is unusable.
#[derive(Debug, thiserror::Error)]
pub enum GeoDatabaseError {
    /// The file is damaged or has another format.
    #[error("it is not a valid MaxMind DB file")]
    Malformed(#[from] MaxMindDbError),
    /// Traversing the file would take unreasonably long.
    #[error("it has more networks than a valid file of its size")]
    TooManyNetworks,
    /// The file has no location data.
    #[error("it has no country, coordinates or autonomous system for any network")]
    Empty,
}

/// An in-memory map from IP addresses to locations. The default is empty.
#[derive(Clone, Debug)]
pub struct GeoDatabase {
    ranges: BlockRanges,
    /// Indexed by the values of `ranges`. Index 0 is the unknown location.
    locations: Vec<GeoLocation>,
}

impl GeoDatabase {
    /// Reads every network and record of a MaxMind DB file. This takes seconds for a large one.
    ///
    /// # Errors
    /// [`GeoDatabaseError`] if any part is unreadable.
    pub fn read(file: &[u8]) -> Result<Self, GeoDatabaseError> {
        let reader = Reader::from_source(file)?;
        let mut remaining = MAX_NETWORKS.min(u64::from(reader.metadata().node_count) * NETWORKS_PER_NODE);
        let mut ranges = BlockRanges::default();
        let mut places = LocationInterner::new();
        let mut records = BTreeMap::new();
        let mut last = None;
        // Visit every network, because the reader's own skipping is unbounded.
        let everything = WithinOptions::default().include_networks_without_data().include_aliased_networks();
        for found in reader.networks(everything)? {
            remaining = remaining.checked_sub(1).ok_or(GeoDatabaseError::TooManyNetworks)?;
            let found = found?;
            let network = found.network()?;
            let Some(offset) = found.offset().filter(|_| !is_alias(network.ip())) else { continue };
            let number = match records.entry(offset) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => *new
                    .insert(places.intern(found.decode()?.map(GeoRecord::into_location).unwrap_or_default())),
            };
            let block = AddressBlock::of(network.ip());
            let bits = network.prefix();
            if number != 0 && last.is_none_or(|(before, widest)| block > before || bits < widest) {
                last = Some((block, bits));
                ranges.append(block, bits, number);
            }
        }
        let ranges =
            ranges.zip(&private_ranges(), |number, is_private| if is_private == 0 { number } else { 0 });
        last.map(|_| Self { ranges, locations: places.all }).ok_or(GeoDatabaseError::Empty)
    }

    /// Returns a database that fills this one's gaps from `other`.
    pub fn with_fallback(&self, other: &Self) -> Self {
        let mut places = LocationInterner::new();
        let join = |ours, theirs| places.intern(self.location_by_id(ours).or(other.location_by_id(theirs)));
        Self { ranges: self.ranges.zip(&other.ranges, join), locations: places.all }
    }

    /// Looks up an address.
    pub fn locate(&self, address: IpAddr) -> GeoLocation {
        self.location_by_id(self.ranges.find(AddressBlock::of(address.to_canonical())).0)
    }

    /// Maps every block to a class, calling `class` once per distinct location. Unknown blocks get class 0.
    pub fn classify(&self, class: impl FnMut(&GeoLocation) -> u32) -> BlockRanges {
        let classes: Vec<u32> = [0].into_iter().chain(self.locations.iter().skip(1).map(class)).collect();
        self.ranges.map(|number| classes.get(number as usize).copied().unwrap_or(0))
    }

    fn location_by_id(&self, number: u32) -> GeoLocation {
        self.locations.get(number as usize).copied().unwrap_or_default()
    }
}

impl Default for GeoDatabase {
    fn default() -> Self {
        Self { ranges: BlockRanges::default(), locations: LocationInterner::new().all }
    }
}

/// Maps private, shared, local, multicast and reserved addresses (RFC 6890) to 1.
fn private_ranges() -> BlockRanges {
    let v4 = [
        (0, 0, 8),
        (10, 0, 8),
        (100, 64, 10),
        (127, 0, 8),
        (169, 254, 16),
        (172, 16, 12),
        (192, 168, 16),
        (224, 0, 3),
    ];
    let v4 = v4.map(|(first, second, bits)| (IpAddr::from([first, second, 0, 0]), bits));
    let v6 = [(0, 8), (0xfc, 6)].map(|(first, bits)| (Ipv6Addr::from_bits(first << 120).into(), bits));
    let mut runs = BlockRanges::default();
    v4.into_iter().chain(v6).for_each(|(address, bits)| runs.append(AddressBlock::of(address), bits, 1));
    runs
}

/// Whether the address is in a range where databases alias all of IPv4: IPv4-mapped, Teredo or 6to4.
fn is_alias(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if matches!(address.segments(), [0, 0, 0, 0, 0, 0xffff, ..] | [0x2001, 0, ..] | [0x2002, ..]))
}

/// Assigns consecutive ids to distinct locations.
struct LocationInterner {
    all: Vec<GeoLocation>,
    numbers: BTreeMap<GeoLocation, u32>,
}

impl LocationInterner {
    fn new() -> Self {
        Self { all: vec![GeoLocation::default()], numbers: [(GeoLocation::default(), 0)].into() }
    }

    fn intern(&mut self, place: GeoLocation) -> u32 {
        *self.numbers.entry(place).or_insert_with(|| {
            self.all.push(place);
            u32::try_from(self.all.len() - 1).unwrap_or(0)
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{self, asn, city, country, database, flat_city};
    use crate::{Country, GeoPoint};

    #[test]
    fn both_layouts_and_both_families_are_read() {
        let atlas = GeoDatabase::read(&mixed()).unwrap();
        let london = GeoLocation { country: Country::new("GB"), asn: None, point: GeoPoint::new(51.4, -0.1) };
        for address in ["11.0.0.0", "11.255.255.255", "::ffff:11.1.1.1", "2a00:1::9"] {
            assert_eq!(at(&atlas, address), london, "{address}");
        }
        assert_eq!([at(&atlas, "12.0.0.0"), at(&atlas, "2a00:2::")], [GeoLocation::default(); 2]);
        assert_eq!(at(&atlas, "13.0.0.1").likely_point(), GeoPoint::new(36.0, 138.0));
    }

    #[test]
    fn a_divided_block_goes_to_its_widest_network() {
        let parts = [("11.0.0.0/28", "SE"), ("11.0.0.64/26", "GB"), ("11.0.0.128/27", "FR")];
        let atlas = GeoDatabase::read(&database(&parts.map(|(net, code)| (net, country(code))))).unwrap();
        assert_eq!(at(&atlas, "11.0.0.1").country, Country::new("GB"));
    }

    #[test]
    fn private_addresses_are_nowhere_whatever_a_database_says() {
        let atlas =
            GeoDatabase::read(&database(&["192.0.0.0/8", "f000::/4"].map(|net| (net, country("AU")))))
                .unwrap();
        let known =
            ["192.168.1.1", "fd00::1", "192.169.0.0"].map(|address| at(&atlas, address).country.is_some());
        assert_eq!(known, [false, false, true]);
    }

    #[test]
    fn a_later_database_fills_what_an_earlier_one_lacks() {
        let first = database(&[("11.1.0.0/16", asn(64_500)), ("11.2.0.0/16", country("JP"))]);
        let atlas = GeoDatabase::read(&first).unwrap().with_fallback(&GeoDatabase::read(&mixed()).unwrap());
        assert_eq!(at(&atlas, "11.1.0.0"), GeoLocation { asn: Some(64_500), ..at(&atlas, "11.3.0.0") });
        assert_eq!(
            at(&atlas, "11.2.0.0"),
            GeoLocation { country: Country::new("JP"), ..GeoLocation::default() }
        );
    }

    #[test]
    fn a_file_that_is_cut_short_endless_or_without_places_is_refused() {
        let whole = mixed();
        assert!((0..whole.len()).all(|len| GeoDatabase::read(&whole[..len]).is_err()));
        let doubling: Vec<_> = (1..=90).map(|next| [next; 2]).collect();
        assert!(matches!(
            GeoDatabase::read(&testing::file(&doubling, &[])),
            Err(GeoDatabaseError::TooManyNetworks)
        ));
        assert!(matches!(
            GeoDatabase::read(&database(&[("11.0.0.0/8", country("ZZ"))])),
            Err(GeoDatabaseError::Empty)
        ));
    }

    proptest! {
        #[test]
        fn damage_never_panics(damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
            let mut file = mixed();
            damage.into_iter().for_each(|(at, byte)| *at.get_mut(&mut file) = byte);
            drop(GeoDatabase::read(&file));
        }
    }

    fn mixed() -> Vec<u8> {
        database(&[
            ("11.0.0.0/8", city("GB", 51.4, -0.1)),
            ("13.0.0.0/8", country("JP")),
            ("2a00:1::/32", flat_city("GB", 51.4, -0.1)),
        ])
    }

    fn at(atlas: &GeoDatabase, address: &str) -> GeoLocation {
        atlas.locate(address.parse().unwrap())
    }
}
