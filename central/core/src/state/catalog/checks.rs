//! Applies the results of central's periodic checks: model verifications and polls of status feeds.

use wire::catalog::Catalog;

use super::ChangeAuthor;
use crate::state::{ApplyTime, ReplicatedState};
use crate::status_feed::{FeedReading, FeedReadings};
use crate::verification::{VerificationRecords, VerificationRun};
use crate::{CommandRejection, CommandReply, StateEffect};

impl ReplicatedState {
    /// The verification histories of models.
    pub fn verifications(&self) -> &VerificationRecords {
        &self.verifications
    }

    /// The latest readings of providers' status feeds.
    pub fn feed_readings(&self) -> &FeedReadings {
        &self.feed_readings
    }

    /// Stores a verification's result. An epoch begins only if a required model goes live or is suspended.
    pub(in crate::state) fn record_verification(
        &mut self,
        now: ApplyTime,
        run: &VerificationRun,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.catalog_stamp == now.stamp {
            return self.shared_entry_conflict();
        }
        if !self.verifications.record(run, &self.catalog, now.at) {
            return CommandReply::Superseded;
        }
        let mut next = Catalog::clone(&self.catalog);
        self.verifications.mark(&mut next, &run.model);
        let is_verified =
            next.models.get(&run.model).is_some_and(|model| model.policy.verification.is_verified);
        let note = format!("model {} {}", run.model, if is_verified { "passed" } else { "is suspended" });
        self.publish(now, self.candidate(next), ChangeAuthor { by: "verification".to_owned(), note }, effects)
    }

    /// Stores a feed's reading. An epoch begins only if the outage changes.
    pub(in crate::state) fn record_feed_reading(
        &mut self,
        now: ApplyTime,
        reading: &FeedReading,
        effects: &mut Vec<StateEffect>,
    ) -> CommandReply {
        if self.catalog_stamp == now.stamp {
            return self.shared_entry_conflict();
        }
        if !self.feed_readings.record(reading, &self.catalog) {
            return CommandReply::Superseded;
        }
        let mut next = Catalog::clone(&self.catalog);
        self.feed_readings.mark(&mut next, &reading.provider);
        let note = format!(
            "provider {}: {}",
            reading.provider,
            reading.feed.outage.as_deref().unwrap_or("no outage")
        );
        self.publish(now, self.candidate(next), ChangeAuthor { by: "status feed".to_owned(), note }, effects)
    }

    /// An attached edge takes only one change per log entry, so the proposer must try again.
    pub(super) fn shared_entry_conflict(&self) -> CommandReply {
        CommandReply::Refused(CommandRejection::Conflict { base: self.epoch(), now: self.epoch() })
    }

    /// Derives the passes and outages of the objects that `next` changes. Those in files and old epochs are ignored.
    pub(super) fn mark_check_results(&self, next: &mut Catalog) {
        self.verifications.mark_changed(next, &self.catalog);
        self.feed_readings.mark_changed(next, &self.catalog);
    }

    /// Drops the results of the objects that were removed since `old`.
    pub(super) fn drop_check_results(&mut self, old: &Catalog) {
        self.verifications.drop_removed(&self.catalog, old);
        self.feed_readings.drop_removed(&self.catalog);
    }
}
