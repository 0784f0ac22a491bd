//! An attempt that may move before its first byte (PLC-6).
//!
//! One whose node falls silent is given up at once, if the call has anywhere else to go. One that is late gets a second copy in
//! another region, and whichever answers first is the answer. Copies never go to or from a provider, which would bill both.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use base::Code;
use edge_core::plan::{Link, Path};
use egress::{Exchange, Failed, Payload, Reply};
use wire::call::CallHead;

use super::{Dispatcher, unreachable};
use crate::pipeline::routing::Route;
use crate::pipeline::settle::Account;
use crate::regions::{Flight, Leg};

/// Interval at which a call to a silent node checks its detour, or looks for another path.
const RECHECK: Duration = Duration::from_millis(50);

impl Dispatcher {
    pub(super) async fn race(
        &self,
        (leg, flight): (&mut Leg, &mut Option<Flight>),
        (head, body): (CallHead, Payload),
        route: &mut Route,
        account: &mut Account,
    ) -> Exchange {
        let copy = body.at_hand().filter(|_| leg.may_be_copied(&head));
        let copy = copy.map(|body| {
            (CallHead { attempt: head.attempt + 1, ..head.clone() }, Payload::from(body.clone()))
        });
        let (second, its_flight, reply) = tokio::select! {
            biased;
            exchange = self.send(&leg.attempt.path, (head, body), Some(account)) => return exchange,
            link = self.stranded(&leg.attempt.path, route) => return Err(unreachable(link, true)),
            Some(won) = self.second(leg, copy) => won,
        };
        self.regions.metrics.moved("won");
        account.failed(&Failed::given_up(Code::UpstreamTimeout, "Another region answered first.", true));
        if let Some((bound, open)) = route.bound(&second.attempt.candidate).zip(account.view()) {
            account.attempt(&second.attempt, *bound, open.losses.clone());
            // It is answered already, so it goes on even if it cannot be recorded.
            account.record_intent(false);
        }
        (*leg, *flight) = (second, its_flight);
        Ok(reply)
    }

    /// Waits until the path is broken and the call has another that works; gives the broken link.
    async fn stranded<'a>(&self, path: &'a Path, route: &mut Route) -> &'a Link {
        let Some(link) = path.node() else { return pending().await };
        let mut silences = self.regions.silences();
        loop {
            let silent = silences.borrow_and_update().clone();
            if !silent.contains(&link.node) && !silent.contains(link.first_hop()) {
                if silences.changed().await.is_err() {
                    return pending().await;
                }
                continue;
            }
            let links = self.view.load();
            let is_same = |other: &Arc<Link>| other.node == link.node && other.via == link.via;
            let is_broken = silent.contains(link.first_hop()) || !links.routes(link.role).any(is_same);
            // Links that were cut together fall silent a moment apart, so one that is nearly silent is no alternative.
            let works = |other: &Link| {
                !silent.contains(other.first_hop()) && !self.regions.is_nearly_silent(other.first_hop())
            };
            if is_broken && route.next(&links.only(works), &self.regions).is_some() {
                self.regions.metrics.moved("evacuated");
                return link;
            }
            self.host.sleep(RECHECK).await;
        }
    }

    /// The answer to a second copy, sent when the first is late: as a hedge, or else later as a retry, each within its budget.
    async fn second(
        &self,
        first: &Leg,
        copy: Option<(CallHead, Payload)>,
    ) -> Option<(Leg, Option<Flight>, Reply)> {
        let ((mut head, body), began) = (copy?, self.host.now());
        let (hedge, patience) = first.delays()?;
        let mut second = None;
        if let Some(hedge) = hedge.filter(|hedge| *hedge < patience) {
            self.host.sleep(hedge).await;
            second = self.regions.hedge(first).inspect(|_| self.regions.metrics.moved("hedged"));
        }
        if second.is_none() {
            self.host.sleep_until(began + patience).await;
            let sooner =
                self.regions.sooner(first, patience).filter(|_| self.retries.lock().take(self.host.now()));
            second = sooner.inspect(|_| self.regions.metrics.moved("overdue"));
        }
        let (second, gone) = (second?, u32::try_from(self.host.now().since(began).as_millis()).ok()?);
        head.timeouts.total_ms = head.timeouts.total_ms.checked_sub(gone)?;
        let mut flight = self.regions.begin(&second, &head);
        let sent = self.send(&second.attempt.path, (head, body), None).await;
        let reply =
            sent.inspect_err(|failed| flight.iter_mut().for_each(|flight| flight.failed(failed))).ok()?;
        Some((second, flight, reply))
    }
}
