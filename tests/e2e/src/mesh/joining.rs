//! Adds central nodes to a running mesh: issues a certificate with `portolan nodes pki`, writes a configuration without
//! members, and starts the process.

use std::fs::write;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};

use super::{Mesh, NodeInfo, append};
use crate::until::until;

impl Mesh {
    /// Starts a central node that is no member yet, and gives where its mesh endpoint listens.
    pub async fn join(&mut self, id: u64, name: &str, region: &str) -> SocketAddr {
        let home = self.dir.path().join("mesh");
        let credentials = home.join("credentials").join(name);
        let pki = home.join("pki");
        let to = credentials.to_str().unwrap();
        let issue =
            ["nodes", "pki", "issue", "--role", "central", "--region", region, "--node", name, "--out", to];
        let issued = self.portolan(&[&issue[..], &["--dir", pki.to_str().unwrap()]].concat());
        assert!(issued.status.success(), "{issued:?}");
        let config = home.join(format!("{name}.toml"));
        let log = home.join("logs").join(format!("{name}.log"));
        // Another test may take a port before the node binds it. The node then exits, and gets other ports.
        let (child, mesh, admin) = until("the node starts", async || {
            let mesh = free();
            let admin = free();
            let text = format!(
                "data = {data:?}\nid = {id}\nseal_keys = {seal:?}\ndrain_s = 5\n\n\
             [mesh]\nlisten = \"{mesh}\"\ncredentials = {credentials:?}\n\n[admin]\nlisten = \"{admin}\"\n",
                data = home.join("data").join(name),
                seal = home.join("seal.keys"),
            );
            write(&config, text).unwrap();
            let mut child = Command::new(&self.binary)
                .args(["central", "--config"])
                .arg(&config)
                .stdout(Stdio::null())
                .stderr(append(&log))
                .spawn()
                .unwrap();
            let is_running = until("the node listens or exits", async || match child.try_wait().unwrap() {
                Some(_status) => Some(false),
                None => TcpStream::connect(admin).is_ok().then_some(true),
            });
            is_running.await.then_some((child, mesh, admin))
        })
        .await;
        self.facts.admin.push(admin.to_string());
        self.facts.nodes.push(NodeInfo {
            name: name.to_owned(),
            role: "central".to_owned(),
            region: region.to_owned(),
            pid: child.id(),
            url: None,
            plain: None,
            console: None,
            log,
            config,
        });
        self.restarted.push(child);
        mesh
    }
}

/// An address that nobody listens at, for streams and datagrams.
fn free() -> SocketAddr {
    loop {
        let stream = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let at = stream.local_addr().unwrap();
        if UdpSocket::bind(at).is_ok() {
            return at;
        }
    }
}
