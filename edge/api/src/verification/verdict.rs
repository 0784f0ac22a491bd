//! The outcome of one check.

use base::RequestId;
use wire::verification::CheckStatus;

/// A check's verdict. `Err` ends the check early, and may have any status.
pub(super) type Checked = Result<Verdict, Verdict>;

/// A status with its evidence.
#[derive(Clone, Debug)]
pub(super) struct Verdict {
    pub(super) status: CheckStatus,
    pub(super) detail: String,
    pub(super) fix: Option<String>,
    pub(super) request: Option<RequestId>,
}

impl Verdict {
    pub(super) fn pass(detail: impl Into<String>) -> Self {
        Self { status: CheckStatus::Pass, detail: detail.into(), fix: None, request: None }
    }

    pub(super) fn skipped(reason: impl Into<String>) -> Self {
        Self { status: CheckStatus::Skipped, ..Self::pass(reason) }
    }

    pub(super) fn fail(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { status: CheckStatus::Fail, fix: Some(fix.into()), ..Self::pass(detail) }
    }

    pub(super) fn inconclusive(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { status: CheckStatus::Inconclusive, ..Self::fail(detail, fix) }
    }

    /// Names the call that the verdict rests on.
    pub(super) fn of(self, request: RequestId) -> Self {
        Self { request: Some(request), ..self }
    }
}
