//! Decides which conditions have begun or ended, and describes their events. It reads no clock and does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, RegionName, SharedMap, WallMs};
use central_core::events::{Condition, ConditionChange, EventContent, Occurrence};
use central_core::integrations::{
    BUDGET_THRESHOLD, KEY_SUSPENDED, LATCH_SET, REGION_LOST, REGION_RECOVERED, ROLLOUT_ABORTED,
};
use central_core::ledger::Utilization;
use central_core::regions::LatchCause;
use central_core::rollouts::{RolloutPhase, RolloutRecords};
use serde_json::{Value, json};
use wire::catalog::{Budget, Catalog};
use wire::regions::Latch;

use super::thresholds;

/// How long all edges of a region must be detached. Edges take a few seconds to move to another central node.
const DETACHED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long no node must report a key as suspended before another suspension is an event. Nodes forget suspensions when
/// they restart.
const KEY_QUIET_TIME: Duration = Duration::from_secs(600);
/// An older abort, from before webhooks were configured, is no event.
const MAX_ABORT_AGE: Duration = Duration::from_secs(24 * 3_600);

/// The state of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegionHealth {
    Up,
    /// None of its edges is attached to central.
    Detached,
    /// The traffic plan treats it as down.
    Down,
}

/// The leader's timers. A new leader starts them again.
#[derive(Debug, Default)]
pub(super) struct Timers {
    detached_since: BTreeMap<RegionName, Mono>,
    unsuspended_since: BTreeMap<Condition, Mono>,
}

/// One comparison of the mesh with the recorded conditions, except those of end users and problems.
pub(super) struct Comparison<'a> {
    recorded: &'a SharedMap<Condition, Occurrence>,
    /// The conditions that were decided. The other recorded ones have ended.
    decided: BTreeSet<Condition>,
    changes: Vec<ConditionChange>,
}

impl<'a> Comparison<'a> {
    pub(super) const fn new(recorded: &'a SharedMap<Condition, Occurrence>) -> Self {
        Self { recorded, decided: BTreeSet::new(), changes: Vec::new() }
    }

    /// A new occurrence, or a higher level of the same, gets the event that `describe` returns.
    fn holds(
        &mut self,
        condition: Condition,
        now: Occurrence,
        describe: impl FnOnce() -> Option<EventContent>,
    ) {
        let before = self.recorded.get(&condition).copied();
        if before != Some(now) {
            let event = if is_new(before, now) { describe() } else { None };
            self.changes.push(ConditionChange { condition: condition.clone(), occurrence: Some(now), event });
        }
        self.decided.insert(condition);
    }

    pub(super) fn regions(
        &mut self,
        health: &BTreeMap<RegionName, RegionHealth>,
        timers: &mut Timers,
        now: Mono,
    ) {
        timers.detached_since.retain(|region, _since| health.get(region) == Some(&RegionHealth::Detached));
        for (region, state) in health {
            let condition = Condition::RegionLost(region.clone());
            let (cause, why) = match state {
                RegionHealth::Down => ("down", "its model servers do not report, and traffic has moved away"),
                RegionHealth::Detached => {
                    let since = *timers.detached_since.entry(region.clone()).or_insert(now);
                    if now.since(since) < DETACHED_TIMEOUT {
                        self.decided.insert(condition);
                        continue;
                    }
                    ("detached", "none of its edges reaches central")
                }
                RegionHealth::Up => {
                    if self.recorded.contains_key(&condition) {
                        let text = format!("Region {region} has recovered.");
                        let event = Some(event(REGION_RECOVERED, text, &json!({"region": region})));
                        self.changes.push(ConditionChange {
                            condition: condition.clone(),
                            occurrence: None,
                            event,
                        });
                    }
                    self.decided.insert(condition);
                    continue;
                }
            };
            self.holds(condition, Occurrence::default(), || {
                let text = format!("Region {region} is lost: {why}. See `portolan status`.");
                Some(event(REGION_LOST, text, &json!({"region": region, "cause": cause})))
            });
        }
    }

    pub(super) fn latches(&mut self, latches: &BTreeMap<Latch, (LatchCause, WallMs)>) {
        for (latch, (cause, at)) in latches {
            self.holds(
                Condition::Latched(latch.clone()),
                Occurrence { id: at.as_millis(), level: 0 },
                || {
                    let Latch { site, model, replica } = latch;
                    let cause = cause.as_str();
                    let text = format!(
                        "Latched ({cause}): {latch} is out of service until `portolan regions resume {site}`."
                    );
                    let data =
                        json!({"site": site.to_string(), "model": model, "replica": replica, "cause": cause});
                    Some(event(LATCH_SET, text, &data))
                },
            );
        }
    }

    pub(super) fn rollouts(&mut self, rollouts: &RolloutRecords, now: WallMs) {
        for (name, record) in rollouts.iter().filter(|(_name, record)| record.phase == RolloutPhase::Aborted)
        {
            let occurrence = Occurrence { id: record.since.as_millis(), level: 0 };
            self.holds(Condition::RolloutAborted(name.clone()), occurrence, || {
                let baseline = &record.spec.baseline;
                let canary = &record.spec.canary;
                let by = &record.by;
                let note = &record.note;
                let text = format!(
                    "Rollout {name} of {canary} was aborted, and {baseline} serves again. {by}: {note}"
                );
                let data =
                    json!({"rollout": name, "baseline": baseline, "canary": canary, "by": by, "note": note});
                (now.since(record.since) < MAX_ABORT_AGE).then(|| event(ROLLOUT_ABORTED, text, &data))
            });
        }
    }

    /// `suspended` has only [`Condition::KeySuspended`].
    pub(super) fn keys(&mut self, suspended: &BTreeSet<Condition>, timers: &mut Timers, now: Mono) {
        let recorded = self.recorded;
        timers.unsuspended_since.retain(|key, _since| recorded.contains_key(key) && !suspended.contains(key));
        let is_unsuspended =
            |key: &&Condition| matches!(key, Condition::KeySuspended { .. }) && !suspended.contains(*key);
        for key in without_users(recorded).filter(is_unsuspended) {
            if now.since(*timers.unsuspended_since.entry(key.clone()).or_insert(now)) < KEY_QUIET_TIME {
                self.decided.insert(key.clone());
            }
        }
        for condition in suspended {
            let Condition::KeySuspended { provider, key, model } = condition else { continue };
            self.holds(condition.clone(), Occurrence::default(), || {
                let scope = model.as_ref().map(|model| format!(" for {model}")).unwrap_or_default();
                let text = format!(
                    "Key {key} of provider {provider} is suspended{scope}: the provider rejected it."
                );
                Some(event(KEY_SUSPENDED, text, &json!({"provider": provider, "key": key, "model": model})))
            });
        }
    }

    /// `budget` is not per user.
    pub(super) fn budget(&mut self, catalog: &Catalog, budget: &Budget, used: &Utilization, now: WallMs) {
        let condition = Condition::BudgetThreshold(budget.id);
        let before = self.recorded.get(&condition).copied();
        let Some(reached) = thresholds::reached(budget, used, before, now) else { return };
        self.holds(condition, reached, || {
            let spending = thresholds::describe(budget, used, reached.level);
            let text = format!("Budget {} has reached {spending}.", budget.name);
            let more = json!({"percent": thresholds::percent(reached.level), "spent": used.spent.0});
            Some(event(BUDGET_THRESHOLD, text, &thresholds::event_data(catalog, budget, used, more)))
        });
    }

    /// All changes, in the order in which they were found. Conditions that ended without an event come last.
    pub(super) fn finish(self) -> Vec<ConditionChange> {
        let Self { recorded, decided, mut changes } = self;
        let ended = without_users(recorded).filter(|condition| !decided.contains(*condition)).cloned();
        changes.extend(ended.map(|condition| ConditionChange { condition, occurrence: None, event: None }));
        changes
    }
}

pub(super) fn removed_region(region: &RegionName) -> ConditionChange {
    let text = format!("Region {region} is lost: `portolan recover` has removed its edges.");
    ConditionChange {
        condition: Condition::RegionLost(region.clone()),
        occurrence: Some(Occurrence::default()),
        event: Some(event(REGION_LOST, text, &json!({"region": region, "cause": "removed"}))),
    }
}

/// The recorded conditions before those of end users and problems, which sort last and may be many.
fn without_users(recorded: &SharedMap<Condition, Occurrence>) -> impl Iterator<Item = &Condition> {
    recorded
        .keys()
        .take_while(|condition| !matches!(condition, Condition::UserThreshold(_) | Condition::Problem(_)))
}

/// Whether `now` is another occurrence than the recorded one, or a higher level of it.
pub(super) fn is_new(recorded: Option<Occurrence>, now: Occurrence) -> bool {
    recorded.is_none_or(|before| before.id != now.id || before.level < now.level)
}

pub(super) fn event(kind: &str, text: String, data: &Value) -> EventContent {
    EventContent { kind: kind.to_owned(), text, data: data.to_string() }
}

#[cfg(test)]
mod tests {
    use base::{Amount, Name, WindowId};

    use super::super::tests::{Recorded, budget};
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_threshold_is_one_event_in_each_window_and_again_after_a_higher_limit() {
        let mut recorded = Recorded::default();
        let small = budget("window: day, limit: 100");
        let large = Budget { limit: Amount(200), ..small.clone() };
        let mut spend = |budget: &Budget, window, spent| {
            let window = WindowId(window);
            let spent = Amount(spent);
            let used = Utilization { account: budget.id, window, spent, capacity: budget.limit };
            recorded
                .compare(|comparison| {
                    comparison.budget(&Catalog::default(), budget, &used, WallMs::default());
                })
                .concat()
        };
        assert_eq!(spend(&small, 0, 79), "");
        assert_eq!(spend(&small, 0, 80), "Budget b has reached 80 %: 80 tokens of 100 tokens spent.");
        assert_eq!(spend(&small, 0, 94), "");
        assert!(spend(&small, 0, 170).contains("reached 100 %"));
        assert_eq!(spend(&large, 0, 170), "");
        assert!(spend(&large, 0, 190).contains("reached 95 %"));
        assert!(spend(&large, 86_400_000, 160).contains("reached 80 %"));
        assert_eq!(spend(&Budget { limit: Amount::ZERO, ..small }, 0, 1), "");
    }

    #[test]
    fn a_tenants_webhook_receives_only_the_events_of_that_tenant() {
        let own = budget("window: day, limit: 100");
        let shared = Budget { scope: wire::catalog::BudgetScope::Tenants(None), ..own.clone() };
        let used =
            Utilization { account: own.id, window: WindowId(0), spent: own.limit, capacity: own.limit };
        let recorded = SharedMap::new();
        let [of_tenant, of_mesh] = [own, shared].map(|budget| {
            let mut comparison = Comparison::new(&recorded);
            comparison.budget(&Catalog::default(), &budget, &used, WallMs::default());
            comparison.finish().remove(0).event.unwrap()
        });
        let events = [of_tenant, of_mesh, removed_region(&"eu".parse().unwrap()).event.unwrap()];
        for (tenant, expected) in
            [(None, [true; 3]), (Some("acme"), [true, false, false]), (Some("globex"), [false; 3])]
        {
            let webhook = super::super::WebhookConfig {
                name: "team".parse().unwrap(),
                url: None,
                url_file: None,
                secret: None,
                format: wire::catalog::integration::WebhookFormat::Slack,
                events: central_core::integrations::EVENT_TYPES.to_vec(),
                tenant: tenant.map(|name: &str| name.parse().unwrap()),
            };
            assert_eq!(events.each_ref().map(|event| webhook.receives(event)), expected, "{tenant:?}");
        }
    }

    #[test]
    fn a_rolling_budget_has_events_again_after_an_hour_and_a_fall_below_half() {
        let mut recorded = Recorded::default();
        let rolling = budget("window: rolling 5m, limit: 500");
        let mut spend = |minutes: u64, spent: u64| {
            let spent = Amount(spent);
            let now = WallMs::from_millis(minutes * 60_000);
            let used = Utilization { account: rolling.id, window: WindowId(0), spent, capacity: Amount(100) };
            recorded
                .compare(|comparison| comparison.budget(&Catalog::default(), &rolling, &used, now))
                .concat()
        };
        assert_eq!(spend(0, 79), "");
        assert_eq!(spend(1, 80), "Budget b has reached 80 % of its burst: 80 tokens of 100 tokens spent.");
        assert!(spend(2, 96).contains("reached 95 %"));
        for (minutes, spent) in [(3, 0), (4, 96), (70, 50), (71, 96), (72, 49)] {
            assert_eq!(spend(minutes, spent), "", "minute {minutes}");
        }
        assert!(spend(73, 80).contains("reached 80 %"));
    }

    #[test]
    fn a_new_leader_neither_repeats_nor_ends_a_lost_region() {
        let mut recorded = Recorded::default();
        let mut look = |timers: &mut Timers, seconds, state| {
            let health = BTreeMap::from([("eu".parse::<RegionName>().unwrap(), state)]);
            recorded.compare(|comparison| comparison.regions(&health, timers, at(seconds))).concat()
        };
        let first = &mut Timers::default();
        let second = &mut Timers::default();
        assert_eq!(look(first, 0, RegionHealth::Detached), "");
        assert_eq!(look(first, 14, RegionHealth::Up), "");
        assert_eq!(look(first, 15, RegionHealth::Detached), "");
        assert!(look(first, 30, RegionHealth::Detached).starts_with("Region eu is lost: none of its edges"));
        assert_eq!(look(second, 31, RegionHealth::Detached), "");
        assert_eq!(look(second, 32, RegionHealth::Down), "");
        assert_eq!(look(second, 33, RegionHealth::Up), "Region eu has recovered.");
        assert!(look(second, 34, RegionHealth::Down).starts_with("Region eu is lost"));
    }

    #[test]
    fn a_key_is_reported_again_only_after_a_quiet_time() {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let key = Condition::KeySuspended { provider: name("p"), key: name("k"), model: None };
        let mut recorded = Recorded::default();
        let mut timers = Timers::default();
        let mut events = |seconds, is_suspended: bool| {
            let suspended: BTreeSet<_> = is_suspended.then(|| key.clone()).into_iter().collect();
            recorded.compare(|comparison| comparison.keys(&suspended, &mut timers, at(seconds))).len()
        };
        let steps =
            [(0, true), (1, false), (500, true), (501, false), (1_000, false), (1_101, false), (1_102, true)];
        assert_eq!(steps.map(|(seconds, is_suspended)| events(seconds, is_suspended)), [1, 0, 0, 0, 0, 0, 1]);
    }
}
