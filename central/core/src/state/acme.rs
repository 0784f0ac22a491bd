//! Applies changes to the state of the ACME client.

use std::sync::Arc;

use super::ReplicatedState;
use crate::acme::{AcmeCommand, AcmeState};
use crate::{CommandReply, StateEffect};

impl ReplicatedState {
    /// The ACME account and the listener certificates.
    #[must_use]
    pub fn acme(&self) -> Arc<AcmeState> {
        Arc::clone(&self.acme.0)
    }

    pub(super) fn change_acme(
        &mut self,
        command: &AcmeCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if !Arc::make_mut(&mut self.acme.0).apply(command) {
            return CommandReply::Superseded;
        }
        effects.push(StateEffect::AcmeChanged);
        CommandReply::Done
    }
}
