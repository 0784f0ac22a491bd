//! Applies changes of the console's links and sessions, and finds the holder of one.

use base::{KeyHash, WallMs};

use super::{ApplyTime, ReplicatedState};
use crate::CommandReply;
use crate::access::{ConsoleCommand, ConsoleCredential, ConsoleSessions, Principal};

impl ReplicatedState {
    /// The console's links and sessions.
    #[must_use]
    pub const fn console_sessions(&self) -> &ConsoleSessions {
        &self.console_sessions.0
    }

    /// The link or session with this hash, if it and the credential that it came from may be used now.
    #[must_use]
    pub fn console_credential(&self, hash: &KeyHash, now: WallMs) -> Option<&ConsoleCredential> {
        let credential = self.console_sessions.0.get(hash, now)?;
        let has_source = match &credential.principal {
            Principal::Token(_) => self.usable_admin_token(&credential.source?, now).is_ok(),
            Principal::Key(name) => self.catalog().keys.get(name)?.accepts(&credential.source?, now),
            Principal::Certificate(_) | Principal::User { .. } => true,
        };
        (has_source && !self.is_barred(&credential.principal)).then_some(credential)
    }

    pub(super) fn change_console_sessions(
        &mut self,
        now: ApplyTime,
        command: &ConsoleCommand,
    ) -> CommandReply {
        self.console_sessions.0.apply(now.at, command);
        CommandReply::Done
    }
}
