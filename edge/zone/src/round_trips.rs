//! The round trip to expect from a place to each region, in milliseconds.
//!
//! What was measured from its country and network counts, else from its country. Without either, distance decides,
//! corrected by how far off distance is for measured places nearby: cables take the same detours for neighbours.

use std::collections::BTreeSet;

use geo::{Country, GeoLocation, GeoPoint};
use settings::{FieldReader, SettingError, SettingValue, text, whole};

use crate::config::{self, DnsRegion};

/// A line through the round trips between 69 regions of three clouds.
const BASE_MS: f64 = 25.0;
const MS_PER_KM: f64 = 0.0154;

/// At this distance a measured place weighs a quarter of one next door.
const NEARBY_KM: f64 = 1_000.0;

/// How many times more one of the same network weighs.
const SAME_NETWORK_WEIGHT: f64 = 16.0;

/// The weight of no correction: that of a measured place 3,000 km away.
const PRIOR_WEIGHT: f64 = 0.01;

/// Measured places at most; a chart weighs each for each place.
const MAX_MEASUREMENTS: usize = 2_048;

/// Where the regions are, and what was measured on the way to them.
#[derive(Debug)]
pub struct RttModel {
    regions: Vec<GeoPoint>,
    measured: Vec<MeasuredLocation>,
    networks: BTreeSet<u32>,
}

#[derive(Debug)]
struct MeasuredLocation {
    country: Country,
    asn: Option<u32>,
    point: GeoPoint,
    /// By region.
    trips: Vec<Option<MeasuredRtt>>,
}

#[derive(Clone, Copy, Debug)]
struct MeasuredRtt {
    ms: f64,
    /// What distance does not explain of it.
    detour_ms: f64,
}

impl RttModel {
    /// Reads the text of a file of measurements, which may be empty; `file` is its name for messages.
    ///
    /// # Errors
    /// Every fault, with its place.
    pub fn parse(file: &str, contents: &str, regions: &[DnsRegion]) -> Result<Self, Vec<SettingError>> {
        let measured = config::parse(file, contents, |fields| {
            let all = fields.mappings("from", |fields| measured(fields, regions))?;
            config::count(fields, "from", all, 0..=MAX_MEASUREMENTS)
        })?;
        let networks = measured.iter().filter_map(|one| one.asn).collect();
        Ok(Self { regions: regions.iter().map(|region| region.point).collect(), measured, networks })
    }

    /// To each region, in the configuration's order; `None` for a place that is nowhere.
    #[must_use]
    pub fn expected_ms(&self, place: &GeoLocation) -> Option<Vec<f64>> {
        let point = place.likely_point()?;
        let weighed: Vec<_> = self.measured.iter().map(|one| (one, one.weight(point, place.asn))).collect();
        let mut own: Vec<_> = weighed.iter().filter(|(one, _)| one.applies_to(place)).collect();
        own.sort_by(|(a, of_a), (b, of_b)| b.asn.cmp(&a.asn).then(of_b.total_cmp(of_a)));
        let expected = |(region, at): (usize, &GeoPoint)| match own.iter().find_map(|(one, _)| one.to(region))
        {
            Some(trip) => trip.ms,
            None => by_distance(point, *at) + detour(&weighed, region),
        };
        Some(self.regions.iter().enumerate().map(expected).collect())
    }

    pub(crate) const fn regions(&self) -> usize {
        self.regions.len()
    }

    /// A place without what makes no difference to its round trips.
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

fn by_distance(from: GeoPoint, to: GeoPoint) -> f64 {
    BASE_MS + MS_PER_KM * from.km_to(to)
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
        fields
            .invalid("country", "is no country known here; correct it, or add `at = [latitude, longitude]`");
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
        fields.invalid("ms", format!("{name:?} is none of `dns.regions`; correct or remove it"));
    }
    Some(MeasuredLocation { country: country?, asn: asn?, point, trips })
}

fn country(value: &SettingValue) -> Result<Country, String> {
    Country::new(&text(value)?).ok_or_else(|| "must be a country's two letters, such as \"SE\"".to_owned())
}

fn millis(value: &SettingValue) -> Result<f64, String> {
    let ms = config::decimal(value).filter(|ms| (0.0..=10_000.0).contains(ms));
    ms.ok_or_else(|| "must be milliseconds from 0 to 10000".to_owned())
}
