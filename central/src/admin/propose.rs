//! How a change of the configuration is made through the log: planned on the epoch in force, proposed for that epoch
//! alone, and planned again when another change came between.
//!
//! When contact to the leader is lost half-way, what became of the proposal shows in the next epoch, the only one that
//! it can have made. So no change takes effect twice, also when others overwrite it meanwhile, and none that may have
//! taken effect is called refused.

use std::future::Future;
use std::sync::Arc;

use base::Epoch;
use central_core::{Command, CommandRejection, CommandReply};
use wire::catalog::Catalog;

use super::AdminState;
use super::error::AdminError;
use crate::api;
use crate::consensus::ProposeError;

/// How often a change is made anew.
const MAX_ATTEMPTS: usize = 4;

/// What one try of a change comes to.
pub(super) enum ChangeStep {
    /// Put this into the log; in words for the operator.
    Propose(Command, String),
    /// It is so already; in words.
    Unchanged(String),
}

/// A proposal of which nobody said what became of it.
struct UnconfirmedChange {
    /// The epoch that it was made for.
    base: Epoch,
    /// In words.
    text: String,
}

impl AdminState {
    /// Makes a change; `step` says what is to be done about a configuration.
    pub(super) async fn commit_change<F>(
        &self,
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
            let (command, text) = match step(current).await? {
                ChangeStep::Propose(command, text) => (command, text),
                ChangeStep::Unchanged(text) => {
                    return Ok(api::ChangeResponse { epoch, changed: false, text });
                }
            };
            let started = self.host.now();
            match self.propose_change(command).await {
                Ok(CommandReply::Refused(CommandRejection::Conflict { .. })) => {}
                Ok(reply) => {
                    self.metrics.proposed(self.host.now().since(started));
                    return self.change_response(reply, text);
                }
                Err(ProposeError::Unknown(why)) => {
                    tracing::debug!(%why, "a change is made again");
                    unconfirmed = Some(UnconfirmedChange { base: epoch, text });
                }
                Err(error) => return Err(unknown_if_unconfirmed(unconfirmed.as_ref(), error.into())),
            }
        }
        let why = "other changes kept coming between, or the leader kept changing; try again";
        Err(unknown_if_unconfirmed(unconfirmed.as_ref(), AdminError::unavailable(why)))
    }

    /// The epoch that a proposal made, if it did: all that was asked for is in the one after its own.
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
        let content = content.ok_or_else(|| AdminError::unknown("many other changes came after it"))?;
        let is_in_force = matches!(step(Arc::new(content)).await, Ok(ChangeStep::Unchanged(_)));
        Ok(is_in_force.then_some(api::ChangeResponse { epoch, changed: true, text }))
    }

    /// The configuration of an epoch; `None` when it is not kept.
    pub(super) async fn content(&self, epoch: Epoch) -> Result<Option<Catalog>, AdminError> {
        let (history, catalog) =
            self.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
        self.compute(move || history.content(&catalog, epoch)).await
    }

    /// Runs work whose duration grows with the configuration away from the tasks.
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
                let text = "nothing differs; keys that were revoked stay revoked".to_owned();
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
            | CommandReply::Claims(_) => Err(AdminError::internal("the log answered another question")),
        }
    }
}

/// A refusal says that nothing was changed: not while a proposal may still take effect.
fn unknown_if_unconfirmed(unconfirmed: Option<&UnconfirmedChange>, rejection: AdminError) -> AdminError {
    match unconfirmed {
        Some(_) => AdminError::unknown(&rejection.message()),
        None => rejection,
    }
}
