//! Compares the accounts of per-user budgets with the recorded conditions. It reads no clock and does no I/O.
//!
//! One event lists many users of one budget, and the rate of events is limited. A user is recorded only together with
//! the event that lists them, so those who do not fit are found again by the next comparison, of any leader.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use base::{BudgetId, SharedMap, UserHash, WallMs};
use central_core::events::{
    Condition, ConditionChange, EventContent, Occurrence, USER_THRESHOLD, WebhookState,
};
use central_core::ledger::Utilization;
use serde_json::{Value, json};
use wire::catalog::{Budget, Catalog};

use super::conditions::{event, is_new};
use super::thresholds;

/// The minimum time between two comparisons that have events.
const EVENT_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum events of one comparison. Each is about another budget.
const MAX_EVENTS: usize = 10;
const MAX_USERS_PER_EVENT: usize = 200;
/// Maximum changes without an event in one comparison.
const MAX_SILENT_CHANGES: usize = 2_000;

/// Whether the last event about users is old enough for more.
pub(super) fn is_due(state: &WebhookState, now: WallMs) -> bool {
    let last = state.events_from(0).filter(|event| event.content.kind == USER_THRESHOLD).last();
    last.is_none_or(|event| now.since(event.at) >= EVENT_INTERVAL)
}

/// One comparison. Give it the accounts of one budget after another, each followed by [`Self::end_budget`].
pub(super) struct UserComparison<'a> {
    recorded: &'a SharedMap<Condition, Occurrence>,
    now: WallMs,
    /// The recorded accounts that are still at a threshold.
    holding: BTreeSet<BudgetId>,
    /// The highest of the current budget's accounts that need an event.
    unreported: Vec<(Utilization, Occurrence)>,
    /// The number of all such accounts.
    unreported_count: usize,
    events: usize,
    changes: Vec<ConditionChange>,
    silent: Vec<ConditionChange>,
}

impl<'a> UserComparison<'a> {
    pub(super) const fn new(recorded: &'a SharedMap<Condition, Occurrence>, now: WallMs) -> Self {
        Self {
            recorded,
            now,
            holding: BTreeSet::new(),
            unreported: Vec::new(),
            unreported_count: 0,
            events: 0,
            changes: Vec::new(),
            silent: Vec::new(),
        }
    }

    /// Compares some accounts of the current budget.
    pub(super) fn accounts(&mut self, budget: &Budget, accounts: &[Utilization]) {
        for used in accounts {
            let before = self.recorded.get(&Condition::UserThreshold(used.account)).copied();
            let Some(reached) = thresholds::reached(budget, used, before, self.now) else { continue };
            if before.is_some() {
                self.holding.insert(used.account);
            }
            if is_new(before, reached) {
                self.unreported.push((*used, reached));
                self.unreported_count += 1;
            } else if before != Some(reached) && self.silent.len() < MAX_SILENT_CHANGES {
                self.silent.push(change(used.account, Some(reached), None));
            }
        }
        self.unreported.sort_by_key(|(used, _reached)| Reverse(used.spent));
        self.unreported.truncate(MAX_USERS_PER_EVENT);
    }

    /// Adds the event of the current budget, if it needs one and the limit allows it.
    pub(super) fn end_budget(&mut self, catalog: &Catalog, budget: &Budget) {
        let listed = std::mem::take(&mut self.unreported);
        let count = std::mem::take(&mut self.unreported_count);
        let Some((highest, reached)) = listed.first().filter(|_first| self.events < MAX_EVENTS) else {
            return;
        };
        let user = |used: &Utilization| UserHash(used.account.user()).to_string();
        let row = |(used, reached): &(Utilization, Occurrence)| json!({"user": user(used), "percent": thresholds::percent(reached.level), "spent": used.spent.0});
        let others = match count.saturating_sub(1) {
            0 => String::new(),
            more => format!(" Other users at a new threshold: {more}."),
        };
        let spending = thresholds::describe(budget, highest, reached.level);
        let text =
            format!("User {} of budget {} has reached {spending}.{others}", user(highest), budget.name);
        let users: Vec<Value> = listed.iter().map(row).collect();
        let more = json!({"users": users, "unlisted": count.saturating_sub(listed.len())});
        let mut content =
            Some(event(USER_THRESHOLD, text, &thresholds::event_data(catalog, budget, highest, more)));
        self.changes.extend(
            listed.iter().map(|(used, reached)| change(used.account, Some(*reached), content.take())),
        );
        self.events += 1;
    }

    /// The changes. They must be committed together, or users would be recorded without their event.
    pub(super) fn finish(self) -> Vec<ConditionChange> {
        let Self { recorded, holding, mut changes, silent, .. } = self;
        let ended = recorded.keys().filter_map(|condition| match condition {
            Condition::UserThreshold(account) if !holding.contains(account) => {
                Some(change(*account, None, None))
            }
            _other => None,
        });
        changes.extend(silent.into_iter().chain(ended).take(MAX_SILENT_CHANGES));
        changes
    }
}

const fn change(
    account: BudgetId,
    occurrence: Option<Occurrence>,
    event: Option<EventContent>,
) -> ConditionChange {
    ConditionChange { condition: Condition::UserThreshold(account), occurrence, event }
}

#[cfg(test)]
mod tests {
    use base::{Amount, WindowId};

    use super::super::conditions::Comparison;
    use super::super::tests::{Recorded, budget};
    use super::*;

    /// Compares budgets in which user `n` has spent `spent[n - 1]` of 100, as a new leader would. Returns the events.
    fn compare(recorded: &mut Recorded, budgets: u32, window: u64, spent: &[u64]) -> Vec<EventContent> {
        let template = budget("each: user, window: day, limit: 100");
        let mut comparison = UserComparison::new(&recorded.0, WallMs::default());
        for id in 1..=budgets {
            let account = |(user, spent): (u64, &u64)| Utilization {
                account: BudgetId(id.into()).of_user(user),
                window: WindowId(window),
                spent: Amount(*spent),
                capacity: Amount(100),
            };
            let accounts: Vec<_> = (1..).zip(spent).map(account).collect();
            for page in accounts.chunks(300) {
                comparison.accounts(&template, page);
            }
            comparison.end_budget(&Catalog::default(), &template);
        }
        let changes = comparison.finish();
        recorded.apply(changes)
    }

    fn data(event: &EventContent) -> Value {
        serde_json::from_str(&event.data).unwrap()
    }

    #[test]
    fn a_user_is_listed_once_for_each_threshold_and_window() {
        let recorded = &mut Recorded::default();
        let first = compare(recorded, 1, 0, &[80, 79, 96]);
        assert_eq!(
            first[0].text,
            "User 0000000000000003 of budget b has reached 95 %: 96 tokens of 100 tokens spent. Other users at a new threshold: 1."
        );
        assert_eq!(
            data(&first[0])["users"][1],
            json!({"user": "0000000000000001", "percent": 80.0, "spent": 80})
        );
        assert!(Comparison::new(&recorded.0).finish().is_empty(), "the other comparison leaves users alone");
        assert!(compare(recorded, 1, 0, &[94, 79, 99]).is_empty());
        assert!(compare(recorded, 1, 0, &[94, 79, 100])[0].text.ends_with("100 tokens of 100 tokens spent."));
        assert_eq!(compare(recorded, 1, 86_400_000, &[80]).len(), 1);
        assert_eq!(recorded.0.keys().count(), 1);
    }

    #[test]
    fn thousands_of_users_are_each_listed_once_in_few_events() {
        let recorded = &mut Recorded::default();
        let mut users = BTreeSet::new();
        for round in 1..=15_u64 {
            let events = compare(recorded, 1, 0, &[100; 3_000]);
            assert_eq!((events.len(), data(&events[0])["unlisted"].as_u64()), (1, Some(3_000 - round * 200)));
            users.extend(data(&events[0])["users"].as_array().unwrap().iter().map(Value::to_string));
        }
        assert_eq!(users.len(), 3_000);
        assert!(compare(recorded, 1, 0, &[100; 3_000]).is_empty());
    }

    #[test]
    fn budgets_beyond_the_limit_of_one_comparison_wait_for_the_next() {
        let recorded = &mut Recorded::default();
        assert_eq!([0; 3].map(|window| compare(recorded, 13, window, &[100]).len()), [10, 3, 0]);
    }
}
