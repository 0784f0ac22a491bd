//! The states of the other members' usage stores. They decide whether the leader admits receipts, whether a store that
//! is behind may leave its queue to a later backfill, and whether a gap is lost.

use std::time::Duration;

use base::disk::DiskOutlook;
use base::{Revision, WallMs};
use central_consensus::receipt_feed::{MAX_QUEUED_RECEIPTS, OtherStores};
use central_consensus::{Consensus, MemberStatus};
use futures_util::future::join_all;
use mesh::PeerLinks;
use serde::{Deserialize, Serialize};
use usage_store::{ReceiptGap, RevisionRange};
use wire::control::NodeAddr;
use wire::frame::FrameKind;

use super::UsageService;
use super::backfill::{BackfillRequest, send_request};
use super::writer::remove_damaged;

/// A request for this empty range asks for a [`StoreReport`].
pub(super) const REPORT_SPAN: RevisionRange = RevisionRange::new(Revision(u64::MAX), Revision(0));
/// The pause between two rounds of requests, and the longest wait for a reason to make one.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// More than the longest round trip between members.
const REPORT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Queued receipts from which those that a majority has stored are left to a backfill.
const DISCARD_FROM: usize = 3 * MAX_QUEUED_RECEIPTS;

/// The state of a member's store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreReport {
    head: Revision,
    pub gaps: Vec<ReceiptGap>,
    /// Whether the member has no other source for its gaps than the other members.
    pub(super) are_gaps_final: bool,
    is_busy: bool,
    /// The fault for which the store takes no receipts.
    pub refusal: Option<String>,
    /// `None` if the store is not open.
    pub bytes: Option<u64>,
    pub limit: Option<u64>,
    pub oldest: Option<WallMs>,
    pub disk: Option<DiskOutlook>,
}

impl StoreReport {
    /// The entry up to which the store has everything after `after`.
    fn stored_upto(&self, after: Revision) -> Revision {
        self.gaps.iter().find(|gap| gap.entries.upto > after).map_or(self.head, |gap| gap.entries.after)
    }

    fn is_whole(&self) -> bool {
        self.bytes.is_some() && self.gaps.is_empty()
    }
}

impl UsageService {
    /// The state of this node's store.
    pub fn report(&self) -> StoreReport {
        let status = self.status();
        StoreReport {
            head: if status.is_open { status.head } else { Revision(0) },
            are_gaps_final: status.is_open
                && (status.is_salvaged || status.gaps.iter().all(|gap| gap.is_lost)),
            gaps: status.gaps,
            is_busy: self.queue.is_busy(),
            refusal: self.queue.refusal(),
            bytes: status.is_open.then_some(status.size.used),
            limit: status.limit,
            oldest: status.size.oldest,
            disk: status.disk,
        }
    }

    /// The report of each member; `None` for one that does not respond.
    pub async fn reports(&self, links: &PeerLinks, members: &[MemberStatus]) -> Vec<Option<StoreReport>> {
        let mut requests = Vec::new();
        for member in members {
            requests.push(self.report_of(links, &member.node));
        }
        join_all(requests).await
    }

    async fn report_of(&self, links: &PeerLinks, node: &NodeAddr) -> Option<StoreReport> {
        if node.name == links.endpoint().identity().node {
            return Some(self.report());
        }
        let asking = async {
            let request = BackfillRequest { span: REPORT_SPAN, after: None };
            send_request(links, node, request).await?.expect(FrameKind::STORE_REPORT).await
        };
        self.host.timeout(REPORT_TIMEOUT, asking).await.ok()?.ok()
    }

    /// Follows the other voters' stores while this node admits receipts or its own store is in trouble.
    pub(super) async fn watch_members(self, consensus: Consensus, links: PeerLinks) {
        loop {
            let is_used = self.host.timeout(POLL_INTERVAL, self.queue.others_used.notified()).await.is_ok();
            let is_short_of_space = self.status.borrow().is_short_of_space;
            if !is_used && !is_short_of_space && self.queued() < DISCARD_FROM {
                continue;
            }
            let status = consensus.status();
            let voters = status.members.iter().filter(|member| member.is_voter).count();
            let mut others = status.members;
            others.retain(|member| member.is_voter && member.id != status.id);
            let reports: Vec<StoreReport> =
                self.reports(&links, &others).await.into_iter().flatten().collect();
            self.apply_reports(&reports, voters);
            if is_short_of_space && (self.report().is_whole() || reports.iter().any(StoreReport::is_whole)) {
                remove_damaged(&self.host, &self.queue).await;
            }
            self.host.sleep(POLL_INTERVAL).await;
        }
    }

    fn apply_reports(&self, reports: &[StoreReport], voters: usize) {
        let refusing = reports.iter().filter(|report| report.is_busy || report.refusal.is_some()).count();
        *self.queue.others.lock() = OtherStores { accepting: reports.len() - refusing, refusing, voters };
        let mut pending = self.queue.pending.lock();
        if let Some(after) = pending.start().filter(|_after| pending.count() >= DISCARD_FROM) {
            pending.remove(RevisionRange::new(after, stored_by_majority(reports, voters, after)));
        }
    }
}

/// The entry up to which a majority of `voters` has stored everything after `after`.
fn stored_by_majority(reports: &[StoreReport], voters: usize, after: Revision) -> Revision {
    let mut ends: Vec<Revision> = reports.iter().map(|report| report.stored_upto(after)).collect();
    ends.sort_unstable();
    ends.into_iter().nth_back(voters / 2).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_given_up_only_as_far_as_a_majority_has_stored_it() {
        let whole = |head| StoreReport { head: Revision(head), ..StoreReport::default() };
        let entries = RevisionRange::new(Revision(20), Revision(30));
        let gap = ReceiptGap { entries, since: WallMs::default(), until: None, is_lost: false };
        let reports = [whole(90), StoreReport { gaps: vec![gap], ..whole(80) }];
        let stored = |reports: &[StoreReport], after| stored_by_majority(reports, 3, Revision(after)).0;
        assert_eq!([stored(&reports, 10), stored(&reports, 30), stored(&[whole(90)], 10)], [20, 80, 0]);
    }

    #[test]
    fn receipts_are_admitted_unless_a_refusal_leaves_no_majority() {
        let admits = |own, accepting, refusing| OtherStores { accepting, refusing, voters: 3 }.admit(own);
        assert!(admits(true, 0, 0) && admits(true, 1, 1) && admits(false, 2, 0));
        assert!(!admits(true, 0, 1) && !admits(true, 0, 2) && !admits(false, 1, 0));
    }
}
