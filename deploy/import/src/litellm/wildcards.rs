//! Converts wildcards. A Portolan pattern has one `*` at its end, and in a key's `models` it allows every name that it
//! matches.

use std::collections::BTreeSet;

use base::ModelName;

use super::models::is_model_name;
use super::routes::PublicNames;

pub(super) fn is_pattern(name: &str) -> bool {
    name.strip_suffix('*').is_some_and(|prefix| prefix.is_empty() || is_model_name(prefix))
}

/// The name of a deployment or pool of the public `name`. If it `is_wildcard`, it takes the part that `name` matched.
pub(super) fn member_name(name: &str, suffix: &str, is_wildcard: bool) -> String {
    format!("{}@{suffix}{}", name.trim_end_matches('*'), if is_wildcard { "/*" } else { "" })
}

/// Whether `entry` allows every name that `other` does.
fn includes(entry: &str, other: &str) -> bool {
    entry == other || entry.parse::<ModelName>().is_ok_and(|entry| entry.covers(other))
}

/// The entries that allow what both lists do.
pub(super) fn intersection(own: &BTreeSet<String>, theirs: &BTreeSet<String>) -> BTreeSet<String> {
    let within = |list: &BTreeSet<String>, entry: &str| list.iter().any(|other| includes(other, entry));
    own.union(theirs).filter(|entry| within(own, entry) && within(theirs, entry)).cloned().collect()
}

/// Completes the public names that a key's `listed` entries allow: adds the entries that a wildcard deployment serves,
/// and removes each pattern that would also open a name which the key lacks.
pub(super) fn adjust_allowed(allowed: &mut BTreeSet<String>, listed: &[&str], names: &PublicNames) {
    let is_group =
        |entry: &str| entry.ends_with("-models") || names.values().any(|grants| grants.contains(entry));
    let is_served = |entry: &str| names.keys().any(|name| includes(name, entry));
    let served = listed
        .iter()
        .filter(|entry| (is_model_name(entry) || is_pattern(entry)) && !is_group(entry) && is_served(entry));
    allowed.extend(served.map(|entry| (*entry).to_owned()));
    let denied: Vec<_> = names.keys().filter(|name| !allowed.contains(*name)).collect();
    allowed.retain(|entry| !denied.iter().any(|name| includes(entry, name)));
}
