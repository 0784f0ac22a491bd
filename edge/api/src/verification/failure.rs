//! Judges failed calls: whether an error is transient, its fix, and the checks of authentication and error mapping.

use std::time::Duration;

use base::{Blame, Code, RequestId};
use edge_front::rejection::Rejection;
use edge_route::arrival::tap::TapObservations;
use wire::catalog::Operation;

use super::caller::ModelCaller;
use super::{Checked, Verdict, requests};

/// A call that got no complete response.
#[derive(Debug)]
pub(super) struct CallProblem {
    pub(super) request: RequestId,
    pub(super) code: Code,
    /// The HTTP status with which an upstream responded.
    pub(super) upstream_status: Option<u16>,
    /// Whether an upstream was tried.
    pub(super) is_sent: bool,
    pub(super) is_over_allowance: bool,
    pub(super) retry_after: Option<Duration>,
    /// The error code, and the upstream's own message with secrets and quotes of the request removed.
    pub(super) description: String,
}

impl CallProblem {
    pub(super) fn new(request: RequestId, rejection: &Rejection, observed: &TapObservations) -> Self {
        let code = rejection.code();
        let attempt = observed.attempts.last();
        let upstream_status = attempt.and_then(|attempt| attempt.status);
        let description = match attempt {
            Some(attempt) => {
                let status = upstream_status.map(|status| format!(" with HTTP {status}")).unwrap_or_default();
                let said = attempt.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
                format!("{} at {}{status}{said}", code.as_str(), attempt.upstream)
            }
            None if observed.is_over_allowance => rejection.message().to_owned(),
            None => format!("{}: {}", code.as_str(), rejection.message()),
        };
        let is_over_allowance = observed.is_over_allowance;
        let retry_after = rejection.retry_delay();
        Self {
            request,
            code,
            upstream_status,
            is_sent: attempt.is_some(),
            is_over_allowance,
            retry_after,
            description,
        }
    }

    /// The verdict on the first call. A server error here may be an outage, so it is inconclusive.
    pub(super) fn first_verdict(&self) -> Verdict {
        let is_outage = match self.code {
            Code::UpstreamError => self.upstream_status.is_none_or(|status| !(400..500).contains(&status)),
            code => code == Code::UpstreamCut,
        };
        let fix = match self.code {
            Code::UpstreamAuth if self.is_sent => return Verdict::skipped("the credential was rejected"),
            Code::UpstreamAuth => CREDENTIAL_FIX,
            Code::InvalidClientCredential => {
                return Verdict::skipped("only clients have a credential for the provider");
            }
            Code::UnboundedCost => return Verdict::skipped("the cost of a call has no bound"),
            Code::Forbidden => "give the account access to this model, or correct `upstream_model`",
            Code::UpstreamInvalid => "check that `dialect` and the URL are those of the upstream's API",
            _ if is_outage => return Verdict::inconclusive(&self.description, UPSTREAM_FIX).of(self.request),
            Code::UpstreamError => "check `upstream_model`, `dialect`, `operations` and the URL",
            _other => {
                "check the model's `traits` and `request`, or give valid fields in `verify.sample_request`"
            }
        };
        self.verdict(fix)
    }

    /// Skips a check whose call does not fit the spending cap after one image. The cap need not cover a second one,
    /// because the check expects its call to be refused.
    pub(super) fn skip_for_image(&self, operation: Operation) -> Result<(), Verdict> {
        if self.is_over_allowance && operation == Operation::Images {
            return Err(Verdict::skipped(&self.description));
        }
        Ok(())
    }

    /// The verdict on a call to a model that has just responded: a failure with `fix`, unless the error is transient.
    pub(super) fn verdict(&self, fix: &str) -> Verdict {
        let remedy = match self.code {
            _ if self.is_over_allowance => "raise `--max-cost`, or the model's `verify.max_cost`",
            Code::BudgetExceeded | Code::BudgetUnavailable => {
                "check the model's and the provider's budgets with `portolan budgets`"
            }
            Code::RateLimited | Code::ConcurrencyLimited => {
                "raise the model's `limits`, or repeat when it is less busy"
            }
            Code::UpstreamUnreachable | Code::NoTarget => {
                "start the server, or correct its URL; `portolan doctor` tests the connection"
            }
            Code::UpstreamTimeout | Code::DeadlineExceeded => {
                "repeat when the upstream is less busy, or raise the model's `timeouts`"
            }
            Code::UpstreamRateLimited | Code::ModelOverloaded | Code::ModelGpuOom | Code::QueueFull => {
                UPSTREAM_FIX
            }
            code if matches!(code.blame(), Blame::Mesh | Blame::Node) => {
                "check `portolan status`, then repeat"
            }
            _definite => return Verdict::fail(&self.description, fix).of(self.request),
        };
        Verdict::inconclusive(&self.description, remedy).of(self.request)
    }
}

const UPSTREAM_FIX: &str = "check the upstream's status, quota and log, then repeat";
const CREDENTIAL_FIX: &str = "apply a valid `credential`, and check `auth`";

/// Fails if any attempt had its credential rejected, even if another key or replica then served the call.
pub(super) fn authentication(caller: &ModelCaller<'_>) -> Checked {
    if !caller.rejected.is_empty() {
        let names: Vec<_> = caller.rejected.iter().map(String::as_str).collect();
        return Err(Verdict::fail(
            format!("the credential was rejected by {}", names.join(", ")),
            CREDENTIAL_FIX,
        ));
    }
    match caller.billed.len() {
        0 => Ok(Verdict::skipped("no call succeeded")),
        _calls => Ok(Verdict::pass("no call was rejected")),
    }
}

/// Sends invalid requests until the upstream rejects one, which must then count as the client's error.
pub(super) async fn errors(caller: &mut ModelCaller<'_>) -> Checked {
    const FIX: &str = "add a pattern to the model's `errors` that gives this response the meaning `invalid_request`; \
                       otherwise one client's bad request is retried and counts against the upstream's health";
    let mut accepted = false;
    for fields in requests::invalid(caller) {
        // A credential's error in response to a bad request is a fault of error mapping, not of authentication.
        let rejected = caller.rejected.clone();
        let sent = caller.send(&fields).await;
        caller.rejected = rejected;
        match sent {
            Ok(_answer) => {
                // The gateway's bound assumes a valid request.
                caller.billed.pop();
                accepted = true;
            }
            Err(problem) if !problem.is_sent && problem.code.status() == 400 => {}
            Err(problem) if problem.is_sent && matches!(problem.code.status(), 400 | 413 | 415) => {
                let status = problem
                    .upstream_status
                    .map_or_else(|| "error".to_owned(), |status| format!("HTTP {status}"));
                let detail = format!(
                    "the upstream's {status} for an invalid request became {}",
                    problem.code.as_str()
                );
                return Ok(Verdict::pass(detail).of(problem.request));
            }
            Err(problem) => {
                problem.skip_for_image(caller.operation)?;
                let verdict = problem.verdict(FIX);
                let prefix = if problem.is_over_allowance { "" } else { "an invalid request got " };
                return Err(Verdict { detail: format!("{prefix}{}", verdict.detail), ..verdict });
            }
        }
    }
    Ok(Verdict::skipped(if accepted {
        "the upstream rejected none of the invalid requests"
    } else {
        "the gateway rejects the invalid requests before they reach the upstream"
    }))
}
