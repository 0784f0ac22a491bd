//! Commits a configuration change with optimistic concurrency: the change is planned against the current epoch,
//! proposed for that epoch only, and planned again if another change intervened.
//!
//! If contact with the leader is lost midway, the outcome shows in the next epoch, the only one that the proposal can
//! have created. So no change takes effect twice, even if others overwrite it meanwhile, and a change that may have
//! taken effect is never reported as rejected.
//!
//! A change of minted keys alone begins no epoch. It is proposed for the versions of the objects that it touches.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use base::Epoch;
use central_api as api;
use central_consensus::{Consensus, ProposeError};
use central_core::access::{Permission, Reach, visible_change_counts};
use central_core::{CatalogChange, Command, CommandRejection, CommandReply, StagedChange, keys};
use central_services::metrics::NodeMetrics;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use runtime::Host;
use tokio::sync::{Mutex, MutexGuard};
use wire::catalog::{Catalog, take_part};

use super::http::error::AdminError;
use super::{Actor, compute};

const MAX_ATTEMPTS: usize = 4;
/// Maximum number of a tenant's epochs within [`EPOCH_WINDOW`]. It is below the number of retained epochs.
const MAX_EPOCHS: usize = 48;

const EPOCH_WINDOW: Duration = Duration::from_secs(900);

/// Size of a large change's part in bytes, as the decoder counts them. About half of that is transmitted.
const PART_BYTES: usize = 512 * 1024;

/// Maximum number of uncommitted parts.
const MAX_PARTS_IN_FLIGHT: usize = 3;

/// Reads the configuration's epochs, and commits changes to it.
#[derive(Debug)]
pub struct ConfigChanges {
    host: Host,
    consensus: Consensus,
    metrics: Arc<NodeMetrics>,
    large_files: Mutex<()>,
}

/// The result of planning one attempt.
#[expect(clippy::large_enum_variant, reason = "one value per admin request, which is never stored")]
pub(super) enum ChangeStep {
    /// Propose this command. The string describes it to the operator.
    Propose(Command, String),
    /// Nothing needs to change. The string says so to the operator.
    Unchanged(String),
}

/// A proposal whose outcome is unknown.
struct UnconfirmedChange {
    /// The epoch that it was planned against.
    base: Epoch,
    /// Description for the operator.
    text: String,
}

impl ConfigChanges {
    pub fn new(host: Host, consensus: Consensus, metrics: Arc<NodeMetrics>) -> Self {
        Self { host, consensus, metrics, large_files: Mutex::default() }
    }

    /// The guard is held while large files are parsed, which takes about thirty times their size in memory, and during
    /// `delete` and `set`.
    pub(super) async fn lock_large_files(&self) -> MutexGuard<'_, ()> {
        self.large_files.lock().await
    }

    /// Commits a change. `step` plans it against a given configuration.
    pub(super) async fn commit<F>(
        &self,
        by: &Actor,
        step: impl Fn(Arc<Catalog>) -> F,
    ) -> Result<api::ChangeResponse, AdminError>
    where
        F: Future<Output = Result<ChangeStep, AdminError>>,
    {
        let mut unconfirmed: Option<UnconfirmedChange> = None;
        for _try in 0..MAX_ATTEMPTS {
            let current = self
                .current()
                .await
                .map_err(|rejection| unknown_if_unconfirmed(unconfirmed.as_ref(), rejection))?;
            let epoch = current.epoch;
            if let Some(last) = unconfirmed.take_if(|last| epoch > last.base)
                && let Some(done) = self.confirm_change(last, &step).await?
            {
                return Ok(done);
            }
            // A change of minted keys may have taken effect although the epoch is the same.
            let planned = step(Arc::clone(&current)).await;
            let planned =
                planned.map_err(|rejection| unknown_if_unconfirmed(unconfirmed.as_ref(), rejection))?;
            let (command, text) = match planned {
                ChangeStep::Propose(command, text) => match keys::without_epoch(command, &current) {
                    command @ Command::ChangeKeys(_) => {
                        (command, format!("{}\n{}\n", text.trim_end(), api::ChangeResponse::NO_NEW_EPOCH))
                    }
                    command => (command, text),
                },
                ChangeStep::Unchanged(text) => {
                    let changed = unconfirmed.is_some();
                    let text = unconfirmed.map_or(text, |last| last.text);
                    return Ok(api::ChangeResponse { epoch, changed, text });
                }
            };
            if matches!(command, Command::ChangeCatalog(_) | Command::Rollback { .. } | Command::Revert(_)) {
                let is_removal = matches!(&command, Command::ChangeCatalog(change)
                    if keys::personal::is_removal(&current, &change.changes));
                let admitted = if is_removal { Ok(()) } else { self.check_epoch_rate(by, &current).await };
                admitted.map_err(|rejection| unknown_if_unconfirmed(unconfirmed.as_ref(), rejection))?;
            }
            let started = self.host.now();
            match self.propose_change(command).await {
                Ok(CommandReply::Refused(CommandRejection::Conflict { .. })) => {}
                Ok(reply) => {
                    self.metrics.proposed(self.host.now().since(started));
                    return self.change_response(reply, text);
                }
                Err(ProposeError::Unknown(why)) => {
                    tracing::debug!(%why, "outcome of a change is unknown; retrying");
                    unconfirmed = Some(UnconfirmedChange { base: epoch, text });
                }
                Err(error) => return Err(unknown_if_unconfirmed(unconfirmed.as_ref(), error.into())),
            }
        }
        let why = "the change repeatedly conflicted with other changes or with leader elections; try again";
        Err(unknown_if_unconfirmed(unconfirmed.as_ref(), AdminError::unavailable(why)))
    }

    /// Checks whether an unconfirmed proposal took effect: it did if the epoch after its base contains the whole
    /// change.
    async fn confirm_change<F>(
        &self,
        unconfirmed: UnconfirmedChange,
        step: &impl Fn(Arc<Catalog>) -> F,
    ) -> Result<Option<api::ChangeResponse>, AdminError>
    where
        F: Future<Output = Result<ChangeStep, AdminError>>,
    {
        let UnconfirmedChange { base, text } = unconfirmed;
        let epoch = Epoch(base.0.saturating_add(1));
        let content = self.content(epoch).await?;
        let content = content.ok_or_else(|| {
            AdminError::unknown("the outcome is unknown because too many other changes followed")
        })?;
        let is_in_force = matches!(step(Arc::new(content)).await, Ok(ChangeStep::Unchanged(_)));
        Ok(is_in_force.then_some(api::ChangeResponse { epoch, changed: true, text }))
    }

    /// Whether a plan made on epoch `base` may differ at epoch `current`. Servers that come and go change no plan.
    pub(super) fn is_outdated(&self, base: Epoch, current: Epoch) -> bool {
        base != current && !self.consensus.read(|state| state.history().is_unedited_since(base))
    }

    /// The configuration of an epoch; `None` if it is no longer retained.
    pub(super) async fn content(&self, epoch: Epoch) -> Result<Option<Catalog>, AdminError> {
        let (history, catalog) =
            self.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
        compute(&self.host, move || history.content(&catalog, epoch)).await
    }

    fn change_response(&self, reply: CommandReply, text: String) -> Result<api::ChangeResponse, AdminError> {
        match reply {
            CommandReply::Changed(epoch) => Ok(api::ChangeResponse { epoch, changed: true, text }),
            CommandReply::Unchanged(epoch) => {
                let text = "no changes; revoked keys stay revoked".to_owned();
                Ok(api::ChangeResponse { epoch, changed: false, text })
            }
            CommandReply::Refused(refusal) => Err(refusal.into()),
            CommandReply::Done => {
                let epoch = self.consensus.read(central_core::ReplicatedState::epoch);
                Ok(api::ChangeResponse { epoch, changed: true, text })
            }
            CommandReply::Batch(_)
            | CommandReply::Superseded
            | CommandReply::Registered(_)
            | CommandReply::Decided(_)
            | CommandReply::Claims(_) => {
                Err(AdminError::internal("the log returned a reply of an unexpected type"))
            }
        }
    }

    /// Returns the current configuration with a linearizable read.
    pub(super) async fn current(&self) -> Result<Arc<Catalog>, AdminError> {
        self.consensus.read_index_for_change().await?;
        Ok(self.consensus.read(central_core::ReplicatedState::shared_catalog))
    }

    /// Refuses a further epoch to a caller who may change only tenants that have reached the limit together. Each epoch
    /// makes other callers' plans outdated. The count is taken from the history of epochs, so all nodes and callers share it.
    async fn check_epoch_rate(&self, by: &Actor, current: &Arc<Catalog>) -> Result<(), AdminError> {
        let reach = by.grants_in(current).reach(Permission::ChangeConfig);
        if reach == Reach::Mesh {
            return Ok(());
        }
        let (history, newest) =
            self.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
        let now = self.consensus.wall();
        let author = by.name.clone();
        let counting = compute(&self.host, move || {
            let recent: Vec<_> =
                history.records().filter(|record| now.since(record.at) < EPOCH_WINDOW).collect();
            if recent.len() < MAX_EPOCHS {
                return None;
            }
            let own = visible_change_counts(&reach, &history, &newest);
            let mut counted =
                recent.iter().rev().filter(|record| record.by == author || own.contains_key(&record.epoch));
            counted.nth(MAX_EPOCHS - 1).map(|oldest| EPOCH_WINDOW.saturating_sub(now.since(oldest.at)))
        });
        let Some(wait) = counting.await? else { return Ok(()) };
        let seconds = u32::try_from(wait.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX);
        let message = format!(
            "nothing was changed: a tenant may have {MAX_EPOCHS} epochs in {} minutes; retry in {seconds} s, and put \
             several changes into one `apply`",
            EPOCH_WINDOW.as_secs() / 60
        );
        Err(AdminError::rate_limited(message).with_retry_after(seconds))
    }

    /// Proposes a command. A large configuration change is split into parts, so that grants can commit
    /// between them and no entry outlasts a replication timeout.
    pub(super) fn propose_change(
        &self,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandReply, ProposeError>> {
        Box::pin(async move {
            if let Command::ChangeCatalog(change) = command {
                return self.propose_in_parts(change).await;
            }
            self.consensus.propose(command).await
        })
    }

    async fn propose_in_parts(&self, mut change: CatalogChange) -> Result<CommandReply, ProposeError> {
        let mut remaining = std::mem::take(&mut change.changes).into_iter();
        let mut part = take_part(&mut remaining, PART_BYTES);
        if remaining.as_slice().is_empty() {
            return self
                .consensus
                .propose(Command::ChangeCatalog(CatalogChange { changes: part, ..change }))
                .await;
        }
        let upload = self.host.random_u64();
        let base = change.base;
        let mut proposed = FuturesOrdered::new();
        let mut parts = 0;
        loop {
            while !part.is_empty() && proposed.len() < MAX_PARTS_IN_FLIGHT {
                let changes = Arc::new(std::mem::replace(&mut part, take_part(&mut remaining, PART_BYTES)));
                let staged = StagedChange::Part { upload, base, index: parts, changes };
                proposed.push_back(self.consensus.propose(Command::Staged(staged)));
                parts += 1;
            }
            match proposed.next().await {
                Some(Ok(CommandReply::Done)) => {}
                Some(refused) => return refused,
                None => break,
            }
        }
        drop(remaining);
        self.consensus.propose(Command::Staged(StagedChange::Commit { upload, parts, change })).await
    }
}

/// An ordinary error implies that nothing changed, so report an unknown outcome while a proposal may still take effect.
fn unknown_if_unconfirmed(unconfirmed: Option<&UnconfirmedChange>, rejection: AdminError) -> AdminError {
    match unconfirmed {
        Some(_) => AdminError::unknown(&rejection.message()),
        None => rejection,
    }
}
