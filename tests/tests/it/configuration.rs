//! Checks the configuration reference against the code: the product parses its examples, and it documents every field
//! that the parsers read.

#![expect(clippy::disallowed_methods, reason = "these tests read the project's own files")]
#![expect(clippy::unwrap_used, reason = "a helper's failure is the test's failure")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::KeyHash;
use central_core::yaml::{SourceFile, read};
use wire::catalog::Catalog;

#[test]
fn the_example_of_an_edge_is_one() {
    edge::config::Config::parse("edge.toml", &example("toml edge")).unwrap();
}

#[test]
fn the_example_of_a_name_server_is_one_and_needs_its_places() {
    let parse = |kinds: &[&str]| {
        edge::config::Config::parse("edge.toml", &kinds.iter().copied().map(example).collect::<String>())
    };
    assert_eq!(parse(&["toml edge"]).unwrap().dns, None);
    assert!(parse(&["toml edge", "toml dns"]).unwrap_err().to_string().contains("add a table [geo]"));
    let dns = parse(&["toml edge", "toml geo", "toml dns"]).unwrap().dns.unwrap();
    zone::RttModel::parse("round-trips.toml", &example("toml round-trips"), &dns.regions).unwrap();
}

#[test]
fn the_example_of_a_central_node_is_one() {
    central::config::CentralConfig::parse("central.toml", &example("toml central")).unwrap();
}

#[test]
fn the_example_of_a_mesh_is_one() {
    let sources = [SourceFile { name: "mesh.yaml".into(), text: example("yaml") }];
    let parsed = read(&sources, &Catalog::default(), &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
    let mut kinds = Vec::new();
    for kind in parsed.objects.iter().map(std::mem::discriminant) {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    assert_eq!(kinds.len(), 8, "tenants, apps, keys, providers, models, groups, routes, budgets");
}

#[test]
fn every_field_that_is_read_is_documented() {
    let readers = [
        "edge/src/config",
        "edge/src/config.rs",
        "edge/zone/src/config",
        "central/src/acme/config.rs",
        "central/src/config.rs",
        "central/src/vault/config.rs",
        "central/core/src/yaml",
    ];
    let asks = [
        "required(",
        "optional(",
        "or(",
        "list(",
        "mapping(",
        "mappings(",
        "items(",
        "entries(",
        "need(",
        "small(",
        "millis(",
    ];
    let page = page();
    let mut missing = Vec::new();
    for source in readers.iter().flat_map(|reader| sources(&root().join(reader))) {
        let text = std::fs::read_to_string(&source).unwrap();
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        for ask in asks {
            for rest in text.split(&format!(".{ask}\"")).skip(1) {
                let field = rest.split('"').next().unwrap_or_default();
                if !page.contains(field) {
                    missing.push(format!("{field} of {}", source.display()));
                }
            }
        }
    }
    assert!(missing.is_empty(), "docs/configuration.md lacks {missing:#?}");
}

/// The first fenced block whose info string is `kind`.
fn example(kind: &str) -> String {
    let page = page();
    let block = page.split(&format!("```{kind}\n")).nth(1).unwrap();
    block.split("```").next().unwrap().to_owned()
}

fn page() -> String {
    ["configuration", "providers", "mappings"]
        .map(|name| std::fs::read_to_string(root().join(format!("docs/{name}.md"))).unwrap())
        .concat()
}

fn sources(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let Ok(entries) = std::fs::read_dir(path) else { return Vec::new() };
    let mut found: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    found.retain(|path| path.extension().is_some_and(|ext| ext == "rs") && !path.ends_with("tests.rs"));
    found.sort_unstable();
    found
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}
