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

use base::Epoch;
use central_api as api;
use central_consensus::ProposeError;
use central_core::{Command, CommandRejection, CommandReply, keys};
use wire::catalog::Catalog;

use super::http::error::AdminError;
use super::{Actor, AdminState};

const MAX_ATTEMPTS: usize = 4;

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

impl AdminState {
    /// Commits a change. `step` plans it against a given configuration.
    pub(super) async fn commit_change<F>(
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
        self.compute(move || history.content(&catalog, epoch)).await
    }

    /// Runs work whose duration grows with the configuration on the compute pool.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        self.host
            .compute(work)
            .await
            .map_err(|_gone| AdminError::internal("the request's work was interrupted"))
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
}

/// An ordinary error implies that nothing changed, so report an unknown outcome while a proposal may still take effect.
fn unknown_if_unconfirmed(unconfirmed: Option<&UnconfirmedChange>, rejection: AdminError) -> AdminError {
    match unconfirmed {
        Some(_) => AdminError::unknown(&rejection.message()),
        None => rejection,
    }
}
