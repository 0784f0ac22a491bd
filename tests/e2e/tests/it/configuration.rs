//! The nodes parse the examples of their configuration reference.

const PAGE: &str = include_str!("../../../../docs/reference/node-config.md");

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

/// The fenced blocks whose info string is `kind`, joined.
fn example(kind: &str) -> String {
    let text: String =
        PAGE.split("```").filter_map(|block| block.strip_prefix(kind)?.strip_prefix('\n')).collect();
    assert!(!text.is_empty(), "no example of {kind}");
    text
}
