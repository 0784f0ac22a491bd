//! The input and the result of site selection.

use std::time::Duration;

use base::{NanoUsd, Priority, Tokens};
use wire::regions::{ClassId, Site, SiteSet};

use crate::CachedInput;

/// The properties of a call that site selection uses.
#[derive(Clone, Copy, Debug)]
pub struct SteeringRequest {
    /// Selects the call's row in the traffic plan.
    pub class: ClassId,
    /// The sites that residency, the tenant's list and quotas permit. Nothing ever widens this set.
    pub allowed: SiteSet,
    /// The sites where the call has failed or is still running.
    pub tried: SiteSet,
    /// Estimated input tokens.
    pub input: Tokens,
    /// Expected output tokens.
    pub output: Tokens,
    /// The part of the input that each site has cached.
    pub cached: CachedInput,
    /// Batch calls are shed when most capacity is down.
    pub priority: Priority,
    /// The tenant's preferences.
    pub preferences: SteeringPreferences,
}

impl SteeringRequest {
    /// An interactive call without affinity, not yet tried, with the default preferences.
    pub fn new(class: ClassId, allowed: SiteSet, input: Tokens, output: Tokens) -> Self {
        let (cached, priority, preferences) = Default::default();
        Self { class, allowed, tried: SiteSet::NONE, input, output, cached, priority, preferences }
    }
}

/// The decode time and money that a tenant trades for one second less to the first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SteeringPreferences {
    /// Extra time for the rest of the response; one minute by default.
    pub decode: Duration,
    /// Extra cost of tokens and traffic; one cent by default. Zero selects the cheapest site.
    pub money: NanoUsd,
}

impl Default for SteeringPreferences {
    fn default() -> Self {
        Self { decode: Duration::from_secs(60), money: NanoUsd(10_000_000) }
    }
}

/// The site chosen for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteDecision {
    /// One of the call's allowed sites.
    pub site: Site,
    /// Why the site was chosen.
    pub reason: ChoiceReason,
    /// Predicted time to first byte, including the round trip.
    pub first_byte: Duration,
    /// The site's share of that time, before the learned correction.
    pub(crate) nominal: Duration,
    pub(crate) prefill: Duration,
}

impl SiteDecision {
    /// How long to wait for the first byte before moving the call, if another site can take it.
    pub fn first_byte_timeout(&self) -> Duration {
        self.first_byte.saturating_mul(3).max(Duration::from_secs(2))
    }

    /// The expected queueing time.
    pub(crate) const fn queue(&self) -> Duration {
        self.nominal.saturating_sub(self.prefill)
    }
}

/// The reason why a site was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ChoiceReason {
    /// The better of two random picks from the plan, or by proximity if the plan has no entry.
    #[strum(serialize = "plan")]
    Drawn,
    /// A nearby site that is clearly better now.
    Challenger,
    /// The site has the call's prefix cached.
    Affinity,
    /// The site has no recent samples.
    Exploration,
    /// The nearest site that accepts the call.
    Nearest,
}

impl ChoiceReason {
    /// The metric label.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// No site can take a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSiteError {
    /// Residency or the tenant's list excludes all sites of the pool.
    #[error("the model is not served at any allowed site")]
    NotAllowed,
    /// The input exceeds the context of every allowed site.
    #[error("the input is too long for every allowed site")]
    TooLong,
    /// Every allowed site was tried.
    #[error("every allowed site has been tried")]
    Exhausted,
    /// Every allowed site is down, latched or drained.
    #[error("every allowed site is down or drained")]
    Down,
    /// Most of the allowed capacity is down, and this is a batch call.
    #[error("most capacity is down, so batch calls are shed")]
    Shed,
}
