//! Keeps the names that callers send to a wildcard model from affecting other callers.
//!
//! At a provider, each name has a circuit breaker and pauses of its own. At a replica, all names share the server's. An upstream
//! may answer a name that it does not know with any error, so a failure affects other names only if its own has been served before.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use base::{GenerationCache, Mono};
use runtime::Lock;
use upstream::HealthSignal;
use wire::call::{CallHead, ServeAt};

use super::group::{InstanceGroup, options};
use super::instance::UpstreamInstance;

/// Maximum names of one wildcard that have a circuit breaker. Those in recent use stay.
const MAX_GROUPS: usize = 512;

/// Maximum names remembered. A name that was served to one tenant counts for all.
const MAX_NAMES: usize = 8_192;

/// A hash of a wildcard model and of the part that matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MatchedName(u64);

impl MatchedName {
    /// `None` unless the call is for a wildcard model.
    pub(crate) fn of(call: &CallHead) -> Option<Self> {
        let part = call.wildcard_match.as_deref()?;
        let mut hasher = DefaultHasher::new();
        (&call.model, part).hash(&mut hasher);
        Some(Self(hasher.finish()))
    }
}

/// The names that this node's upstreams have served.
#[derive(Debug)]
pub(crate) struct ServedNames(Lock<GenerationCache<MatchedName, ()>>);

impl Default for ServedNames {
    fn default() -> Self {
        Self(Lock::new(GenerationCache::with_capacity(MAX_NAMES)))
    }
}

/// A group for each matched part of a wildcard, with the provider's instance that it was made from.
#[derive(Debug)]
pub(super) struct NamedGroups(Lock<GenerationCache<String, NamedGroup>>);

type NamedGroup = (Arc<UpstreamInstance>, Arc<InstanceGroup>);

impl Default for NamedGroups {
    fn default() -> Self {
        Self(Lock::new(GenerationCache::with_capacity(MAX_GROUPS)))
    }
}

impl InstanceGroup {
    /// The group that serves a call for a wildcard's provider. It shares this group's queue.
    pub(super) fn of_matched_name(&self, call: &CallHead, now: Mono) -> Option<Arc<Self>> {
        let part = call.wildcard_match.as_deref().filter(|_part| call.serve_at == ServeAt::Provider)?;
        let provider = self.instances.iter().find(|member| member.spec.at == ServeAt::Provider)?;
        let mut named = self.named.0.lock();
        if let Some((_source, group)) =
            named.get(part).filter(|(source, _group)| Arc::ptr_eq(source, provider))
        {
            return Some(group);
        }
        let model = [call.model.wildcard_prefix()?, part].concat().parse().ok()?;
        let mut group = Self::new(None, &provider.spec.serving, || Arc::clone(&self.queue));
        let index = group.replicas.lock().push(options(&provider.spec.serving), now);
        group.instances.push(Arc::new(provider.for_model(model, Arc::clone(&group.replicas), index)));
        let group = Arc::new(group);
        named.insert(part.to_owned(), (Arc::clone(provider), Arc::clone(&group)));
        Some(group)
    }

    pub(super) fn named_groups(&self) -> Vec<Arc<Self>> {
        self.named.0.lock().values().map(|(_source, group)| Arc::clone(group)).collect()
    }
}

impl ServedNames {
    /// The part of `health` that counts at an instance, which `is_own` if no other name uses it.
    pub(crate) fn signal(&self, name: MatchedName, health: HealthSignal, is_own: bool) -> HealthSignal {
        let shared = self.shared_signal(name, health);
        if is_own && (!health.is_key_specific() || self.0.lock().get(&name).is_some()) {
            health
        } else {
            shared
        }
    }

    /// The part of `health` that concerns the whole wildcard model, after a request that reached its upstream.
    fn shared_signal(&self, name: MatchedName, health: HealthSignal) -> HealthSignal {
        let mut served = self.0.lock();
        match health {
            HealthSignal::Good => {
                served.insert(name, ());
                health
            }
            // Providers grant access and rates for each model.
            HealthSignal::ModelMissing | HealthSignal::ModelForbidden | HealthSignal::RateLimited(_) => {
                HealthSignal::Unknown
            }
            _failure if served.get(&name).is_some() => health,
            _failure => HealthSignal::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_a_name_that_was_served_count_and_the_names_are_bounded() {
        let names = ServedNames::default();
        let name = MatchedName(0);
        let counts = |health| names.shared_signal(name, health) == health;
        let failures = [HealthSignal::Failed, HealthSignal::AuthRejected, HealthSignal::TimedOut];
        assert_eq!(failures.map(counts), [false; 3]);
        assert!(counts(HealthSignal::Good));
        assert_eq!(failures.map(counts), [true; 3]);
        assert_eq!([HealthSignal::ModelMissing, HealthSignal::RateLimited(None)].map(counts), [false; 2]);
        for other in 0..3 * MAX_NAMES as u64 {
            names.shared_signal(MatchedName(other), HealthSignal::Good);
        }
        assert!(names.0.lock().len() <= MAX_NAMES);
    }

    #[test]
    fn a_name_in_use_outlasts_any_number_of_others() {
        let names = ServedNames::default();
        names.shared_signal(MatchedName(0), HealthSignal::Good);
        for other in 1..3 * MAX_NAMES as u64 {
            names.shared_signal(MatchedName(other), HealthSignal::Good);
            assert_eq!(names.shared_signal(MatchedName(0), HealthSignal::Failed), HealthSignal::Failed);
        }
    }
}
