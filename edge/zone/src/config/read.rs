//! The tables `[geo]` and `[dns]`, one function a table, and what must hold between their parts.

use std::path::PathBuf;

use settings::{Fields, address, flag, path, whole, word};

use super::values::{count, distinct, domain, ip, issuer, list, point, port, second, short_text, ttl};
use super::{Config, Edge, Fixed, Region, Second, Service};
use crate::Domain;
use crate::records::LONG_TTL;

/// Regions at most; their ranks are bytes.
const REGIONS: usize = 128;

/// Names of each kind at most.
const NAMES: usize = 4_096;

/// Entries of any other list at most.
const FEW: usize = 16;

/// More than a busy resolver asks for names that it keeps, and half a megabit of addresses at a victim.
const ANSWERS_PER_S: u32 = 500;

/// Reads the table `[geo]`; what is wrong is left with `fields`.
pub fn databases(fields: &mut Fields<'_, '_>) -> Option<Vec<PathBuf>> {
    list(fields, "databases", path, 1..=FEW)
}

/// Reads the table `[dns]`; what is wrong is left with `fields`.
pub fn dns(fields: &mut Fields<'_, '_>) -> Option<Config> {
    let listen = list(fields, "listen", address, 1..=FEW);
    let zone = fields.required("zone", domain);
    let name_servers = list(fields, "name_servers", domain, 1..=FEW);
    let hostmaster = fields.optional("hostmaster", domain);
    let serial = fields.or("serial", whole, 1);
    let ttl_s = fields.or("ttl_s", ttl, 30);
    let answers_per_s = fields.or("answers_per_s", whole, ANSWERS_PER_S);
    let round_trips = fields.optional("round_trips", path);
    let regions =
        fields.mappings("regions", region).and_then(|all| count(fields, "regions", all, 1..=REGIONS));
    let names = fields.mappings("names", |fields| service(fields, zone.as_ref(), regions.as_deref()));
    let names = names.and_then(|all| count(fields, "names", all, 1..=NAMES));
    let records = fields.mappings("records", |fields| fixed(fields, zone.as_ref(), names.as_deref()));
    let records = records.and_then(|all| count(fields, "records", all, 0..=NAMES));
    let zone = zone?;
    let usual = Domain::new(&format!("hostmaster.{zone}"));
    let config = Config {
        listen: listen?,
        hostmaster: hostmaster?.or(usual).unwrap_or_else(|| zone.clone()),
        zone,
        name_servers: name_servers?,
        serial: serial?,
        ttl_s: ttl_s?,
        answers_per_s: answers_per_s?,
        round_trips: round_trips?,
        regions: regions?,
        names: names?,
        records: records?,
    };
    agree(fields, &config);
    Some(config)
}

fn agree(fields: &mut Fields<'_, '_>, config: &Config) {
    distinct(fields, "regions", config.regions.iter().map(|region| &region.name));
    distinct(fields, "regions", config.edges().map(|(_, _, edge)| &edge.name));
    distinct(fields, "regions", config.edges().flat_map(|(_, _, edge)| &edge.addresses));
    distinct(fields, "names", config.names.iter().map(|service| &service.name));
    distinct(fields, "records", config.records.iter().map(|fixed| &fixed.name));
    for server in config.name_servers.iter().filter(|server| config.zone.holds(server.name())) {
        if !config.records.iter().any(|fixed| fixed.name == *server && !fixed.addresses.is_empty()) {
            let mend = "add [[dns.records]] with its `name` and `addresses`";
            fields.at_fault("name_servers", format!("{server} is in the zone and has no address; {mend}"));
        }
    }
}

fn region(fields: &mut Fields<'_, '_>) -> Option<Region> {
    let name = fields.required("name", word);
    let point = fields.required("at", point);
    let edges = fields.mappings("edges", edge).and_then(|all| count(fields, "edges", all, 1..=FEW));
    Some(Region { name: name?, point: point?, edges: edges? })
}

fn edge(fields: &mut Fields<'_, '_>) -> Option<Edge> {
    let name = fields.required("name", word);
    let addresses = list(fields, "addresses", ip, 1..=2)?;
    distinct(fields, "addresses", addresses.iter().map(|one| if one.is_ipv4() { "IPv4" } else { "IPv6" }));
    Some(Edge { name: name?, addresses })
}

fn service(fields: &mut Fields<'_, '_>, zone: Option<&Domain>, known: Option<&[Region]>) -> Option<Service> {
    let name = name_in(fields, zone);
    let port = fields.or("port", port, 443);
    let http3 = fields.or("http3", flag, true);
    let second = fields.or("second", second, Second::Always);
    let regions = fields.list("regions", word)?;
    if regions.as_ref().is_some_and(Vec::is_empty) {
        fields.at_fault("regions", "may not be empty; name some, or remove it for all");
    }
    for name in regions.iter().flatten() {
        if known.is_some_and(|known| known.iter().all(|region| region.name != *name)) {
            fields
                .at_fault("regions", format!("{name} is none of `dns.regions`; correct it, or add it there"));
        }
    }
    Some(Service { name: name?, regions, port: port?, http3: http3?, second: second? })
}

fn fixed(fields: &mut Fields<'_, '_>, zone: Option<&Domain>, services: Option<&[Service]>) -> Option<Fixed> {
    let name = name_in(fields, zone);
    let ttl_s = fields.or("ttl_s", ttl, LONG_TTL);
    let addresses = list(fields, "addresses", ip, 0..=FEW);
    let txt = list(fields, "txt", short_text, 0..=FEW);
    let caa = list(fields, "caa", issuer, 0..=FEW);
    let fixed = Fixed { name: name?, ttl_s: ttl_s?, addresses: addresses?, txt: txt?, caa: caa? };
    if !fixed.addresses.is_empty() && services.unwrap_or_default().iter().any(|one| one.name == fixed.name) {
        fields.at_fault("addresses", "are those of edges for a name of `dns.names`; remove them here");
    }
    Some(fixed)
}

fn name_in(fields: &mut Fields<'_, '_>, zone: Option<&Domain>) -> Option<Domain> {
    let name = fields.required("name", domain)?;
    if let Some(zone) = zone.filter(|zone| !zone.holds(name.name())) {
        fields.at_fault("name", format!("is outside the zone; write the whole name, ending in {zone}"));
    }
    Some(name)
}
