//! Turns findings into problems, with hysteresis: one opens after it has lasted, and closes after it has been absent.
//! A cause hides its symptoms. The tracker reads no clock and does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, WallMs};
use central_api::{AttentionItem, AttentionSeverity};

use super::finding::{Component, Finding};

/// A finding that is absent for longer has not lasted.
const MAX_GAP: Duration = Duration::from_secs(3);
/// The absence that closes a problem. It doubles each time that the problem returns within [`RELAPSE_PERIOD`].
const CLOSE_AFTER: Duration = Duration::from_secs(10);
const MAX_CLOSE_AFTER: Duration = Duration::from_secs(320);
const RELAPSE_PERIOD: Duration = Duration::from_secs(600);
/// A longer time between two updates is a pause of this node.
const PAUSE: Duration = Duration::from_secs(10);
/// The time that a node has to find a known problem by itself, after a start, a pause or an election.
const WARM_UP: Duration = Duration::from_secs(40);

/// This node's part in central.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberRole {
    Leader,
    Follower,
    /// It has no majority.
    Isolated,
}

/// The findings that are pending or open, and the problems that closed recently, by id.
#[derive(Debug, Default)]
pub(super) struct ProblemTracker {
    tracked: BTreeMap<String, TrackedFinding>,
    closed: BTreeMap<String, TrackedFinding>,
    last_update: Option<(Mono, MemberRole)>,
    warming_since: Mono,
}

#[derive(Debug)]
struct TrackedFinding {
    finding: Finding,
    /// The time at which `finding` was last replaced.
    described: Mono,
    is_open: bool,
    /// Since when the finding has lasted without an open cause.
    pending_since: Mono,
    /// When this node last found it; `None` if it knows the problem only from the leader's record.
    seen: Option<Mono>,
    /// When it was first absent after that.
    ended: Option<WallMs>,
    close_after: Duration,
}

/// The result of an update.
#[derive(Debug, Default)]
pub(super) struct ProblemUpdate {
    /// The open problems that no other explains, the most harmful first.
    pub(super) listed: Vec<AttentionItem>,
    pub(super) opened: Vec<Finding>,
    pub(super) closed: Vec<AttentionItem>,
}

impl ProblemTracker {
    /// `recorded` are the problems that are open in the log. A follower lists them until the leader closes them.
    pub(super) fn update(
        &mut self,
        mut findings: Vec<Finding>,
        recorded: &[AttentionItem],
        role: MemberRole,
        (now, at): (Mono, WallMs),
    ) -> ProblemUpdate {
        let last = self.last_update.replace((now, role));
        if last.is_none_or(|(then, _role)| now.since(then) > PAUSE) {
            self.warming_since = now;
            self.tracked.retain(|_id, one| one.is_open);
            self.tracked.values_mut().for_each(|one| one.seen = None);
        } else if last.is_some_and(|(_then, before)| before != role) {
            self.warming_since = now;
        }
        self.closed.retain(|_id, one| one.ended.is_some_and(|ended| at.since(ended) < RELAPSE_PERIOD));
        for one in self.tracked.values_mut() {
            one.ended.get_or_insert(at);
        }
        // Of two findings with one identity, the more urgent speaks for both.
        findings.sort_by_key(|one| (one.item.severity, one.open_after));
        for finding in findings {
            self.observe(finding, now, at);
        }
        let mut update = ProblemUpdate::default();
        for item in recorded.iter().filter(|_item| role != MemberRole::Isolated) {
            update.opened.extend(self.adopt(item, role, now));
        }
        update.closed = self.close(if role == MemberRole::Follower { recorded } else { &[] }, role, now, at);
        self.open(now, &mut update);
        update
    }

    /// The end of the problem that began as `opened`, if it has closed.
    pub(super) fn end_of(&self, opened: &AttentionItem) -> Option<&AttentionItem> {
        let item = &self.closed.get(&opened.id)?.finding.item;
        (item.since == opened.since).then_some(item)
    }

    fn observe(&mut self, mut finding: Finding, now: Mono, at: WallMs) {
        finding.item.id = finding.id();
        if finding.item.since == WallMs::default() {
            finding.item.since = at;
        }
        let one = self.entry(&finding, now);
        // A node that reconnects is missing for a moment, which must not lower the severity of its machine's problem.
        let is_outranked = finding.item.subject != one.finding.item.subject
            && finding.item.severity > one.finding.item.severity
            && now.since(one.described) <= one.close_after;
        if one.seen.is_some() && one.ended.is_none() {
            one.finding.explains.extend(finding.explains);
        } else if !is_outranked {
            one.finding = finding.since(one.finding.item.since);
            one.described = now;
        }
        (one.seen, one.ended) = (Some(now), None);
    }

    /// Returns the finding if the record opens it.
    fn adopt(&mut self, item: &AttentionItem, role: MemberRole, now: Mono) -> Option<Finding> {
        if self.end_of(item).is_some() {
            if role == MemberRole::Leader {
                return None;
            }
            self.closed.remove(&item.id);
        }
        let one = self.entry(&Finding::of(item.clone()), now);
        one.finding.item.since = item.since;
        // The leader has waited for the problem's absence, so a follower need not wait again.
        if role == MemberRole::Follower && one.ended.is_some() {
            one.seen = None;
        }
        (!std::mem::replace(&mut one.is_open, true)).then(|| one.finding.clone())
    }

    fn entry(&mut self, finding: &Finding, now: Mono) -> &mut TrackedFinding {
        let earlier = self.closed.get(&finding.item.id);
        self.tracked.entry(finding.item.id.clone()).or_insert_with(|| TrackedFinding {
            finding: finding.clone(),
            described: now,
            is_open: false,
            pending_since: now,
            seen: None,
            ended: None,
            close_after: earlier.map_or(CLOSE_AFTER, |one| MAX_CLOSE_AFTER.min(one.close_after * 2)),
        })
    }

    fn close(
        &mut self,
        kept: &[AttentionItem],
        role: MemberRole,
        now: Mono,
        at: WallMs,
    ) -> Vec<AttentionItem> {
        let is_warm = role == MemberRole::Follower || now.since(self.warming_since) >= WARM_UP;
        let mut closed = Vec::new();
        for (id, mut one) in std::mem::take(&mut self.tracked) {
            let is_notice = one.finding.item.severity == AttentionSeverity::Notice;
            let limit = if one.is_open { one.close_after } else { MAX_GAP };
            let is_over = one.ended.is_some()
                && (is_notice || one.seen.map_or(is_warm, |seen| now.since(seen) > limit));
            if !is_over || kept.iter().any(|item| item.id == id) {
                self.tracked.insert(id, one);
            } else if one.is_open && !is_notice {
                // Without a finding of its own, this node knows no earlier end.
                one.ended = one.seen.and(one.ended).or(Some(at));
                one.finding.item.until = one.ended;
                closed.push(one.finding.item.clone());
                self.closed.insert(id, one);
            }
        }
        closed
    }

    /// A symptom waits while its cause is pending, and must last anew after that has closed.
    fn open(&mut self, now: Mono, update: &mut ProblemUpdate) {
        let mut opened = BTreeSet::new();
        for (id, _symptoms) in self.causes(|_any| true) {
            let Some(one) = self.tracked.get_mut(&id) else { continue };
            if !one.is_open && one.ended.is_none() && now.since(one.pending_since) >= one.finding.open_after {
                one.is_open = true;
                opened.insert(id);
            }
        }
        for (id, symptoms) in self.causes(|one| one.is_open) {
            let Some(mut cause) = self.tracked.remove(&id) else { continue };
            for symptom in &symptoms {
                let Some(one) = self.tracked.get_mut(symptom) else { continue };
                one.pending_since = now;
                add_harm(&mut cause.finding.item, &one.finding.item);
            }
            let age = cause.seen.map(|seen| now.since(seen)).unwrap_or_default();
            update
                .listed
                .push(AttentionItem { age_ms: crate::live::millis(age), ..cause.finding.item.clone() });
            if opened.contains(&id) && cause.finding.item.severity != AttentionSeverity::Notice {
                update.opened.push(cause.finding.clone());
            }
            self.tracked.insert(id, cause);
        }
        update.listed.sort_by_key(|item| (item.severity, item.kind, item.since));
    }

    /// The candidates that no other candidate explains, each with its direct and indirect symptoms. Of findings that
    /// explain each other, one remains.
    fn causes(&self, is_candidate: impl Fn(&TrackedFinding) -> bool) -> BTreeMap<String, BTreeSet<String>> {
        let mut dependents: BTreeMap<&Component, Vec<&Finding>> = BTreeMap::new();
        for TrackedFinding { finding, .. } in self.tracked.values() {
            for component in &finding.depends_on {
                dependents.entry(component).or_default().push(finding);
            }
        }
        let mut candidates: Vec<_> = self.tracked.values().filter(|one| is_candidate(one)).collect();
        candidates.sort_by_key(|one| (!one.is_open, one.finding.item.severity));
        let mut causes = BTreeMap::new();
        let mut hidden = BTreeSet::new();
        for TrackedFinding { finding: cause, .. } in candidates {
            if hidden.contains(&cause.item.id) {
                continue;
            }
            let mut symptoms = BTreeSet::new();
            let mut explained: Vec<_> = cause.explains.iter().collect();
            while let Some(component) = explained.pop() {
                for symptom in dependents.get(component).into_iter().flatten() {
                    if symptom.item.id != cause.item.id && symptoms.insert(symptom.item.id.clone()) {
                        explained.extend(&symptom.explains);
                    }
                }
            }
            hidden.extend(symptoms.iter().cloned());
            causes.insert(cause.item.id.clone(), symptoms);
        }
        causes.retain(|id, _symptoms| !hidden.contains(id));
        causes
    }
}

/// A cause is as harmful as the symptoms that it hides.
fn add_harm(cause: &mut AttentionItem, symptom: &AttentionItem) {
    if symptom.severity < cause.severity || (cause.models.is_empty() && !symptom.models.is_empty()) {
        cause.effect.clone_from(&symptom.effect);
    }
    cause.severity = cause.severity.min(symptom.severity);
    cause.requests = cause.requests.take().or_else(|| symptom.requests.clone());
    cause.models.extend(symptom.models.iter().cloned());
    cause.models.sort();
    cause.models.dedup();
}
