//! Command errors: a message, an optional hint, and an exit code for scripts.

use std::fmt::{self, Display};
use std::process::ExitCode;

/// Exit codes. Scripts depend on these values, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// A local error.
    Failed = 1,
    /// Invalid arguments. The argument parser exits with the same code.
    Usage = 2,
    /// Files or configuration are invalid; nothing was changed.
    Invalid = 3,
    /// No central node could be reached.
    Unreachable = 4,
    /// The mesh rejected the request.
    Refused = 5,
    /// A check found a problem, such as a ledger that does not balance.
    CheckFailed = 6,
    /// A transient error kept a check from a result.
    Inconclusive = 7,
}

/// The error of a failed command.
#[derive(Debug)]
pub struct CliError {
    exit: ExitReason,
    message: String,
    hint: Option<String>,
    /// Whether the error has already been printed.
    reported: bool,
    /// Whether the message is the admin API's, which names its fields and not the command's flags.
    names_api_fields: bool,
    /// Whether a node's process is to start again.
    pub restarts: bool,
}

impl CliError {
    pub fn new(exit: ExitReason, message: impl Display) -> Self {
        Self {
            exit,
            message: message.to_string(),
            hint: None,
            reported: false,
            names_api_fields: false,
            restarts: false,
        }
    }

    /// A local error (exit code 1).
    pub fn local(message: impl Display) -> Self {
        Self::new(ExitReason::Failed, message)
    }

    /// A node cannot go on without a new process.
    pub fn restart(message: impl Display) -> Self {
        Self { restarts: true, ..Self::local(message) }
    }

    /// The admin API refused a value of the request.
    pub(crate) fn invalid_request(message: impl Display) -> Self {
        Self { names_api_fields: true, ..Self::new(ExitReason::Invalid, message) }
    }

    /// Replaces the message of an [`Self::invalid_request`], unless `reword` returns `None`.
    pub fn reword_api_message(self, reword: impl FnOnce(&str) -> Option<String>) -> Self {
        match self.names_api_fields.then(|| reword(&self.message)).flatten() {
            Some(message) => Self { message, ..self },
            None => self,
        }
    }

    /// Adds a hint on how to fix the error.
    pub fn hint(mut self, hint: impl Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    pub fn has_reason(&self, exit: ExitReason) -> bool {
        self.exit == exit
    }

    /// The message without the hint.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Marks the error as already printed, so that it only sets the exit code.
    pub fn reported(mut self) -> Self {
        self.reported = true;
        self
    }

    pub fn is_reported(&self) -> bool {
        self.reported
    }

    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.exit as u8)
    }
}

impl Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {}", self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

pub type CliResult = Result<(), CliError>;
