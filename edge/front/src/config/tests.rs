//! Tests of valid and invalid configuration files.

use super::*;

const LEAST: &str = r#"
data = "/var/lib/portolan"
central = ["10.0.0.1:7400", "[::1]:7400", "central-eu.example:7400"]
[mesh]
listen = "127.0.0.1:7400"
credentials = "/etc/portolan/mesh"
[[ingress]]
listen = "0.0.0.0:8080"
"#;

#[test]
fn the_least_file_gives_defaults_and_cleartext_without_http3() {
    let config = Config::parse("edge.toml", LEAST).unwrap();
    assert_eq!(config.central.len(), 3);
    assert_eq!(config.node_limits, NodeLimits::default());
    assert_eq!((config.ingress[0].http3, &config.ingress[0].tls), (false, &None));
    assert_eq!(config.record, RecordConfig::default());
}

#[test]
fn tls_brings_http3_and_every_table_is_read() {
    let text = format!(
        "{LEAST}tls = {{ certificate = \"c.pem\", key = \"k.pem\" }}\npublic_port = 443\n\
         [guard]\nbody_bytes = 2048\ncalls = 7\nkeep_alive_ms = 5000\n\
         [record]\ndirectory = \"calls\"\nkeep = 2\nsuccess_per_mille = 1000\n\
         [traces]\nendpoint = \"http://127.0.0.1:4318\"\n"
    );
    let config = Config::parse("edge.toml", &text).unwrap();
    assert!(config.ingress[0].http3);
    assert_eq!(config.ingress[0].public_port, Some(443));
    assert_eq!((config.node_limits.body_bytes, config.node_limits.limits.concurrency), (2_048, Some(7)));
    assert_eq!(config.record.sink, RecordSink::Directory { path: "calls".into(), keep: 2 });
    assert_eq!(config.traces.unwrap().sample_per_mille, None);
}

#[test]
fn every_fault_is_told_at_once_with_its_place_and_mend() {
    let text = "data = \"d\"\ncentral = []\ntypo = 1\n[mesh]\nlisten = \"localhost\"\n[[ingress]]\nhttp3 = true\n\
                [guard]\nbody_bytes = \"much\"\n[traces]\nendpoint = \"grpc://collector\"\n";
    let error = Config::parse("edge.toml", text).unwrap_err();
    let told = error.to_string();
    for expected in [
        "edge.toml:2:11: central",
        "edge.toml:3:1: typo: no such field",
        "edge.toml:5:10: mesh.listen: \"localhost\" is not an address and a port",
        "mesh.credentials: is required",
        "ingress[0].listen: is required",
        "ingress[0].http3: needs TLS",
        "edge.toml:9:14: guard.body_bytes: must be a whole number",
        "edge.toml:11:12: traces.endpoint: is not a collector URL",
    ] {
        assert!(told.contains(expected), "{expected} is not in\n{told}");
    }
    assert_eq!(error.faults.len(), 8, "{told}");
}

#[test]
fn a_listener_has_one_source_of_certificates_and_challenges_are_in_cleartext() {
    let parse = |more: &str| Config::parse("edge.toml", &format!("{LEAST}{more}"));
    let listener = parse("tls = { acme = 'api' }").unwrap().ingress.remove(0);
    assert_eq!((listener.tls, listener.http3), (Some(TlsSource::Acme("api".parse().unwrap())), true));
    assert!(parse("challenges_only = true").unwrap().ingress[0].challenges_only);
    let told =
        parse("challenges_only = true\ntls = { acme = 'api', key = 'k.pem' }").unwrap_err().to_string();
    assert!(told.contains("ingress[0].tls.key: and `acme` exclude each other"), "{told}");
    assert!(told.contains("ingress[0].challenges_only: excludes `tls`"), "{told}");
}

#[test]
fn what_is_no_toml_is_told_by_line() {
    let error = Config::parse("edge.toml", "data = \n").unwrap_err();
    assert_eq!(error.faults[0].line, 1);
}

#[test]
fn no_listener_serves_metrics_by_default() {
    let served = |listen: &str, more: &str| {
        let text = format!(
            "data = \"d\"\ncentral = [\"10.0.0.1:1\"]\n[mesh]\nlisten = \"10.0.0.9:1\"\ncredentials = \"c\"\n\
             [[ingress]]\nlisten = \"{listen}\"\n{more}"
        );
        Config::parse("edge.toml", &text).unwrap().ingress[0].metrics
    };
    assert_eq!([served("127.0.0.1:8080", ""), served("[::1]:8080", "")], [MetricsAccess::Off; 2]);
    assert_eq!(served("127.0.0.1:9100", "metrics = true"), MetricsAccess::Direct);
    assert_eq!(served("10.0.0.9:9100", "metrics = true"), MetricsAccess::On);
    assert_eq!(
        [served("0.0.0.0:8443", ""), served("10.0.0.9:8443", ""), served("127.0.0.1:1", "metrics = false")],
        [MetricsAccess::Off; 3]
    );
}

#[test]
fn the_response_store_has_defaults_and_checked_limits() {
    let parse = |table: &str| {
        let text = format!(
            "data = \"d\"\ncentral = [\"10.0.0.1:1\"]\n[mesh]\nlisten = \"10.0.0.9:1\"\ncredentials = \"c\"\n\
             [[ingress]]\nlisten = \"127.0.0.1:1\"\n[responses]\n{table}"
        );
        Config::parse("edge.toml", &text).map(|config| config.responses)
    };
    let expected = ResponsesConfig {
        persist: false,
        stored_bytes: 512 << 20,
        tenant_bytes: 128 << 20,
        retention: Duration::from_secs(60),
        ..ResponsesConfig::default()
    };
    assert_eq!(parse("persist = false\nretention_s = 60"), Ok(expected));
    assert!(parse("chain_length = 0").unwrap_err().to_string().contains("must be from 1 to 65536"));
}

fn parse_placement(table: &str) -> Result<placement::PlacementConfig, String> {
    let parsed = Config::parse("edge.toml", &format!("{LEAST}[placement]\n{table}"));
    parsed.map(|config| config.placement.unwrap()).map_err(|error| error.to_string())
}

#[test]
fn gpus_are_shared_by_default_only_if_the_start_command_limits_memory() {
    use wire::regions::AllocationMode::{SharedGpus, Totals, WholeGpus};
    for (driver, mode) in [
        ("process = {start = ['s', '{{gpus}}'], stop = ['s']}", WholeGpus),
        ("process = {start = ['s', '-f={{gpu_fraction}}'], stop = ['s']}", SharedGpus),
        ("process = {start = ['s', '{{memory_gb}}'], stop = ['s']}\nshare_gpus = false", WholeGpus),
        ("webhook.url = 'http://h'", WholeGpus),
        ("webhook.url = 'http://h'\nshare_gpus = true", SharedGpus),
        ("kubernetes = {url = 'http://h', port = 80}", Totals),
    ] {
        let table = format!("nodes = [{{name = 'a', gpus = 1, gpu_gb = 24}}]\n{driver}");
        assert_eq!(parse_placement(&table).unwrap().mode, mode, "{driver}");
    }
}

#[test]
fn the_gpus_of_a_repeated_node_count_once() {
    let table =
        "gpu_gb = 80\nnodes = [{name = 'a', gpus = 2}, {name = 'a', gpus = 8}]\nwebhook.url = 'http://h'";
    let gpus: Vec<_> = parse_placement(table).unwrap().nodes.iter().map(|node| node.gpus).collect();
    assert_eq!(gpus, [8]);
}

#[test]
fn impossible_placement_settings_are_reported_with_their_place() {
    let valid = "gpu_gb = 80\nnodes = [{name = 'a', gpus = 8, gpu_gb = 24}, {name = 'b', gpus = 8}]\nwebhook.url = 'http://h'";
    let sizes: Vec<_> = parse_placement(valid).unwrap().nodes.iter().map(|node| node.gpu_gb).collect();
    assert_eq!(sizes, [24, 80]);
    for (old, new, place) in [
        ("gpu_gb = 80", "", "placement.nodes[1].gpu_gb"),
        ("'b'", "'a'", "placement.nodes: lists"),
        ("webhook", "share_gpus = true\nkubernetes.port = 80\nkubernetes", "placement.share_gpus"),
        (
            "webhook.url = 'http://h'",
            "process = {start = ['s'], stop = ['s'], url = '{{node}}:{{port}}'}",
            "placement.process.url",
        ),
    ] {
        let error = parse_placement(&valid.replace(old, new)).unwrap_err();
        assert!(error.contains(place), "{error}");
    }
}
