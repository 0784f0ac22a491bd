//! The edge's connection to the control plane: one control stream to the nearest central node that accepts it.
//!
//! Chooses the central node and decides when to switch to another. While central is unavailable, the edge keeps serving
//! from its last snapshot and from the credit in its journal. `session` implements the protocol, and `persist` stores
//! snapshots on disk. A process whose identity was taken over by a newer one ends with [`ControlError::Superseded`].

mod assembly;
mod clock;
mod identity;
mod level;
pub mod persist;
mod pump;
mod session;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Backoff, Mono, Name, Role};
use edge_front::snapshot::SnapshotStore;
use edge_front::tokenize::TokenCounter;
use futures_util::stream::{self, BoxStream, FuturesUnordered};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use mesh::{ConnectionPurpose, ExpectedPeer, MeshConnection, MeshError, PeerLinks};
use prometheus_client::metrics::gauge::Gauge;
use runtime::{Host, StopHandle, StopToken};
use settings::HostPort;
use wire::control::NodeAddr;
use wire::recovery::{MAX_PART_ROWS, RecordsPart, RecordsSummary};

use crate::budget::Budgets;
use session::ControlSession;

pub use persist::saved_members;

/// A central node that does not connect within this time is retried after the others.
const DIAL_TIMEOUT: Duration = Duration::from_millis(800);
/// After the first central node connects, nearer ones have this long to connect too.
const DIAL_GRACE: Duration = Duration::from_millis(30);
/// Initial and maximum delay between rounds over all central nodes; doubles after each failed round.
const RECONNECT_BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(100), cap: Duration::from_millis(800) };
/// Interval at which the attached node's round-trip time is compared with the others'.
const RTT_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// To be worth a new session, a node's round-trip time must be lower by this much and less than half.
const MIN_RTT_GAIN: Duration = Duration::from_millis(10);
/// Without central for this long after startup, the edge resumes the journal's newest incarnation.
const JOURNAL_FALLBACK_DELAY: Duration = Duration::from_secs(1);
/// Warn after this long without central; simultaneous starts and elections take less.
const UNAVAILABLE_WARNING_DELAY: Duration = Duration::from_secs(3);
/// Timeout for ending a session gracefully.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

const MAX_SEED_ADDRESSES: usize = 8;

/// Settings of the control client.
#[derive(Clone, Debug)]
pub struct ControlOptions {
    /// Mesh addresses of central nodes to start with. Names are resolved at each dial.
    pub seeds: Vec<HostPort>,
    /// The host and port at which other nodes reach this node's mesh endpoint.
    pub advertise: HostPort,
    /// Whether every stop is final, and the edge leaves the registry.
    pub deregister: bool,
    /// Whether the edge keeps stored objects in a bucket.
    pub has_bucket: bool,
    /// Set once the edge is removed from the mesh, which also makes its stop final.
    pub is_removed: Arc<AtomicBool>,
    /// The time that a final stop may take.
    pub final_stop_timeout: Duration,
    /// Receives the expiry of the node's certificate, in Unix seconds.
    pub certificate_expiry: Gauge,
    /// The source of the expiries of listeners' certificates, which are reported to central.
    pub listener_certificates: telemetry::metrics::CertificateMetrics,
    /// The source of the unknown usage counters that are reported to central.
    pub unknown_usage: telemetry::metrics::UnknownUsageMetrics,
    /// The directory of the last snapshot.
    pub data: PathBuf,
    /// Signalled when the node stops accepting calls; reported to central.
    pub draining: StopToken,
}

/// A fatal error of the control client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// Another process registered with this node's identity; this one must stop admitting calls and exit.
    #[error(
        "the node's identity was taken: another process registered with this node's certificate and took over; give every node a \
         certificate of its own (`portolan nodes join` or `portolan nodes pki issue`), and stop a node before it is started elsewhere"
    )]
    Superseded,
    /// Central refuses this node's certificate.
    #[error(
        "this node's certificate is revoked; delete its credentials directory, and run `portolan nodes join` with a new token"
    )]
    Revoked,
    /// A final stop timed out.
    #[error(
        "central did not receive all credit and receipts within `deregister_timeout_ms`; keep the data directory and start the edge \
         once more, or its credit stays reserved (see `portolan budgets leases lost`)"
    )]
    Unsettled,
}

/// Maintains the edge's session with central.
#[derive(Debug)]
pub struct ControlClient {
    host: Host,
    links: PeerLinks,
    options: ControlOptions,
    session: ControlSession,
}

/// The reason why one session ended.
#[derive(Debug)]
enum SessionEnd {
    /// The edge was asked to stop, and left gracefully or timed out.
    Left,
    /// Another process took over the node's identity.
    Superseded,
    /// A nearer central node is available.
    Moved,
    /// Anything else; another session is tried.
    Lost(String),
}

/// The result of one round over the central nodes.
#[derive(Debug)]
enum AttachOutcome {
    /// The client stops.
    End(Result<(), ControlError>),
    /// A session with this node was established and has ended.
    Attached(Name),
    /// No central node accepted this edge.
    Unavailable { was_refused: bool },
}

/// A round that follows a failed one.
#[derive(Clone, Copy, Debug)]
struct Retry {
    backoff: Duration,
    /// Whether the failed round reached a node.
    was_refused: bool,
}

impl ControlClient {
    /// Creates the client without connecting, and installs the snapshot stored on disk.
    pub async fn open(
        host: &Host,
        links: PeerLinks,
        options: ControlOptions,
        snapshots: &SnapshotStore,
        budgets: &Budgets,
        token_counter: &TokenCounter,
    ) -> Self {
        let path = snapshot_path(&options.data);
        level::restore(host, &options.data).await;
        links.endpoint().directory().restore(host, &options.data).await;
        persist::restore(host, &path, snapshots, budgets).await;
        let session = ControlSession::new(
            host,
            options.advertise.address_or_unspecified(),
            options.draining.clone(),
            snapshots.clone(),
            budgets.clone(),
            token_counter.clone(),
        )
        .reporting(options.unknown_usage.clone());
        Self { host: host.clone(), links, options, session }
    }

    /// Saves what [`ControlClient::open`] restores, until the returned handle stops.
    pub fn start_saving(&self) -> StopHandle {
        let (saving, stop) = StopHandle::new();
        let data = &self.options.data;
        level::start_saving(&self.host, data, self.session.level_raised(), &stop);
        self.links.endpoint().directory().start_saving(&self.host, data, &stop);
        persist::start_saving(&self.host, &snapshot_path(data), self.session.snapshots(), &stop);
        saving
    }

    /// Maintains a session until `stop`, then leaves gracefully. All calls should have settled by then.
    ///
    /// # Errors
    /// [`ControlError`]: the node must stop admitting calls and exit.
    pub async fn run(self, stop: StopToken) -> Result<(), ControlError> {
        let attach = async {
            let mut retry = None;
            let mut lost = None;
            let mut outage = OutageLogger::default();
            loop {
                match self.attach(&stop, lost.take(), retry).await {
                    AttachOutcome::End(result) => return result,
                    AttachOutcome::Attached(node) => {
                        (retry, lost, outage) = (None, Some(node), OutageLogger::default());
                    }
                    AttachOutcome::Unavailable { was_refused } => {
                        outage.observe(self.host.now());
                        let backoff = retry
                            .map_or(RECONNECT_BACKOFF.first, |last| RECONNECT_BACKOFF.after(last.backoff));
                        retry = Some(Retry { backoff, was_refused });
                    }
                }
            }
        };
        let attach_then_finish = async {
            Box::pin(attach).await?;
            if self.is_stop_final() { Box::pin(self.finish_final_stop()).await } else { Ok(()) }
        };
        tokio::select! {
            biased;
            result = attach_then_finish => result,
            never = Box::pin(self.maintain_identity()) => match never {},
            never = self.manage_offline_credit() => match never {},
            never = self.maintain_connections() => match never {},
        }
    }

    /// Whether no later start could report what this process leaves behind.
    fn is_stop_final(&self) -> bool {
        self.options.deregister || self.options.is_removed.load(Ordering::Relaxed)
    }

    /// Dials the central nodes and runs a session with the nearest one that accepts. The node whose session was `lost`
    /// is tried last, because its connection may look alive long after it went silent.
    async fn attach(&self, stop: &StopToken, lost: Option<Name>, retry: Option<Retry>) -> AttachOutcome {
        let found = tokio::select! {
            biased;
            () = stop.requested() => return AttachOutcome::End(Ok(())),
            found = self.nearest(retry) => found,
        };
        let mut found = match found {
            Ok(found) => found,
            Err(error) => return AttachOutcome::End(Err(error)),
        };
        found.sort_by_key(|connection| lost.as_ref() == Some(&connection.peer().node));
        let was_refused = !found.is_empty();
        for connection in found {
            let node = connection.peer().node.clone();
            let ended = self.serve(&connection, stop).await;
            let attached = self.session.is_welcomed();
            self.session.reset();
            match ended {
                SessionEnd::Left => return AttachOutcome::End(Ok(())),
                SessionEnd::Superseded => return AttachOutcome::End(Err(ControlError::Superseded)),
                SessionEnd::Moved => tracing::info!(central = %node, "switching to a nearer central node"),
                SessionEnd::Lost(why) if attached => {
                    tracing::warn!(central = %node, %why, "the session with central ended");
                }
                SessionEnd::Lost(why) => {
                    tracing::debug!(central = %node, %why, "central node did not accept a session");
                }
            }
            if stop.is_requested() {
                return AttachOutcome::End(Ok(()));
            }
            if attached {
                return AttachOutcome::Attached(node);
            }
        }
        AttachOutcome::Unavailable { was_refused }
    }

    async fn serve(&self, connection: &MeshConnection, stop: &StopToken) -> SessionEnd {
        let mut advertised = self.session.advertised();
        let session = pump::run(&self.host, &self.session, self.links.endpoint().directory(), connection);
        tokio::pin!(session);
        tokio::select! {
            biased;
            ended = &mut session => return ended,
            never = Box::pin(clock::follow(&self.host, connection)) => match never {},
            () = self.nearer_than(connection) => return SessionEnd::Moved,
            () = stop.requested() => {}
            Ok(()) = advertised.changed() => return SessionEnd::Lost("this edge's address changed".to_owned()),
        }
        self.session.leave();
        match self.host.timeout(LEAVE_TIMEOUT, session).await {
            Ok(ended) => ended,
            // A final stop attaches again.
            Err(runtime::Elapsed) if self.is_stop_final() => SessionEnd::Left,
            Err(runtime::Elapsed) => {
                tracing::warn!(
                    "left central before everything was acknowledged; the rest is reported at the next start"
                );
                SessionEnd::Left
            }
        }
    }

    /// Waits until another central node is much nearer.
    async fn nearer_than(&self, attached: &MeshConnection) {
        loop {
            self.host.sleep(RTT_CHECK_INTERVAL).await;
            let far = attached.rtt();
            let nodes = self.session.snapshots().nodes();
            let centrals = nodes.iter().filter(|node| node.role == Role::Central);
            let mut others = centrals.filter_map(|node| self.links.live(&node.name));
            if others.any(|other| other.rtt() + MIN_RTT_GAIN < far && other.rtt() * 2 < far) {
                return;
            }
        }
    }

    /// Connections to central nodes, nearest first. Empty if none is reachable.
    ///
    /// The dials of a retry run during its backoff. After a refusal they get all of it, so that distant nodes connect too.
    /// A retry dials a seed even at a known node's address, which may have passed to another node.
    async fn nearest(&self, retry: Option<Retry>) -> Result<Vec<MeshConnection>, ControlError> {
        let began = self.host.now();
        let backoff_ends = retry.map_or(began, |retry| began + retry.backoff);
        let earliest = if retry.is_some_and(|retry| retry.was_refused) { backoff_ends } else { began };
        let all_seeds = retry.is_some();
        let dial = |to| self.dial(to, all_seeds);
        let mut dials = stream::select_all(self.targets(all_seeds).into_iter().map(dial));
        let mut found = Vec::<MeshConnection>::new();
        let mut is_revoked = false;
        let mut until = began + DIAL_TIMEOUT;
        while let Ok(Some(dialled)) = self.host.timeout(until.since(self.host.now()), dials.next()).await {
            match dialled {
                Ok(connection) => {
                    until = until.min(earliest.max(self.host.now() + DIAL_GRACE));
                    found.push(connection);
                }
                Err(error) => {
                    is_revoked |= error.is_revocation();
                    tracing::debug!(%error, "failed to connect to a central node");
                }
            }
        }
        drop(dials);
        self.host.sleep_until(if found.is_empty() { backoff_ends } else { earliest }).await;
        found.sort_by_key(|connection| (connection.rtt(), connection.peer().node.clone()));
        let mut names = BTreeSet::new();
        found.retain(|connection| names.insert(connection.peer().node.clone()));
        if is_revoked && found.is_empty() { Err(ControlError::Revoked) } else { Ok(found) }
    }

    fn dial(&self, target: DialTarget, all_seeds: bool) -> BoxStream<'_, Result<MeshConnection, MeshError>> {
        match target {
            DialTarget::Node(node) => stream::once(async move { self.links.connect(&node).await }).boxed(),
            DialTarget::Seed(seed) => self.dial_seed(seed, all_seeds).flatten_stream().boxed(),
        }
    }

    /// Dials all addresses of a seed concurrently. They may belong to different nodes.
    async fn dial_seed(
        &self,
        seed: HostPort,
        all_seeds: bool,
    ) -> impl Stream<Item = Result<MeshConnection, MeshError>> {
        let addresses = match seed.address() {
            Some(address) => vec![address],
            None => self.host.lookup(&seed.host, seed.port).await.unwrap_or_else(|error| {
                tracing::debug!(%seed, %error, "cannot resolve a central node's name");
                Vec::new()
            }),
        };
        let nodes = self.session.snapshots().nodes();
        let unknown =
            addresses.into_iter().filter(|at| all_seeds || !is_known(&nodes, *at)).take(MAX_SEED_ADDRESSES);
        let connect = |at| async move {
            let expect = ExpectedPeer::role(Role::Central);
            let connection = self.links.endpoint().connect(at, &expect, ConnectionPurpose::Calls).await?;
            self.links.adopt(&connection);
            Ok(connection)
        };
        unknown.map(connect).collect::<FuturesUnordered<_>>()
    }

    /// Central nodes by name where known, else the seeds.
    fn targets(&self, all_seeds: bool) -> Vec<DialTarget> {
        let nodes = self.session.snapshots().nodes();
        let known: Vec<DialTarget> =
            nodes.iter().filter(|node| node.role == Role::Central).cloned().map(DialTarget::Node).collect();
        let seeds = self
            .options
            .seeds
            .iter()
            .filter(|seed| all_seeds || !seed.address().is_some_and(|at| is_known(&nodes, at)))
            .cloned();
        known.into_iter().chain(seeds.map(DialTarget::Seed)).collect()
    }

    /// After a start without central, begins to spend the credit recorded in the journal. Expires credit in long outages.
    async fn manage_offline_credit(&self) -> ! {
        self.host.sleep(JOURNAL_FALLBACK_DELAY).await;
        if self.session.resume_journal() {
            tracing::warn!("central is unavailable; spending the remaining credit recorded in the journal");
        }
        loop {
            self.host.sleep(Duration::from_secs(5)).await;
            self.session.expire_credit();
        }
    }

    /// Keeps a connection to every central node, for round-trip times and quick failover.
    async fn maintain_connections(&self) -> ! {
        let mut next: Mono = self.host.now();
        loop {
            next = next + Duration::from_secs(1);
            self.host.sleep_until(next).await;
            let nodes = self.session.snapshots().nodes();
            for node in nodes.iter().filter(|node| node.role == Role::Central) {
                let links = self.links.clone();
                let node = node.clone();
                drop(self.host.spawn("neighbour", async move { links.connect(&node).await.is_ok() }));
            }
            self.session.set_rtts(self.links.rtts());
        }
    }
}

/// Whether a known central node has this address.
fn is_known(nodes: &[NodeAddr], at: SocketAddr) -> bool {
    nodes.iter().any(|node| node.role == Role::Central && node.mesh == at)
}

/// Logs a warning once central has been unavailable for longer than a start or an election takes.
#[derive(Debug, Default)]
struct OutageLogger {
    since: Option<Mono>,
    warned: bool,
}

impl OutageLogger {
    fn observe(&mut self, now: Mono) {
        let long = now.since(*self.since.get_or_insert(now)) >= UNAVAILABLE_WARNING_DELAY;
        if self.since == Some(now) {
            tracing::info!("no central node has accepted this edge yet; retrying");
        } else if long && !std::mem::replace(&mut self.warned, true) {
            tracing::warn!(
                seconds = UNAVAILABLE_WARNING_DELAY.as_secs(),
                hint = "if central runs and has a majority, UDP to its mesh port is probably blocked",
                "central is still unavailable; serving from local state"
            );
        }
    }
}

/// A central node to dial.
#[derive(Clone, Debug)]
enum DialTarget {
    Node(NodeAddr),
    Seed(HostPort),
}

pub fn snapshot_path(data: &Path) -> PathBuf {
    data.join("snapshot")
}

/// Round-trip times to nodes.
type NodeRtts = Vec<(Name, Duration)>;

/// The edge's keys and leases, in the order in which they are sent. The work grows with their number.
fn collect_records(snapshots: &SnapshotStore, budgets: &Budgets, now: Mono) -> Vec<RecordsPart> {
    let snapshot = snapshots.load();
    let (leases, incarnations) = budgets.lease_records();
    let catalog = snapshot.catalog();
    let keys: Vec<_> = catalog.keys.values().map(|key| (key.hash, key.revoked)).collect();
    let expiries: Vec<_> = catalog.keys.values().filter_map(|key| Some((key.hash, key.expires()?))).collect();
    let leased: BTreeSet<_> = leases.iter().map(|lease| lease.budget.budget()).collect();
    let named = catalog.budgets.values().filter(|budget| leased.contains(&budget.id));
    let names: Vec<_> = named.map(|budget| (budget.id, budget.name.clone())).collect();
    let summary = RecordsSummary {
        stamp: snapshot.stamp(),
        age_ms: u64::try_from(snapshots.age(now).as_millis()).unwrap_or(u64::MAX),
        nodes: snapshots.nodes().to_vec(),
        incarnations,
    };
    let keys = keys.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Keys(rows.to_vec()));
    let expiries = expiries.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Expiries(rows.to_vec()));
    let names = names.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Budgets(rows.to_vec()));
    let leases = leases.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Leases(rows.to_vec()));
    // The summary is sent last, so central can tell complete records from interrupted ones.
    keys.chain(expiries).chain(names).chain(leases).chain([RecordsPart::End(summary)]).collect()
}

#[cfg(test)]
mod tests;
