//! End-to-end tests of `portolan serve`, `init`, `explain` and `doctor`.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests run the executable from outside any node's runtime"
)]
#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]
#![expect(clippy::indexing_slicing, reason = "a missing field should fail the test")]

mod conflicts;
mod git;
mod joining;
mod models;
mod sequences;
mod setup;

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;

const KEY: &str = "sk-first-0123456789abcdef";
const SECOND_KEY: &str = "sk-second-0123456789abcdef";
const APPLIED_KEY: &str = "sk-applied-0123456789abcdef";
/// Ten input tokens at $1 and five output tokens at $2 per million, in nano-dollars.
const CALL_COST: u64 = 20_000;

#[test]
#[expect(
    clippy::cognitive_complexity,
    reason = "one sequence of steps, in which each assertion counts as a branch"
)]
fn a_gateway_follows_its_file_explains_requests_and_survives_signals() {
    let site = Site::new();
    site.write("config.yaml", "keys: [{name: broken");
    let broken = site.run("serve -f config.yaml --data data --listen 127.0.0.1:0");
    assert!(broken.status.code() == Some(3) && stderr(&broken).contains("config.yaml:1:"), "{broken:?}");
    assert!(!site.path("data").exists());

    site.configure(&[("first", KEY), ("second", SECOND_KEY)]);
    let mut gateway = site.serve("--metrics-listen 127.0.0.1:0");
    assert_eq!(fs::metadata(site.path("data")).unwrap().permissions().mode() & 0o777, 0o700);
    assert!(stderr(&site.run("serve --data data")).contains("another `portolan serve` is running"));
    let metrics = site.info()["metrics"].as_str().unwrap().to_owned();
    for (path, status) in
        [("/readyz", 200), ("/metrics", 200), ("/metrics/central", 200), ("/v1/models", 404)]
    {
        assert_eq!(http(&metrics, &format!("GET {path}"), KEY, "").0, status, "{path}");
    }
    assert_eq!(http(&gateway.url, "GET /metrics", KEY, "").0, 404);
    let [served, failed, rejected] =
        [(KEY, "hi", 200), (KEY, "fail, and quote this prompt", 502), ("sk-no", "hi", 401)].map(
            |(key, prompt, expected)| {
                let (status, id) = chat(&gateway.url, key, prompt);
                assert_eq!(status, expected, "{prompt}");
                id
            },
        );

    let routed = site.json("routes test m --key first --json --mesh data");
    assert_eq!(
        (&routed["model"], &routed["key"], &routed["error"]),
        (&json!("m"), &json!("first"), &Value::Null)
    );
    assert!(stderr(&site.run("routes test m --mesh data")).contains("several keys"));

    // A reload removes what the file dropped, and keeps what `apply` made.
    site.write("more.yaml", &format!("keys: [{{name: applied, tenant: t, app: a, secret: {APPLIED_KEY}}}]"));
    assert!(site.run("config apply -f more.yaml --mesh data").status.success());
    site.configure(&[("renamed", KEY)]);
    gateway.signal("HUP");
    until(|| http(&gateway.url, "GET /v1/models", SECOND_KEY, "").0 == 401);
    assert_eq!(site.key_names(), ["applied", "renamed"]);
    assert_eq!(site.json("doctor --json --mesh data")["problems"], 0);
    for (text, why) in [("", ""), ("keys: [{name: renamed, colour: red}]", "keys[0].colour")] {
        site.write("config.yaml", text);
        gateway.signal("HUP");
        until(|| site.info()["reload_error"].as_str().is_some_and(|error| error.contains(why)));
        assert_eq!(site.key_names(), ["applied", "renamed"]);
    }
    assert_eq!(site.run("doctor --data data").status.code(), Some(6));

    // A start after kill -9 applies the file before it serves.
    let explained = site.json(&format!("explain {failed} --json --mesh data"));
    gateway.process.kill().unwrap();
    gateway.process.wait().unwrap();
    site.configure(&[("second", SECOND_KEY)]);
    let mut gateway = site.serve("");
    assert_eq!([KEY, SECOND_KEY].map(|key| chat(&gateway.url, key, "hi").0), [401, 200]);
    assert_eq!(site.json(&format!("explain {failed} --json --mesh data"))["failure"], explained["failure"]);
    let attempt = &explained["failure"]["attempts"][0];
    assert_eq!((&attempt["status"], &attempt["message"]), (&json!(500), &json!("kaboom: [request text]")));
    assert_eq!(site.json(&format!("explain {served} --json --mesh data"))["receipts"][0]["cost"], CALL_COST);
    let said = site.run(&format!("explain {rejected} --mesh data")).stdout;
    assert!(String::from_utf8(said).unwrap().contains("HTTP 401: invalid_api_key"));

    // A call in progress at SIGTERM is finished, and a refusal outlives the process.
    let (status, refused) = http(&gateway.url, "POST /v1/chat/completions", APPLIED_KEY, "{}");
    assert_eq!(status, 400);
    let url = gateway.url.clone();
    let slow = std::thread::spawn(move || chat(&url, SECOND_KEY, "wait").0);
    let release = site.waiting.recv().unwrap();
    gateway.signal("TERM");
    until(|| TcpStream::connect(gateway.url.trim_start_matches("http://")).is_err());
    drop(release);
    assert_eq!(slow.join().unwrap(), 200);
    assert!(gateway.process.wait().unwrap().success());
    assert!(!site.path("data/mesh.json").exists());
    let _gateway = site.serve("");
    assert_eq!(site.json(&format!("explain {refused} --json --mesh data"))["refusal"]["key"], "applied");
    assert_eq!(site.spent(), 3 * CALL_COST);
}

#[test]
#[ignore = "starts four processes and waits for an election"]
fn a_gateway_grows_into_a_mesh_with_its_keys_and_its_spending() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let mut gateway = site.serve("--region eu");
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
    gateway.signal("TERM");
    assert!(gateway.process.wait().unwrap().success());

    let mut gateway = site.serve("--advertise 127.0.0.2:0");
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
    // The member corrects its stored address shortly after it starts.
    let stored = || site.json("status --json --mesh data")["members"][0]["mesh"].as_str().unwrap().to_owned();
    until(|| stored().starts_with("127.0.0.2:"));
    let seed = stored();
    let join = |role: &str, region: &str, settings: String| {
        let name = format!("{role}-{region}");
        let token =
            site.run(&format!("nodes join-tokens create --role {role} --region {region} --mesh data"));
        site.write("token", &String::from_utf8(token.stdout).unwrap());
        site.json(&format!(
            "nodes join --token-file token --central {seed} --name {name} --out {name} --json"
        ));
        let at = UdpSocket::bind("127.0.0.3:0").unwrap().local_addr().unwrap();
        let mesh = format!("mesh = {{listen = \"{at}\", credentials = \"{name}\"}}");
        site.write(&format!("{name}.toml"), &format!("data = \"{name}-data\"\n{mesh}\n{settings}"));
        let process = site.command(&format!("{role} --config {name}.toml --log error")).spawn().unwrap();
        (Running { process, url: String::new() }, at)
    };
    let _members = [(2, "us"), (3, "ap")].map(|(id, region)| {
        let settings =
            format!("id = {id}\nseal_keys = \"data/seal.keys\"\nadmin = {{listen = \"127.0.0.1:0\"}}");
        let (member, at) = join("central", region, settings);
        let add = format!(
            "nodes members add --id {id} --name central-{region} --region {region} --mesh-address {at}"
        );
        until(|| site.run(&format!("{add} --mesh data")).status.success());
        member
    });
    let client = TcpListener::bind("127.0.0.3:0").unwrap().local_addr().unwrap().to_string();
    let _edge = join("edge", "us", format!("central = [\"{seed}\"]\ningress = [{{listen = \"{client}\"}}]"));
    until(|| TcpStream::connect(&client).is_ok() && http(&client, "GET /readyz", "", "").0 == 200);
    assert_eq!(chat(&client, KEY, "hi").0, 200);

    // The others serve without the first machine, which returns on its remembered address.
    gateway.signal("TERM");
    assert!(gateway.process.wait().unwrap().success());
    assert_eq!(chat(&client, KEY, "hi").0, 200);
    let gateway = site.serve("");
    assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
    until(|| site.spent() == 5 * CALL_COST);
    assert_eq!(site.json("budgets ledger check --json --mesh data")["balanced"], true);
    until(|| {
        let status = site.json("status --json --mesh data");
        let rows = |name: &str| status[name].as_array().unwrap().iter();
        rows("members").all(|member| member["reachable"] == true)
            && rows("edges").all(|edge| edge["attached_to"].is_string())
    });
    until(|| site.run("doctor --mesh data").status.success());
    assert_eq!(site.json("doctor --json --config edge-us.toml")["problems"], 0);
}

#[test]
fn a_key_that_was_deleted_from_the_file_does_not_outlive_a_restore_into_a_new_directory() {
    let site = Site::new();
    site.configure(&[("first", KEY), ("second", SECOND_KEY)]);
    let gateway = site.serve("--region eu");
    site.write("more.yaml", &format!("keys: [{{name: applied, tenant: t, app: a, secret: {APPLIED_KEY}}}]"));
    assert!(site.run("config apply -f more.yaml --mesh data").status.success());
    assert!(stderr(&site.run("backup more.yaml --mesh data")).contains("exists and is not a backup"));
    assert_eq!(site.json("backup saved --json --mesh data")["keys"], 3);
    assert!(stderr(&site.run("backup restore saved --data data")).contains("is running"));
    drop(gateway);
    fs::rename(site.path("data"), site.path("lost")).unwrap();
    assert_eq!(
        site.run("backup restore saved --data data").status.code(),
        Some(3),
        "without the sealing key"
    );

    fs::create_dir(site.path("data")).unwrap();
    fs::copy(site.path("lost/seal.keys"), site.path("data/seal.keys")).unwrap();
    let restored = site.run("backup restore saved --data data --json");
    assert!(serde_json::from_slice::<Value>(&restored.stdout).unwrap().is_object());
    assert!(
        restored.status.success() && stderr(&restored).contains("so apply your role bindings"),
        "{restored:?}"
    );
    site.configure(&[("first", KEY)]);
    let gateway = site.serve("");
    assert_eq!([KEY, SECOND_KEY, APPLIED_KEY].map(|key| chat(&gateway.url, key, "hi").0), [200, 401, 200]);
    assert_eq!(site.json("status --json --mesh data")["edges"][0]["region"], "eu");
}

#[test]
fn a_restore_makes_no_later_certificate_an_admin_and_revokes_those_that_it_is_told_to() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let succeeds = |line: &str| {
        let output = site.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let issue = |name: &str| {
        succeeds(&format!(
            "nodes pki issue --dir data/pki --role operator --region eu --node {name} --out {name}"
        ));
    };
    let run_as = |name: &str, command: &str| {
        let admin = site.info()["admin"][0].as_str().unwrap().to_owned();
        site.run(&format!("{command} --admin {admin} --credentials {name}"))
    };
    let gateway = site.serve("--region eu");
    succeeds("backup saved --mesh data");
    site.write("binding.yaml", "role_bindings: [{name: viewers, role: viewer, certificates: [ann]}]");
    succeeds("config apply -f binding.yaml --mesh data");
    for name in ["ann", "kept", "stolen"] {
        issue(name);
    }
    drop(gateway);
    for bad in ["stolen", "user/stolen", "central/serve-central"] {
        let output = site.run(&format!("backup restore saved --data data --yes --revoke {bad}"));
        assert_eq!(output.status.code(), Some(2), "{output:?}");
    }
    succeeds("backup restore saved --data data --yes --keep-admin kept --revoke operator/stolen");
    issue("later");

    let _gateway = site.serve("");
    for command in ["status", "config apply -f binding.yaml"] {
        assert!(stderr(&run_as("ann", command)).contains("has no role binding"), "{command}");
    }
    assert!(stderr(&run_as("stolen", "status")).contains("revoked"));
    assert!(stderr(&run_as("later", "status")).contains("has no role binding"));
    assert!(run_as("kept", "config apply -f binding.yaml").status.success());
    assert!(run_as("ann", "status").status.success());
    assert!(stderr(&run_as("ann", "config apply -f binding.yaml")).contains("lacks the permission"));
}

#[test]
fn a_provider_with_only_a_url_gets_cache_salts_once_there_is_a_second_tenant() {
    let site = Site::new();
    site.configure(&[("first", KEY)]);
    let gateway = site.serve("");
    let is_salted = || {
        assert_eq!(chat(&gateway.url, KEY, "hi").0, 200);
        site.prompts.try_iter().last().unwrap().contains("cache_salt")
    };
    assert!(!is_salted());
    site.write("more.yaml", "tenants: [{name: second}]");
    site.json("config apply -f more.yaml --json --mesh data");
    assert!(is_salted());
}

#[test]
fn role_bindings_never_keep_a_gateway_from_starting() {
    let site = Site::new();
    let binding =
        |name: &str| format!("role_bindings: [{{name: {name}, role: viewer, certificates: [{name}]}}]");
    let bindings = || site.json("config show role_bindings --json --mesh data")["role_bindings"].clone();
    site.write("config.yaml", &format!("tenants: [{{name: t}}, {{name: u}}]\n{}", binding("filed")));
    let gateway = site.serve("");
    site.write("more.yaml", &binding("applied"));
    assert!(site.run("config apply -f more.yaml --mesh data").status.success());
    let both = bindings();
    assert_eq!(both.as_array().unwrap().len(), 2);
    site.write("config.yaml", &format!("tenants: [{{name: t}}]\n{}", binding("filed")));
    gateway.signal("HUP");
    until(|| site.json("config show tenants --json --mesh data")["tenants"].as_array().unwrap().len() == 1);
    assert_eq!(bindings(), both);
    drop(gateway);

    site.write("config.yaml", "tenants: [{name: t}]");
    let _gateway = site.serve("");
    until(|| bindings() == json!([both[0]]));
}

#[test]
fn plan_warns_of_what_a_reload_removes() {
    let site = Site::new();
    site.write("config.yaml", "tenants: [{name: kept}, {name: old}]");
    let gateway = site.serve("");
    site.write("more.yaml", "tenants: [{name: applied}]");
    site.json("config apply -f more.yaml --json --mesh data");
    let warning = |flags: &str| {
        let planned = site.run(&format!("config plan -f config.yaml {flags}"));
        assert!(planned.status.success(), "{planned:?}");
        stderr(&planned)
    };
    assert_eq!(warning("--mesh data"), "");

    site.write("config.yaml", "tenants: [{name: kept}, {name: new}]");
    let said = warning("--mesh data");
    let listed: Vec<_> = said.lines().filter(|line| line.starts_with("- ")).collect();
    assert_eq!(
        listed,
        [
            "- tenant old: its files, batches, stored responses and logs are erased unless it returns within 7 days"
        ]
    );
    assert!(!site.json("config plan -f config.yaml --json --mesh data").to_string().contains("tenant old"));
    let admin = site.info()["admin"][0].as_str().unwrap().to_owned();
    let remote = warning(&format!("--admin {admin} --credentials data/credentials/operator"));
    assert!(remote.contains("needs --mesh"), "{remote}");

    let exists = |name: &str| site.run(&format!("config show tenant {name} --mesh data")).status.success();
    assert!(exists("old"));
    gateway.signal("HUP");
    until(|| exists("new"));
    assert_eq!(["kept", "applied", "old"].map(exists), [true, true, false]);
}

#[test]
fn node_settings_are_checked_with_their_own_line_numbers() {
    let site = Site::new();
    for (flag, text, expected) in [
        ("--edge-config", "\n[guard]\ncalls = 0", "node.toml:3:9: guard.calls"),
        ("--central-config", "drain_s = \"soon\"", "node.toml:1:11: drain_s"),
        ("--edge-config", "data = \"/x\"", "node.toml:1:1: data: is set by `portolan serve`"),
    ] {
        site.write("node.toml", text);
        let refused = site.run(&format!("serve --data data {flag} node.toml"));
        assert!(refused.status.code() == Some(3) && stderr(&refused).contains(expected), "{refused:?}");
    }
    assert!(stderr(&site.run("serve --data .")).contains("is not a data directory of `portolan serve`"));
}

#[test]
fn acme_uses_the_sealing_key_of_the_data_directory() {
    let site = Site::new();
    site.configure(&[("k", "sk-a-key-for-this-test-0123456789")]);
    let certificates = "[{ name = 'api', domains = ['a.test'] }]";
    let acme = format!("directory = '{}', accept_terms = true, certificates = {certificates}", site.provider);
    site.write("central.toml", &format!("acme = {{ {acme} }}"));
    let _running = site.serve("--central-config central.toml");
    assert_eq!(site.key_names(), ["k"]);
}

#[test]
fn doctor_finds_a_taken_port_and_missing_credentials_in_a_node_file() {
    let site = Site::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let node =
        "data = \"d\"\nid = 1\n[mesh]\nlisten = \"127.0.0.1:0\"\ncredentials = \"none\"\n[admin]\nlisten";
    site.write("central.toml", &format!("{node} = \"{}\"", taken.local_addr().unwrap()));
    let checked = site.run("doctor --json --config central.toml");
    assert_eq!(checked.status.code(), Some(6));
    let report: Value = serde_json::from_slice(&checked.stdout).unwrap();
    let problems = report["findings"].as_array().unwrap().iter().filter(|one| one["status"] == "problem");
    let checks: Vec<_> =
        problems.map(|one| (one["check"].as_str().unwrap(), one["fix"].is_string())).collect();
    assert_eq!(checks, [("ports", true), ("certificates", true)]);
}

#[test]
fn the_starter_file_serves_as_it_is_and_is_never_overwritten() {
    let site = Site::new();
    let key = site.json("config init config.yaml --json")["key"].as_str().unwrap().to_owned();
    let written = fs::read_to_string(site.path("config.yaml")).unwrap();
    assert!(!written.contains(&key));
    assert!(stderr(&site.run("config init config.yaml")).contains("already exists"));
    assert_eq!(fs::read_to_string(site.path("config.yaml")).unwrap(), written);
    let gateway = site.serve("");
    assert_eq!(http(&gateway.url, "GET /v1/models", &key, "").0, 200);
    for (variable, provider) in [("OPENAI_API_KEY", "openai"), ("ANTHROPIC_API_KEY", "anthropic")] {
        let run = |line: String| site.command(&line).env(variable, "a-provider-key").output().unwrap();
        assert!(run(format!("config init {provider}.yaml")).status.success());
        let planned = run(format!("config plan -f {provider}.yaml --mesh data"));
        let adds_model = String::from_utf8_lossy(&planned.stdout).contains(&format!("+ model {provider}/*"));
        assert!(planned.status.success() && adds_model, "{planned:?}");
    }
}

/// A working directory and an imitation of a provider.
struct Site {
    dir: TempDir,
    provider: String,
    /// Yields a handle for each call whose prompt is `wait`; the provider responds when it is dropped.
    waiting: mpsc::Receiver<mpsc::Sender<()>>,
    /// Every request body that the provider got.
    prompts: mpsc::Receiver<String>,
}

impl Site {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (arrived, waiting) = mpsc::channel();
        let provider = format!("http://{}", listener.local_addr().unwrap());
        let (seen, prompts) = mpsc::channel();
        std::thread::spawn(move || {
            for (stream, (arrived, seen)) in
                listener.incoming().flatten().zip(std::iter::repeat((arrived, seen)))
            {
                std::thread::spawn(move || imitate_provider(&stream, &arrived, &seen));
            }
        });
        Self { dir: tempfile::tempdir().unwrap(), provider, waiting, prompts }
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn configure(&self, keys: &[(&str, &str)]) {
        let keys =
            keys.iter().map(|(name, key)| json!({"name": name, "tenant": "t", "app": "a", "secret": key}));
        let config = json!({
            "tenants": [{"name": "t"}],
            "apps": [{"tenant": "t", "name": "a"}],
            "keys": keys.collect::<Vec<_>>(),
            "providers": [{"name": "p", "base_url": self.provider, "credential": "the-providers-key"}],
            "models": [{"name": "m", "provider": "p", "context": 4096, "output_cap": 64, "price": {"input": 1, "output": 2}}],
            "budgets": [{"name": "b", "tenant": "t", "unit": "usd", "window": "total", "limit": 1}],
        });
        self.write("config.yaml", &config.to_string());
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_portolan"));
        command.args(line.split_whitespace()).current_dir(self.dir.path()).env_clear();
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn json(&self, line: &str) -> Value {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Starts the gateway and waits until it is ready.
    fn serve(&self, more: &str) -> Running {
        let line = format!("serve -f config.yaml --data data --listen 127.0.0.1:0 --log error {more}");
        let mut process = self.command(&line).stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        let mut running = Running { process, url: String::new() };
        assert!(ready.starts_with("Portolan is ready at http://127.0.0.1:"), "{ready:?}");
        self.info()["url"].as_str().unwrap().clone_into(&mut running.url);
        running
    }

    fn info(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path("data/mesh.json")).unwrap()).unwrap()
    }

    fn key_names(&self) -> Vec<String> {
        let keys = self.json("config show keys --json --mesh data");
        keys["keys"].as_array().unwrap().iter().map(|key| key["name"].as_str().unwrap().to_owned()).collect()
    }

    fn spent(&self) -> u64 {
        self.json("budgets --json --mesh data")["budgets"][0]["spent"].as_u64().unwrap()
    }
}

/// A process that is killed on drop.
struct Running {
    process: Child,
    url: String,
}

impl Running {
    fn signal(&self, name: &str) {
        let sent = Command::new("kill").args([format!("-{name}"), self.process.id().to_string()]).status();
        assert!(sent.unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Completes chats, and embeds a text as its length in the format of Titan. A prompt that starts with `fail` gets a 500 that quotes it.
fn imitate_provider(
    mut stream: &TcpStream,
    arrived: &mpsc::Sender<mpsc::Sender<()>>,
    seen: &mpsc::Sender<String>,
) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head: Vec<_> =
            (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: "))?.parse().ok()?;
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let request: Value = serde_json::from_slice(&body).ok()?;
        seen.send(request.to_string()).ok()?;
        let text = request["inputText"].as_str();
        let prompt = text.or_else(|| request["messages"][0]["content"].as_str())?;
        if prompt == "wait" {
            let (release, released) = mpsc::channel();
            arrived.send(release).ok()?;
            released.iter().count();
        }
        let choice =
            json!({"index": 0, "message": {"role": "assistant", "content": "ok"}, "finish_reason": "stop"});
        let (status, body) = match prompt.starts_with("fail") {
            true => (500, json!({"error": {"message": format!("kaboom: {prompt}")}})),
            false if text.is_some() => {
                (200, json!({"embedding": [prompt.len()], "inputTextTokenCount": prompt.len()}))
            }
            false => {
                (200, json!({"choices": [choice], "usage": {"prompt_tokens": 10, "completion_tokens": 5}}))
            }
        };
        let length = body.to_string().len();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        )
        .ok()?;
    }
}

fn chat(url: &str, key: &str, prompt: &str) -> (u16, String) {
    let body = json!({"model": "m", "messages": [{"role": "user", "content": prompt}]});
    http(url, "POST /v1/chat/completions", key, &body.to_string())
}

/// Returns the status and the request id.
fn http(url: &str, request: &str, key: &str, body: &str) -> (u16, String) {
    let response = exchange(url, request, key, "content-type: application/json\r\n", body);
    let id = response.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap_or_default();
    (response[9..12].parse().unwrap(), id.to_owned())
}

/// Returns the response with its head. Each of `headers` ends in a line break.
fn exchange(url: &str, request: &str, key: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let request = format!(
        "{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: Bearer {key}\r\n\
         {headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn until(holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    assert!(std::iter::repeat_with(holds).take_while(|_| Instant::now() < end).any(|held| held));
}
