//! Single values and lists of the configuration, each with its bounds and the words for who breaks them.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use geo::Point;
use settings::{Broken, Fault, Fields, Kind, Node, Read, Value, number, text, whole};

use super::Second;
use crate::Domain;

/// Bytes of a text; a name's all fit one message.
const LONGEST_TEXT: usize = 2_048;

/// Reads a whole TOML file.
pub(crate) fn parse<T>(
    file: &str,
    contents: &str,
    read: impl FnOnce(&mut Fields<'_, '_>) -> Option<T>,
) -> Result<T, Vec<Fault>> {
    let fault = |Broken { at, what }| Fault {
        file: file.to_owned(),
        line: at.line,
        column: at.column,
        field: String::new(),
        what,
    };
    let tree =
        settings::toml(contents).map_err(|broken| broken.into_iter().map(fault).collect::<Vec<_>>())?;
    let mut faults = Vec::new();
    let node = Node { file, path: String::new(), value: &tree };
    let read = Fields::open(&node, &mut faults).and_then(|mut fields| {
        let read = read(&mut fields);
        fields.finish();
        read
    });
    faults.sort();
    read.filter(|_| faults.is_empty()).ok_or(faults)
}

/// A list of an `allowed` length; one that is absent is empty.
pub(super) fn list<T>(
    fields: &mut Fields<'_, '_>,
    name: &'static str,
    read: Read<T>,
    allowed: RangeInclusive<usize>,
) -> Option<Vec<T>> {
    let items = fields.list(name, read)?.unwrap_or_default();
    count(fields, name, items, allowed)
}

pub(crate) fn count<T>(
    fields: &mut Fields<'_, '_>,
    name: &str,
    items: Vec<T>,
    allowed: RangeInclusive<usize>,
) -> Option<Vec<T>> {
    if allowed.contains(&items.len()) {
        return Some(items);
    }
    fields.at_fault(
        name,
        format!("has {} entries; give from {} to {}", items.len(), allowed.start(), allowed.end()),
    );
    None
}

pub(super) fn distinct<T: Ord + Display>(
    fields: &mut Fields<'_, '_>,
    name: &str,
    items: impl Iterator<Item = T>,
) {
    let mut seen = BTreeSet::new();
    for again in items.filter_map(|item| seen.replace(item)) {
        fields.at_fault(name, format!("has {again} twice; keep one"));
    }
}

pub(super) fn domain(value: &Value) -> Result<Domain, String> {
    let text = text(value)?;
    Domain::new(&text).ok_or_else(|| {
        format!("{text:?} is no domain name; write labels of up to 63 letters, digits, - and _ between dots")
    })
}

pub(super) fn ip(value: &Value) -> Result<IpAddr, String> {
    let text = text(value)?;
    let address = text.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
    address.ok_or_else(|| {
        format!("{text:?} is no address to reach; write one without a port, such as 192.0.2.1")
    })
}

pub(crate) fn point(value: &Value) -> Result<Point, String> {
    if let Kind::List(degrees) = &value.kind
        && let [north, east] = degrees.as_slice()
        && let Some(point) = decimal(north).and_then(|north| Point::new(north, decimal(east)?))
    {
        return Ok(point);
    }
    Err("must be degrees of latitude (±90) and longitude (±180), such as [50.1, 8.7]".to_owned())
}

pub(crate) fn decimal(value: &Value) -> Option<f64> {
    number(value).ok()?.parse().ok()
}

/// Below 5 seconds resolvers have floors of their own.
pub(super) fn ttl(value: &Value) -> Result<u32, String> {
    let seconds = whole(value).ok().filter(|seconds| (5..=86_400).contains(seconds));
    seconds.ok_or_else(|| "must be seconds from 5 to 86400".to_owned())
}

pub(super) fn port(value: &Value) -> Result<u16, String> {
    whole(value).ok().filter(|port| *port > 0).ok_or_else(|| "must be from 1 to 65535".to_owned())
}

pub(super) fn second(value: &Value) -> Result<Second, String> {
    match text(value)?.as_str() {
        "always" => Ok(Second::Always),
        "near" => Ok(Second::Near),
        "never" => Ok(Second::Never),
        other => Err(format!("must be always, near or never, not {other:?}")),
    }
}

pub(super) fn short_text(value: &Value) -> Result<String, String> {
    let text = Some(text(value)?).filter(|text| (1..=LONGEST_TEXT).contains(&text.len()));
    text.ok_or_else(|| format!("must have from 1 to {LONGEST_TEXT} bytes"))
}

pub(super) fn issuer(value: &Value) -> Result<(String, String), String> {
    match short_text(value)?.split_once(' ') {
        Some((tag @ ("issue" | "issuewild" | "iodef"), value)) if !value.contains('"') => {
            Ok((tag.to_owned(), value.to_owned()))
        }
        Some(_) | None => {
            Err("must be issue, issuewild or iodef and a bare value, such as \"issue ca.example\"".to_owned())
        }
    }
}
