//! A network's database record, in MaxMind's nested layout or ip-location-db's flat layout.

use serde::Deserialize;

use crate::{Country, GeoLocation, GeoPoint};

/// The country, coordinates and autonomous system of one network, in either database layout.
#[derive(Deserialize)]
pub(crate) struct GeoRecord<'a> {
    #[serde(borrow)]
    country: Option<CountryRecord<'a>>,
    #[serde(borrow)]
    registered_country: Option<CountryRecord<'a>>,
    location: Option<CoordinatesRecord>,
    country_code: Option<&'a str>,
    latitude: Option<Degrees>,
    longitude: Option<Degrees>,
    autonomous_system_number: Option<u32>,
}

/// A country object in MaxMind's nested layout.
#[derive(Deserialize)]
struct CountryRecord<'a> {
    iso_code: Option<&'a str>,
}

/// The `location` object in MaxMind's nested layout.
#[derive(Deserialize)]
struct CoordinatesRecord {
    latitude: Option<Degrees>,
    longitude: Option<Degrees>,
}

/// Accepts both float widths, because the reader does not widen `f32` by itself.
#[derive(Deserialize)]
#[serde(untagged)]
enum Degrees {
    Any(f64),
}

impl GeoRecord<'_> {
    pub(crate) fn into_location(self) -> GeoLocation {
        let nested = self.country.or(self.registered_country).and_then(|nation| nation.iso_code);
        let at =
            self.location.unwrap_or(CoordinatesRecord { latitude: self.latitude, longitude: self.longitude });
        // Databases use the country ZZ and the coordinates 0, 0 for unknown.
        let degrees =
            at.latitude.zip(at.longitude).map(|(Degrees::Any(north), Degrees::Any(east))| (north, east));
        let degrees = degrees.filter(|degrees| *degrees != (0.0, 0.0));
        GeoLocation {
            country: nested.or(self.country_code).filter(|code| *code != "ZZ").and_then(Country::new),
            asn: self.autonomous_system_number,
            point: degrees.and_then(|(north, east)| GeoPoint::new(north, east)),
        }
    }
}
