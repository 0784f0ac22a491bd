//! The suspension state machine of a key's credential, overall or for one model.

use base::Mono;

use super::SUSPENSION_BACKOFF;
use crate::HealthSignal;

/// Whether a key's credential is usable, suspended or being probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CredentialState {
    /// The provider accepts the credential, as far as is known.
    Accepted,
    /// The provider rejected the credential.
    Suspended { until: Mono, round: u32 },
    /// One call is probing. Another may start after `stale`.
    Probing { serial: u64, stale: Mono, round: u32 },
}

impl CredentialState {
    /// The time until which no call may use the credential.
    pub(super) const fn suspended(self) -> Option<Mono> {
        match self {
            Self::Accepted => None,
            Self::Suspended { until, .. } | Self::Probing { stale: until, .. } => Some(until),
        }
    }

    /// A suspension that follows `round` earlier ones.
    pub(super) fn suspension(round: u32, now: Mono, random: u64) -> Self {
        Self::Suspended { until: now + SUSPENSION_BACKOFF.delay(round, random), round }
    }

    /// Transition when call `serial` starts.
    pub(super) fn on_call_start(self, serial: u64, now: Mono, random: u64) -> Self {
        match self {
            Self::Accepted => Self::Accepted,
            Self::Suspended { round, .. } | Self::Probing { round, .. } => {
                Self::Probing { serial, stale: now + SUSPENSION_BACKOFF.delay(round, random), round }
            }
        }
    }

    /// Transition when the response to call `serial` starts.
    pub(super) fn on_response(self, serial: u64) -> Self {
        self.on_call_end(serial, HealthSignal::Good, Mono::ZERO, 0)
    }

    /// Transition when call `serial` ends. Calls that started before a suspension cannot lift it.
    pub(super) fn on_call_end(self, serial: u64, health: HealthSignal, now: Mono, random: u64) -> Self {
        let suspended = |round| Self::suspension(round, now, random);
        match (self, health) {
            (Self::Accepted, HealthSignal::AuthRejected) => suspended(0),
            (Self::Probing { serial: probe, round, .. }, health) if probe == serial => match health {
                // A rate limit response proves that the credential is valid.
                HealthSignal::Good | HealthSignal::RateLimited(_) | HealthSignal::AccountLimited(_) => {
                    Self::Accepted
                }
                HealthSignal::AuthRejected => suspended(round.saturating_add(1)),
                HealthSignal::Unknown
                | HealthSignal::Failed
                | HealthSignal::TimedOut
                | HealthSignal::Broken
                | HealthSignal::ModelForbidden
                | HealthSignal::ModelMissing
                | HealthSignal::Busy
                | HealthSignal::Overloaded(_) => Self::Suspended { until: now, round },
            },
            (unchanged @ (Self::Accepted | Self::Suspended { .. } | Self::Probing { .. }), _) => unchanged,
        }
    }
}
