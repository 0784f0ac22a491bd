//! Compares the serving order with a reference model that scans a plain list.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

const BOUNDS: QueueLimits = QueueLimits { total: 12, per_tenant: 6, batch_aging: Duration::from_secs(10) };

#[test]
fn tenants_take_turns_by_weight_and_a_flood_of_one_delays_another_by_no_more_than_a_call() {
    let mut queue = WeightedFairQueue::new(QueueLimits { total: 100, per_tenant: 60, ..BOUNDS });
    for _call in 0..40 {
        queue.enqueue(waiter("flood", 1), "flood", at(0)).unwrap();
    }
    queue.enqueue(waiter("late", 1), "late", at(0)).unwrap();
    assert_eq!([(); 2].map(|()| served(&mut queue, at(0))), [Some("flood"), Some("late")]);

    let mut queue = WeightedFairQueue::new(QueueLimits { total: 100, per_tenant: 60, ..BOUNDS });
    for _call in 0..20 {
        queue.enqueue(waiter("one", 1), "one", at(0)).unwrap();
        queue.enqueue(waiter("three", 3), "three", at(0)).unwrap();
    }
    let served: Vec<_> = (0..20).filter_map(|_turn| served(&mut queue, at(0))).collect();
    assert_eq!(served.iter().filter(|tenant| **tenant == "three").count(), 15, "{served:?}");
}

#[test]
fn batch_yields_until_it_has_aged_and_then_takes_its_turn() {
    let mut queue = WeightedFairQueue::new(BOUNDS);
    let batch = |tenant| QueueRequest { priority: Priority::Batch, ..waiter(tenant, 1) };
    queue.enqueue(batch("a"), "batch", at(0)).unwrap();
    queue.enqueue(waiter("a", 1), "first", at(1)).unwrap();
    queue.enqueue(waiter("b", 1), "second", at(1)).unwrap();
    assert_eq!(served(&mut queue, at(2)), Some("first"));
    queue.enqueue(waiter("b", 1), "third", at(3)).unwrap();
    let next = queue.next(at(10_000), |_what| Ok::<_, ResourceId>(())).unwrap();
    assert_eq!((next.item, next.priority), ("second", Priority::Interactive));
    // Both tenants have had one turn.
    assert_eq!(served(&mut queue, at(10_000)), Some("third"));
    queue.enqueue(waiter("b", 1), "fourth", at(10_000)).unwrap();
    let next = queue.next(at(10_000), |_what| Ok::<_, ResourceId>(())).unwrap();
    assert_eq!((next.item, next.priority, next.waited), ("batch", Priority::Batch, Duration::from_secs(10)));
    assert_eq!(served(&mut queue, at(10_000)), Some("fourth"));
}

#[test]
fn an_occasional_interactive_call_goes_before_aged_batch_calls() {
    let mut queue = WeightedFairQueue::new(BOUNDS);
    for _call in 0..4 {
        queue
            .enqueue(QueueRequest { priority: Priority::Batch, ..waiter("bulk", 1) }, "batch", at(0))
            .unwrap();
    }
    for now in [at(1_000), at(10_000)] {
        queue.enqueue(waiter("quiet", 1), "interactive", now).unwrap();
        assert_eq!([(); 2].map(|()| served(&mut queue, now)), [Some("interactive"), Some("batch")]);
    }
}

#[test]
fn a_full_queue_says_when_to_come_and_one_tenant_never_fills_it() {
    let mut queue = WeightedFairQueue::new(BOUNDS);
    for _call in 0..BOUNDS.per_tenant {
        queue.enqueue(waiter("a", 1), "a", at(0)).unwrap();
    }
    assert_eq!(queue.enqueue(waiter("a", 1), "a", at(0)), Err(QueueFullError { after: MIN_RETRY_AFTER }));
    queue.enqueue(waiter("b", 1), "b", at(0)).unwrap();
    assert_eq!(served(&mut queue, at(4_000)), Some("a"));
    queue.enqueue(waiter("a", 1), "a", at(4_000)).unwrap();
    let crowded = QueueFullError { after: Duration::from_secs(4) };
    assert_eq!(queue.enqueue(waiter("a", 1), "a", at(4_000)), Err(crowded));
}

#[test]
fn who_cannot_use_what_came_free_is_passed_over_and_stays_first() {
    let mut queue = WeightedFairQueue::new(BOUNDS);
    for what in ["picky", "modest"] {
        queue.enqueue(waiter("a", 1), what, at(0)).unwrap();
    }
    let next = queue.next(at(0), |what| (*what == "modest").then_some(7).ok_or(ResourceId(1))).unwrap();
    assert_eq!((next.item, next.granted), ("modest", 7));
    queue.enqueue(waiter("a", 1), "later", at(0)).unwrap();
    assert_eq!(served(&mut queue, at(0)), Some("picky"));
}

#[test]
fn who_is_served_with_what_others_cannot_use_leaves_their_shares_as_they_are() {
    let mut queue = WeightedFairQueue::new(QueueLimits { total: 200, per_tenant: 100, ..BOUNDS });
    for _call in 0..60 {
        for (tenant, weight) in [("gold", 3), ("silver", 1), ("apart", 1)] {
            queue.enqueue(waiter(tenant, weight), tenant, at(0)).unwrap();
        }
    }
    let mut gold = 0;
    for _turn in 0..40 {
        queue.next(at(0), |what| (*what == "apart").ok_or(ResourceId(1))).unwrap();
        let next = queue.next(at(0), |what| (*what != "apart").ok_or(ResourceId(2)));
        gold += u32::from(next.unwrap().item == "gold");
    }
    assert_eq!(gold, 30, "of 40 places that gold and silver share");
}

proptest! {
    /// The reference picks the smallest servable call by class, tag, its tenant's priorities, tenant and arrival.
    #[test]
    fn it_serves_whom_the_plain_list_says(steps in proptest::collection::vec(step(), 1..200)) {
        let mut queue = WeightedFairQueue::new(BOUNDS);
        let mut list = ReferenceQueue::default();
        let mut now = at(0);
        for step in steps {
            match step {
                Step::Wait(ms) => now = now + Duration::from_millis(ms),
                Step::Join(waiter, patience) => {
                    let waiter = QueueRequest { until: now + patience, ..waiter };
                    let joined = queue.enqueue(waiter.clone(), list.next, now);
                    let of_tenant = list.waiting.iter().filter(|one| one.waiter.tenant == waiter.tenant);
                    let room = list.waiting.len() < BOUNDS.total && of_tenant.count() < BOUNDS.per_tenant;
                    prop_assert_eq!(joined.is_ok(), room);
                    if let Ok(turn) = joined {
                        list.join(waiter, turn, now);
                    }
                }
                Step::Leave(which) if !list.waiting.is_empty() => {
                    let left = list.waiting.remove(which % list.waiting.len());
                    list.rest();
                    prop_assert!(queue.remove(left.turn));
                    prop_assert!(!queue.remove(left.turn));
                }
                Step::Leave(_) => {}
                Step::Next(usable) => {
                    let can = |what: &u32| usable >> (what % 8) & 1 == 1;
                    let offer = |what: &u32| can(what).ok_or_else(|| lack_of(*what));
                    let served = queue.next(now, offer).map(|served| served.item);
                    prop_assert_eq!(served, list.serve(now, can));
                }
            }
            let waiting = Priority::ALL.map(|priority| queue.depth(priority));
            prop_assert_eq!(waiting.iter().sum::<usize>(), list.waiting.len());
            prop_assert!(queue.flows.len() <= list.tenants.len());
            let lacked: BTreeSet<_> = list.waiting.iter().map(|one| one.waiter.resource).collect();
            prop_assert_eq!(queue.resources.keys().copied().collect::<BTreeSet<_>>(), lacked);
        }
    }

    /// Backlogged tenants are served in proportion to their weights, to within one call each, regardless of other
    /// traffic.
    #[test]
    fn shares_follow_weights(
        weights in proptest::collection::vec(1u32..20, 2..5), others in proptest::collection::vec(0u8..4, 40..300),
    ) {
        let mut queue = WeightedFairQueue::new(QueueLimits { total: 1_000, per_tenant: 100, ..BOUNDS });
        let mut counts = vec![0u64; weights.len()];
        for (which, weight) in weights.iter().enumerate() {
            for _call in 0..2 {
                queue.enqueue(waiter(&format!("t{which}"), *weight), Some(which), at(0)).unwrap();
            }
        }
        for other in others {
            if other < 2 {
                queue.enqueue(waiter(&format!("o{other}"), 3), None, at(0)).unwrap();
            }
            let Some(which) = queue.next(at(0), |_what| Ok::<_, ResourceId>(())).unwrap().item else { continue };
            counts[which] += 1;
            queue.enqueue(waiter(&format!("t{which}"), weights[which]), Some(which), at(0)).unwrap();
        }
        for (one, weight) in counts.iter().zip(&weights) {
            for (other, heavier) in counts.iter().zip(&weights) {
                let weight = u64::from(*weight);
                let heavier = u64::from(*heavier);
                let apart = (one * heavier).abs_diff(other * weight);
                prop_assert!(apart <= weight + heavier, "{counts:?} of {weights:?}");
            }
        }
    }

    /// Under any load, a batch call is served once it has aged and each tenant has had its share.
    #[test]
    fn nobody_waits_for_ever(weight in 1u32..10, rivals in proptest::collection::vec(1u32..10, 1..5)) {
        let mut queue = WeightedFairQueue::new(QueueLimits { total: 100, per_tenant: 20, ..BOUNDS });
        let poor = QueueRequest { priority: Priority::Batch, ..waiter("poor", weight) };
        queue.enqueue(poor, "poor", at(0)).unwrap();
        let mut now = at(0);
        let mut turns = 0;
        loop {
            for (which, weight) in rivals.iter().enumerate() {
                while queue.enqueue(waiter(&format!("t{which}"), *weight), "rival", now).is_ok() {}
            }
            now = now + Duration::from_millis(100);
            if served(&mut queue, now) == Some("poor") {
                break;
            }
            turns += u32::from(now >= at(10_000));
            prop_assert!(turns <= 1 + u32::try_from(rivals.len()).unwrap(), "{turns} turns after it aged");
        }
        prop_assert!(now >= at(10_000));
    }
}

#[derive(Clone, Debug)]
enum Step {
    Wait(u64),
    Join(QueueRequest, Duration),
    Leave(usize),
    Next(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let join = (0usize..4, 0u32..5, any::<bool>(), 0u64..30_000).prop_map(|(tenant, weight, batch, ms)| {
        let priority = if batch { Priority::Batch } else { Priority::Interactive };
        let waiter = QueueRequest { priority, ..waiter(["a", "b", "c", "d"][tenant], weight) };
        Step::Join(waiter, Duration::from_millis(ms))
    });
    prop_oneof![
        1 => (0u64..6_000).prop_map(Step::Wait),
        4 => join,
        1 => any::<usize>().prop_map(Step::Leave),
        3 => any::<u8>().prop_map(Step::Next),
    ]
}

#[derive(Default)]
struct ReferenceQueue {
    waiting: Vec<ReferenceEntry>,
    tenants: BTreeSet<TenantName>,
    tags: BTreeMap<(ResourceId, TenantName), [u64; 2]>,
    clocks: BTreeMap<ResourceId, [u64; 2]>,
    next: u32,
}

struct ReferenceEntry {
    waiter: QueueRequest,
    turn: QueueEntryId,
    since: Mono,
    what: u32,
}

/// The resource that an unservable call waits for.
fn lack_of(what: u32) -> ResourceId {
    ResourceId(u64::from(what % 3))
}

impl ReferenceQueue {
    fn join(&mut self, waiter: QueueRequest, turn: QueueEntryId, since: Mono) {
        // A tenant's most recent weight applies.
        for one in self.waiting.iter_mut().filter(|one| one.waiter.tenant == waiter.tenant) {
            one.waiter.weight = waiter.weight;
        }
        self.tenants.insert(waiter.tenant.clone());
        self.waiting.push(ReferenceEntry { waiter, turn, since, what: self.next });
        self.next += 1;
    }

    fn serve(&mut self, now: Mono, can: impl Fn(&u32) -> bool) -> Option<u32> {
        (0..2).find_map(|class| self.serve_class(class, now, &can))
    }

    fn serve_class(&mut self, class: usize, now: Mono, can: &impl Fn(&u32) -> bool) -> Option<u32> {
        let is_of_class = |one: &ReferenceEntry| {
            let fresh = now.since(one.since) < BOUNDS.batch_aging;
            usize::from(one.waiter.priority == Priority::Batch && fresh) == class
        };
        let interactive = self.waiting.iter().filter(|one| one.waiter.priority == Priority::Interactive);
        let interactive: BTreeSet<_> = interactive.map(|one| one.waiter.tenant.clone()).collect();
        let mut order: Vec<_> = (self.waiting.iter())
            .filter(|one| one.waiter.until > now && is_of_class(one))
            .map(|one| {
                (
                    self.tag(one, class),
                    !interactive.contains(&one.waiter.tenant),
                    one.waiter.tenant.clone(),
                    one.turn,
                )
            })
            .collect();
        order.sort();
        for (tag, _has_only_batch, tenant, turn) in order {
            let at = self.waiting.iter().position(|one| one.turn == turn)?;
            if !can(&self.waiting[at].what) {
                self.waiting[at].waiter.resource = lack_of(self.waiting[at].what);
                continue;
            }
            let served = self.waiting.remove(at);
            let lack = served.waiter.resource;
            self.clocks.entry(lack).or_default()[class] = tag;
            let tags = self.tags.entry((lack, tenant)).or_default();
            tags[class] = tag + STRIDE / u64::from(served.waiter.weight.max(1));
            for ((resource, tenant), tags) in &mut self.tags {
                if class == 1 && *resource == lack && !interactive.contains(tenant) {
                    tags[0] = 0;
                }
            }
            self.rest();
            return Some(served.what);
        }
        self.rest();
        None
    }

    fn tag(&self, one: &ReferenceEntry, class: usize) -> u64 {
        let lack = one.waiter.resource;
        let of = |tags: Option<&[u64; 2]>| tags.map_or(0, |tags| tags[class]);
        of(self.tags.get(&(lack, one.waiter.tenant.clone()))).max(of(self.clocks.get(&lack)))
    }

    /// Prunes resources without waiters.
    fn rest(&mut self) {
        let lacked: BTreeSet<_> = self.waiting.iter().map(|one| one.waiter.resource).collect();
        self.clocks.retain(|lack, _clocks| lacked.contains(lack));
        self.tags.retain(|(lack, _tenant), _tags| lacked.contains(lack));
    }
}

fn waiter(tenant: &str, weight: u32) -> QueueRequest {
    QueueRequest {
        tenant: tenant.parse().unwrap(),
        weight,
        priority: Priority::Interactive,
        until: Mono::FAR,
        resource: ResourceId(0),
    }
}

fn served<T>(queue: &mut WeightedFairQueue<T>, now: Mono) -> Option<T> {
    queue.next(now, |_what| Ok::<_, ResourceId>(())).map(|served| served.item)
}

fn at(ms: u64) -> Mono {
    Mono::ZERO + Duration::from_millis(ms)
}
