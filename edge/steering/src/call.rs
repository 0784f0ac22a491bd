//! What a decision is made of, and what it says.

use std::time::Duration;

use base::{NanoUsd, Priority, Tokens};
use wire::regions::{ClassId, Site, SiteSet};

/// A call, as far as the choice of a site needs it.
#[derive(Clone, Copy, Debug)]
pub struct SteeringRequest {
    /// Its row of the plan.
    pub class: ClassId,
    /// Where it may go by residency, the tenant's list and quotas. Nothing ever widens this.
    pub allowed: SiteSet,
    /// Where it failed or still runs.
    pub tried: SiteSet,
    /// Its input, estimated.
    pub input: Tokens,
    /// Its output, expected.
    pub output: Tokens,
    /// A hash of its tenant and its session or prefix.
    pub session: Option<u64>,
    /// Batch calls are shed in a panic.
    pub priority: Priority,
    /// Its tenant's.
    pub preferences: SteeringPreferences,
}

impl SteeringRequest {
    /// An interactive call without a session, not yet tried, with the default preferences.
    #[must_use]
    pub fn new(class: ClassId, allowed: SiteSet, input: Tokens, output: Tokens) -> Self {
        let (priority, preferences) = Default::default();
        Self { class, allowed, tried: SiteSet::NONE, input, output, session: None, priority, preferences }
    }
}

/// What a tenant gives for one second less until the first byte (RTE-6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SteeringPreferences {
    /// So much more time for the rest of the answer; a minute by default.
    pub decode: Duration,
    /// So much money, for tokens and for traffic; a cent by default. 0 asks for the cheapest.
    pub money: NanoUsd,
}

impl Default for SteeringPreferences {
    fn default() -> Self {
        Self { decode: Duration::from_secs(60), money: NanoUsd(10_000_000) }
    }
}

/// Where a call goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteDecision {
    /// One of the call's allowed sites.
    pub site: Site,
    /// Why this one.
    pub reason: ChoiceReason,
    /// Predicted time to the first byte, the round trip included.
    pub first_byte: Duration,
    /// The site's part of that, before the learned correction.
    pub(crate) nominal: Duration,
    pub(crate) prefill: Duration,
}

impl SiteDecision {
    /// After how long without a first byte the call should move, if another site takes it.
    #[must_use]
    pub fn first_byte_timeout(&self) -> Duration {
        self.first_byte.saturating_mul(3).max(Duration::from_secs(2))
    }

    /// How long the call is expected to wait for its turn.
    pub(crate) const fn queue(&self) -> Duration {
        self.nominal.saturating_sub(self.prefill)
    }
}

/// Why a site was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChoiceReason {
    /// The better of two draws from the plan, or by proximity where the plan says nothing.
    Drawn,
    /// A near site that is clearly better now.
    Challenger,
    /// It has the call's prefix.
    Affinity,
    /// Nothing was learned of it for a while.
    Exploration,
    /// It is the nearest that takes the call.
    Nearest,
}

impl ChoiceReason {
    /// As metrics spell it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Drawn => "plan",
            Self::Challenger => "challenger",
            Self::Affinity => "affinity",
            Self::Exploration => "exploration",
            Self::Nearest => "nearest",
        }
    }
}

/// Why a call goes nowhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSiteError {
    /// Residency or the tenant's list leaves no site of the pool.
    #[error("the model is served nowhere the call may go")]
    NotAllowed,
    /// No allowed site takes so long an input.
    #[error("the input is too long for every place the call may go")]
    TooLong,
    /// Every allowed site was tried.
    #[error("every place the call may go was tried")]
    Exhausted,
    /// Every allowed site is down, latched or drained.
    #[error("every place the call may go is down or drained")]
    Down,
    /// Most of the allowed capacity is down, and the call is a batch's.
    #[error("most capacity is down, and batch calls yield")]
    Shed,
}
