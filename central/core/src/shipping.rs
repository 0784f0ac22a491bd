//! Progress of the receipt export to an external store. Each leader resumes where the last one stopped, and resends
//! exactly the range whose outcome is unknown.
//!
//! Positions are those of the usage store: the entry's log index times 2²⁰, plus the receipt's index in the entry.

use serde::{Deserialize, Serialize};

use crate::{CommandRejection, CommandReply};

/// The range of receipts that is being exported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipment {
    /// Receipts up to this position were stored or abandoned.
    pub after: u64,
    /// Receipts after `after` and up to this position are in flight; none if the two are equal.
    pub upto: u64,
}

impl Shipment {
    /// Whether any receipts are in flight.
    pub const fn is_in_flight(&self) -> bool {
        self.after < self.upto
    }

    /// Advances to `next`, which starts where this range ends, or later if receipts were abandoned.
    pub(crate) fn advance(&mut self, next: &Self) -> CommandReply {
        if next.after < self.upto || next.upto < next.after {
            return CommandReply::Refused(CommandRejection::ShipmentConflict {
                after: next.after,
                now: self.upto,
            });
        }
        *self = *next;
        CommandReply::Done
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn nothing_is_sent_under_two_ends_whoever_leads(
            wishes in proptest::collection::vec((0u64..30, 0u64..10), 1..60)
        ) {
            let mut now = Shipment::default();
            let mut ends = std::collections::BTreeMap::new();
            for (after, length) in wishes {
                let next = Shipment { after, upto: after + length };
                let before = now;
                if now.advance(&next) == CommandReply::Done {
                    prop_assert!(next.after >= before.upto);
                    for place in next.after + 1..=next.upto {
                        prop_assert_eq!(ends.insert(place, next.upto), None);
                    }
                } else {
                    prop_assert_eq!(now, before);
                }
            }
        }
    }
}
