//! The control protocol as a state machine: it consumes and produces messages and does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base::level::MIN_LEVEL;
use base::{Epoch, Incarnation, Mono, Stamp};
use edge_core::delivery::DeliveryWindow;
use edge_front::snapshot::SnapshotStore;
use edge_front::tokenize::TokenCounter;
use runtime::{Host, Lock, StopToken};
use telemetry::metrics::UnknownUsageMetrics;
use tokio::sync::{Notify, watch};
use wire::catalog::{Catalog, Change};
use wire::control::{CertificateExpiries, EdgeHealth, Hello, MissingTokenizer, NodeAddr, ToCentral, ToEdge};
use wire::identity::NodeDirectory;
use wire::ledger::ReceiptBatch;
use wire::recovery::{EdgeProgress, RecordsPart, keys_digest};

use super::NodeRtts;
use super::assembly::{ConfigAssembler, ConfigInstaller};
use crate::budget::Budgets;

/// Unacknowledged final reports are resent after this long, because the leader may have failed.
const RESEND_TIMEOUT: Duration = Duration::from_secs(2);
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

/// The edge's side of its sessions with central.
#[derive(Debug)]
pub(super) struct ControlSession {
    host: Host,
    boot: u64,
    advertise: watch::Sender<SocketAddr>,
    draining: StopToken,
    snapshots: SnapshotStore,
    budgets: Budgets,
    token_counter: TokenCounter,
    unknown_usage: Option<UnknownUsageMetrics>,
    installer: ConfigInstaller,
    state: Lock<SessionState>,
    level_raised: Arc<Notify>,
    directory_received: Notify,
}

/// The edge's side of the control protocol: the configuration received, and the receipts and reports sent.
#[derive(Debug, Default)]
struct SessionState {
    welcomed: bool,
    /// Whether any session of this process has been accepted.
    ever_welcomed: bool,
    leaving: bool,
    bye: bool,
    nodes: Stamp,
    /// A directory that is not installed yet.
    directory: Option<(Stamp, NodeDirectory)>,
    applied: Option<(Stamp, Epoch)>,
    assembler: ConfigAssembler,
    /// A fully received configuration that is not installed yet.
    assembled: Option<(Stamp, Catalog)>,
    sent: BTreeMap<Incarnation, DeliveryWindow>,
    /// Batches that are due on streams of their own.
    stream_batches: Vec<ReceiptBatch>,
    final_reports: BTreeMap<Incarnation, Mono>,
    health_due: Mono,
    /// The tokenizers that central knows to be missing here.
    missing: Arc<Vec<MissingTokenizer>>,
    rtts: NodeRtts,
    certificates: CertificateExpiries,
}

/// The next step after a message from central.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionStep {
    Continue,
    /// The identity was taken by another process.
    Superseded,
}

impl ControlSession {
    pub(super) fn new(
        host: &Host,
        advertise: SocketAddr,
        draining: StopToken,
        snapshots: SnapshotStore,
        budgets: Budgets,
        token_counter: TokenCounter,
    ) -> Self {
        let boot = host.random_u64();
        let state = Lock::default();
        Self {
            installer: ConfigInstaller::new(&snapshots, &budgets),
            host: host.clone(),
            boot,
            advertise: watch::Sender::new(advertise),
            draining,
            snapshots,
            budgets,
            token_counter,
            unknown_usage: None,
            state,
            level_raised: Arc::default(),
            directory_received: Notify::new(),
        }
    }

    /// Adds the counters of `unknown_usage` to the health reports.
    pub(super) fn reporting(self, unknown_usage: UnknownUsageMetrics) -> Self {
        Self { unknown_usage: Some(unknown_usage), ..self }
    }

    pub(super) const fn snapshots(&self) -> &SnapshotStore {
        &self.snapshots
    }

    /// The first message of a session.
    pub(super) fn hello(&self) -> Hello {
        let (resume, last) = self.budgets.incarnations();
        let snapshot = self.snapshots.load();
        let have = (snapshot.epoch() > Epoch(0)).then(|| (snapshot.stamp(), snapshot.epoch()));
        Hello {
            level: self.host.formats().supported(),
            build: env!("CARGO_PKG_VERSION").to_owned(),
            boot: self.boot,
            resume,
            last,
            mesh: *self.advertise.borrow(),
            have,
            progress: Some(EdgeProgress {
                keys: keys_digest(snapshot.catalog()),
                receipts: self.budgets.unsent(),
            }),
        }
    }

    /// The job that collects this edge's records for central. It can be slow.
    pub(super) fn records(&self) -> impl FnOnce() -> Vec<RecordsPart> + Send + use<> {
        let snapshots = self.snapshots.clone();
        let budgets = self.budgets.clone();
        let now = self.host.now();
        move || super::collect_records(&snapshots, &budgets, now)
    }

    pub(super) const fn boot(&self) -> u64 {
        self.boot
    }

    /// Watches the address that the next hello advertises.
    pub(super) fn advertised(&self) -> watch::Receiver<SocketAddr> {
        self.advertise.subscribe()
    }

    /// Advertises the first of `addresses`, unless the present address is among them.
    pub(super) fn advertise_one_of(&self, addresses: &[SocketAddr]) {
        let is_current = addresses.contains(&self.advertise.borrow());
        if let Some(first) = addresses.first().filter(|_first| !is_current) {
            self.advertise.send_replace(*first);
        }
    }

    /// Waits for a directory from central, and takes the newest.
    pub(super) async fn next_directory(&self) -> Option<(Stamp, NodeDirectory)> {
        self.directory_received.notified().await;
        self.state.lock().directory.take()
    }

    /// Whether central has all credit and receipts of this edge.
    pub(super) fn is_settled(&self) -> bool {
        self.budgets.is_settled()
    }

    pub(super) fn is_welcomed(&self) -> bool {
        self.state.lock().welcomed
    }

    /// Clears the state of the session that ended.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        state.welcomed = false;
        state.missing = Arc::default();
        state.assembler = ConfigAssembler::default();
        state.sent.clear();
        state.stream_batches.clear();
        state.final_reports.clear();
        drop(state);
        self.budgets.detached();
    }

    /// Starts to leave: takes no more holds, then settles and returns all credit.
    pub(super) fn leave(&self) {
        self.state.lock().leaving = true;
        self.budgets.retire();
    }

    /// Whether the last message was [`ToCentral::Bye`].
    pub(super) fn has_left(&self) -> bool {
        self.state.lock().bye
    }

    /// Resumes the journal's newest incarnation if there has been no session since startup. Returns whether it did.
    pub(super) fn resume_journal(&self) -> bool {
        !self.state.lock().ever_welcomed && self.budgets.adopt(self.snapshots.age(self.host.now()))
    }

    /// Stops using credit that has outlived the last contact with central.
    pub(super) fn expire_credit(&self) {
        self.budgets.expire_credit(self.snapshots.age(self.host.now()));
    }

    /// Waits until there is something to send to central.
    pub(super) async fn wait_for_update(&self) {
        self.budgets.wait_for_update().await;
    }

    /// Stores round-trip times for the next health message.
    pub(super) fn set_rtts(&self, rtts: NodeRtts) {
        self.state.lock().rtts = rtts;
    }

    pub(super) fn set_certificates(&self, certificates: CertificateExpiries) {
        self.state.lock().certificates = certificates;
    }

    /// Handles a message from central. A configuration takes effect only through [`ControlSession::take_installation`].
    ///
    /// # Errors
    /// The reason for ending the session.
    pub(super) fn incoming(&self, message: ToEdge) -> Result<SessionStep, String> {
        match message {
            ToEdge::Welcome(wire::control::Welcome { level, .. }) if level < MIN_LEVEL => {
                return Err(format!(
                    "the mesh uses format level {level}; upgrade its central nodes, or run `portolan nodes level {MIN_LEVEL}`"
                ));
            }
            ToEdge::Welcome(welcome) => {
                self.raise_level(welcome.level);
                self.budgets.welcome(&welcome);
                let mut state = self.state.lock();
                (state.welcomed, state.ever_welcomed, state.health_due) = (true, true, self.host.now());
                let is_leaving = state.leaving;
                drop(state);
                // A session during a final stop may begin a new incarnation, which must end too.
                if is_leaving {
                    self.budgets.retire();
                }
                tracing::info!(incarnation = %welcome.incarnation, level = welcome.level, "attached to central");
            }
            ToEdge::Part(part) => self.state.lock().assembler.add_part(&self.snapshots.load(), part)?,
            ToEdge::Snapshot { stamp, epoch, objects } => {
                let mut state = self.state.lock();
                state.assembled =
                    Some((stamp, state.assembler.snapshot(&self.snapshots.load(), epoch, objects)?));
            }
            ToEdge::Delta { stamp, from, epoch, changes } => self.delta(stamp, from, epoch, changes)?,
            ToEdge::Nodes { stamp, nodes, directory } => self.nodes(stamp, nodes, directory),
            ToEdge::Grants(grants) => self.budgets.granted(&grants),
            ToEdge::ReceiptsApplied { incarnation, next } => self.budgets.applied(incarnation, next),
            ToEdge::Closed { incarnation } => {
                tracing::info!(%incarnation, "an earlier incarnation is closed");
                self.budgets.closed(incarnation);
            }
            ToEdge::Current { .. } => self.snapshots.mark_current(self.host.now()),
            ToEdge::Superseded if base::mutant!(SupersededGoesOn) => {}
            ToEdge::Superseded => return Ok(SessionStep::Superseded),
            ToEdge::Unavailable { reason } => return Err(reason),
            ToEdge::GrantsPaused(is_paused) => self.budgets.set_grants_paused(is_paused),
            ToEdge::Level(level) => self.raise_level(level),
        }
        Ok(SessionStep::Continue)
    }

    fn raise_level(&self, level: u16) {
        if self.host.formats().raise(level) {
            tracing::info!(level, "the mesh uses a new level");
            self.level_raised.notify_one();
        }
    }

    /// Notified when the format level in force rises.
    pub(super) fn level_raised(&self) -> Arc<Notify> {
        Arc::clone(&self.level_raised)
    }

    /// The missing tokenizers, if they differ from what central was last sent.
    pub(super) fn missing_tokenizers(&self) -> Option<Arc<Vec<MissingTokenizer>>> {
        let missing = self.token_counter.missing();
        let known = std::mem::replace(&mut self.state.lock().missing, Arc::clone(&missing));
        (known != missing).then_some(missing)
    }

    /// The messages that are due now.
    pub(super) fn outgoing(&self) -> Vec<ToCentral> {
        let now = self.host.now();
        let mut state = self.state.lock();
        let mut messages: Vec<ToCentral> = Vec::new();
        if let Some((stamp, epoch)) = state.applied.take() {
            messages.push(ToCentral::Applied { stamp, epoch });
        }
        messages.extend(self.budgets.transfer_batches().into_iter().map(ToCentral::Transfers));
        messages.extend(self.budgets.report().map(ToCentral::Report));
        self.receipts(&mut state, now, &mut messages);
        self.final_reports(&mut state, now, &mut messages);
        let rollouts = self.snapshots.load().rollouts().take_reports(now);
        messages.extend((!rollouts.is_empty()).then_some(ToCentral::Rollouts(rollouts)));
        let issuers = self.snapshots.key_requests().take_unsent();
        messages.extend(issuers.into_iter().map(ToCentral::UnknownSigningKey));
        if now >= state.health_due {
            state.health_due = now + HEALTH_INTERVAL;
            messages.push(ToCentral::Health(self.health(&state)));
        }
        if state.leaving && self.budgets.is_settled() {
            state.bye = true;
            messages.push(ToCentral::Bye);
        }
        messages
    }

    /// The receipts that [`ControlSession::outgoing`] left for streams of their own.
    pub(super) fn take_stream_batches(&self) -> Vec<ReceiptBatch> {
        std::mem::take(&mut self.state.lock().stream_batches)
    }

    fn receipts(&self, state: &mut SessionState, now: Mono, messages: &mut Vec<ToCentral>) {
        for (incarnation, acked) in self.budgets.unsent() {
            let window = state.sent.entry(incarnation).or_default();
            let durable = self.budgets.durable_end(incarnation);
            window.update(now, acked);
            while let Some(next) = window.next_batch(durable)
                && let Some(batch) = self.budgets.batch(incarnation, next.first, next.limit)
            {
                let end = batch.end();
                window.sent(now, end);
                if base::mutant!(ReceiptsForgotten) {
                    self.budgets.applied(incarnation, end);
                }
                if next.has_own_stream {
                    state.stream_batches.push(batch);
                } else {
                    messages.push(ToCentral::Receipts(batch));
                }
            }
        }
    }

    fn final_reports(&self, state: &mut SessionState, now: Mono, messages: &mut Vec<ToCentral>) {
        for final_report in self.budgets.final_reports() {
            let sent_at = state.final_reports.get(&final_report.incarnation);
            if sent_at.is_none_or(|at| now.since(*at) >= RESEND_TIMEOUT) {
                state.final_reports.insert(final_report.incarnation, now);
                messages.push(ToCentral::FinalReport(final_report));
            }
        }
    }

    fn health(&self, state: &SessionState) -> EdgeHealth {
        let micros = |time: &Duration| u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        let links = state.rtts.iter().map(|(node, time)| (node.clone(), micros(time))).collect();
        EdgeHealth {
            in_flight: self.budgets.open_calls(),
            draining: self.draining.is_requested(),
            links,
            disk: self.budgets.disk(),
            open_files: self.host.environment().open_files(),
            unknown_counters: self
                .unknown_usage
                .iter()
                .flat_map(|usage| usage.recent(self.host.now()))
                .collect(),
            oldest_write_age_s: self.host.oldest_write_age().as_secs(),
            certificates: state.certificates.clone(),
        }
    }

    fn delta(&self, stamp: Stamp, from: Epoch, epoch: Epoch, changes: Vec<Change>) -> Result<(), String> {
        let current = self.snapshots.load();
        let mut state = self.state.lock();
        if current.stamp() >= stamp {
            // The installation of an earlier session finished after this one's hello.
            state.assembler = ConfigAssembler::default();
            state.applied = Some((current.stamp(), current.epoch()));
        } else {
            state.assembled = Some((stamp, state.assembler.delta(&current, from, epoch, changes)?));
        }
        Ok(())
    }

    /// The job that installs a configuration, if the last message completed one. It can be slow for a large change, and
    /// must finish before the next message is handled.
    pub(super) fn take_installation(&self) -> Option<impl FnOnce() + Send + use<>> {
        let (stamp, catalog) = self.state.lock().assembled.take()?;
        let installer = self.installer.clone();
        let now = self.host.now();
        Some(move || installer.install(stamp, &catalog, now))
    }

    /// Records the installed configuration for the next message to central.
    pub(super) fn installed(&self) {
        let snapshot = self.snapshots.load();
        self.state.lock().applied = Some((snapshot.stamp(), snapshot.epoch()));
    }

    fn nodes(&self, stamp: Stamp, nodes: Vec<NodeAddr>, directory: NodeDirectory) {
        let mut state = self.state.lock();
        if stamp >= state.nodes {
            (state.nodes, state.directory) = (stamp, Some((stamp, directory)));
            drop(state);
            self.directory_received.notify_one();
            self.snapshots.install_nodes(nodes);
        }
    }
}
