//! Tests of `portolan serve --join`, and of renaming a gateway's region.

mod recovery;
mod sources;

use super::*;

/// The options of every machine that joins.
const LOCAL: &str = "--advertise 127.0.0.1:0 --listen 127.0.0.1:0 --log error";

#[test]
fn a_gateway_renames_its_region_with_its_keys_replicas_and_spending() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let gateway = site.serve("");
    let replica = json!({"name": "r", "region": "local", "url": site.provider});
    site.write(
        "more.yaml",
        &json!({"models": [{"name": "own", "context": 4096, "replicas": [replica]}]}).to_string(),
    );
    site.json("config apply -f more.yaml --json --mesh data");
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
    let key = || fs::read(site.path("data/credentials/edge/node.key")).unwrap();
    let first_key = key();
    stop(gateway);
    let serves_in = |region: &str, options: &str| {
        let gateway = site.serve(options);
        let status = site.json("status --json --mesh data");
        assert_eq!([&status["members"][0]["region"], &status["edges"][0]["region"]], [region; 2]);
        assert_eq!(
            site.json("config show model own --json --mesh data")
                .to_string()
                .matches(&format!("\"{region}\""))
                .count(),
            1
        );
        assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
        gateway
    };
    stop(serves_in("eu", "--region eu"));

    // The states after a crash at the first step of a rename, and before its last one.
    for _step in 0..2 {
        let mut state: Value =
            serde_json::from_slice(&fs::read(site.path("data/serve.json")).unwrap()).unwrap();
        assert_eq!(state["renamed_from"], Value::Null);
        state["renamed_from"] = json!("eu");
        state["region"] = json!("de");
        site.write("data/serve.json", &state.to_string());
        refuses(&site, "serve --data data --region fr", 3, "has not finished");
        stop(serves_in("de", ""));
    }
    let _gateway = site.serve("");
    assert_eq!(site.spent(), 4 * CALL_COST);
    assert_eq!(site.json("budgets ledger check --json --mesh data")["balanced"], true);
    assert_eq!(key(), first_key);
}

#[test]
fn a_member_joins_after_a_failed_attempt_and_restarts_without_its_token() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let first = site.serve("--region eu --advertise 127.0.0.1:0");
    let token = invite(&site, "us");
    refuses(&site, &format!("serve --data us --join {token} --region ap"), 2, "is for region us");
    let taken = UdpSocket::bind("127.0.0.1:0").unwrap();
    let line = format!(
        "serve --data us --join {token} --advertise 127.0.0.1:9 --mesh-listen {}",
        taken.local_addr().unwrap()
    );
    refuses(&site, &line, 1, "another program uses the port");
    refuses(&site, &format!("serve --data copy --join {token} {LOCAL}"), 3, "central refused the join");

    site.write("sample.yaml", "keys: [{name: sample, secret: {env: UNSET}}]");
    let member = start(&site, &format!("--data us --join {token} -f sample.yaml {LOCAL}"));
    assert_eq!(chat(&member.url, KEY, "hi").0, 200);
    assert_eq!(site.json("status --json --mesh us")["members"][1]["name"], "us-1-central");
    assert!(site.json("console --json --mesh us")["url"].is_string());
    assert!(!site.path("us/pki").exists() && !site.path("us/join.json").exists());
    stop(member);
    let member = start(&site, "--data us --setup --listen 127.0.0.1:0 --log error");
    assert_eq!(chat(&member.url, KEY, "hi").0, 200);
    stop(member);
    until(|| site.spent() == 2 * CALL_COST);
    assert_eq!(site.key_names(), ["first"]);

    refuses(&site, "serve --data us --region ap", 3, "stays in region us");
    fs::remove_file(site.path("us/serve.json")).unwrap();
    refuses(&site, "serve --data us", 1, "nodes replace us-1");
    stop(first);
    refuses(&site, "serve --data data --region de", 3, "also has the node us-1-central");
    refuses(&site, &format!("serve --data data --join {token}"), 3, "the first machine");
    assert_eq!(chat(&site.serve("--region eu").url, KEY, "hi").0, 200);
}

#[test]
fn another_token_starts_an_unfinished_join_over_and_ends_the_first_one() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let _first = site.serve("--advertise 127.0.0.1:0");
    // No other test uses this address, so the next port is free too.
    let taken = UdpSocket::bind("127.0.0.75:0").unwrap();
    let options =
        format!("--data us --advertise {} --listen 127.0.0.1:0 --log error", taken.local_addr().unwrap());
    refuses(&site, &format!("serve {options} --join {}", invite(&site, "us")), 1, "uses the port");
    drop(taken);
    let _member = start(&site, &format!("{options} --join {}", invite(&site, "us")));
    assert_eq!(site.json("status --json --mesh us")["members"][1]["name"], "us-2-central");
    until(|| {
        let nodes = String::from_utf8(site.run("nodes list --mesh data").stdout).unwrap();
        nodes.lines().any(|line| line.contains("us-1-central") && line.contains("revoked"))
    });
}

#[test]
fn an_edge_joins_without_the_sealing_key_and_exits_for_good_once_it_is_revoked() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let _first = site.serve("--advertise 127.0.0.1:0");
    site.write("token", &invite(&site, "us --edge-only"));
    stop(start(&site, &format!("--data other {LOCAL}")));
    refuses(&site, "serve --data other --join-file token", 3, "another mesh");

    let options = format!("--data us --join-file token {LOCAL}");
    let mut edge = start(&site, &options);
    assert_eq!(chat(&edge.url, KEY, "hi").0, 200);
    for path in ["us/seal.keys", "us/central", "us/credentials/operator"] {
        assert!(!site.path(path).exists(), "{path}");
    }
    refuses(&site, "status --mesh us", 1, "only an edge");
    assert_eq!(site.json("doctor --json --data us")["problems"], 0);
    site.json("nodes revoke us-1-edge --yes --json --mesh data");
    assert_eq!(edge.process.wait().unwrap().code(), Some(3));
    fs::remove_file(site.path("token")).unwrap();
    refuses(&site, &format!("serve {options}"), 3, "was removed from the mesh");
}

#[test]
fn a_bad_token_is_never_quoted_and_founds_no_mesh() {
    let site = Site::new();
    refuses(&site, "serve --data data --join portolan-join-0123", 3, "truncated or altered");
    refuses(&site, "serve --data data --join=", 3, "is not a join token");
    refuses(&site, "serve --data data --join-file absent", 1, "cannot read absent");
    assert!(!site.path("data").exists());
}

fn invite(site: &Site, arguments: &str) -> String {
    site.json(&format!("regions add {arguments} --json --mesh data"))[0]["token"].as_str().unwrap().to_owned()
}

#[track_caller]
fn start(site: &Site, options: &str) -> Running {
    let process = site.command(&format!("serve {options}")).stdout(Stdio::piped()).spawn().unwrap();
    let mut running = Running { process, url: String::new() };
    let mut ready = String::new();
    BufReader::new(running.process.stdout.take().unwrap()).read_line(&mut ready).unwrap();
    ready.split(' ').find_map(|word| word.strip_suffix("/v1")).unwrap().clone_into(&mut running.url);
    running
}

#[track_caller]
fn stop(mut running: Running) {
    running.signal("TERM");
    assert!(running.process.wait().unwrap().success());
}

#[track_caller]
fn refuses(site: &Site, line: &str, code: i32, message: &str) {
    let output = site.run(line);
    let said = stderr(&output);
    assert!(output.status.code() == Some(code) && said.contains(message), "{output:?}");
    let mut tokens = line.split(' ').filter(|word| word.starts_with("portolan-join-"));
    assert!(tokens.all(|token| !said.contains(token)), "{said}");
}
