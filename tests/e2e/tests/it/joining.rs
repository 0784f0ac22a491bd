//! Tests tokens, `portolan nodes join` and the revocation of an operator from the command line, against real processes.

#![expect(clippy::disallowed_methods, reason = "operators stand outside every node, on the operating system")]

use std::path::Path;

use serde_json::Value;
use tests::mesh::{Mesh, rewrite, text};
use tests::until::until;

const CREATE: [&str; 9] =
    ["nodes", "join-tokens", "create", "--role", "edge", "--region", "eu", "--uses", "1"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_gives_one_node_its_identity_and_a_bad_one_changes_nothing() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let pki = mesh.dir().join("mesh/pki");
    let delegate = ["nodes", "pki", "delegate", "--dir", pki.to_str().unwrap()];
    assert!(mesh.operate(&CREATE).unwrap_err().contains("portolan nodes pki delegate"));
    mesh.operate(&delegate).unwrap();
    assert!(mesh.operate(&delegate).unwrap().starts_with("no changes"));
    let token = mesh.operate(&CREATE).unwrap();

    for (token, node, code, message) in [
        (&token[..60], "new", 3, "truncated or altered"),
        (&token[..], "edge-eu", 5, "belongs to another node"),
    ] {
        let (exit, said) = join(&mesh, token, node);
        assert!(exit == code && said.contains(message) && !mesh.dir().join(node).exists(), "{exit}: {said}");
    }
    let (exit, said) = join(&mesh, &token, "new");
    assert!(exit == 0 && said.contains("now holds") && said.contains("/edge/eu/new"), "{said}");
    let certificate = text(&mesh.dir().join("new/node.pem"));
    assert!(join(&mesh, "no token", "new").1.contains("already holds"));
    assert_eq!(text(&mesh.dir().join("new/node.pem")), certificate);
    assert!(join(&mesh, &token, "second").1.contains("used up"));
    assert!(mesh.operate(&["nodes", "join-tokens", "list"]).unwrap().contains("1 of 1"));
    mesh.operate(&["nodes", "join-tokens", "revoke", token.trim()]).unwrap();
    assert!(join(&mesh, &token, "second").1.contains("the token is unknown"));
    for node in &mesh.facts.nodes {
        assert!(!text(&node.log).contains(&token[14..62]), "{} logs the secret", node.name);
    }
    for page in mesh.central_metrics().await {
        let line = page
            .lines()
            .find_map(|line| line.strip_prefix("portolan_node_certificate_expiry_timestamp_seconds "));
        assert!(line.unwrap().parse::<u64>().unwrap() > runtime::Host::real().wall().as_millis() / 1_000);
    }
    revokes_an_operator(&mesh, &pki).await;
    members_sign_for_admins_only(&mesh);
    a_context_outlives_its_only_address(&mesh).await;
}

fn members_sign_for_admins_only(mesh: &Mesh) {
    let issue = |name: &str| {
        let dir = mesh.dir().join(name).join("signed");
        mesh.operate(&["nodes", "pki", "operator", name, "--days", "2", "--out", dir.to_str().unwrap()])
            .map(|_said| dir)
    };
    assert!(issue("bob").unwrap_err().contains("bob is revoked"));
    let renew = |dir: &Path| {
        String::from_utf8_lossy(&mesh.run_as(dir, &["nodes", "pki", "renew"]).stderr).into_owned()
    };
    assert!(renew(&mesh.dir().join("bob")).contains("revoked"));

    mesh.operate(&["auth", "roles", "create", "admins", "--role", "admin", "--certificate", "carol"])
        .unwrap();
    let carol = issue("carol").unwrap();
    assert!(renew(&carol).contains("certificate expires at"));
    let renewed = mesh.run_as(&carol, &["auth", "status"]);
    assert!(renewed.status.success() && !String::from_utf8_lossy(&renewed.stderr).contains("expires"));

    let binding = mesh.dir().join("binding.yaml");
    rewrite(&binding, "role_bindings: [{name: viewers, role: viewer, certificates: [dave]}]");
    mesh.operate(&["config", "apply", "-f", binding.to_str().unwrap()]).unwrap();
    assert!(renew(&issue("dave").unwrap()).contains("lacks the permission administer"));
}

async fn a_context_outlives_its_only_address(mesh: &Mesh) {
    let succeeds = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_node"));
        command
            .env_clear()
            .env("XDG_CONFIG_HOME", mesh.dir())
            .args(arguments)
            .output()
            .unwrap()
            .status
            .success()
    };
    let first = mesh.facts.admin.first().unwrap();
    let operator = mesh.facts.operator.to_str().unwrap();
    assert!(succeeds(&["auth", "context", "add", "prod", "--admin", first, "--credentials", operator]));
    until("the context knows every member", async || {
        assert!(succeeds(&["auth", "status"]));
        let learned = tests::mesh::text_so_far(&mesh.dir().join("portolan/prod.members"));
        mesh.facts.admin.iter().all(|member| learned.contains(member)).then_some(())
    })
    .await;
    tests::mesh::kill(mesh.facts.nodes.iter().find(|node| node.role == "central").unwrap().pid);
    until("a flag names only the dead member", async || {
        (!succeeds(&["auth", "status", "--admin", first])).then_some(())
    })
    .await;
    assert!(succeeds(&["auth", "status"]));
}

async fn revokes_an_operator(mesh: &Mesh, pki: &Path) {
    let bob = mesh.dir().join("bob");
    let issue = [
        "nodes",
        "pki",
        "issue",
        "--role",
        "operator",
        "--region",
        "eu",
        "--node",
        "bob",
        "--out",
        bob.to_str().unwrap(),
    ];
    assert!(mesh.portolan(&[&issue[..], &["--dir", pki.to_str().unwrap()]].concat()).status.success());
    mesh.operate(&["auth", "roles", "create", "bob", "--role", "admin", "--certificate", "bob"]).unwrap();
    let revoke = ["nodes", "revoke", "bob", "--role", "operator"];
    assert!(String::from_utf8_lossy(&mesh.run_as(&bob, &revoke).stderr).contains("your own certificate"));
    assert!(mesh.operate(&revoke[..3]).unwrap_err().contains("add --role"));
    mesh.operate(&revoke).unwrap();
    let is_refused =
        || String::from_utf8_lossy(&mesh.run_as(&bob, &["status"]).stderr).contains("revoked certificate");
    until("the operator is refused", async || is_refused().then_some(())).await;
}

/// Returns the exit code and all output.
fn join(mesh: &Mesh, token: &str, node: &str) -> (i32, String) {
    let members: Value =
        serde_json::from_str(&mesh.operate(&["nodes", "members", "list", "--json"]).unwrap()).unwrap();
    let central =
        members.pointer("/members/0/mesh").unwrap().as_str().unwrap().replace("127.0.0.1", "localhost");
    let file = mesh.dir().join("token");
    let out = mesh.dir().join(node);
    rewrite(&file, token);
    let paths = ["--token-file", file.to_str().unwrap(), "--out", out.to_str().unwrap()];
    let output =
        mesh.portolan(&[&["nodes", "join", "--central", &central, "--name", node][..], &paths].concat());
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}
