//! Tests `portolan up --upstream URL`: a real server as a provider behind central, and the errors for a misconfigured
//! one.

#![expect(
    clippy::disallowed_methods,
    reason = "a server beside the mesh is a process of the operating system"
)]

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use serde_json::json;
use tests::faulty::FaultyUpstream;
use tests::mesh::Mesh;

const BINARY: &str = env!("CARGO_BIN_EXE_node");
const KEY: &str = "sk-of-the-server";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_is_asked_for_its_models_and_called_with_its_key() {
    let server = KeyedDemoServer::start("theirs");
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, format!("{KEY}\n")).unwrap();
    // As vendors write their base URLs.
    let url = format!("{}/v1/", server.url);
    let mesh = Mesh::start_with(BINARY, &["--upstream", &url, "--upstream-key-file", key.to_str().unwrap()]);
    served(&mesh, "theirs").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn models_that_are_named_are_served_and_the_server_is_not_asked() {
    let server = FaultyUpstream::start().await;
    let named = ["--upstream", &server.url(), "--upstream-model", "first", "--upstream-model", "second:7b"];
    let mesh = Mesh::start_with(BINARY, &named);
    served(&mesh, "first").await;
    served(&mesh, "second:7b").await;
    assert_eq!(server.calls(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_cannot_be_used_is_named_before_anything_starts() {
    let server = KeyedDemoServer::start("theirs");
    let empty = FaultyUpstream::start().await;
    let own = KeyedDemoServer::start("demo-small");
    let dir = tempfile::tempdir().unwrap();
    let blank = dir.path().join("blank");
    std::fs::write(&blank, "\n").unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, KEY).unwrap();
    let blank = blank.to_str().unwrap();
    let key = key.to_str().unwrap();
    // Nobody listens at port 1 of this machine.
    for (arguments, code, expected) in [
        (vec!["http://127.0.0.1:1"], 1, "cannot list the models of http://127.0.0.1:1"),
        (vec![&*server.url], 1, "HTTP 401"),
        (vec![&*server.url, "--upstream-key-file", blank], 3, "does not contain a valid key"),
        (vec![&*own.url, "--upstream-key-file", key], 3, "the demo reserves that name"),
        (vec![&*empty.url()], 1, "the server lists no models"),
    ] {
        let output = Command::new(BINARY).args(["up", "--port", "0", "--upstream"]).args(&arguments).output();
        let output = output.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {said}");
        assert!(said.contains(expected), "{expected:?} is not in {said}");
    }
}

async fn served(mesh: &Mesh, model: &str) {
    let ask = json!({"model": model, "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    let url = mesh.plain("ap");
    let answer = mesh.client().post(&url, "/v1/chat/completions", &mesh.facts.key, ask.to_string()).await;
    let answer = answer.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// A demo model server process that requires an API key.
struct KeyedDemoServer {
    process: Child,
    url: String,
}

impl KeyedDemoServer {
    fn start(name: &str) -> Self {
        let mut process = Command::new(BINARY)
            .args(["nodes", "demo", "--listen", "127.0.0.1:0", "--name", name, "--key", KEY])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut url).unwrap();
        Self { process, url: url.trim().to_owned() }
    }
}

impl Drop for KeyedDemoServer {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
