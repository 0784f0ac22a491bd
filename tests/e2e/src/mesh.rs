//! A mesh of real processes for a test: `portolan up` in a directory of its own, on free ports.

mod archive;
mod joining;
mod supervision;

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use serde::Deserialize;
use tempfile::TempDir;

use crate::client::{TestClient, get};
pub use archive::{entries, unpacked};
use supervision::MeshPermit;

/// What `up` says on standard error.
const REMARKS: &str = "remarks";

/// A running mesh. Dropping it stops every process of it.
#[derive(Debug)]
pub struct Mesh {
    up: Child,
    restarted: Vec<Child>,
    dir: TempDir,
    binary: PathBuf,
    /// What `up` wrote about the mesh.
    pub facts: MeshInfo,
    _permit: MeshPermit,
}

/// The contents of `mesh.json`.
#[derive(Clone, Debug, Deserialize)]
pub struct MeshInfo {
    /// The authority of the listeners' certificates, a PEM file.
    pub ca: PathBuf,
    /// The demo tenant's API key.
    pub key: String,
    /// Directory of the operator's credentials.
    pub operator: PathBuf,
    /// The admin API of each central node.
    pub admin: Vec<String>,
    /// The console's one-time link.
    pub console: Option<String>,
    /// Every node.
    pub nodes: Vec<NodeInfo>,
    /// The demo model servers.
    pub demo: Vec<DemoServerInfo>,
}

/// One node's process.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeInfo {
    /// Its name.
    pub name: String,
    /// `edge` or `central`.
    pub role: String,
    /// Its region.
    pub region: String,
    /// Its process.
    pub pid: u32,
    /// Where callers reach it; edges only.
    pub url: Option<String>,
    /// Where callers reach it without TLS; edges only.
    pub plain: Option<String>,
    /// The URL of its console; central nodes only.
    pub console: Option<String>,
    /// Its log.
    pub log: PathBuf,
    /// Its configuration file.
    pub config: PathBuf,
}

/// One demo model server's process.
#[derive(Clone, Debug, Deserialize)]
pub struct DemoServerInfo {
    /// Its name.
    pub name: String,
    /// Its region, or `provider`.
    pub region: String,
    /// Its process.
    pub pid: u32,
    /// Where it listens.
    pub url: String,
}

impl Mesh {
    /// Starts a mesh with the given executable and waits until it is ready.
    pub fn start(binary: &str) -> Self {
        Self::start_with(binary, &[])
    }

    /// As [`Mesh::start`], with more arguments for `up`.
    pub fn start_with(binary: &str, more: &[&str]) -> Self {
        let mut permit = MeshPermit::acquire();
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("mesh");
        let mut up = Command::new(binary)
            .args(["up", "--port", "0", "--data"])
            .arg(&data)
            .args(more)
            .stdout(Stdio::piped())
            .stderr(append(&dir.path().join(REMARKS)))
            .spawn()
            .unwrap();
        permit.watch(up.id());
        let facts = data.join("mesh.json");
        let mut printed = String::new();
        let mut out = BufReader::new(up.stdout.take().unwrap());
        // `up` writes its facts before it says what to run next, and that ends with a line on how to stop it.
        while !printed.contains("Ctrl-C") {
            let remarks = || String::from_utf8_lossy(&read(&dir.path().join(REMARKS))).into_owned();
            let more = out.read_line(&mut printed).unwrap() > 0;
            assert!(more, "the mesh did not start:\n{printed}{}", remarks());
        }
        let facts = serde_json::from_slice(&read(&facts)).unwrap();
        Self { up, restarted: Vec::new(), dir, binary: binary.into(), facts, _permit: permit }
    }

    /// The edge of a region.
    pub fn edge(&self, region: &str) -> &NodeInfo {
        self.facts.nodes.iter().find(|node| node.role == "edge" && node.region == region).unwrap()
    }

    /// Where callers reach the edge of a region.
    pub fn url(&self, region: &str) -> String {
        self.edge(region).url.clone().unwrap()
    }

    /// Where callers reach the edge of a region without TLS.
    pub fn plain(&self, region: &str) -> String {
        self.edge(region).plain.clone().unwrap()
    }

    /// A caller that offers HTTP/2 and HTTP/1.1.
    pub fn client(&self) -> TestClient {
        TestClient::trusting(&self.facts.ca, &["h2", "http/1.1"])
    }

    /// The metrics of each central node, as an operator reads them.
    pub async fn central_metrics(&self) -> Vec<String> {
        let nodes = self.facts.nodes.iter().filter(|node| node.role == "central");
        let mut pages = Vec::new();
        for (node, admin) in nodes.zip(&self.facts.admin) {
            let client = TestClient::operator(&self.facts.operator, &node.name);
            let answer = client.send(&format!("https://{admin}"), get("/metrics", "")).await.unwrap();
            assert_eq!(answer.status, 200, "{answer:?}");
            pages.push(String::from_utf8(answer.body.to_vec()).unwrap());
        }
        pages
    }

    /// The mesh's directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs an operator command against the mesh.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.run_as(&self.facts.operator, arguments)
    }

    /// Runs an operator command against the mesh with the credentials in a directory.
    pub fn run_as(&self, credentials: &Path, arguments: &[&str]) -> Output {
        let reach = ["--admin", &self.facts.admin.join(","), "--credentials", credentials.to_str().unwrap()];
        self.portolan(&[arguments, &reach].concat())
    }

    /// Runs the executable.
    pub fn portolan(&self, arguments: &[&str]) -> Output {
        Command::new(&self.binary).args(arguments).output().unwrap()
    }

    /// Runs an operator command against the mesh and gives what it printed.
    ///
    /// # Errors
    /// What it printed on standard error, when it failed.
    pub fn operate(&self, arguments: &[&str]) -> Result<String, String> {
        let output = self.run(arguments);
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// Asks a node to stop, as `kill` and every supervisor do.
    pub fn terminate(&self, name: &str) {
        signal(self.node(name).pid, "TERM");
    }

    /// How a node that `up` started ended, in `up`'s words; `None` while it runs.
    pub fn death(&self, name: &str) -> Option<String> {
        let remarks = String::from_utf8_lossy(&read(&self.dir.path().join(REMARKS))).into_owned();
        let how = remarks.split(&format!("{name} died: ")).nth(1)?;
        Some(how.split(';').next().unwrap_or_default().to_owned())
    }

    /// Starts a killed node again on its data; it has started when it listens, which callers see by retrying.
    pub fn restart(&mut self, name: &str) {
        self.restart_logging(name, append(&self.node(name).log));
    }

    /// As [`Mesh::restart`], with another standard error.
    pub fn restart_logging(&mut self, name: &str, log: Stdio) {
        let node = self.node(name).clone();
        let child = Command::new(&self.binary)
            .args([node.role.as_str(), "--config"])
            .arg(&node.config)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        for known in &mut self.facts.nodes {
            if known.name == name {
                known.pid = child.id();
            }
        }
        self.restarted.push(child);
    }

    /// Starts a region's edge anew with a changed configuration.
    pub fn reconfigure(&mut self, region: &str, change: impl Fn(String) -> String) {
        let edge = self.edge(region).clone();
        kill(edge.pid);
        rewrite(&edge.config, &change(text(&edge.config)));
        self.restart(&edge.name);
    }

    /// The exit code of a node that was started again, once it ended by itself, and its log.
    pub fn ended(&mut self, name: &str) -> Option<(i32, String)> {
        let node = self.node(name);
        let pid = node.pid;
        let log = node.log.clone();
        let child = self.restarted.iter_mut().find(|child| child.id() == pid)?;
        let code = child.try_wait().unwrap()?.code().unwrap_or(-1);
        Some((code, String::from_utf8_lossy(&read(&log)).into_owned()))
    }

    /// Starts a second process of an edge, with the same certificate and a data directory of its own, at `127.0.0.2`.
    pub fn twin(&self, name: &str) -> DuplicateEdge {
        let node = self.node(name);
        let data = self.dir().join(format!("{name}-twin"));
        let config = String::from_utf8(read(&node.config)).unwrap();
        let lines = config.lines().map(|line| match line.split(' ').next() {
            Some("data" | "directory") => {
                let (key, _theirs) = line.split_once(" = ").unwrap();
                format!("{key} = {:?}\n", data.join(key))
            }
            Some("listen") => line.replace("127.0.0.1", "127.0.0.2") + "\n",
            _shared => format!("{line}\n"),
        });
        std::fs::create_dir(&data).unwrap();
        let file = data.join("edge.toml");
        std::fs::write(&file, lines.collect::<String>()).unwrap();
        let process = Command::new(&self.binary)
            .args([node.role.as_str(), "--config"])
            .arg(&file)
            .stdout(Stdio::null())
            .stderr(append(&data.join("log")))
            .spawn()
            .unwrap();
        let plain = node.plain.clone().unwrap().replace("127.0.0.1", "127.0.0.2");
        DuplicateEdge { process, plain }
    }

    /// A node by its name.
    pub fn node(&self, name: &str) -> &NodeInfo {
        self.facts.nodes.iter().find(|node| node.name == name).unwrap()
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // What `up` saw may tell why the test failed.
            drop(std::io::stderr().write_all(&read(&self.dir.path().join(REMARKS))));
            for node in self.facts.nodes.clone() {
                if let Some((code, log)) = self.ended(&node.name) {
                    let last = log.lines().next_back().unwrap_or_default();
                    drop(writeln!(
                        std::io::stderr(),
                        "{}, started again, ended with {code}: {last}",
                        node.name
                    ));
                }
            }
        }
        for child in &mut self.restarted {
            // It may be gone already.
            drop(child.kill());
            drop(child.wait());
        }
        // A second signal makes `up` kill its processes instead of draining them. Two equal signals could merge.
        signal(self.up.id(), "TERM");
        signal(self.up.id(), "INT");
        drop(self.up.wait());
    }
}

/// A second process of an edge. Dropping it kills it.
#[derive(Debug)]
pub struct DuplicateEdge {
    process: Child,
    /// Where callers reach it without TLS.
    pub plain: String,
}

impl Drop for DuplicateEdge {
    fn drop(&mut self) {
        // It may be gone already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Kills one of a mesh's processes with SIGKILL, and returns when it is gone. A thread that waits for the disk dies only when
/// the disk is done, and until then the process keeps its ports and locks from a successor.
pub fn kill(pid: u32) {
    signal(pid, "KILL");
    let host = runtime::Host::real();
    let begun = host.now();
    while lives(pid) {
        assert!(host.now().since(begun).as_secs() < 60, "process {pid} does not die");
        std::thread::yield_now();
    }
}

/// Whether any thread of a process is more than a zombie (`proc_pid_stat(5)`).
pub fn lives(pid: u32) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
    states.any(|stat| stat.rsplit_once(") ").is_some_and(|(_name, state)| !state.starts_with(['Z', 'X'])))
}

fn signal(pid: u32, name: &str) {
    drop(Command::new("kill").args([&format!("-{name}"), &pid.to_string()]).status());
}

/// A file of the mesh, such as a node's log or configuration.
pub fn text(path: &Path) -> String {
    String::from_utf8_lossy(&read(path)).into_owned()
}

/// A file that a node begins when it has something to write, such as its records.
pub fn text_so_far(path: &Path) -> String {
    if path.exists() { text(path) } else { String::new() }
}

/// Writes a file of the mesh anew.
pub fn rewrite(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
}

/// The server of the tests that need ClickHouse.
pub fn clickhouse_url() -> String {
    std::env::var("CLICKHOUSE_URL")
        .unwrap_or_else(|_unset| panic!("set CLICKHOUSE_URL, or run `.ci/full clickhouse-sql`"))
}

/// An address where nothing answers.
pub fn nobody() -> std::net::SocketAddr {
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap()
}

fn append(path: &Path) -> Stdio {
    std::fs::OpenOptions::new().append(true).create(true).open(path).unwrap().into()
}
