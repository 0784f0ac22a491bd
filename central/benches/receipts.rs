//! Measures receipts per second through the Raft log and into the usage stores, for one node and for three nodes in one
//! process. Edge sessions send batches until everything is on disk. Prints the best and the worst of three rounds, each
//! with new nodes.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::panic,
    reason = "a benchmark panics if its setup fails, and prints its results"
)]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use base::{Amount, Incarnation, Name, NanoUsd, NodeId, Role, Tokens, WallMs};
use central::consensus::{Consensus, ConsensusOptions};
use central::usage::{UsageRetention, UsageService};
use central_core::{Command, CommandReply, Registration, ReplicatedState};
use mesh::{ConnectionPurpose, MeshConnection, MeshEndpoint, NodeCredentials, NodeIdentity, pki};
use runtime::Host;
use wire::control::{Hello, NodeAddr};
use wire::ledger::{Charge, Receipt, ReceiptBatch, Usage as Used};

const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const DAY: Duration = Duration::from_secs(24 * 3_600);
const ROUNDS: usize = 3;
const EDGES: u64 = 16;
const BATCHES: u64 = 250;
const OF_ONE: u64 = 256;

fn main() {
    for nodes in [1, 3] {
        let runtime =
            || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let rates: Vec<f64> = (0..ROUNDS).map(|_round| runtime().block_on(round(nodes))).collect();
        let [worst, best] = [f64::min, f64::max].map(|of| rates.iter().copied().reduce(of).unwrap());
        println!("receipts through log and store, a group of {nodes}: {worst:.0} to {best:.0} a second");
    }
}

async fn round(nodes: u64) -> f64 {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let group = Box::pin(group(&host, dir.path(), nodes)).await;
    for (consensus, _usage) in &group {
        consensus.read_index().await.unwrap();
    }
    let began = host.now();
    let sessions: Vec<_> = (0..EDGES)
        .zip(group.iter().cycle())
        .map(|(n, (node, _usage))| {
            host.spawn("edge", session(node.clone(), format!("edge-{n}").parse().unwrap()))
        })
        .collect();
    for session in sessions {
        session.await.unwrap();
    }
    for (consensus, usage) in &group {
        consensus.read_index().await.unwrap();
        usage.flush(None).await.unwrap();
    }
    let took = host.now().since(began).as_secs_f64();
    let sent = EDGES * BATCHES * OF_ONE;
    for (consensus, _usage) in &group {
        let calls: u64 =
            consensus.read(|state| state.usage().totals().map(|(_who, total)| total.calls).sum());
        assert_eq!(calls, sent, "each receipt counts once");
        consensus.shutdown().await;
    }
    f64::from(u32::try_from(sent).unwrap()) / took
}

async fn group(host: &Host, dir: &Path, nodes: u64) -> Vec<(Consensus, UsageService)> {
    let authority = pki::create_authority(host, &"bench".parse().unwrap(), DAY).unwrap();
    let mut members = BTreeMap::new();
    let mut places = Vec::new();
    for n in 1..=nodes {
        let name: Name = format!("c{n}").parse().unwrap();
        let dir = dir.join(name.as_str());
        host.disk().create_dir_all(&dir).await.unwrap();
        let endpoint = endpoint(host, &dir, &authority, &name).await;
        let region = "eu".parse().unwrap();
        let mesh = endpoint.local_addr().unwrap();
        members.insert(NodeId(n), NodeAddr { name, role: Role::Central, region, mesh });
        places.push((NodeId(n), dir, endpoint));
    }
    let mut group = Vec::new();
    for (id, dir, endpoint) in places {
        let (usage, feed, writing) = UsageService::start(host, &dir, UsageRetention::default());
        let request_timeout = Duration::from_secs(30);
        let options = ConsensusOptions { id, dir, initial_members: members.clone(), request_timeout, feed };
        let (consensus, mut events) =
            Box::pin(Consensus::start(host, options, &endpoint, ReplicatedState::default())).await.unwrap();
        drop(host.spawn("events", async move { while events.recv().await.is_some() {} }));
        group.push((consensus.clone(), usage));
        let spawner = host.clone();
        drop(host.spawn("accept", async move {
            // The usage writer runs until this handle is dropped.
            let _writing = writing;
            while let Some(connection) = endpoint.accept().await {
                drop(spawner.spawn("peer", serve(spawner.clone(), consensus.clone(), connection)));
            }
        }));
    }
    group
}

async fn serve(host: Host, consensus: Consensus, connection: MeshConnection) {
    if connection.purpose() == ConnectionPurpose::Consensus {
        return consensus.serve(connection).await;
    }
    while let Ok((_rpc, sender, receiver)) = connection.accept_stream().await {
        let consensus = consensus.clone();
        let connection = connection.clone();
        drop(
            host.spawn(
                "answer",
                async move { drop(consensus.serve_rpc(&connection, sender, receiver).await) },
            ),
        );
    }
}

async fn endpoint(host: &Host, dir: &Path, authority: &pki::IssuedCertificate, name: &Name) -> MeshEndpoint {
    let who: NodeIdentity = format!("portolan://bench/central/eu/{name}").parse().unwrap();
    let issued = pki::issue(host, authority, &who, DAY).unwrap();
    let files = [
        ("node.pem", issued.certificate),
        ("node.key", issued.key),
        ("ca.pem", authority.certificate.clone()),
    ];
    for (file, text) in files {
        runtime::write_atomic(host.disk().as_ref(), &dir.join(file), text.into()).await.unwrap();
    }
    MeshEndpoint::bind(host, LOOPBACK, NodeCredentials::load(host, dir).await.unwrap()).unwrap()
}

/// Simulates an edge's session, which sends one batch at a time.
async fn session(consensus: Consensus, edge: Name) {
    let incarnation = register(&consensus, &edge).await;
    for first in (0..BATCHES).map(|batch| batch * OF_ONE) {
        let receipts = (first..first + OF_ONE).map(receipt).collect();
        let batch = ReceiptBatch { incarnation, first, receipts };
        consensus.propose(Command::Receipts { edge: edge.clone(), batch }).await.unwrap();
    }
}

async fn register(consensus: &Consensus, edge: &Name) -> Incarnation {
    let hello = Hello {
        level: 1,
        build: "bench".to_owned(),
        boot: 1,
        mesh: LOOPBACK,
        resume: None,
        last: None,
        have: None,
        progress: None,
    };
    let who = Registration { edge: edge.clone(), region: "eu".parse().unwrap(), hello, issued: None };
    match consensus.propose(Command::Register(who)).await.unwrap() {
        CommandReply::Registered(incarnation) => incarnation,
        other => panic!("{other:?}"),
    }
}

fn receipt(n: u64) -> Receipt {
    Receipt {
        at: WallMs::from_millis(1_700_000_000_000 + n),
        tenant: format!("tenant-{}", n % 20).parse().unwrap(),
        key: format!("key-{}", n % 60).parse().unwrap(),
        model: Some("model".parse().unwrap()),
        usage: Used { input: Tokens(5), ..Used::default() },
        cost: NanoUsd(n),
        charges: vec![Charge {
            budget: base::BudgetId(1),
            window: base::WindowId(0),
            amount: Amount(n),
            overrun: Amount(0),
        }],
        ..test_kit::fixtures::receipt(u128::from(n) << 80 | 1)
    }
}
