//! The queue of refusals, sign-ins and sensitive reads, with limits on the records that the first two add per minute.
//!
//! Callers without credentials have a limit of their own, so that they cannot displace the events of operators.

use std::collections::BTreeMap;

use central_core::audit::{AuditActor, AuditCategory, AuditEvent, AuditResult};

/// The limits start anew after this many batches: one minute.
pub(super) const BATCHES_PER_WINDOW: u32 = 60;
/// Records per window for all callers without credentials together.
const MAX_ANONYMOUS: u32 = 5;
/// Records per window for one operator and category.
const MAX_PER_OPERATOR: u32 = 30;
/// Records per window for all operators together.
const MAX_AUTHENTICATED: u32 = 240;

/// The events of one node that have no record yet.
#[derive(Debug, Default)]
pub(super) struct EventQueue {
    /// The next batch, with the number of occurrences of each event.
    pending: BTreeMap<AuditEvent, u64>,
    anonymous: u32,
    authenticated: u32,
    by_operator: BTreeMap<(AuditCategory, String), u32>,
    /// The numbers of events beyond the limits, by category and by whether they were anonymous.
    omitted: BTreeMap<(AuditCategory, bool), u64>,
}

impl EventQueue {
    pub(super) fn push(&mut self, event: AuditEvent) {
        let count = if self.pending.contains_key(&event) || self.admit(&event) {
            self.pending.entry(event).or_default()
        } else {
            self.omitted.entry((event.category, event.actor.is_anonymous())).or_default()
        };
        *count = count.saturating_add(1);
    }

    /// Takes the next batch. The last one of a window also counts the omitted events.
    pub(super) fn take(&mut self, ends_window: bool) -> Vec<AuditEvent> {
        let pending = std::mem::take(&mut self.pending).into_iter();
        let mut events: Vec<_> = pending.map(|(event, count)| AuditEvent { count, ..event }).collect();
        if ends_window {
            events.extend(std::mem::take(self).omitted.into_iter().map(
                |((category, is_anonymous), count)| {
                    let actor = if is_anonymous {
                        AuditActor::anonymous(None)
                    } else {
                        AuditActor::system("central")
                    };
                    let note = "these events exceeded the limit of records per minute";
                    let event = AuditEvent::new(category, actor, "", "audit.omitted");
                    AuditEvent { count, ..event.with_result(AuditResult::Failed, note) }
                },
            ));
        }
        events
    }

    /// Counts one more record, if the limits allow it.
    fn admit(&mut self, event: &AuditEvent) -> bool {
        let claim = |used: &mut u32, limit: u32| {
            let has_room = *used < limit;
            *used += u32::from(has_room);
            has_room
        };
        // Only admins and auditors of the mesh cause these, and none of them may hide one behind a flood.
        if matches!(event.category, AuditCategory::Read | AuditCategory::Change) {
            return true;
        }
        if event.actor.is_anonymous() {
            return claim(&mut self.anonymous, MAX_ANONYMOUS);
        }
        self.authenticated < MAX_AUTHENTICATED
            && claim(
                self.by_operator.entry((event.category, event.actor.name.clone())).or_default(),
                MAX_PER_OPERATOR,
            )
            && claim(&mut self.authenticated, MAX_AUTHENTICATED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(actor: AuditActor, path: u32) -> AuditEvent {
        AuditEvent::refusal(actor, &format!("GET /{path}"), "no")
    }

    fn operator(name: &str) -> AuditActor {
        AuditActor::new(name, "token", std::iter::empty(), ([127, 0, 0, 1], 1).into())
    }

    #[test]
    fn a_flood_is_counted_and_displaces_no_other_operator() {
        let mut queue = EventQueue::default();
        for path in 0..1_000 {
            queue.push(refusal(AuditActor::anonymous(None), path));
            queue.push(refusal(operator("noisy"), path));
        }
        queue.push(refusal(operator("quiet"), 1));
        queue.push(refusal(operator("quiet"), 1));
        let batch = queue.take(false);
        let counts = |name: &str| -> Vec<u64> {
            batch.iter().filter(|event| event.actor.name == name).map(|event| event.count).collect()
        };
        assert_eq!((counts(""), counts("noisy"), counts("quiet")), (vec![1; 5], vec![1; 30], vec![2]));

        queue.push(refusal(AuditActor::anonymous(None), 0));
        let omitted: Vec<_> =
            queue.take(true).iter().map(|event| (event.actor.is_anonymous(), event.count)).collect();
        assert_eq!(omitted, [(false, 970), (true, 996)]);
        queue.push(refusal(AuditActor::anonymous(None), 0));
        assert_eq!(queue.take(false).len(), 1);
    }

    #[test]
    fn many_operators_share_one_limit() {
        let mut queue = EventQueue::default();
        for number in 0..1_000 {
            queue.push(refusal(operator(&number.to_string()), 0));
        }
        assert_eq!((queue.pending.len(), queue.by_operator.len()), (240, 240));
    }

    #[test]
    fn no_flood_hides_the_download_of_a_backup() {
        let mut queue = EventQueue::default();
        let read = |action| AuditEvent::new(AuditCategory::Read, operator("ann"), "GET /", action);
        for number in 0..300 {
            queue.push(refusal(operator(&number.to_string()), 0));
            queue.push(read("audit.export"));
            queue.take(false);
        }
        queue.push(read("backup.download"));
        assert_eq!(queue.take(false), [read("backup.download")]);
    }
}
