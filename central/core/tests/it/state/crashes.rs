//! Crash charges: their cost, and their refund.

use base::{Amount, BudgetId, Era, Incarnation, NanoUsd, RequestId, Unit, WindowId};
use central_core::ledger::{Decision, DecisionKind, IncarnationId};
use wire::ledger::{Charge, CreditReport, CreditReportRow, FinalReport, Receipt, ReceiptBatch, ReceiptKind};

use super::*;

const INCARNATION: Incarnation = Incarnation(1);
/// The dollar budgets of the tenant, its app and its key, and the key's request budget.
const BUDGETS: [BudgetId; 4] = [BudgetId(1), BudgetId(2), BudgetId(3), BudgetId(4)];

#[test]
fn overlapping_ceilings_cost_the_largest_of_them_and_are_refunded_once() {
    let mut log = funded(2);
    let receipts = power_loss(&mut log, [500, 200, 300, 7]);
    assert_eq!(receipts.iter().map(|receipt| receipt.cost.0).collect::<Vec<_>>(), [200, 0, 300, 0]);
    assert_eq!(log.state.usage().totals().map(|(_key, total)| total.cost.0).sum::<u64>(), 500);
    assert_eq!(crashes(&log), [(4, NanoUsd(500), false)]);

    assert_eq!(refund(&mut log, "first"), [500, 200, 300, 7]);
    assert_eq!(refund(&mut log, "first"), [500, 200, 300, 7], "a retry returns the same decision");
    assert_eq!(refund(&mut log, "second"), [0; 0]);
    assert_eq!(crashes(&log), [(4, NanoUsd(500), true)]);
    let rows = log.state.ledger().check();
    assert!(rows.iter().all(|row| row.balanced && row.left == Amount(1_000_000)), "{rows:?}");
}

#[test]
fn an_edges_crash_receipts_are_booked_as_crash_charges_and_refunded_without_its_calls() {
    let mut log = funded(2);
    let receipt = |kind, cost| {
        let charge =
            |budget| Charge { budget, window: WindowId(0), amount: Amount(cost), overrun: Amount(0) };
        let blank = Receipt::blank(kind, RequestId(1), WallMs::default(), "eu".parse().unwrap());
        Receipt { cost: NanoUsd(cost), charges: vec![charge(BUDGETS[0]), charge(BUDGETS[2])], ..blank }
    };
    let receipts =
        vec![receipt(ReceiptKind::Call, 90), receipt(ReceiptKind::Crash, 30), receipt(ReceiptKind::Crash, 5)];
    log.apply(Command::Receipts {
        edge: edge(),
        batch: ReceiptBatch { incarnation: INCARNATION, first: 0, receipts },
    });
    log.apply(Command::FinalReport {
        edge: edge(),
        report: FinalReport { incarnation: INCARNATION, rows: Vec::new(), receipts: 3 },
    });

    let rows = log.state.ledger().check();
    assert!(rows.iter().all(|row| row.balanced), "{rows:?}");
    let booked: Vec<_> =
        rows.iter().map(|row| (row.receipts.0, row.crash.0)).filter(|row| *row != (0, 0)).collect();
    assert_eq!(booked, [(90, 35), (90, 35)]);
    assert_eq!(crashes(&log), [(2, NanoUsd(35), false)]);
    assert_eq!(refund(&mut log, "first"), [35, 35]);
}

#[test]
fn at_level_1_a_crash_leaves_the_state_that_the_first_release_computes() {
    let mut log = funded(1);
    let receipts = power_loss(&mut log, [500, 200, 300, 7]);
    assert!(receipts.len() == 4 && receipts.iter().all(|receipt| receipt.cost == NanoUsd(0)));
    assert_eq!((crashes(&log).len(), log.state.usage().totals().count()), (0, 0));
}

/// A mesh at `level` whose edge holds credit of all four budgets.
fn funded(level: u16) -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: level });
    log.change(base_objects());
    let acme = "acme".parse::<base::TenantName>().unwrap();
    let key = BudgetScope::Key("k".parse().unwrap());
    let scopes = [
        BudgetScope::Tenant(acme.clone()),
        BudgetScope::App(acme, "chat".parse().unwrap()),
        key.clone(),
        key,
    ];
    for (id, scope) in BUDGETS.into_iter().zip(scopes) {
        let unit = if id == BUDGETS[3] { Unit::Requests } else { Unit::NanoUsd };
        let mut object = budget(unit, 1_000_000);
        if let CatalogObject::Budget(budget) = &mut object {
            (budget.name, budget.scope) = (format!("b{}", id.0).parse().unwrap(), scope);
        }
        log.change(vec![Change::Put(object)]);
    }
    log.apply(registration(1));
    let zero = Amount::ZERO;
    let demand = Amount(1_000);
    let row = |budget| CreditReportRow {
        budget,
        window: WindowId(0),
        spent: zero,
        returned: zero,
        demand,
        shortfall: demand,
        sequence: 1,
        evicted: false,
    };
    let report = CreditReport { era: Era(0), incarnation: INCARNATION, rows: BUDGETS.map(row).into() };
    log.apply(Command::Reports(vec![(edge(), report)]));
    log
}

/// Closes the edge's incarnation at these ceilings, and returns central's crash receipts.
fn power_loss(log: &mut Log, ceilings: [u64; 4]) -> Vec<Receipt> {
    let rows =
        BUDGETS.into_iter().zip(ceilings).map(|(budget, ceiling)| (budget, WindowId(0), Amount(ceiling)));
    let report = FinalReport { incarnation: INCARNATION, rows: rows.collect(), receipts: 0 };
    let effects = log.apply(Command::FinalReport { edge: edge(), report }).effects;
    let receipts =
        |effect| if let StateEffect::Receipts(receipts) = effect { receipts.to_vec() } else { Vec::new() };
    effects.into_iter().flat_map(receipts).map(|(_edge, receipt)| receipt).collect()
}

fn refund(log: &mut Log, id: &str) -> Vec<u64> {
    let kind = DecisionKind::RefundCrash(IncarnationId { edge: edge(), incarnation: INCARNATION });
    let decision = Decision { id: id.into(), by: "ops".into(), reason: "our fault".into(), kind };
    let reply = log.apply(Command::Decide(decision)).reply;
    let decided = if let CommandReply::Decided(decided) = reply { Some(decided) } else { None };
    decided.unwrap().rows.iter().map(|row| row.amount.0).collect()
}

fn crashes(log: &Log) -> Vec<(u64, NanoUsd, bool)> {
    log.state.ledger().crashes().map(|crash| (crash.receipts, crash.cost, crash.refunded.is_some())).collect()
}

fn edge() -> Name {
    "e1".parse().unwrap()
}
