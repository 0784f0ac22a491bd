//! Delivers the effects of committed entries to attached edges, the relay and the metrics. Also sends edges a heartbeat
//! several times per second, which confirms that they are up to date.
//!
//! A node sends heartbeats only while a quorum has recently confirmed that nothing newer was acknowledged. A node that
//! is cut off from the quorum, or whose disk hangs, sends its edges to other nodes.

use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Stamp};
use central_admin::integrations::Integrations;
use central_consensus::{ApplyEvent, Consensus};
use central_core::StateEffect;
use central_services::acme::AcmeDelivery;
use central_services::metrics::NodeMetrics;
use central_services::relay::ProviderRelay;
use central_services::sessions::{CONFIRMATION_TTL, EdgeSessions, NOT_CONFIRMED};
use runtime::{Host, Lock, StopToken};
use tokio::sync::{Notify, mpsc, watch};
use wire::catalog::{CatalogObject, Change, ObjectId};
use wire::control::ToEdge;

/// Interval between heartbeats. An edge that misses three looks for another node, and should have one within a second.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Interval between quorum checks that this node is up to date.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// Delivers the effects of applied entries.
#[derive(Debug)]
pub(crate) struct EffectPublisher {
    pub(crate) consensus: Consensus,
    pub(crate) sessions: EdgeSessions,
    pub(crate) relay: ProviderRelay,
    pub(crate) acme: AcmeDelivery,
    pub(crate) integrations: Arc<Integrations>,
    pub(crate) metrics: Arc<NodeMetrics>,
    /// Publishes the format level in force.
    pub(crate) level: watch::Sender<u16>,
}

impl EffectPublisher {
    /// Delivers effects until the log stops. `published` receives the last delivered stamp.
    pub(crate) async fn run(self, mut events: mpsc::Receiver<ApplyEvent>, published: watch::Sender<Stamp>) {
        self.sessions.level_raised(self.consensus.read(central_core::ReplicatedState::level));
        self.relay.refresh();
        self.acme.refresh();
        published.send_replace(self.consensus.read(central_core::ReplicatedState::newest_stamp));
        let mut catalog = self.consensus.read(central_core::ReplicatedState::shared_catalog);
        self.relay.egress().chunks().set_tenants(&catalog.tenants);
        self.integrations.refresh();
        while let Some(event) = events.recv().await {
            let current = self.consensus.read(central_core::ReplicatedState::shared_catalog);
            self.relay.egress().erase_captures(&catalog.tenants_missing_in(&current));
            self.relay.egress().chunks().set_tenants(&current.tenants);
            if catalog.has_several_tenants() != current.has_several_tenants() {
                self.relay.refresh();
            }
            catalog = current;
            match event {
                ApplyEvent::Applied { revision: _, effects } => {
                    for effect in effects {
                        if let Some(stamp) = self.deliver(effect) {
                            published.send_replace(stamp);
                        }
                    }
                }
                ApplyEvent::Replaced { revision } => {
                    let level = self.consensus.read(central_core::ReplicatedState::level);
                    self.level.send_replace(level);
                    self.sessions.level_raised(level);
                    tracing::info!(%revision, "this node's state was replaced by a snapshot");
                    self.sessions.end_unreported();
                    self.sessions.resync();
                    self.acme.refresh();
                    self.integrations.refresh();
                    self.relay.refresh();
                    published.send_replace(self.consensus.read(central_core::ReplicatedState::newest_stamp));
                }
            }
        }
    }

    /// Delivers one effect, and returns the stamp that it publishes, if any.
    fn deliver(&self, effect: StateEffect) -> Option<Stamp> {
        match effect {
            StateEffect::Welcome { edge, boot, welcome } => {
                self.metrics.attached(&edge);
                self.sessions.welcome(&edge, boot, welcome);
            }
            StateEffect::Superseded { edge, boot } => self.sessions.supersede(&edge, boot),
            StateEffect::Grants { edge, grants } => {
                if self.sessions.is_attached(&edge) {
                    self.metrics.granted(&edge, &grants, &self.consensus);
                    self.sessions.send(&edge, &ToEdge::Grants(grants));
                }
            }
            StateEffect::ReceiptsApplied { edge, incarnation, next } => {
                self.sessions.send(&edge, &ToEdge::ReceiptsApplied { incarnation, next });
            }
            StateEffect::Receipts(receipts) => self.metrics.receipts(receipts.len()),
            StateEffect::ReceiptsStaged(count) => self.metrics.receipts(count),
            StateEffect::ReceiptsSummed(_totals) => {}
            StateEffect::Closed { edge, incarnation, crash } => {
                if !crash.is_empty() {
                    tracing::warn!(%edge, %incarnation, charges = crash.len(), "a crashed edge is charged what it may have spent");
                }
                self.sessions.send(&edge, &ToEdge::Closed { incarnation });
            }
            StateEffect::Published { stamp, from, epoch, changes } => {
                if changes.iter().any(affects_upstreams) {
                    self.relay.refresh();
                }
                if changes.iter().any(affects_integrations) {
                    self.integrations.refresh();
                }
                self.sessions.published(stamp, from, epoch, changes);
                self.metrics.epoch(epoch);
                return Some(stamp);
            }
            StateEffect::NodesChanged(stamp) => {
                self.sessions.nodes_changed();
                return Some(stamp);
            }
            StateEffect::EraRaised(stamp) => {
                tracing::warn!(era = %stamp.era, "a new era has begun; strict budgets wait until every edge has reported");
                self.sessions.end_unreported();
                self.relay.refresh();
                return Some(stamp);
            }
            StateEffect::CredentialsChanged => {
                self.relay.refresh();
                self.integrations.refresh();
            }
            StateEffect::AcmeChanged => self.acme.refresh(),
            StateEffect::Lost { edge, boot } => self.sessions.end_lost_session(&edge, boot),
            StateEffect::LevelRaised(level) => {
                tracing::info!(level, "the mesh uses a new level");
                self.level.send_replace(level);
                self.sessions.level_raised(level);
            }
        }
        None
    }
}

const fn affects_upstreams(change: &Change) -> bool {
    matches!(
        change,
        Change::Put(CatalogObject::Provider(_) | CatalogObject::Model(_) | CatalogObject::Guardrail(_))
            | Change::Remove(ObjectId::Provider(_) | ObjectId::Model(_))
    )
}

const fn affects_integrations(change: &Change) -> bool {
    matches!(
        change,
        Change::Put(CatalogObject::Integration(_) | CatalogObject::DnsZone(_))
            | Change::Remove(ObjectId::Integration(_) | ObjectId::DnsZone(_))
    )
}

/// Interval between the first quorum checks after a start. Edges are refused until one succeeds.
const START_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// The last quorum confirmation.
#[derive(Default)]
struct LastConfirmation {
    /// The time of the confirmation, and the newest stamp that it covers.
    value: Lock<Option<(Mono, Stamp)>>,
    /// Notified of the first one.
    first: Notify,
}

/// Sends heartbeats to the edges while this node is confirmed to be up to date.
pub(crate) async fn send_heartbeats(
    host: Host,
    consensus: Consensus,
    sessions: EdgeSessions,
    published: watch::Receiver<Stamp>,
    stop: StopToken,
) {
    let confirmed = Arc::<LastConfirmation>::default();
    let confirming = confirm_loop(host.clone(), consensus.clone(), published, Arc::clone(&confirmed));
    let _confirming = host.spawn("confirm", confirming).abort_on_drop();
    let mut serves = false;
    while !stop.is_requested() {
        let trusted = |at| host.now().since(at) <= CONFIRMATION_TTL || base::mutant!(CutOffKeepsEdges);
        let last = confirmed.value.lock().filter(|(at, _stamp)| trusted(*at));
        let why = match last {
            // A departing node's state may still be current, but it can deliver no further updates.
            Some(_) | None if consensus.is_leaving() => "this central node loses its vote or is removed",
            Some(_) | None if host.is_disk_stalled() && consensus.has_other_voters() => {
                "the disk of this central node hangs"
            }
            None => NOT_CONFIRMED,
            Some((_at, stamp)) => {
                serves = true;
                sessions.heartbeat(stamp);
                wait(&host, &stop, &confirmed).await;
                continue;
            }
        };
        if std::mem::take(&mut serves) {
            tracing::warn!(why, "redirecting edges to other central nodes");
        }
        sessions.stop_serving(why);
        wait(&host, &stop, &confirmed).await;
    }
}

async fn wait(host: &Host, stop: &StopToken, confirmed: &LastConfirmation) {
    tokio::select! {
        biased;
        () = stop.requested() => {}
        () = confirmed.first.notified() => {}
        () = host.sleep(HEARTBEAT_INTERVAL) => {}
    }
}

async fn confirm_loop(
    host: Host,
    consensus: Consensus,
    mut published: watch::Receiver<Stamp>,
    confirmed: Arc<LastConfirmation>,
) {
    let began = host.now();
    loop {
        let started = host.now();
        if let Ok(Some(stamp)) = host.timeout(CONFIRMATION_TTL, confirm(&consensus, &mut published)).await {
            let is_first = confirmed.value.lock().replace((started, stamp)).is_none();
            if is_first {
                confirmed.first.notify_one();
            }
            host.sleep_until(started + CONFIRM_INTERVAL).await;
        } else {
            let is_starting = started.since(began) < CONFIRM_INTERVAL;
            host.sleep(if is_starting { START_RETRY_INTERVAL } else { HEARTBEAT_INTERVAL }).await;
        }
    }
}

/// Returns the newest stamp once a quorum has confirmed the state and all its effects are delivered. A new cluster's
/// state lists its members shortly after the first election; an edge that attached earlier would have no route to any
/// provider.
async fn confirm(consensus: &Consensus, published: &mut watch::Receiver<Stamp>) -> Option<Stamp> {
    consensus.read_index().await.ok()?;
    let newest = consensus.read(|state| state.is_ready().then(|| state.newest_stamp()))?;
    published.wait_for(|published| *published >= newest).await.ok()?;
    Some(newest)
}
