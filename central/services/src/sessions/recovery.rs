//! Reconciles central with an edge that knows more than its state, before that edge may register.
//!
//! After a restore, an edge must report its keys and leases (see [`central_core::recovery`]). If an edge knows more
//! although there was no restore, a data directory was put back by hand: central then begins a new era itself, or refuses
//! the edge where that would be unsafe. A refused edge serves from its saved configuration and credit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{BudgetId, Epoch, Era, KeyHash, Name, Role, WallMs};
use central_core::identities::MAX_REVOCATIONS;
use central_core::keys::lost_expiries;
use central_core::recovery::{EdgeKeys, LostState, RecoveryCommand, RecoveryStep};
use central_core::{Command, CommandRejection, CommandReply, ReplicatedState};
use mesh::{FrameReceiver, FrameSender};
use wire::control::{Hello, NodeAddr, ToEdge};
use wire::frame::FrameKind;
use wire::identity::Revocation;
use wire::recovery::{LeaseRecord, MAX_PART_ROWS, RecordsPart, RecordsSummary, keys_digest};

use super::{EdgeSessions, encoded, unavailable};

/// Interval between keepalives. An edge gives up after three seconds of silence.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long an edge may take to send one part of its records.
const PART_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of keys, budgets and leases in one edge's records: about 400 MB.
const MAX_ROWS: usize = 4_000_000;
/// Secrets revoked per log entry: 1 MiB.
const REVOCATIONS_PER_ENTRY: usize = 32_768;
/// Attempts at a step that conflicts with another change in its log entry.
const MAX_ATTEMPTS: usize = 4;
/// Running edges report within this time, during which calls wait for credit instead of being refused.
const REPORT_GRACE: Duration = Duration::from_secs(5);
/// Minimum time between two log lines about refused edges, which retry about once a second.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The complete records of an edge.
#[derive(Debug, Default)]
struct EdgeRecords {
    keys: BTreeMap<KeyHash, bool>,
    expiries: BTreeMap<KeyHash, WallMs>,
    budgets: BTreeMap<BudgetId, Name>,
    leases: Vec<LeaseRecord>,
    revoked_operators: Vec<Name>,
    revoked_nodes: Vec<Revocation>,
    summary: RecordsSummary,
}

impl EdgeSessions {
    /// Commits whatever an edge knows beyond central's state. Usually that is nothing, and no message is sent.
    ///
    /// # Errors
    /// The reason why the edge cannot be served now.
    pub(super) async fn reconcile(
        &self,
        edge: &Name,
        hello: &Hello,
        sender: &mut FrameSender,
        receiver: &mut FrameReceiver,
    ) -> Result<(), String> {
        let consensus = &self.shared.consensus;
        let needs_report = || consensus.read(|state| state.needs_report(edge, hello));
        if self.lost_state(edge, hello).is_none() && !needs_report() {
            return Ok(());
        }
        // This node may only lag behind the one that the edge came from.
        consensus.read_index().await.map_err(|error| error.to_string())?;
        let era = consensus.read(ReplicatedState::era);
        let lost = self.lost_state(edge, hello);
        if let Some(lost) = lost {
            self.check_may_recover(edge, lost)?;
        } else if !needs_report() {
            return Ok(());
        }
        sender.end(FrameKind::RPC_REQUEST).await.map_err(|error| error.to_string())?;
        let mut work = Box::pin(async {
            let records = self.receive_records(receiver).await?;
            if let Some(lost) = lost {
                self.raise_era(edge, era, lost, &records.summary).await?;
            }
            self.commit_records(edge, hello, records).await
        });
        loop {
            match self.shared.host.timeout(KEEPALIVE_INTERVAL, &mut work).await {
                Ok(done) => return done,
                Err(runtime::Elapsed) => {
                    sender.end(FrameKind::MESSAGE_END).await.map_err(|error| error.to_string())?;
                }
            }
        }
    }

    /// Ends the sessions of edges that must report in the current era, so that they attach again.
    pub fn end_unreported(&self) {
        let processes: Vec<(Name, u64)> = self.shared.consensus.read(|state| {
            let awaited = state.ledger().awaited_edges().iter();
            awaited.filter_map(|edge| Some((edge.clone(), state.registry().edges.get(edge)?.boot))).collect()
        });
        let Some(last) = encoded(&unavailable("central has begun a new era; attach again")) else { return };
        for (edge, boot) in processes {
            self.shared.table.lock().end(&edge, boot, last.clone());
        }
    }

    /// Tells the attached edges while strict budgets wait for an overdue report, and once when they no longer do.
    pub(super) fn announce_paused_grants(&self) {
        let is_awaiting = self.shared.consensus.read(|state| !state.ledger().awaited_edges().is_empty());
        let now = self.shared.host.now();
        let mut awaiting_since = self.shared.awaiting_since.lock();
        let since = awaiting_since.unwrap_or(now);
        *awaiting_since = is_awaiting.then_some(since);
        drop(awaiting_since);
        if now.since(since) >= REPORT_GRACE {
            for attached in self.attached() {
                self.send(&attached.edge, &ToEdge::GrantsPaused(is_awaiting));
            }
        }
    }

    fn lost_state(&self, edge: &Name, hello: &Hello) -> Option<LostState> {
        let (lost, stamp, catalog) = (self.shared.consensus)
            .read(|state| (state.lost_state(edge, hello), state.catalog_stamp(), state.shared_catalog()));
        // A lost change and a new one can have the same log index and epoch.
        let has_other_keys = || {
            hello.have == Some((stamp, catalog.epoch))
                && hello.progress.as_ref().is_some_and(|progress| progress.keys != keys_digest(&catalog))
        };
        lost.or_else(|| has_other_keys().then_some(LostState::Configuration))
    }

    fn check_may_recover(&self, edge: &Name, lost: LostState) -> Result<(), String> {
        // Sending the empty configuration would stop the edge's traffic and erase its knowledge of revoked keys.
        if self.shared.consensus.read(ReplicatedState::epoch) == Epoch(0) {
            let fix = "central has no configuration. If its data was lost, stop it and run `portolan backup restore`; \
                       to start anew, apply a configuration";
            return Err(self.refusal(edge, lost, fix));
        }
        Ok(())
    }

    /// Logs why an edge is refused, and returns the reason for the edge.
    fn refusal(&self, edge: &Name, lost: LostState, fix: &str) -> String {
        let now = self.shared.host.now();
        let mut logged = self.shared.refusal_logged.lock();
        if logged.is_none_or(|at| now.since(at) >= REFUSAL_LOG_INTERVAL) {
            *logged = Some(now);
            tracing::error!(%edge, evidence = %lost, fix, "refused an edge: central's data is older than the edge's");
        }
        format!("central's data is older than this edge's ({lost}): {fix}")
    }

    async fn receive_records(&self, receiver: &mut FrameReceiver) -> Result<EdgeRecords, String> {
        let mut records = EdgeRecords::default();
        while records.keys.len().max(records.expiries.len()) + records.budgets.len() + records.leases.len()
            <= MAX_ROWS
        {
            let part = self.shared.host.timeout(PART_TIMEOUT, receiver.expect(FrameKind::RPC_REPLY)).await;
            let part = part.map_err(|_late| "timed out waiting for the edge's records".to_owned())?;
            match part.map_err(|error| error.to_string())? {
                RecordsPart::Keys(rows) => records.keys.extend(rows),
                RecordsPart::Expiries(rows) => records.expiries.extend(rows),
                RecordsPart::Budgets(rows) => records.budgets.extend(rows),
                RecordsPart::Leases(rows) => records.leases.extend(rows),
                RecordsPart::RevokedOperators(names) => {
                    records.revoked_operators = names.into_iter().take(MAX_REVOCATIONS).collect();
                }
                RecordsPart::RevokedNodes(rows) => {
                    records.revoked_nodes = rows.into_iter().take(MAX_REVOCATIONS).collect();
                }
                RecordsPart::End(summary) => return Ok(EdgeRecords { summary, ..records }),
            }
        }
        Err(format!("the edge's records have more than {MAX_ROWS} rows"))
    }

    async fn raise_era(
        &self,
        edge: &Name,
        era: Era,
        lost: LostState,
        summary: &RecordsSummary,
    ) -> Result<(), String> {
        // A later era with other members belongs to a restored cluster, which may be running. Two clusters would take
        // the edges from each other.
        if lost == LostState::Era && !self.has_same_members(&summary.nodes) {
            let fix = "the mesh was restored on other central nodes. Stop this node and empty its data directory; \
                       if this is the restored node, correct its clock and restore again";
            return Err(self.refusal(edge, lost, fix));
        }
        tracing::error!(
            %edge, evidence = %lost,
            "central's data is older than an edge's, as when a copy of its data directory was put back; beginning a new \
             era. Later changes of configuration are lost: apply your files again. See docs/operate/backup.md"
        );
        self.commit_step(edge, era, RecoveryStep::RaiseEra(summary.stamp.era)).await?;
        self.shared.consensus.read_index().await.map(drop).map_err(|error| error.to_string())
    }

    fn has_same_members(&self, nodes: &[NodeAddr]) -> bool {
        let theirs: BTreeSet<&NodeAddr> = nodes.iter().filter(|node| node.role == Role::Central).collect();
        self.shared
            .consensus
            .read(|state| theirs.iter().copied().eq(BTreeSet::from_iter(state.registry().members.values())))
    }

    async fn commit_records(&self, edge: &Name, hello: &Hello, records: EdgeRecords) -> Result<(), String> {
        let EdgeRecords { keys, expiries, budgets, mut leases, revoked_operators, revoked_nodes, summary } =
            records;
        let consensus = &self.shared.consensus;
        let (era, history, catalog, known) = consensus
            .read(|state| (state.era(), state.history().clone(), state.shared_catalog(), state.revoked()));
        let as_of = WallMs::from_millis(consensus.wall().as_millis().saturating_sub(summary.age_ms));
        let confirmed = (!consensus.read(|state| state.is_restored_since(summary.stamp))).then_some(as_of);
        let keys = EdgeKeys { stamp: summary.stamp, confirmed, keys };
        let key_records = consensus.read(|state| state.key_records().clone());
        let compared = self.shared.host.compute(move || {
            // A budget that was added after the loss can have the ID of a lost one.
            let is_renamed =
                |id: &BudgetId, name: &Name| budgets.get(id).is_some_and(|theirs| theirs != name);
            let reused = catalog.budgets.values().filter(|budget| is_renamed(&budget.id, &budget.name));
            let reused: BTreeSet<BudgetId> = reused.map(|budget| budget.id).collect();
            leases.retain(|lease| !reused.contains(&lease.budget.budget()));
            let expiries = lost_expiries((keys.stamp, &expiries), &catalog, &history, &key_records);
            (keys.lost_revocations(&history, &catalog, &known), expiries, leases)
        });
        let (revoked, expiries, leases) =
            compared.await.map_err(|_gone| "the node is stopping".to_owned())?;

        if !revoked_operators.is_empty() {
            self.commit_step(edge, era, RecoveryStep::RevokeOperators(revoked_operators)).await?;
        }
        if !revoked_nodes.is_empty() {
            self.commit_step(edge, era, RecoveryStep::RevokeNodes(revoked_nodes, as_of)).await?;
        }
        for hashes in revoked.chunks(REVOCATIONS_PER_ENTRY) {
            self.commit_step(edge, era, RecoveryStep::Revoke(hashes.to_vec())).await?;
        }
        for rows in expiries.chunks(REVOCATIONS_PER_ENTRY / 2) {
            self.commit_step(edge, era, RecoveryStep::Expire(rows.to_vec())).await?;
        }
        let edges = summary.nodes.into_iter().filter(|node| node.role == Role::Edge);
        let open = summary.incarnations;
        let peers = edges.map(|node| node.name).collect();
        self.commit_step(edge, era, RecoveryStep::Incarnations { last: hello.last, open, peers }).await?;
        for rows in leases.chunks(MAX_PART_ROWS) {
            self.commit_step(edge, era, RecoveryStep::Leases(rows.to_vec())).await?;
        }
        self.commit_step(edge, era, RecoveryStep::Reported).await?;
        tracing::warn!(%edge, %era, revoked = revoked.len(), leases = leases.len(), "recovered keys and leases from an edge");
        Ok(())
    }

    async fn commit_step(&self, edge: &Name, era: Era, step: RecoveryStep) -> Result<(), String> {
        let command = Command::Recover(RecoveryCommand { edge: edge.clone(), era, step });
        for _attempt in 0..MAX_ATTEMPTS {
            match self.shared.consensus.propose(command.clone()).await.map_err(|error| error.to_string())? {
                CommandReply::Refused(CommandRejection::Conflict { .. }) => {}
                CommandReply::Refused(why) => {
                    tracing::error!(%edge, %why, "cannot revoke the keys that an edge knows to be revoked");
                    return Err(why.to_string());
                }
                _applied => return Ok(()),
            }
        }
        Err("the edge's records repeatedly conflicted with other changes".to_owned())
    }
}
