//! Problems in the replicated state: an open one is a condition, and the events of the closed ones are the history.

use base::WallMs;
use central_api::{AttentionItem, AttentionKind, AttentionSeverity};
use central_core::access::{Reach, is_visible_id};
use central_core::events::{
    Condition, ConditionChange, EVENT_RETENTION, EventContent, Occurrence, PROBLEM_CLOSED, PROBLEM_OPENED,
    WebhookState,
};
use wire::catalog::{Catalog, ObjectId};

use super::finding::{Finding, joined};
use super::tracker::ProblemTracker;

/// Maximum number of recorded open problems. The others wait for room.
const MAX_OPEN: usize = 200;

/// The open problems, without those of a kind that only a newer release knows.
pub(super) fn open(state: &WebhookState) -> impl Iterator<Item = (&Condition, AttentionItem)> {
    state.conditions.iter_from(&Condition::Problem(String::new())).filter_map(|(condition, _occurrence)| {
        let Condition::Problem(json) = condition else { return None };
        Some((condition, serde_json::from_str(json).ok()?))
    })
}

/// The problems that closed in the past week, newest first.
pub(super) fn closed(state: &WebhookState, now: WallMs) -> impl Iterator<Item = AttentionItem> {
    let mut events: Vec<_> = state.events_from(0).collect();
    events.retain(|event| event.content.kind == PROBLEM_CLOSED && now.since(event.at) <= EVENT_RETENTION);
    events.into_iter().rev().filter_map(|event| serde_json::from_str(&event.content.data).ok())
}

/// Ends the records of the problems that have closed, and adds those of the `listed` ones that are new.
pub(super) fn changes<'a>(
    state: &WebhookState,
    tracker: &ProblemTracker,
    listed: impl Iterator<Item = &'a AttentionItem>,
) -> Vec<ConditionChange> {
    let recorded: Vec<_> = open(state).collect();
    let ended = recorded.iter().filter_map(|(condition, item)| {
        Some(ConditionChange { condition: Condition::clone(condition), ..change(tracker.end_of(item)?) })
    });
    let new = listed.filter(|item| {
        item.severity != AttentionSeverity::Notice
            && recorded.iter().all(|(_condition, known)| known.id != item.id)
    });
    ended.chain(new.take(MAX_OPEN.saturating_sub(recorded.len())).map(change)).collect()
}

pub(super) fn change(item: &AttentionItem) -> ConditionChange {
    let event = event(item);
    ConditionChange {
        condition: Condition::Problem(event.data.clone()),
        occurrence: item.until.is_none().then(Occurrence::default),
        event: Some(event),
    }
}

pub(super) fn event(item: &AttentionItem) -> EventContent {
    let AttentionItem { message, effect, fix, .. } = item;
    let (kind, text) = match (item.until, &item.command) {
        (Some(_closed), _) => (PROBLEM_CLOSED, format!("Resolved: {message}")),
        (None, Some(command)) => (PROBLEM_OPENED, format!("{message} {effect} {fix} `{command}`")),
        (None, None) => (PROBLEM_OPENED, format!("{message} {effect} {fix}")),
    };
    EventContent { kind: kind.to_owned(), text, data: serde_json::to_string(item).unwrap_or_default() }
}

/// A problem as a caller with `reach` sees it. Of the mesh's problems, a tenant learns only which of its models suffer.
pub(super) fn shown(item: &AttentionItem, reach: &Reach, catalog: &Catalog) -> Option<AttentionItem> {
    let is_visible = |id| is_visible_id(reach, catalog, &id);
    if *reach == Reach::Mesh {
        return Some(item.clone());
    }
    if let Some(tenant) = &item.tenant {
        // A closed problem may be of a deleted tenant that had the same name.
        let owns =
            |name: base::Name| is_visible(ObjectId::Key(name.clone())) || is_visible(ObjectId::Budget(name));
        let is_current = item.until.is_none() || item.subject.parse().is_ok_and(owns);
        return (reach.includes(tenant) && is_current).then(|| item.clone());
    }
    let mut models = item.models.clone();
    models.retain(|model| is_visible(ObjectId::Model(model.clone())));
    let (kind, verb) = if item.kind == AttentionKind::ModelSlow {
        (item.kind, "be slow")
    } else {
        (AttentionKind::ModelFailing, "fail")
    };
    let finding = Finding::new(
        kind,
        models.first()?,
        format!("A problem outside your tenant affects {}.", joined(&models, ", ")),
        format!("Requests may {verb}."),
        "Use another model meanwhile, or ask the gateway's operators, who see the cause.",
    );
    let finding =
        finding.instance(&item.since.as_millis()).requests(format!("model:{}", joined(&models, ",")));
    let id = finding.id();
    Some(AttentionItem {
        id,
        severity: item.severity,
        since: item.since,
        until: item.until,
        models,
        ..finding.item
    })
}
