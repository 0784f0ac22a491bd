//! The replicated state of what central sends out: webhook events with each endpoint's progress, and the position of the
//! Kafka export. It also holds the display currency.
//!
//! An event is queued by the same command that records its condition, such as a lost region. A later leader finds the
//! condition recorded, so it queues no second event, and it delivers from each endpoint's recorded position.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{BudgetId, ModelName, Name, Only, RegionName, Revision, SharedMap, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::regions::Latch;

use crate::CommandReply;

/// Maximum number of retained events, without those about end users and problems.
pub const MAX_EVENTS: u64 = 10_000;
/// The type of the events about end users.
pub const USER_THRESHOLD: &str = "budget.user_threshold";
/// Maximum number of retained events about end users. They have their own limit so that they displace no others.
pub const MAX_USER_EVENTS: u64 = 1_000;
/// The type of the event at the start of a problem.
pub const PROBLEM_OPENED: &str = "problem.opened";
/// The type of the event at its end.
pub const PROBLEM_CLOSED: &str = "problem.closed";
/// Maximum number of retained events about problems, which displace no others either.
const MAX_PROBLEM_EVENTS: u64 = 2_000;
/// An event that is sent past the queue has at least this number.
pub const FIRST_UNQUEUED_NUMBER: u64 = 1 << 63;
/// How long an event is retained.
pub const EVENT_RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The replicated state of webhooks, the Kafka export and the display currency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventState {
    /// The currency in which spend is shown; `None` for dollars.
    pub currency: Option<DisplayCurrency>,
    /// Kafka has acknowledged the retained receipts up to this position of the usage store.
    pub kafka_position: u64,
    /// The events of webhooks.
    pub webhooks: WebhookState,
    /// An operator has accepted the loss of the receipts that no member has, up to this log entry.
    #[serde(with = "Since::<3>")]
    pub gaps_accepted: Revision,
}

/// A currency with an operator's exchange rate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisplayCurrency {
    /// The ISO 4217 code.
    pub code: String,
    /// Billionths of the currency's unit for one dollar.
    pub nanos_per_usd: u64,
    /// When the rate was set.
    pub set_at: WallMs,
}

/// The conditions that hold, the retained events, and each endpoint's progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookState {
    /// The number of applied [`Observation`]s.
    pub version: u64,
    /// The conditions that hold, each with its occurrence.
    pub conditions: SharedMap<Condition, Occurrence>,
    /// The retained events. Their numbers are from `first` up to, but not including, `next`.
    events: SharedMap<u64, QueuedEvent>,
    first: u64,
    next: u64,
    /// The progress of each endpoint, by name.
    pub endpoints: BTreeMap<Name, EndpointProgress>,
}

/// A state of the mesh whose beginning is an event. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    BudgetThreshold(BudgetId),
    RegionLost(RegionName),
    Latched(Latch),
    KeySuspended {
        provider: Name,
        key: Name,
        /// `None` if the key is suspended for all models.
        model: Option<ModelName>,
    },
    RolloutAborted(Name),
    /// One end user's account of a per-user budget. The leader's comparison ends at the first of these.
    UserThreshold(BudgetId),
    /// An open problem, as the JSON of its first event.
    Problem(#[serde(with = "Only::<4>")] String),
}

/// Tells one occurrence of a condition from the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Occurrence {
    /// A budget's window, or the time of a rolling budget's first event, a latch or an abort; 0 for other conditions.
    pub id: u64,
    /// The highest threshold that a budget has reached, in thousandths; 0 for other conditions.
    pub level: u16,
}

/// The content of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventContent {
    /// The event's type, such as `region.lost`.
    pub kind: String,
    /// A description for people.
    pub text: String,
    /// The details, as a JSON object.
    pub data: String,
}

/// An event in the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedEvent {
    /// The position in the queue, from 0.
    pub number: u64,
    /// When the event was queued.
    pub at: WallMs,
    pub content: EventContent,
}

impl QueuedEvent {
    /// The id by which receivers deduplicate. Its time keeps it unique after a restore, which uses numbers again.
    pub fn id(&self) -> String {
        format!("evt_{}_{}", self.at.as_millis(), self.number)
    }
}

/// How far the delivery to one endpoint has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointProgress {
    /// The number of the first event that was neither delivered nor skipped.
    pub next: u64,
    /// Events that expired before the endpoint's delivery reached them.
    pub lost: u64,
    /// Why the last attempt failed; `None` if it succeeded.
    pub failure: Option<String>,
}

/// A condition began, changed or ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionChange {
    pub condition: Condition,
    /// `None` if the condition ended.
    pub occurrence: Option<Occurrence>,
    pub event: Option<EventContent>,
}

/// The changes that a leader found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The [`WebhookState::version`] that the leader compared with. The observation is void at any other.
    pub base: u64,
    /// The leader's configured endpoints. A new one receives the events from this observation on.
    pub endpoints: BTreeSet<Name>,
    pub changes: Vec<ConditionChange>,
}

/// A change of [`EventState`]. Repeating one has no further effect. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventCommand {
    SetCurrency(Option<DisplayCurrency>),
    /// Kafka has acknowledged the receipts up to this position.
    KafkaExported(u64),
    Observe(Observation),
    /// An endpoint needs no event before `next`. With `failure`, the delivery of that one failed.
    Progress {
        endpoint: Name,
        next: u64,
        failure: Option<String>,
    },
    /// Accepts the loss of receipts up to this log entry.
    AcceptGaps(#[serde(with = "Only::<3>")] Revision),
}

impl EventState {
    pub(crate) fn apply(&mut self, at: WallMs, command: &EventCommand) -> CommandReply {
        match command {
            EventCommand::SetCurrency(currency) => self.currency.clone_from(currency),
            EventCommand::AcceptGaps(upto) => self.gaps_accepted = self.gaps_accepted.max(*upto),
            EventCommand::KafkaExported(upto) => self.kafka_position = self.kafka_position.max(*upto),
            EventCommand::Observe(observation) if observation.base != self.webhooks.version => {
                return CommandReply::Superseded;
            }
            EventCommand::Observe(observation) => self.webhooks.observe(at, observation),
            EventCommand::Progress { endpoint, next, failure } => {
                let known = self.webhooks.endpoints.get_mut(endpoint);
                if let Some(progress) = known.filter(|progress| progress.next <= *next) {
                    progress.next = (*next).min(self.webhooks.next);
                    progress.failure.clone_from(failure);
                }
            }
        }
        CommandReply::Done
    }
}

impl WebhookState {
    /// The retained events from `number` on, in order.
    pub fn events_from(&self, number: u64) -> impl Iterator<Item = &QueuedEvent> {
        self.events.iter_from(&number).map(|(_number, event)| event)
    }

    /// The number of the next event to be queued.
    pub const fn next_number(&self) -> u64 {
        self.next
    }

    /// Whether an observation at `now` would remove the oldest event for its age.
    pub fn has_expired(&self, now: WallMs) -> bool {
        self.events.get(&self.first).is_some_and(|oldest| now.since(oldest.at) > EVENT_RETENTION)
    }

    fn observe(&mut self, at: WallMs, observation: &Observation) {
        self.version = self.version.saturating_add(1);
        for name in &observation.endpoints {
            let new = EndpointProgress { next: self.next, lost: 0, failure: None };
            self.endpoints.entry(name.clone()).or_insert(new);
        }
        for ConditionChange { condition, occurrence, event } in &observation.changes {
            match occurrence {
                Some(occurrence) => self.conditions.insert(condition.clone(), *occurrence),
                None => self.conditions.remove(condition),
            };
            if let Some(content) = event.clone() {
                self.events.insert(self.next, QueuedEvent { number: self.next, at, content });
                self.next = self.next.saturating_add(1);
            }
        }
        let is_problem = |kind: &str| matches!(kind, PROBLEM_OPENED | PROBLEM_CLOSED);
        self.limit_count(|kind| kind == USER_THRESHOLD, MAX_USER_EVENTS);
        self.limit_count(is_problem, MAX_PROBLEM_EVENTS);
        self.limit_count(|kind| kind != USER_THRESHOLD && !is_problem(kind), MAX_EVENTS);
        while self.has_expired(at) {
            self.remove_event(self.first);
        }
        // An endpoint that this leader lacks keeps its place, because nodes get a new configuration one at a time.
        let first = self.first;
        self.endpoints
            .retain(|name, progress| progress.next >= first || observation.endpoints.contains(name));
        for progress in self.endpoints.values_mut() {
            progress.next = progress.next.max(first);
        }
    }

    /// Removes the oldest events whose type `is_counted`, until `limit` of them remain.
    fn limit_count(&mut self, is_counted: impl Fn(&str) -> bool, limit: u64) {
        let class = self.events.values().filter(|event| is_counted(&event.content.kind));
        let numbers: Vec<u64> = class.map(|event| event.number).collect();
        let excess = numbers.len().saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX));
        for number in numbers.into_iter().take(excess) {
            self.remove_event(number);
        }
    }

    /// The event counts as lost for each endpoint that has not passed it.
    fn remove_event(&mut self, number: u64) {
        self.events.remove(&number);
        self.first = self.events.keys().next().copied().unwrap_or(self.next);
        for progress in self.endpoints.values_mut().filter(|progress| progress.next <= number) {
            progress.lost = progress.lost.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    fn lost(count: u64) -> Vec<ConditionChange> {
        let content = EventContent { kind: "region.lost".into(), text: String::new(), data: "{}".into() };
        let change = ConditionChange {
            condition: Condition::RegionLost("eu".parse().unwrap()),
            occurrence: Some(Occurrence::default()),
            event: Some(content),
        };
        (0..count).map(|_each| change.clone()).collect()
    }

    fn observation(state: &EventState, endpoints: &[&str], events: u64) -> EventCommand {
        let endpoints = endpoints.iter().copied().map(name).collect();
        EventCommand::Observe(Observation { base: state.webhooks.version, endpoints, changes: lost(events) })
    }

    fn observe(state: &mut EventState, at: WallMs, endpoints: &[&str], events: u64) {
        let command = observation(state, endpoints, events);
        assert_eq!(state.apply(at, &command), CommandReply::Done);
    }

    fn positions(state: &EventState) -> Vec<(&str, u64, u64)> {
        let endpoints = state.webhooks.endpoints.iter();
        endpoints.map(|(name, progress)| (name.as_str(), progress.next, progress.lost)).collect()
    }

    #[test]
    fn the_same_observation_of_two_leaders_queues_one_event() {
        let mut state = EventState::default();
        let command = observation(&state, &["a"], 1);
        assert_eq!(state.apply(WallMs::from_millis(5), &command), CommandReply::Done);
        assert_eq!(state.apply(WallMs::from_millis(6), &command), CommandReply::Superseded);
        let ids: Vec<_> = state.webhooks.events_from(0).map(QueuedEvent::id).collect();
        assert_eq!(ids, ["evt_5_0"]);
    }

    #[test]
    fn progress_only_advances_and_a_new_endpoint_gets_no_earlier_events() {
        let mut state = EventState::default();
        let at = WallMs::default();
        observe(&mut state, at, &["a"], 3);
        for next in [2, 1] {
            state.apply(at, &EventCommand::Progress { endpoint: name("a"), next, failure: None });
        }
        observe(&mut state, at, &["b"], 1);
        assert_eq!(positions(&state), [("a", 2, 0), ("b", 3, 0)]);
        for position in [9, 4] {
            state.apply(at, &EventCommand::KafkaExported(position));
        }
        assert_eq!(state.kafka_position, 9);
    }

    #[test]
    fn events_beyond_the_limits_of_count_and_age_are_counted_as_lost() {
        let mut state = EventState::default();
        let at = WallMs::default();
        observe(&mut state, at, &["a", "removed"], MAX_EVENTS);
        assert_eq!(positions(&state), [("a", 0, 0), ("removed", 0, 0)]);
        observe(&mut state, at, &["a"], 2);
        assert_eq!(positions(&state), [("a", 2, 2)]);
        assert!(!state.webhooks.has_expired(at.plus(EVENT_RETENTION)));
        observe(&mut state, at.plus(EVENT_RETENTION * 2), &["a"], 1);
        assert_eq!(positions(&state), [("a", MAX_EVENTS + 2, MAX_EVENTS + 2)]);
        assert_eq!(state.webhooks.events_from(0).count(), 1);
    }

    #[test]
    fn a_problem_keeps_its_encoding_and_needs_level_four() {
        let condition = Condition::Problem("{}".to_owned());
        assert_eq!(wire::codec::encode(&condition).unwrap(), b"\xff\x04\x06\x02{}");
        assert!(wire::codec::encode_at(&condition, 3).is_err());
    }

    #[test]
    fn events_about_problems_displace_only_each_other() {
        let mut state = EventState::default();
        let mut changes = lost(MAX_PROBLEM_EVENTS + 2);
        for event in changes.iter_mut().skip(1).filter_map(|change| change.event.as_mut()) {
            event.kind = PROBLEM_CLOSED.to_owned();
        }
        let observation = Observation { base: 0, endpoints: BTreeSet::new(), changes };
        state.apply(WallMs::default(), &EventCommand::Observe(observation));
        let first: Vec<u64> = state.webhooks.events_from(0).take(2).map(|event| event.number).collect();
        assert_eq!(first, [0, 2]);
    }

    #[test]
    fn events_about_users_displace_only_each_other() {
        let mut state = EventState::default();
        let at = WallMs::default();
        observe(&mut state, at, &["a"], MAX_EVENTS);
        let mut changes = lost(MAX_USER_EVENTS + 7);
        for event in changes.iter_mut().filter_map(|change| change.event.as_mut()) {
            event.kind = USER_THRESHOLD.to_owned();
        }
        let endpoints = BTreeSet::from([name("a")]);
        state.apply(at, &EventCommand::Observe(Observation { base: 1, endpoints, changes }));
        assert_eq!(positions(&state), [("a", 0, 7)]);
        let numbers: Vec<u64> = state.webhooks.events_from(0).map(|event| event.number).collect();
        let expected: Vec<u64> = (0..MAX_EVENTS).chain(MAX_EVENTS + 7..state.webhooks.next).collect();
        assert_eq!(numbers, expected);
        observe(&mut state, at.plus(EVENT_RETENTION * 2), &["a"], 0);
        let all = MAX_EVENTS + MAX_USER_EVENTS + 7;
        assert_eq!(positions(&state), [("a", all, all)]);
    }
}
