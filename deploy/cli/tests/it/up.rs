//! End-to-end tests of `portolan up`: it prints example commands, reports dead children, rejects unusable input, and
//! leaves no process behind however it exits.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests run the executable from outside any node's runtime"
)]
#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]
#![expect(clippy::indexing_slicing, reason = "a missing field should fail the test")]
#![expect(clippy::panic, reason = "test helpers panic on failure")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

#[test]
fn a_mesh_starts_reports_a_death_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("mesh");
    let mut up = RunningMesh::start(&data, &["--upstream", "http://127.0.0.1:1", "--upstream-model", "mine"]);
    for expected in
        ["curl ", "openai", "They cost $0", "portolan status --mesh ", "edge-eu", "edge-us", "edge-ap"]
    {
        assert!(up.output.contains(expected), "{expected} is not in\n{}", up.output);
    }
    let second = portolan(&["up", "--port", "0", "--data"], &data);
    assert_eq!(second.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("another `portolan up` is running in"),
        "{second:?}"
    );

    let status = portolan(&["status", "--json", "--mesh"], &data);
    let status: Value = serde_json::from_slice(&status.stdout).unwrap();
    assert_eq!(status["edges"].as_array().unwrap().len(), 3, "{status}");
    assert!(status["leader"].is_string(), "{status}");

    objects_are_edited_through_a_context(dir.path(), &data);

    signal(up.pid_of("edge-us"), "KILL");
    let report = up.next_remark();
    assert!(report.contains("edge-us died: killed by signal 9"), "{report}");

    let pids = up.pids();
    signal(up.process.id(), "TERM");
    assert!(up.process.wait().unwrap().success());
    assert!(pids.iter().all(|pid| !runs(*pid)), "a process outlived the mesh");
    assert!(!data.join("mesh.json").exists());
    assert!(data.join("logs/edge-eu.log").exists(), "--data keeps the mesh");
    let moved = portolan(&["up", "--port", "20000", "--data"], &data);
    let said = String::from_utf8_lossy(&moved.stderr);
    assert!(moved.status.code() == Some(1) && said.contains("hint: omit --port"), "{said}");
}

/// Runs `set` and `delete` against the mesh in `data`, with contexts stored under `home`.
fn objects_are_edited_through_a_context(home: &Path, data: &Path) {
    let command = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_portolan"));
        command.args(line.split(' ')).env_clear().env("XDG_CONFIG_HOME", home);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let json = |line: &str| {
        let output = command(line).arg("--json").output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    assert!(command("auth context add local --mesh").arg(data).output().unwrap().status.success());

    let mut expected = json("config show key demo");
    let limits =
        ["concurrency", "streams", "requests_per_s", "requests_per_min", "tokens_per_min", "tokens_per_day"];
    let edits =
        limits.map(|limit| command(&format!("config edit key demo limits.{limit}=900000")).spawn().unwrap());
    for (limit, edit) in limits.into_iter().zip(edits) {
        let output = edit.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        expected["keys"][0]["limits"][limit] = 900_000.into();
    }
    assert_eq!(json("config show key demo"), expected, "no concurrent change is lost, and the hash stays");

    let refused = command("config delete app demo/playground").output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(3) && said.contains("is used by key demo"), "{said}");
    assert_eq!(json("config delete route demo --dry-run")["changed"], false);
    assert_eq!(json("config delete route demo --note a\u{1b}[2J\n99")["changed"], true);
    assert_eq!(command("config show route demo").output().unwrap().status.code(), Some(5));
    let epochs = String::from_utf8(command("config history").output().unwrap().stdout).unwrap();
    assert!(epochs.contains(r"a\u001b[2J\n99") && !epochs.contains('\u{1b}'), "{epochs}");
}

#[test]
fn processes_stop_by_themselves_when_up_is_killed_and_damaged_data_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("mesh");
    let mut up = RunningMesh::start(&data, &[]);
    let pids = up.pids();
    up.process.kill().unwrap();
    up.process.wait().unwrap();
    while pids.iter().any(|pid| runs(*pid)) {
        std::thread::yield_now();
    }

    let log = data.join("data/central-us/log");
    let segments = std::fs::read_dir(&log).unwrap().map(|entry| entry.unwrap().path());
    let segment = segments.filter(|path| path.extension().is_some_and(|name| name == "wal")).min().unwrap();
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[64..256].fill(0x5a);
    std::fs::write(&segment, bytes).unwrap();

    let again = portolan(&["up", "--port", "0", "--data"], &data);
    let said = String::from_utf8_lossy(&again.stderr);
    assert_eq!(again.status.code(), Some(1), "{said}");
    assert!(said.contains("central-us died during startup"), "{said}");
    assert!(said.contains("the log is corrupt") && said.contains("hint:"), "{said}");
}

#[test]
fn a_mesh_without_data_is_forgotten_on_ctrl_c_and_its_advice_can_be_pasted() {
    let dir = tempfile::tempdir().unwrap();
    let temporary = dir.path().join("a place of temporary files");
    std::fs::create_dir(&temporary).unwrap();
    let process = Command::new(env!("CARGO_BIN_EXE_portolan"))
        .args(["up", "--port", "0"])
        .env("TMPDIR", &temporary)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut up = RunningMesh::started(process, || {
        let mesh = std::fs::read_dir(&temporary).unwrap().next().unwrap().unwrap().path();
        mesh.join("mesh.json")
    });
    let advice = up.output.lines().find(|line| line.contains(" status --mesh ")).unwrap();
    let pasted = Command::new("sh").args(["-c", advice.trim()]).env_clear().output().unwrap();
    assert!(pasted.status.success(), "{advice}: {pasted:?}");
    assert!(String::from_utf8_lossy(&pasted.stdout).contains("edge-eu"), "{pasted:?}");

    let pids = up.pids();
    signal(up.process.id(), "INT");
    assert!(up.process.wait().unwrap().success());
    assert!(pids.iter().all(|pid| !runs(*pid)), "a process outlived the mesh");
    assert_eq!(std::fs::read_dir(&temporary).unwrap().count(), 0, "nothing is left");
}

#[test]
fn named_regions_are_far_apart_and_one_can_be_taken_away_and_brought_back() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("mesh");
    let mut up = RunningMesh::start(&data, &["--regions", "eu,us,ap,sa", "--wan"]);
    for region in ["eu", "us", "ap", "sa"] {
        until(|| up.serves_itself(region).then_some(()));
    }
    // Load on the machine only increases a round trip, but QUIC subtracts the peer's estimated ACK delay.
    for (to, ms) in [("edge-eu", 203), ("edge-us", 116), ("edge-ap", 282)] {
        let measured = until(|| round_trip_us(&data, "edge-sa", to));
        assert!(measured >= ms * 900, "{measured} µs to {to}");
    }

    let row = up.output.lines().find(|line| line.starts_with("  ap ")).unwrap();
    let [_region, away, back] = row.split("kill").collect::<Vec<_>>()[..] else { panic!("{row}") };
    let paste =
        |rest| assert!(Command::new("sh").args(["-c", &format!("kill{rest}")]).status().unwrap().success());
    let pids = up.pids();
    paste(away);
    until(|| (pids.iter().filter(|pid| is_frozen(**pid)).count() == 3).then_some(()));
    assert!(is_frozen(up.pid_of("edge-ap")) && is_frozen(up.pid_of("central-ap")));
    until(|| up.serves_itself("sa").then_some(()));
    paste(back);
    until(|| up.serves_itself("ap").then_some(()));

    paste(away);
    signal(up.process.id(), "INT");
    assert!(up.process.wait().unwrap().success());
    assert!(pids.iter().all(|pid| !runs(*pid)), "a process outlived the mesh");
}

#[test]
fn nodes_inherit_the_proxy_and_the_cloud_identity_of_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let imitation = TcpListener::bind("127.0.0.1:0").unwrap();
    // Nothing answers here, so the provider is reached only through the proxy.
    let silent = TcpListener::bind("127.0.0.2:0").unwrap();
    let data = dir.path().join("mesh");
    let address = imitation.local_addr().unwrap().to_string();
    let provider = format!("http://{}", silent.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in imitation.incoming().flatten() {
            std::thread::spawn(move || imitate_cloud(&stream));
        }
    });
    let process = Command::new(env!("CARGO_BIN_EXE_portolan"))
        .args(["up", "--port", "0", "--data"])
        .arg(&data)
        .env_clear()
        .envs([
            ("HTTP_PROXY", &address),
            ("GCE_METADATA_HOST", &address),
            ("PORTOLAN_IDENTITY_ORIGINS", &provider),
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let up = RunningMesh::started(process, || data.join("mesh.json"));
    let file = dir.path().join("cloud.yaml");
    let config = format!(
        "providers: [{{name: p, base_url: \"{provider}\", direct: [eu], auth: {{scheme: google_identity}}}}]\n\
         models: [{{name: m, provider: p, context: 8192, output_cap: 64, price: {{input: 1, output: 2}}}}]\n"
    );
    std::fs::write(&file, config).unwrap();
    let applied = portolan(&["config", "apply", "-f", file.to_str().unwrap(), "--mesh"], &data);
    assert!(applied.status.success(), "{applied:?}");
    for (region, path) in [("eu", r#""served_by":"direct"#), ("us", r#""served_by":"relay:"#)] {
        let answer = until(|| Some(up.call(region, "m")).filter(|answer| answer.contains(path)));
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("Bearer of-the-node"), "{answer}");
    }
}

/// Acts as a metadata server, or as a proxy whose tunnel ends at a model that repeats the request's `authorization`.
fn imitate_cloud(mut stream: &TcpStream) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head: Vec<_> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
        let length = header("content-length: ").map_or(0, |length| length.parse().unwrap());
        reader.read_exact(&mut vec![0; length]).ok()?;
        let body = match head.first()?.split(' ').next()? {
            "CONNECT" => String::new(),
            "GET" => r#"{"access_token": "of-the-node", "expires_in": 3600}"#.to_owned(),
            _post => {
                let message = serde_json::json!({"role": "assistant", "content": header("authorization: ")});
                serde_json::json!({"choices": [{"index": 0, "message": message, "finish_reason": "stop"}]})
                    .to_string()
            }
        };
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        )
        .ok()?;
    }
}

/// A running `portolan up`. Dropping it kills it and therefore its children.
struct RunningMesh {
    process: Child,
    facts: Value,
    output: String,
}

impl RunningMesh {
    fn start(data: &Path, more: &[&str]) -> Self {
        let process = Command::new(env!("CARGO_BIN_EXE_portolan"))
            .args(["up", "--port", "0", "--data"])
            .arg(data)
            .args(more)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self::started(process, || data.join("mesh.json"))
    }

    /// Waits until `up` has printed its example commands.
    fn started(mut process: Child, facts: impl FnOnce() -> PathBuf) -> Self {
        let mut output = String::new();
        let mut out = BufReader::new(process.stdout.take().unwrap());
        while !output.contains("Ctrl-C") {
            if out.read_line(&mut output).unwrap() == 0 {
                let mut why = String::new();
                process.stderr.take().unwrap().read_to_string(&mut why).unwrap();
                panic!("the mesh did not start: {why}");
            }
        }
        let facts = serde_json::from_slice(&std::fs::read(facts()).unwrap()).unwrap();
        Self { process, facts, output }
    }

    fn pids(&self) -> Vec<u32> {
        let parts = [&self.facts["nodes"], &self.facts["demo"]];
        let all = parts.into_iter().flat_map(|part| part.as_array().unwrap());
        all.map(|one| u32::try_from(one["pid"].as_u64().unwrap()).unwrap()).collect()
    }

    fn pid_of(&self, name: &str) -> u32 {
        let nodes = self.facts["nodes"].as_array().unwrap();
        let node = nodes.iter().find(|node| node["name"] == name).unwrap();
        u32::try_from(node["pid"].as_u64().unwrap()).unwrap()
    }

    /// Whether a call to a region's edge is served by that region's model server.
    fn serves_itself(&self, region: &str) -> bool {
        let answer = self.call(region, "demo-small");
        answer.starts_with("HTTP/1.1 200") && answer.contains(&format!("demo-{region}"))
    }

    /// Sends a chat request to a region's edge, and returns the raw response.
    fn call(&self, region: &str, model: &str) -> String {
        let nodes = self.facts["nodes"].as_array().unwrap();
        let edge = nodes.iter().find(|node| node["name"] == format!("edge-{region}")).unwrap();
        let mut stream = TcpStream::connect(edge["plain"].as_str().unwrap().replace("http://", "")).unwrap();
        let body = format!(
            r#"{{"model": "{model}", "messages": [{{"role": "user", "content": "Where are you?"}}]}}"#
        );
        let key = self.facts["key"].as_str().unwrap();
        let len = body.len();
        let call = format!(
            "POST /v1/chat/completions HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {key}\r\n\
             connection: close\r\nx-portolan-debug: true\r\n\
             content-type: application/json\r\ncontent-length: {len}\r\n\r\n{body}"
        );
        stream.write_all(call.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    }

    fn next_remark(&mut self) -> String {
        let lines = BufReader::new(self.process.stderr.as_mut().unwrap()).lines();
        lines
            .map(Result::unwrap)
            .find(|line| !line.starts_with("starting ") && !line.starts_with("still "))
            .unwrap()
    }
}

impl Drop for RunningMesh {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn portolan(arguments: &[&str], last: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_portolan")).args(arguments).arg(last).output().unwrap()
}

fn signal(pid: u32, name: &str) {
    assert!(Command::new("kill").args([&format!("-{name}"), &pid.to_string()]).status().unwrap().success());
}

/// Whether a process is running. A zombie has an empty command line.
fn runs(pid: u32) -> bool {
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

fn is_frozen(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T ")
}

/// The round-trip time that an edge measured, once `status` reports it.
fn round_trip_us(data: &Path, from: &str, to: &str) -> Option<u64> {
    let status: Value =
        serde_json::from_slice(&portolan(&["status", "--json", "--mesh"], data).stdout).ok()?;
    let edge = status["edges"].as_array()?.iter().find(|edge| edge["name"] == from)?;
    edge["links"].as_array()?.iter().find(|link| link["to"] == to)?["rtt_us"].as_u64()
}

#[track_caller]
fn until<T>(look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + Duration::from_secs(60);
    std::iter::repeat_with(look).take_while(|_| Instant::now() < end).flatten().next().unwrap()
}
