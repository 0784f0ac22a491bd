//! The instances of one model: which takes a call, and which are healthy.
//!
//! Limits and keys say which may take it. Of those, one that is out and due for a probe goes first, since the call is tried elsewhere
//! when it fails; else [`Replicas`] chooses.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use runtime::Lock;
use upstream::{Barred, BreakerOptions, Offer, Replicas, Speed};
use wire::catalog::Serving;

use crate::Upstream;
use crate::pool::instance::{ChosenSeat, Instance, Lease, draw};
use crate::pool::provider::Account;
use crate::pool::waiting::{Places, Wanted};
use crate::pool::{Place, Shared};

/// Sessions whose replica is remembered, for each model with a known speed.
const SESSIONS: usize = 4_096;
/// What callers are told to wait for a human.
const LATCHED: Duration = Duration::from_secs(30);

/// A model's instances, and who waits for them.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) instances: Vec<Arc<Instance>>,
    pub(crate) line: Arc<Places>,
    /// Locked before an instance's state, never after.
    pub(crate) replicas: Arc<Lock<Replicas>>,
}

impl Group {
    /// No instances yet; what is known of those of `before` stays known.
    pub(crate) fn new(before: Option<&Self>, serving: &Serving, no_line: impl FnOnce() -> Places) -> Self {
        let options = options(serving);
        let fresh = || {
            Replicas::new(Speed::of(serving.speed), options.slow / 4, serving.speed.map_or(0, |_| SESSIONS))
        };
        let replicas =
            before.map_or_else(|| Arc::new(Lock::new(fresh())), |group| Arc::clone(&group.replicas));
        if before.and_then(|group| group.instances.first()).is_none_or(|one| *one.spec.serving != *serving) {
            replicas.lock().configure(fresh(), serving.balance, options);
        }
        Self {
            instances: Vec::new(),
            line: before.map_or_else(|| Arc::new(no_line()), |group| Arc::clone(&group.line)),
            replicas,
        }
    }

    /// A server that was not here before. One that `joins` others starts slowly.
    pub(crate) fn enrol(
        &self,
        spec: Upstream,
        account: Option<Arc<Account>>,
        joins: bool,
        now: Mono,
    ) -> Instance {
        let mut replicas = self.replicas.lock();
        let index = replicas.push(options(&spec.serving), now);
        if let Some(breaker) = replicas.breaker(index).filter(|_| joins) {
            breaker.reset(now);
        }
        Instance::new(spec, account, Arc::clone(&self.replicas), index)
    }

    /// A place for a call; `None` when a key was gone by the time it was taken. `turn` moves on with each call.
    pub(crate) fn place(
        &self,
        shared: &Arc<Shared>,
        wanted: Wanted<'_>,
        turn: u32,
        now: Mono,
    ) -> Option<Place> {
        let mut replicas = self.replicas.lock();
        let (mut free, mut best, mut barred, mut due) = (Vec::new(), None::<Offer>, None::<Barred>, None);
        for one in self.instances.iter().filter(|one| wanted.may_use(one)) {
            let breaker = replicas.breaker(one.index())?;
            let offer = match breaker.tripped() {
                _ if breaker.is_latched() => Ok(Some(Offer::Out { until: now + LATCHED })),
                Some(_) if now < breaker.next_probe() => Ok(Some(Offer::Out { until: breaker.next_probe() })),
                Some(_) | None => one.offer(wanted, now),
            };
            match offer {
                Ok(Some(Offer::Free)) if breaker.tripped().is_some() => {
                    due = due.or_else(|| Some(one.index()));
                }
                Ok(Some(Offer::Free)) => free.push(one.index()),
                Ok(offer) => best = best.into_iter().chain(offer).reduce(Offer::or),
                Err(bar) => barred = Some(barred.map_or(bar, |first| first.min(bar))),
            }
        }
        let drawn = u64::from(turn) << 32 | draw(now + Duration::from_nanos(turn.into())) >> 32;
        let seat = match due {
            Some(index) => replicas.probe(index, wanted.call.input, now),
            None => replicas.take(
                wanted.call.input,
                wanted.call.session,
                |index| free.contains(&index),
                now,
                drawn,
            ),
        };
        let Some(seat) = seat else {
            return Some(match best {
                Some(Offer::Full { until }) => Place::Full { until },
                Some(Offer::Out { until }) => Place::Out(until),
                Some(Offer::Free) | None => barred.map_or(Place::None, Place::Barred),
            });
        };
        let instance = self.instances.iter().find(|one| one.index() == seat.replica())?;
        let chosen = ChosenSeat { replicas: &mut replicas, seat };
        Lease::take(instance, chosen, &self.line, shared, now, wanted).map(Place::Taken)
    }
}

fn options(serving: &Serving) -> BreakerOptions {
    BreakerOptions {
        slow: Duration::from_millis(serving.slow_ms.into()),
        latch_after: serving.latch_after_s.map(|seconds| Duration::from_secs(seconds.into())),
    }
}
