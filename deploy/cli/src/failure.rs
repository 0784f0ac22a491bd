//! How a command fails: what is wrong, what mends it, and the exit code for scripts.

use std::fmt::{self, Display};
use std::process::ExitCode;

/// Exit codes. Stable: scripts rest on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitReason {
    /// Something failed on this machine.
    Failed = 1,
    /// The command line is wrong; what the argument parser finds ends so, too.
    Usage = 2,
    /// Files or configuration are invalid; nothing was changed.
    Invalid = 3,
    /// No central node could be reached.
    Unreachable = 4,
    /// The mesh refused.
    Refused = 5,
    /// A check found something wrong, such as a ledger that does not balance.
    CheckFailed = 6,
}

/// A failed command.
#[derive(Debug)]
pub(crate) struct CliError {
    exit: ExitReason,
    message: String,
    hint: Option<String>,
    /// Whether it was said already.
    reported: bool,
}

impl CliError {
    pub(crate) fn new(exit: ExitReason, message: impl Display) -> Self {
        Self { exit, message: message.to_string(), hint: None, reported: false }
    }

    /// Something failed on this machine.
    pub(crate) fn local(message: impl Display) -> Self {
        Self::new(ExitReason::Failed, message)
    }

    /// With what to do about it.
    pub(crate) fn hint(mut self, hint: impl Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    pub(crate) fn has_reason(&self, exit: ExitReason) -> bool {
        self.exit == exit
    }

    /// What is wrong, without the mend.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// It was said already; only the exit code is left.
    pub(crate) fn reported(mut self) -> Self {
        self.reported = true;
        self
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.reported
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.exit as u8)
    }
}

impl Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\nto mend it: {hint}"),
            None => Ok(()),
        }
    }
}

/// What a command gives.
pub(crate) type CliResult = Result<(), CliError>;
