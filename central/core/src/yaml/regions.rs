//! Parsing and export of regions.

use base::Only;
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, ValueKind, number, word};
use wire::catalog::{CatalogObject, Coordinates, Region};

use super::ReadContext;

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", word);
    let at = fields.required("at", coordinates);
    Some(CatalogObject::Region(Only(Region { name: name?, at: at? })))
}

fn coordinates(value: &SettingValue) -> Result<Coordinates, String> {
    let degrees = |value: &SettingValue| number(value).ok()?.parse::<f64>().ok();
    if let ValueKind::List(items) = &value.kind
        && let [north, east] = items.as_slice()
        && let Some(at) = degrees(north).and_then(|north| Coordinates::new(north, degrees(east)?))
    {
        return Ok(at);
    }
    Err("must be degrees of latitude (±90) and longitude (±180), such as [50.1, 8.7]".to_owned())
}

pub(super) fn to_json(region: &Region) -> Value {
    json!({ "name": region.name, "at": region.at.degrees() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Coordinates, String> {
        coordinates(&settings::yaml(text).map_err(|error| error.message)?)
    }

    #[test]
    fn exported_coordinates_read_back_unchanged() {
        for (text, exported) in [
            ("[50.1, 8.7]", "[50.1,8.7]"),
            ("[-33.86787, 151]", "[-33.8679,151.0]"),
            ("[0.0001, -180]", "[0.0001,-180.0]"),
        ] {
            let region = Region { name: "eu".parse().unwrap(), at: parse(text).unwrap() };
            assert_eq!(parse(exported), Ok(region.at), "{text}");
            assert_eq!(to_json(&region)["at"].to_string(), exported);
        }
    }

    #[test]
    fn anything_but_two_degrees_in_range_is_refused() {
        for text in ["[91, 0]", "[0, -180.1]", "[1]", "[1, 2, 3]", "[NaN, 0]", "[inf, 0]", "[a, b]", "50.1"] {
            assert!(parse(text).unwrap_err().contains("such as [50.1, 8.7]"), "{text}");
        }
    }
}
