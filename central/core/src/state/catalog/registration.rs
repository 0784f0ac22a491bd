//! Publishes a change of registration tokens or registered replicas as an epoch, if it changes anything.

use base::{Code, Only};
use wire::catalog::Catalog;
use wire::registration::RegistrationRefusal;

use super::ChangeAuthor;
use crate::registration::RegistrationCommand;
use crate::state::{ApplyTime, ReplicatedState};
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    pub(in crate::state) fn change_registrations(
        &mut self,
        now: ApplyTime,
        command: &RegistrationCommand,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        let refused = |refusal| CommandReply::Refused(CommandRejection::Registration(Only(refusal)));
        // An attached edge takes only one change per stamp, and the commands of a batch share theirs.
        if self.catalog_stamp == now.stamp {
            return CommandReply::Refused(CommandRejection::Conflict {
                base: self.epoch(),
                now: self.epoch(),
            });
        }
        let mut next = Catalog::clone(&self.catalog);
        let (by, note) = match command.apply(&mut next, now.at) {
            Ok(author) => author,
            Err(refusal) => return refused(refusal),
        };
        let (next, credential) = (self.candidate(next), command.credential());
        // Only a new replica can make the configuration invalid, and nothing may prevent a removal.
        if matches!(command, RegistrationCommand::Add { .. })
            && let Some(fault) = self.validate(&next.catalog, credential.as_slice()).first()
        {
            return refused(RegistrationRefusal::new(
                Code::InvalidRequest,
                format!("The replica is invalid: {fault}."),
            ));
        }
        if let Some((of, sealed)) = credential {
            self.credentials.insert(of, sealed);
            effects.push(StateEffect::CredentialsChanged);
        }
        self.publish(now, next, ChangeAuthor { by, note }, effects)
    }
}
