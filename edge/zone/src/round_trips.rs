//! Estimates the round-trip time from a location to each region, in milliseconds.
//!
//! A measurement from the same country and network is preferred, then one from the same country. Otherwise the estimate
//! is based on distance, corrected by the error of that model at measured locations nearby, because neighbours share
//! the same cable routes.

use std::collections::BTreeSet;

use geo::{Country, GeoLocation, GeoPoint};
use settings::{FieldReader, SettingError, SettingValue, text, whole};

use crate::config::{self, DnsRegion};

/// A linear fit of round-trip time to distance between 69 regions of three clouds.
const BASE_MS: f64 = 25.0;
const MS_PER_KM: f64 = 0.0154;

/// The round trip to a region without a position: longer than any by distance.
const UNKNOWN_MS: f64 = 1_000.0;

/// At this distance, a measured location has a quarter of the weight of an adjacent one.
const NEARBY_KM: f64 = 1_000.0;

/// Weight multiplier for a measurement from the same network.
const SAME_NETWORK_WEIGHT: f64 = 16.0;

/// The weight of the prior (no correction): that of a measurement 3,000 km away.
const PRIOR_WEIGHT: f64 = 0.01;

/// Maximum number of measured locations. Building the proximity map weighs each of them for every location.
const MAX_MEASUREMENTS: usize = 2_048;

/// The positions of the regions, and the round-trip times measured to them.
#[derive(Debug)]
pub struct RttModel {
    regions: Vec<Option<GeoPoint>>,
    /// The index of the region that gets the clients without a location.
    home: Option<usize>,
    measured: Vec<MeasuredLocation>,
    networks: BTreeSet<u32>,
}

/// A client location with measured round-trip times to some of the regions.
#[derive(Debug)]
struct MeasuredLocation {
    country: Country,
    asn: Option<u32>,
    point: GeoPoint,
    /// Indexed by region.
    trips: Vec<Option<MeasuredRtt>>,
}

/// The round-trip time from one location to one region, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct MeasuredRtt {
    ms: f64,
    /// The part that distance does not explain.
    detour_ms: f64,
}

impl RttModel {
    /// Parses a file of measurements, which may be empty. `file` is the name used in error messages.
    ///
    /// # Errors
    /// Every error, with its position.
    pub fn parse(file: &str, contents: &str, regions: &[DnsRegion]) -> Result<Self, Vec<SettingError>> {
        let measured = settings::read_toml(file, contents, |fields| {
            let all = fields.mappings("from", |fields| measured(fields, regions))?;
            config::count(fields, "from", all, 0..=MAX_MEASUREMENTS)
        })?;
        let networks = measured.iter().filter_map(|one| one.asn).collect();
        Ok(Self {
            regions: regions.iter().map(|region| region.point).collect(),
            home: None,
            measured,
            networks,
        })
    }

    /// Assumes that clients without a location are in the region with the index `home`. Resolvers prefer the name server
    /// that responds soonest, so a name server's own region is the best guess.
    #[must_use]
    pub fn with_home(self, home: Option<usize>) -> Self {
        Self { home, ..self }
    }

    /// The expected round trip to each region, in configuration order; `None` for an unknown location.
    pub fn expected_ms(&self, place: &GeoLocation) -> Option<Vec<f64>> {
        let point = place.likely_point().filter(|_point| self.regions.iter().any(Option::is_some))?;
        let weighed: Vec<_> = self.measured.iter().map(|one| (one, one.weight(point, place.asn))).collect();
        let mut own: Vec<_> = weighed.iter().filter(|(one, _)| one.applies_to(place)).collect();
        own.sort_by(|(a, of_a), (b, of_b)| b.asn.cmp(&a.asn).then(of_b.total_cmp(of_a)));
        let expected =
            |(region, at): (usize, &Option<GeoPoint>)| match own.iter().find_map(|(one, _)| one.to(region)) {
                Some(trip) => trip.ms,
                None => by_distance(point, *at) + detour(&weighed, region),
            };
        Some(self.regions.iter().enumerate().map(expected).collect())
    }

    /// The round trips of a client without a location. Without a home, all regions are equally near.
    pub(crate) fn fallback_ms(&self) -> Vec<f64> {
        let origin = self.home.and_then(|home| *self.regions.get(home)?);
        let expected = |(region, at): (usize, &Option<GeoPoint>)| match origin {
            _ if self.home == Some(region) => 0.0,
            Some(origin) => by_distance(origin, *at),
            None => UNKNOWN_MS,
        };
        self.regions.iter().enumerate().map(expected).collect()
    }

    /// Drops the parts of a location that do not affect its round trips.
    pub(crate) fn normalize(&self, place: &GeoLocation) -> GeoLocation {
        GeoLocation { asn: place.asn.filter(|asn| self.networks.contains(asn)), ..*place }
    }
}

impl MeasuredLocation {
    fn to(&self, region: usize) -> Option<MeasuredRtt> {
        *self.trips.get(region)?
    }

    fn applies_to(&self, place: &GeoLocation) -> bool {
        Some(self.country) == place.country && (self.asn.is_none() || self.asn == place.asn)
    }

    fn weight(&self, point: GeoPoint, asn: Option<u32>) -> f64 {
        let factor = if asn.is_some() && self.asn == asn { SAME_NETWORK_WEIGHT } else { 1.0 };
        factor / (1.0 + (self.point.km_to(point) / NEARBY_KM).powi(2)).powi(2)
    }
}

fn by_distance(from: GeoPoint, to: Option<GeoPoint>) -> f64 {
    to.map_or(UNKNOWN_MS, |to| BASE_MS + MS_PER_KM * from.km_to(to))
}

fn detour(weighed: &[(&MeasuredLocation, f64)], region: usize) -> f64 {
    let known = weighed.iter().filter_map(|(one, weight)| Some((one.to(region)?.detour_ms, weight)));
    let (sum, weights) =
        known.fold((0.0, PRIOR_WEIGHT), |(sum, all), (ms, weight)| (sum + ms * weight, all + weight));
    sum / weights
}

fn measured(fields: &mut FieldReader<'_, '_>, regions: &[DnsRegion]) -> Option<MeasuredLocation> {
    let country = fields.required("country", country);
    let asn = fields.optional("asn", whole);
    let point = fields.optional("at", config::point);
    let mut times = fields.entries("ms", text, millis)?;
    let Some(point) = (GeoLocation { country: Some(country?), asn: None, point: point? }).likely_point()
    else {
        fields.invalid("country", "is not a known country; correct it, or add `at = [latitude, longitude]`");
        return None;
    };
    if times.is_empty() {
        fields.missing("ms", "is required; add round trips by region, such as { eu = 21.5 }");
    }
    let trip = |region: &DnsRegion| {
        times
            .remove(region.name.as_str())
            .map(|ms| MeasuredRtt { ms, detour_ms: ms - by_distance(point, region.point) })
    };
    let trips = regions.iter().map(trip).collect();
    for name in times.keys() {
        fields.invalid("ms", format!("{name:?} is not in `dns.regions`; correct or remove it"));
    }
    Some(MeasuredLocation { country: country?, asn: asn?, point, trips })
}

fn country(value: &SettingValue) -> Result<Country, String> {
    Country::new(&text(value)?).ok_or_else(|| "must be a two-letter country code, such as \"SE\"".to_owned())
}

fn millis(value: &SettingValue) -> Result<f64, String> {
    let ms = config::decimal(value).filter(|ms| (0.0..=10_000.0).contains(ms));
    ms.ok_or_else(|| "must be milliseconds from 0 to 10000".to_owned())
}
