//! Whether a provider takes a key's credential, at all or for one model.

use base::Mono;

use super::SUSPENSION_BACKOFF;
use crate::HealthSignal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CredentialState {
    /// As far as is known, it does.
    Accepted,
    /// It refused it.
    Suspended { until: Mono, round: u32 },
    /// A call finds out; another may once this one is `stale`.
    Probing { serial: u64, stale: Mono, round: u32 },
}

impl CredentialState {
    /// Until when no call may be made.
    pub(super) const fn suspended(self) -> Option<Mono> {
        match self {
            Self::Accepted => None,
            Self::Suspended { until, .. } | Self::Probing { stale: until, .. } => Some(until),
        }
    }

    /// The call `serial` is made.
    pub(super) fn on_call_start(self, serial: u64, now: Mono, random: u64) -> Self {
        match self {
            Self::Accepted => Self::Accepted,
            Self::Suspended { round, .. } | Self::Probing { round, .. } => {
                Self::Probing { serial, stale: now + SUSPENSION_BACKOFF.delay(round, random), round }
            }
        }
    }

    /// An answer of the call `serial` began.
    pub(super) fn on_response(self, serial: u64) -> Self {
        self.on_call_end(serial, HealthSignal::Good, Mono::ZERO, 0)
    }

    /// The call `serial` showed this. What calls show that began before a suspension says nothing about its end.
    pub(super) fn on_call_end(self, serial: u64, health: HealthSignal, now: Mono, random: u64) -> Self {
        let suspended =
            |round| Self::Suspended { until: now + SUSPENSION_BACKOFF.delay(round, random), round };
        match (self, health) {
            (Self::Accepted, HealthSignal::AuthRejected) => suspended(0),
            (Self::Probing { serial: probe, round, .. }, health) if probe == serial => match health {
                // A provider that limits a key knows it.
                HealthSignal::Good | HealthSignal::RateLimited(_) => Self::Accepted,
                HealthSignal::AuthRejected => suspended(round.saturating_add(1)),
                HealthSignal::Unknown
                | HealthSignal::Failed
                | HealthSignal::TimedOut
                | HealthSignal::Broken
                | HealthSignal::ModelForbidden
                | HealthSignal::ModelMissing
                | HealthSignal::Overloaded(_) => Self::Suspended { until: now, round },
            },
            (unchanged @ (Self::Accepted | Self::Suspended { .. } | Self::Probing { .. }), _) => unchanged,
        }
    }
}
