//! Locations, country codes and great-circle distances.

use crate::countries;

/// The Earth's mean radius.
const EARTH_RADIUS_KM: f64 = 6_371.0;

/// The known parts of an address's location.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GeoLocation {
    pub country: Option<Country>,
    /// The autonomous system number.
    pub asn: Option<u32>,
    /// The coordinates.
    pub point: Option<GeoPoint>,
}

impl GeoLocation {
    /// The coordinates, or else the centre of the country.
    pub fn likely_point(&self) -> Option<GeoPoint> {
        self.point.or_else(|| countries::centre(self.country?))
    }

    /// Fills missing parts from `other`, except coordinates in a different country.
    pub(crate) fn or(self, other: Self) -> Self {
        let agree = self.country.zip(other.country).is_none_or(|(ours, theirs)| ours == theirs);
        let point = other.point.filter(|_| agree);
        Self {
            country: self.country.or(other.country),
            asn: self.asn.or(other.asn),
            point: self.point.or(point),
        }
    }
}

/// An ISO 3166-1 alpha-2 country code, in upper case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Country([u8; 2]);

impl Country {
    /// Returns `None` unless `code` is two ASCII letters.
    pub fn new(code: &str) -> Option<Self> {
        let letters: [u8; 2] = code.as_bytes().try_into().ok()?;
        letters.iter().all(u8::is_ascii_alphabetic).then(|| Self(letters.map(|one| one.to_ascii_uppercase())))
    }

    /// The two-letter code.
    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.0).unwrap_or_default()
    }
}

/// Coordinates in whole degrees. That is accurate to 80 km, or about a millisecond of round-trip time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GeoPoint {
    latitude: i16,
    longitude: i16,
}

impl GeoPoint {
    /// Rounds degrees north and east. Returns `None` if they are out of range.
    #[expect(clippy::cast_possible_truncation, reason = "rounded, and at most 180")]
    pub fn new(latitude: f64, longitude: f64) -> Option<Self> {
        (latitude.abs() <= 90.0 && longitude.abs() <= 180.0)
            .then(|| Self { latitude: latitude.round() as i16, longitude: longitude.round() as i16 })
    }

    /// Degrees north and east.
    pub fn degrees(self) -> [f64; 2] {
        [self.latitude, self.longitude].map(f64::from)
    }

    /// The great-circle distance in kilometres.
    pub fn km_to(self, other: Self) -> f64 {
        let cos = |degrees: i16| f64::from(degrees).to_radians().cos();
        let across = cos(self.latitude) * cos(other.latitude) * (1.0 - cos(self.longitude - other.longitude));
        EARTH_RADIUS_KM * (cos(self.latitude - other.latitude) - across).clamp(-1.0, 1.0).acos()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_follow_the_great_circle_also_across_the_date_line() {
        let km =
            |a, b, c, d| format!("{:.0}", GeoPoint::new(a, b).unwrap().km_to(GeoPoint::new(c, d).unwrap()));
        assert_eq!([km(0.0, 179.0, 0.0, -179.0), km(45.0, 0.0, 45.0, 180.0)], ["222", "10008"]);
        assert_eq!((GeoPoint::new(f64::NAN, 0.0), GeoPoint::new(91.0, 0.0)), (None, None));
    }
}
