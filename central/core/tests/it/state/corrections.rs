//! The statement, which is receipts and corrections, against the ledger.

use base::{
    Amount, BudgetId, Incarnation, NanoUsd, NodeId, Price, Rates, RequestId, Role, Tokens, Unit, Usage,
    WindowId,
};
use central_core::CommandRejection;
use central_core::corrections::{Repricer, Repricing, RepricingTerms};
use central_core::ledger::{Decision, DecisionError, DecisionKind};
use central_core::recovery::{RecoveryCommand, RecoveryStep};
use wire::control::NodeAddr;
use wire::ledger::{Charge, CreditReport, CreditReportRow, FinalReport, Receipt, ReceiptBatch, ReceiptKind};
use wire::recovery::LeaseRecord;

use super::*;

/// The budgets of the tenant and of its only key.
const BUDGETS: [BudgetId; 2] = [BudgetId(1), BudgetId(2)];
const FIRST: Incarnation = Incarnation(1);
const LEASED: u64 = 1_000_000;

#[derive(Clone, Debug)]
enum Step {
    /// A call with this many tokens, which ended this many seconds ago.
    Call(u64, u64),
    /// The same amount in both budgets.
    Correct(i64),
    /// A price in nano-dollars per token, for the calls that ended in a range of seconds.
    Reprice(u64, u64, u64),
    Backup,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        5 => (1u64..50, 0u64..10).prop_map(|(tokens, age)| Step::Call(tokens, age)),
        2 => (-40i64..40).prop_map(Step::Correct),
        2 => (1u64..20, 0u64..30, 1u64..60).prop_map(|(rate, since, length)| Step::Reprice(rate, since, since + length)),
        1 => Just(Step::Backup),
    ]
}

proptest! {
    #[test]
    fn the_statement_equals_the_ledger_after_corrections_repricing_and_a_restore(
        steps in proptest::collection::vec(step(), 1..30),
        edge_survives: bool,
        directory_survives: bool,
        rate in 1u64..20,
    ) {
        let mut books = Books::new();
        let mut backup = books.clone();
        for step in steps {
            match step {
                Step::Call(tokens, age) => books.call(tokens, age),
                Step::Correct(amount) => books.correct(amount),
                Step::Reprice(rate, since, until) => drop(books.reprice(books.repricing(rate, since, until))),
                Step::Backup => backup = books.clone(),
            }
            prop_assert_eq!(books.spent(), [books.statement(); 2]);
        }
        let lost = books.receipted() - backup.receipted();
        let expected = backup.statement() + if edge_survives || directory_survives { lost.cast_signed() } else { 0 };
        backup.restore(directory_survives.then_some(&books), edge_survives.then_some(&books));
        prop_assert_eq!((backup.spent(), backup.statement()), ([expected; 2], expected));

        // Whatever was repriced before, each retained receipt ends up at the last price.
        backup.reprice(backup.repricing(rate, 0, 1_000));
        let tokens: u64 = backup.receipts.iter().map(|(_place, one)| one.usage.input.0).sum();
        let of_receipts = backup.receipted().cast_signed() + backup.corrected(|model| model);
        prop_assert_eq!(of_receipts, (tokens * rate).cast_signed());
        prop_assert_eq!(backup.spent(), [backup.statement(); 2]);
    }
}

#[test]
fn a_repricing_that_missed_another_is_refused_and_a_repeated_decision_counts_once() {
    let mut books = Books::new();
    books.call(10, 0);
    let [first, second] = [7, 8].map(|rate| books.repricing(rate, 0, 1_000));
    let kind = DecisionKind::Reprice(Box::new(first));
    for _attempt in 0..2 {
        assert!(matches!(books.decide("same", "discount", kind.clone()), CommandReply::Decided(_)));
    }
    let refusal = CommandRejection::InvalidDecision(DecisionError::OutdatedRepricing);
    assert_eq!(books.reprice(second), CommandReply::Refused(refusal));
    assert_eq!(books.corrected(|model| model), -30);
}

#[test]
fn an_edges_report_does_not_cancel_the_spending_of_an_incarnation_that_closed_after_the_backup() {
    let mut backup = Books::new();
    let mut replaced = backup.clone();
    replaced.call(10, 0);
    let report = FinalReport {
        incarnation: FIRST,
        receipts: 1,
        rows: BUDGETS.map(|budget| (budget, WindowId(0), Amount(100))).into(),
    };
    replaced.apply(Command::FinalReport { edge: edge(), report });
    // The same lease stands in for that of another edge, which spent while central was down.
    let mut edge = backup.clone();
    edge.call(5, 0);
    let expected = backup.statement() + 150;
    backup.restore(Some(&replaced), Some(&edge));
    assert_eq!((backup.spent(), backup.statement()), ([expected; 2], expected));
    assert!(BUDGETS.iter().all(|budget| backup.state.ledger().current_row(*budget).unwrap().balanced));
}

#[test]
fn corrections_with_one_reason_add_up_where_their_budgets_exclude_each_other() {
    let mut books = Books::new();
    let acme = || "acme".parse::<base::TenantName>().unwrap();
    let department = |name: &str| BudgetScope::Tenants(Some(("dept".to_owned(), name.to_owned())));
    let scopes = [
        (BudgetScope::Scenario(acme(), "a".parse().unwrap()), 1),
        (BudgetScope::Scenario(acme(), "b".parse().unwrap()), 2),
        (department("x"), 4),
        (department("y"), 8),
        (BudgetScope::Tenants(None), 31),
    ];
    let before: i64 = books.state.corrections().rows().map(|row| row.amount).sum();
    for (number, (scope, amount)) in scopes.into_iter().enumerate() {
        let CatalogObject::Budget(base) = budget(Unit::NanoUsd, 100) else { panic!() };
        let name: Name = format!("other{number}").parse().unwrap();
        let object = CatalogObject::Budget(Budget { name: name.clone(), scope, ..base });
        assert!(matches!(
            books.apply(change(books.state.epoch(), vec![Change::Put(object)])),
            CommandReply::Changed(_)
        ));
        let kind =
            DecisionKind::Correct { budget: name, window: None, amount: Amount(amount), credit: false };
        books.decide(&format!("other {number}"), "migration", kind);
    }
    let amounts: Vec<i64> = books.state.corrections().rows().map(|row| row.amount).collect();
    assert_eq!(amounts, [before, 1, 2, 4, 8, 16]);
}

/// Central's state and its usage store.
#[derive(Clone)]
struct Books {
    state: ReplicatedState,
    revision: u64,
    /// Each with its position in the log.
    receipts: Vec<(u64, Receipt)>,
}

impl Books {
    /// An edge has credit of both budgets, which an operator has charged enough for any credit.
    fn new() -> Self {
        let mut log = Log::new();
        log.apply(Command::RaiseLevel { to: wire::LEVEL });
        log.change(base_objects());
        let scopes = [BudgetScope::Tenant("acme".parse().unwrap()), BudgetScope::Key("k".parse().unwrap())];
        for (id, scope) in BUDGETS.into_iter().zip(scopes) {
            let CatalogObject::Budget(base) = budget(Unit::NanoUsd, 1_000 * LEASED) else { panic!() };
            let name = format!("b{}", id.0).parse().unwrap();
            log.change(vec![Change::Put(CatalogObject::Budget(Budget { name, scope, ..base }))]);
        }
        let Command::Register(mut joining) = registration(1) else { panic!() };
        joining.hello.level = wire::LEVEL;
        assert_eq!(log.apply(Command::Register(joining)).reply, CommandReply::Registered(FIRST));
        let row = |budget| CreditReportRow {
            budget,
            window: WindowId(0),
            spent: Amount::ZERO,
            returned: Amount::ZERO,
            demand: Amount(LEASED),
            shortfall: Amount(LEASED),
            sequence: 1,
            evicted: false,
        };
        let report = CreditReport { era: log.state.era(), incarnation: FIRST, rows: BUDGETS.map(row).into() };
        log.apply(Command::Reports(vec![(edge(), report)]));
        let mut books = Self { state: log.state, revision: log.revision, receipts: Vec::new() };
        books.correct(5_000);
        books
    }

    fn apply(&mut self, command: Command) -> CommandReply {
        let mut log = Log { state: std::mem::take(&mut self.state), revision: self.revision };
        let reply = log.apply(command).reply;
        (self.state, self.revision) = (log.state, log.revision);
        reply
    }

    fn decide(&mut self, id: &str, reason: &str, kind: DecisionKind) -> CommandReply {
        self.apply(Command::Decide(Decision { id: id.into(), by: "ops".into(), reason: reason.into(), kind }))
    }

    fn call(&mut self, tokens: u64, age: u64) {
        let at = WallMs::from_millis(self.revision.saturating_sub(age) * 1_000);
        let charge = |budget| Charge {
            budget,
            window: WindowId(0),
            amount: Amount(10 * tokens),
            overrun: Amount::ZERO,
        };
        let receipt = Receipt {
            tenant: "acme".parse().unwrap(),
            model: "m".parse().ok(),
            usage: Usage::of_text(Tokens(tokens), Tokens(0)),
            cost: NanoUsd(10 * tokens),
            charges: BUDGETS.map(charge).into(),
            ..Receipt::blank(ReceiptKind::Call, RequestId(1), at, "eu".parse().unwrap())
        };
        let first = self.receipts.len() as u64;
        let batch = ReceiptBatch { incarnation: FIRST, first, receipts: vec![receipt.clone()] };
        self.apply(Command::Receipts { edge: edge(), batch });
        self.receipts.push((self.revision, receipt));
    }

    fn correct(&mut self, change: i64) {
        let reason = format!("bill {}", self.revision % 3);
        for budget in ["b1", "b2"] {
            let amount = Amount(change.unsigned_abs());
            let kind = DecisionKind::Correct {
                budget: budget.parse().unwrap(),
                window: None,
                amount,
                credit: change < 0,
            };
            assert!(matches!(
                self.decide(&self.revision.to_string(), &reason, kind),
                CommandReply::Decided(_)
            ));
        }
    }

    fn repricing(&self, rate: u64, since: u64, until: u64) -> Repricing {
        let terms = RepricingTerms {
            number: self.state.corrections().repricings(),
            models: ["m".to_owned()].into(),
            since: WallMs::from_millis(since * 1_000),
            until: WallMs::from_millis(until * 1_000),
            upto: self.revision,
            price: Price::flat(Rates { input: NanoUsd(rate * 1_000_000), ..Rates::default() }),
        };
        let mut repricer =
            Repricer::new(self.state.clone(), "m".parse().unwrap(), terms, BudgetTimeZone::default());
        self.receipts.iter().for_each(|(place, receipt)| repricer.add(*place, receipt));
        repricer.finish()
    }

    fn reprice(&mut self, repricing: Repricing) -> CommandReply {
        self.decide(&self.revision.to_string(), "a wrong price", DecisionKind::Reprice(Box::new(repricing)))
    }

    /// Replaces the data of `replaced`. The edge reports what it did until `latest`, twice as after a broken session, or is declared lost.
    fn restore(&mut self, replaced: Option<&Self>, latest: Option<&Self>) {
        self.revision += 1;
        let mesh = "127.0.0.1:1".parse().unwrap();
        let node =
            NodeAddr { name: "c".parse().unwrap(), role: Role::Central, region: "eu".parse().unwrap(), mesh };
        let at = WallMs::from_millis(self.revision * 1_000);
        self.state.restore(Revision(self.revision), at, (NodeId(1), node), String::new(), false);
        if let Some(replaced) = replaced {
            self.state.adopt_spending(at, &replaced.state);
        }
        let Some(latest) = latest else {
            self.decide("lost", "gone", DecisionKind::Reserve((edge(), None)));
            return assert!(self.state.ledger().edges_silent_at(at).is_empty());
        };
        assert_eq!(self.state.ledger().edges_silent_at(at), [edge()].into());
        let spent = Amount(latest.receipted());
        let lease = |budget| LeaseRecord {
            incarnation: FIRST,
            budget,
            window: WindowId(0),
            leased: Amount(LEASED),
            spent,
            receipted: spent,
            mesh_spent: Amount::ZERO,
        };
        let open = vec![(FIRST, latest.receipts.len() as u64)];
        let leases = RecoveryStep::Leases(BUDGETS.map(lease).into());
        let incarnations = RecoveryStep::Incarnations { last: Some(FIRST), open, peers: Vec::new() };
        for step in [incarnations, leases.clone(), leases, RecoveryStep::Reported] {
            self.apply(Command::Recover(RecoveryCommand { edge: edge(), era: self.state.era(), step }));
        }
    }

    fn receipted(&self) -> u64 {
        self.receipts.iter().map(|(_place, receipt)| receipt.cost.0).sum()
    }

    /// The sum of the tenant's corrections that `is_chosen` accepts, given whether they name a model.
    fn corrected(&self, is_chosen: fn(bool) -> bool) -> i64 {
        let rows = self.state.corrections().rows().filter(|row| row.like.tenant.as_str() == "acme");
        rows.filter(|row| is_chosen(row.like.model.is_some())).map(|row| row.amount).sum()
    }

    fn statement(&self) -> i64 {
        self.receipted().cast_signed() + self.corrected(|_any| true)
    }

    fn spent(&self) -> [i64; 2] {
        BUDGETS.map(|budget| self.state.ledger().current_row(budget).unwrap().spent.0.cast_signed())
    }
}

fn edge() -> Name {
    "e1".parse().unwrap()
}
