//! Efficiency of the lease protocol: wallets and the ledger in virtual time, with network and disk latency. The tests
//! show that a budget can be used to its last unit, that calls rarely wait while plenty remains, and that unused credit
//! is returned.

mod mesh;
mod renewal;
mod standing;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Amount, BudgetId, Era, Incarnation, Mono, Name, Unit, WallMs};
use central_core::LogMs;
use central_core::ledger::Ledger;
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};
use wire::control::Welcome;
use wire::ledger::{CreditGrants, CreditReport};

use crate::wallet::{
    HoldDecision, HoldRejectReason, JournalRecord, RecoveredJournal, TICK, WaitId, Wallet, WalletHold,
};

const BUDGET: BudgetId = BudgetId(1);
const STEP: Duration = Duration::from_millis(1);
const SYNC_MS: u64 = 5;
/// Commit latency: the leader's tick plus a quorum within 60 ms.
const COMMIT_MS: u64 = 70;
/// Minimum interval between reports.
const GATHER_MS: u64 = 5;

#[test]
fn of_a_thousand_calls_at_once_exactly_those_are_served_that_the_budget_pays_for() {
    for delays in [[1, 1, 1], [1, 30, 90], [90, 90, 90]] {
        for (price, budget) in [(1, 100), (7, 700), (7, 703), (1_000_003, 100_000_300)] {
            let mut world = World::new(budget, &delays);
            for number in 0..1_000 {
                world.call(number % 3, Call { hold: price, cost: price, time: 200, tries: 1 });
            }
            world.run(5_000);
            assert_eq!(world.served, 100, "price {price}, budget {budget}, delays {delays:?}");
        }
    }
}

#[test]
fn large_holds_and_callers_who_retry_use_a_budget_up_to_less_than_one_hold() {
    for (hold, cost) in [(15, 10), (40, 10), (200, 10)] {
        let mut world = World::new(1_000, &[1, 30, 90]);
        for number in 0..300 {
            world.call(number % 3, Call { hold, cost, time: 300, tries: 200 });
        }
        world.run(60_000);
        let rest = 1_000 - world.charged;
        assert!(rest < hold, "hold {hold}, cost {cost}: {rest} left");
    }
}

#[test]
fn a_steady_load_on_a_rich_budget_waits_only_at_its_beginning() {
    let mut world = World::new(100_000_000, &[1, 30, 90]);
    for tick in 0..3_000 {
        world.call(tick % 3, Call { hold: 50, cost: 10, time: 500, tries: 1 });
        world.run(10);
        if tick == 100 {
            world.waited = 0;
        }
    }
    assert_eq!((world.refused, world.waited), (0, 0));
}

#[test]
fn demand_that_moves_to_another_edge_finds_the_credit_there() {
    let mut world = World::new(2_000, &[1, 90]);
    for tick in 0..200 {
        world.call(0, Call { hold: 4, cost: 1, time: 100, tries: 1 });
        world.run(10);
        assert_eq!(world.refused, 0, "call {tick}");
    }
    for _tick in 0..400 {
        world.call(1, Call { hold: 4, cost: 4, time: 100, tries: 1 });
        world.run(10);
    }
    world.run(2_500);
    assert!(world.charged >= 1_790, "{} charged, {} refused", world.charged, world.refused);
    let row = world.ledger.check().remove(0);
    let standing = 2 * (2_000 - world.charged) / 20;
    assert!(row.outstanding.0 <= standing, "idle credit came back but for standing credit: {row:?}");
}

#[derive(Clone, Copy, Debug)]
struct Call {
    hold: u64,
    cost: u64,
    time: u64,
    tries: u32,
}

#[derive(Debug)]
enum Event {
    Report(usize, CreditReport),
    Commit(Vec<(usize, CreditReport)>),
    Grants(usize, CreditGrants),
    Synced(usize, Vec<JournalRecord>),
    Settle(usize, WalletHold, Call),
    Late(usize, WaitId),
    Again(usize, Call),
}

#[derive(Debug)]
struct Edge {
    wallet: Wallet,
    delay: u64,
    syncing: bool,
    /// Durable records.
    journal: Vec<JournalRecord>,
    /// Lost together with its disk; it sends and receives nothing more.
    lost: bool,
    /// Has no session: messages are lost in both directions.
    cut: bool,
    reported: u64,
    waits: BTreeMap<WaitId, Call>,
}

impl Edge {
    fn held(&self) -> u64 {
        self.wallet.status(BUDGET).unwrap().held.0
    }

    fn unspent(&self) -> u64 {
        self.wallet.status(BUDGET).unwrap().free.0 + self.held()
    }
}

#[derive(Debug)]
struct World {
    budget: Budget,
    ledger: Ledger,
    edges: Vec<Edge>,
    /// The time that a call queues behind others.
    queue: Duration,
    ms: u64,
    events: BTreeMap<(u64, u64), Event>,
    number: u64,
    served: u64,
    charged: u64,
    refused: u64,
    reasons: Vec<HoldRejectReason>,
    waited: u64,
    /// Calls whose hold was available on the fast path.
    fast: u64,
    /// Rejections while a twentieth of the budget was not charged, held or lost with an edge.
    falsely_refused: u64,
    /// The amount settled, held or granted when the first call was rejected.
    first_refusal: Option<u64>,
    last_admitted: u64,
}

impl World {
    fn new(limit: u64, delays: &[u64]) -> Self {
        let name: Name = "all".parse().unwrap();
        let budget = Budget {
            id: BUDGET,
            name: name.clone(),
            scope: BudgetScope::Key("key".parse().unwrap()),
            unit: Unit::Requests,
            window: Window::Total,
            zone: BudgetTimeZone::default(),
            limit: Amount(limit),
            mode: BudgetMode::Strict,
            thresholds: Vec::new(),
            horizon_ms: 60_000,
            credit: Default::default(),
            user_limits: Default::default(),
        };
        let mut ledger = Ledger::default();
        ledger.set_budget(&budget);
        let budgets = [(name, budget.clone())].into();
        let edge = |(at, delay): (usize, &u64)| {
            ledger.register(&edge_name(at), 1, None, None);
            let mut wallet = Wallet::new(RecoveredJournal::default());
            wallet.install(&budgets);
            wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: Incarnation(1) });
            Edge {
                wallet,
                delay: *delay,
                syncing: false,
                journal: Vec::new(),
                lost: false,
                cut: false,
                reported: 0,
                waits: BTreeMap::new(),
            }
        };
        let edges = delays.iter().enumerate().map(edge).collect();
        Self {
            ledger,
            edges,
            queue: Duration::from_secs(20),
            ms: 1,
            events: BTreeMap::new(),
            number: 0,
            served: 0,
            charged: 0,
            refused: 0,
            reasons: Vec::new(),
            waited: 0,
            fast: 0,
            falsely_refused: 0,
            first_refusal: None,
            last_admitted: 0,
            budget,
        }
    }

    fn reconfigure(&mut self, change: impl FnOnce(&mut Budget)) {
        change(&mut self.budget);
        self.ledger.set_budget(&self.budget);
        for edge in &mut self.edges {
            edge.wallet.update_budgets([&self.budget], []);
        }
    }

    fn cut(&mut self, at: usize) {
        self.edges[at].cut = true;
        self.edges[at].wallet.detached();
    }

    fn attach(&mut self, at: usize) {
        self.edges[at].cut = false;
        let incarnation = self.edges[at].wallet.current().unwrap();
        self.edges[at].wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation });
    }

    /// Milliseconds until the condition holds; at most ten seconds.
    fn time_until(&mut self, condition: impl Fn(&Self) -> bool) -> u64 {
        let began = self.ms;
        while !condition(self) && self.ms < began + 10_000 {
            self.run(1);
        }
        self.ms - began
    }

    fn now(&self) -> Mono {
        Mono::ZERO + STEP * u32::try_from(self.ms).unwrap()
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.number += 1;
        self.events.insert((self.ms + ms, self.number), event);
    }

    fn call(&mut self, at: usize, call: Call) {
        let now = self.now();
        let open = self.edges[at].wallet.budgets.get(&BUDGET).and_then(|line| line.open());
        self.fast +=
            u64::from(open.is_some_and(|(_window, account)| account.allowance.left().0 >= call.hold));
        match self.edges[at].wallet.request_hold(&[(BUDGET, Amount(call.hold))], now) {
            HoldDecision::Granted(held) => self.admit(at, held, call),
            HoldDecision::Wait { id, until } => {
                self.waited += 1;
                self.edges[at].waits.insert(id, call);
                let patience = u64::try_from(until.since(now).as_millis()).unwrap();
                self.after(patience, Event::Late(at, id));
            }
            HoldDecision::Rejected(refused) => self.again(at, call, refused.reason),
        }
        self.pump(at);
    }

    fn admit(&mut self, at: usize, held: WalletHold, call: Call) {
        self.last_admitted = self.ms;
        self.after(call.time, Event::Settle(at, held, call));
    }

    fn again(&mut self, at: usize, call: Call, why: HoldRejectReason) {
        self.refused += 1;
        self.reasons.push(why);
        let taken: u64 =
            self.edges.iter().map(|edge| if edge.lost { edge.unspent() } else { edge.held() }).sum();
        self.falsely_refused += u64::from((self.charged + taken) * 20 <= self.budget.limit.0 * 19);
        self.first_refusal.get_or_insert_with(|| {
            let out: u128 = self.ledger.check().iter().map(|row| row.granted - row.returned).sum();
            u64::try_from(out).unwrap()
        });
        if call.tries > 1 {
            self.after(250, Event::Again(at, Call { tries: call.tries - 1, ..call }));
        }
    }

    fn run(&mut self, ms: u64) {
        for _step in 0..ms {
            self.ms += 1;
            while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= self.ms) {
                let event = entry.remove();
                self.happen(event);
            }
            for at in 0..self.edges.len() {
                if self.edges[at].lost {
                    continue;
                }
                if self.ms.is_multiple_of(u64::try_from(TICK.as_millis()).unwrap()) {
                    let now = self.now();
                    self.edges[at].wallet.set_wall(now, WallMs::from_millis(self.ms));
                    self.edges[at].wallet.tick(now);
                    self.report(at);
                }
                self.pump(at);
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Grants(at, _)
            | Event::Synced(at, _)
            | Event::Settle(at, ..)
            | Event::Late(at, _)
            | Event::Again(at, _)
                if self.edges[at].lost => {}
            Event::Grants(at, _) | Event::Report(at, _) if self.edges[at].cut => {}
            Event::Report(at, report) => self.after(COMMIT_MS, Event::Commit(vec![(at, report)])),
            Event::Commit(reports) => {
                let named: Vec<_> = reports.into_iter().map(|(at, report)| (edge_name(at), report)).collect();
                for (edge, grants) in
                    self.ledger.report((WallMs::from_millis(self.ms), LogMs(self.ms)), &named)
                {
                    let to = (0..self.edges.len()).find(|at| edge_name(*at) == edge).unwrap();
                    self.after(self.edges[to].delay, Event::Grants(to, grants));
                }
            }
            Event::Grants(at, grants) => {
                let now = self.now();
                self.edges[at].wallet.apply_grants(&grants, now);
                self.pump(at);
            }
            Event::Synced(at, records) => {
                self.edges[at].syncing = false;
                for record in &records {
                    self.edges[at].wallet.written(record);
                }
                self.edges[at].journal.extend(records);
                self.pump(at);
            }
            Event::Settle(at, held, call) => {
                drop(self.edges[at].wallet.settle(held, &[(BUDGET, Amount(call.cost))]));
                self.served += 1;
                self.charged += call.cost;
                self.pump(at);
            }
            Event::Late(at, id) => {
                let now = self.now();
                if let Some(next) = self.edges[at].wallet.review(id, self.queue, now) {
                    self.after(u64::try_from(next.since(now).as_millis()).unwrap(), Event::Late(at, id));
                }
                self.pump(at);
            }
            Event::Again(at, call) => self.call(at, call),
        }
    }

    /// Collects the wallet's decisions, writes its records, and reports if that is urgent.
    fn pump(&mut self, at: usize) {
        for (id, answer) in self.edges[at].wallet.take_decided() {
            let Some(call) = self.edges[at].waits.remove(&id) else { continue };
            match answer {
                Ok(held) => self.admit(at, held, call),
                Err(refused) => self.again(at, call, refused.reason),
            }
        }
        if !self.edges[at].syncing && self.edges[at].wallet.has_records() {
            self.edges[at].syncing = true;
            let records = self.edges[at].wallet.take_records();
            self.after(SYNC_MS, Event::Synced(at, records));
        }
        if self.edges[at].wallet.is_urgent() && self.ms >= self.edges[at].reported + GATHER_MS {
            self.report(at);
        }
    }

    fn report(&mut self, at: usize) {
        self.edges[at].reported = self.ms;
        let now = self.now();
        if !self.edges[at].cut
            && let Some(report) = self.edges[at].wallet.report(now)
        {
            self.after(self.edges[at].delay, Event::Report(at, report));
        }
    }
}

fn edge_name(at: usize) -> Name {
    format!("edge-{at}").parse().unwrap()
}
