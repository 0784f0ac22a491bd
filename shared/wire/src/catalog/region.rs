//! The configured facts about a region.

use base::RegionName;
use serde::{Deserialize, Serialize};

/// Units of [`Coordinates`] per degree.
const UNITS_PER_DEGREE: f64 = 10_000.0;

/// A region's place on the map. A region needs no such object to serve requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The name in the certificates of its nodes.
    pub name: RegionName,
    pub at: Coordinates,
}

/// A position in ten-thousandths of a degree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinates {
    latitude: i32,
    longitude: i32,
}

impl Coordinates {
    /// Rounds degrees north and east. Returns `None` if they are out of range.
    #[expect(clippy::cast_possible_truncation, reason = "rounded, and at most 1,800,000")]
    pub fn new(latitude: f64, longitude: f64) -> Option<Self> {
        let units = |degrees: f64| (degrees * UNITS_PER_DEGREE).round() as i32;
        (latitude.abs() <= 90.0 && longitude.abs() <= 180.0)
            .then(|| Self { latitude: units(latitude), longitude: units(longitude) })
    }

    /// Degrees north and east.
    pub fn degrees(self) -> [f64; 2] {
        [self.latitude, self.longitude].map(|units| f64::from(units) / UNITS_PER_DEGREE)
    }
}
