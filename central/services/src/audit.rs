//! The audit log as a service of each central node: records events that change nothing, signs checkpoints, applies the
//! retention, and answers queries. The state machine records the changes.

mod events;
pub mod query;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::Name;
use central_consensus::audit_store::{CHUNK_RECORDS, chunk_numbers};
use central_consensus::{AuditScope, Consensus, ProposeError};
use central_core::audit::{
    AuditActor, AuditCheckpoint, AuditCommand, AuditEvent, AuditHead, AuditKey, public_key,
};
use central_core::{Command, CredentialId, ReplicaOrigin};
use data_encoding::HEXLOWER;
use runtime::{AbortOnDrop, Host, Lock, StopToken};
use telemetry::metrics::AuditMetrics;
use tokio::sync::Notify;

use crate::metrics::signed;
use crate::seal::SealKeys;
use events::{BATCHES_PER_WINDOW, EventQueue};

/// Time for which events are collected into one log entry.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between logged checkpoints, and between checks of the retention.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);
/// The number of expired records whose hashes are always kept, so that checkpoints from that far back verify.
const KEPT_HASHES: u64 = 1 << 20;
/// Older hashes are pruned this many at a time, so that pruning seldom interrupts an export.
const PRUNED_AT_ONCE: u64 = 1 << 16;

/// The limits at which the oldest audit records expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditRetention {
    /// The age of a record.
    pub age: Duration,
    /// The size of all records that have not expired.
    pub bytes: u64,
}

/// The audit log of a running node.
#[derive(Debug)]
pub struct AuditLog {
    host: Host,
    consensus: Consensus,
    keys: Option<Arc<SealKeys>>,
    pub mesh: Name,
    events: Lock<EventQueue>,
    queued: Notify,
}

impl AuditLog {
    pub fn new(host: &Host, consensus: &Consensus, keys: Option<Arc<SealKeys>>, mesh: Name) -> Arc<Self> {
        let host = host.clone();
        let consensus = consensus.clone();
        Arc::new(Self { host, consensus, keys, mesh, events: Lock::default(), queued: Notify::new() })
    }

    /// Starts the tasks. While this node leads, records expire by `retention`.
    pub fn tasks(
        self: &Arc<Self>,
        retention: AuditRetention,
        metrics: AuditMetrics,
        stop: &StopToken,
    ) -> [AbortOnDrop<()>; 2] {
        [
            self.host
                .spawn("audit-events", stop.track(Arc::clone(self).commit_events(stop.clone())))
                .abort_on_drop(),
            self.host
                .spawn("audit-maintenance", Arc::clone(self).maintain(retention, metrics))
                .abort_on_drop(),
        ]
    }

    /// Queues the record of a refusal, a sign-in or a sensitive read. Equal events share a record. Refusals and sign-ins
    /// beyond the limits are only counted, so any caller may cause them at any rate.
    pub fn record(&self, event: AuditEvent) {
        self.events.lock().push(event);
        self.queued.notify_one();
    }

    /// Commits the record of an operation that is no command of the log, and that must not begin without its record.
    pub async fn commit(&self, event: AuditEvent) -> Result<(), ProposeError> {
        self.propose(AuditCommand::Record(vec![event])).await
    }

    /// The audit log's extent, after the signing key has been created if there was none.
    pub async fn signable_head(&self) -> AuditHead {
        if self.consensus.read(|state| state.audit().key().is_none()) {
            Box::pin(self.renew_key()).await;
        }
        self.consensus.audit_head().await
    }

    /// The checkpoint of `head`; unsigned if this node cannot open the key.
    pub fn sign(&self, head: AuditHead) -> AuditCheckpoint {
        let key = self.consensus.read(|state| state.audit().key().cloned());
        let seed = key.and_then(|key| self.open(&key));
        AuditCheckpoint::new(self.mesh.as_str(), head, self.consensus.wall().as_millis(), seed.as_ref())
    }

    fn open(&self, key: &AuditKey) -> Option<[u8; 32]> {
        let text = self.keys.as_ref()?.open(&signing_key_id()?, &key.sealed).ok()?;
        HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
    }

    /// Seals the signing key under the newest sealing key. A new one is drawn if there is none that this node can open.
    async fn renew_key(&self) {
        let Some(keys) = self.keys.as_ref() else { return };
        let current = self.consensus.read(|state| state.audit().key().cloned());
        let opened = current.as_ref().and_then(|key| self.open(key));
        if opened.is_some() && current.as_ref().is_some_and(|key| keys.is_newest(&key.sealed)) {
            return;
        }
        let seed = opened.unwrap_or_else(|| {
            let mut seed = [0; 32];
            self.host.fill_random(&mut seed);
            seed
        });
        let sealed = signing_key_id().and_then(|id| keys.seal(&self.host, &id, &HEXLOWER.encode(&seed)).ok());
        let (Some(public), Some(sealed)) = (public_key(&seed), sealed) else { return };
        let replaces = current.map(|key| key.sealed.nonce);
        let key = AuditKey { public, sealed };
        match self.propose(AuditCommand::SetKey { replaces, key }).await {
            // A follower applies the entry after the leader has replied.
            Ok(()) => drop(self.consensus.read_index().await),
            Err(error) => tracing::debug!(%error, "failed to set the key of audit checkpoints"),
        }
    }

    async fn propose(&self, command: AuditCommand) -> Result<(), ProposeError> {
        self.consensus.propose(Command::Audit(Box::new(command))).await.map(drop)
    }

    /// Commits the queued events in batches. The last batch follows `stop` at once.
    async fn commit_events(self: Arc<Self>, stop: StopToken) {
        let scope = AuditScope::new(AuditActor::system("central"), String::new());
        loop {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = self.queued.notified() => {}
            }
            for batch in 1..=BATCHES_PER_WINDOW {
                let is_last = self.host.timeout(BATCH_INTERVAL, stop.requested()).await.is_ok();
                let events = self.events.lock().take(is_last || batch == BATCHES_PER_WINDOW);
                if !events.is_empty() {
                    let command = Command::Audit(Box::new(AuditCommand::Record(events)));
                    let command = self.consensus.attributed(&scope, command);
                    while self.consensus.propose(command.clone()).await.is_err() {
                        self.host.sleep(BATCH_INTERVAL).await;
                    }
                }
                if is_last {
                    return;
                }
            }
        }
    }

    async fn maintain(self: Arc<Self>, retention: AuditRetention, metrics: AuditMetrics) {
        let store = self.consensus.audit_store();
        let mut logged = AuditHead::default();
        loop {
            if let Err(error) = store.measure().await {
                tracing::warn!(%error, "failed to find the size of the audit records");
            }
            self.host.sleep(MAINTENANCE_INTERVAL).await;
            let leads = self.consensus.is_leader() && self.consensus.read_index().await.is_ok();
            if leads {
                Box::pin(self.renew_key()).await;
            }
            if let Err(error) = Box::pin(self.apply_retention(leads.then_some(retention), &metrics)).await {
                tracing::warn!(%error, "failed to apply the retention of audit records");
            }
            let head = self.consensus.audit_head().await;
            metrics.missing.set(signed(store.missing(head.size)));
            if leads && std::mem::replace(&mut logged, head) != head {
                let checkpoint = serde_json::to_string(&self.sign(head)).unwrap_or_default();
                tracing::info!(target: "audit", action = "checkpoint", %checkpoint, "done");
            }
        }
    }

    /// Reduces expired records to their hashes, and prunes the oldest hashes. Only the leader, which passes its
    /// `retention`, decides which records have expired.
    async fn apply_retention(
        &self,
        retention: Option<AuditRetention>,
        metrics: &AuditMetrics,
    ) -> io::Result<()> {
        let head = self.consensus.audit_head().await;
        if let Some(retention) = retention {
            let before = self.first_retained(head, retention.age).await?;
            if before > head.expired {
                // After a failure, the next check proposes it again.
                drop(self.propose(AuditCommand::Expire(before)).await);
            }
            let fitting = self.consensus.audit_store().first_fitting(retention.bytes, before);
            if fitting > before && self.propose(AuditCommand::Trim(fitting)).await.is_ok() {
                let records = fitting - before;
                metrics.trimmed.inc_by(records);
                tracing::warn!(
                    records,
                    "audit records expired early, because the log has reached `audit.max_mib`"
                );
            }
        }
        let store = self.consensus.audit_store();
        let expired = self.consensus.read(|state| state.audit().expired());
        store.expire(expired).await?;
        store.prune(expired.saturating_sub(KEPT_HASHES) / PRUNED_AT_ONCE * PRUNED_AT_ONCE).await
    }

    /// The sequence number after the oldest records that have outlived `retention`.
    async fn first_retained(&self, head: AuditHead, retention: Duration) -> io::Result<u64> {
        let retention = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
        let oldest = self.host.retention_wall().as_millis().saturating_sub(retention);
        let mut first = head.expired;
        for number in head.expired / CHUNK_RECORDS..chunk_numbers(head.size).end {
            for entry in self.consensus.audit_store().read(number, head.size).await? {
                // A hash proves no age: otherwise replacing a record by its hash would end its retention.
                match entry.record().filter(|_record| entry.seq >= head.expired) {
                    Some(record) if record.time >= oldest => return Ok(first),
                    Some(_outlived) => first = entry.seq.saturating_add(1),
                    None => {}
                }
            }
        }
        Ok(first)
    }
}

/// The associated data of the signing key's seal. No replica has an origin without a scheme.
fn signing_key_id() -> Option<CredentialId> {
    let origin = ReplicaOrigin { model: "audit".parse().ok()?, origin: "checkpoints".to_owned() };
    Some(CredentialId { replica: Some(origin), ..CredentialId::of_provider(Name::mesh(), Name::mesh()) })
}
