//! The name, credit and records of an edge that has expired.

use base::{Amount, BudgetId, Era, Incarnation, RequestId, Role, Unit, WindowId};
use central_core::identities::{IdentityCommand, IdentityRejection};
use central_core::recovery::{RecoveryCommand, RecoveryStep};
use wire::ledger::{Charge, CreditReport, CreditReportRow, FinalReport, Receipt, ReceiptBatch, ReceiptKind};

use super::*;

const FIRST: Incarnation = Incarnation(1);
const DAY_S: u64 = 86_400;

#[test]
fn an_expired_edge_is_unlisted_and_its_credit_is_reserved_until_it_returns() {
    let mut log = funded();
    expire(&mut log);
    assert_eq!((log.state.nodes().len(), balance(&log)), (1, [0, 100, 900]));
    assert_eq!(log.apply(registration(1)).reply, CommandReply::Registered(FIRST));
    charge(&mut log, 30);
    assert_eq!((log.state.nodes().len(), balance(&log)), (2, [30, 0, 900]));
    assert_eq!(log.join(1, "e1", 1), Err(IdentityRejection::NameTaken(edge())));
}

#[test]
fn an_expiry_that_a_registration_overtook_changes_nothing() {
    let mut log = funded();
    let late = expiry(&log);
    log.apply(registration(1));
    log.identity(late).unwrap();
    assert_eq!((log.state.nodes().len(), balance(&log)), (2, [0, 0, 900]));
}

#[test]
fn a_replacement_takes_the_name_but_not_the_credit_and_can_deregister() {
    let mut log = funded();
    assert_eq!(log.join(1, "e1", 1), Err(IdentityRejection::NameTaken(edge())));
    expire(&mut log);
    log.join(1, "e1", 1).unwrap();
    assert!(log.refuses(Role::Edge, "e1", WallMs::default()));
    assert_eq!(log.join(1, "e1", 2), Err(IdentityRejection::NameTaken(edge())));
    assert_eq!(log.apply(registration(2)).reply, CommandReply::Registered(Incarnation(2)));
    let report = FinalReport { incarnation: Incarnation(2), rows: Vec::new(), receipts: 0 };
    log.apply(Command::FinalReport { edge: edge(), report });
    log.identity(IdentityCommand::Deregister { edge: edge(), boot: 2 }).unwrap();
    assert_eq!(balance(&log), [0, 100, 900]);
}

#[test]
fn the_name_of_an_edge_that_never_registered_becomes_free_and_that_of_a_running_one_does_not() {
    let mut log = funded();
    expire(&mut log);
    log.join(1, "e1", 1).unwrap();
    wait(&mut log, 300);
    log.join(1, "e1", 2).unwrap();
    log.apply(registration(2));
    wait(&mut log, 600);
    assert_eq!(log.join(1, "e1", 3), Err(IdentityRejection::NameTaken(edge())));
}

#[test]
fn the_records_of_an_expired_edge_are_dropped_while_its_credit_stays_reserved() {
    let mut log = funded();
    expire(&mut log);
    wait(&mut log, 60);
    wait(&mut log, 8 * DAY_S);
    assert_eq!((log.state.registry().edges.len(), log.state.ledger().leases().count()), (0, 0));
    assert_eq!(balance(&log), [0, 100, 900]);
    charge(&mut log, 30);
    charge(&mut log, 30);
    assert_eq!(balance(&log), [30, 70, 900], "a late receipt counts once");
    wait(&mut log, 90 * DAY_S);
    wait(&mut log, 60);
    assert_eq!((log.state.ledger().known_edges(), balance(&log)), (0, [30, 70, 900]));
    assert_eq!(log.apply(registration(2)).reply, CommandReply::Registered(Incarnation(2)));
}

#[test]
fn a_region_without_an_edge_is_absent_for_as_long_as_its_objects_last() {
    let mut log = funded();
    log.apply(Command::RaiseLevel { to: 5 });
    assert!(log.state.edge_directory().absent.is_empty());
    log.apply(Command::Leave { edge: edge(), boot: 1 });
    expire(&mut log);
    for (days, regions) in [(29, 1), (2, 0)] {
        wait(&mut log, days * DAY_S);
        assert_eq!(log.state.edge_directory().absent.len(), regions);
    }
}

#[test]
fn credit_that_an_edge_no_longer_knows_after_a_restore_is_not_spending() {
    let mut log = funded();
    let forgotten = RecoveryStep::Incarnations { last: None, open: Vec::new(), peers: Vec::new() };
    for step in [RecoveryStep::RaiseEra(Era(0)), forgotten] {
        let era = log.state.era();
        log.apply(Command::Recover(RecoveryCommand { edge: edge(), era, step }));
    }
    assert_eq!(balance(&log), [0, 100, 900]);
}

/// A mesh at level 3 whose edge holds 100 of a budget of 1,000.
fn funded() -> Log {
    let mut log = Log::issuing();
    log.change(base_objects());
    log.change(vec![Change::Put(budget(Unit::Requests, 1_000))]);
    let row = CreditReportRow {
        budget: BudgetId(1),
        window: WindowId(0),
        spent: Amount::ZERO,
        returned: Amount::ZERO,
        demand: Amount(100),
        shortfall: Amount::ZERO,
        sequence: 1,
        evicted: false,
    };
    log.apply(Command::Reports(vec![(
        edge(),
        CreditReport { era: Era(0), incarnation: FIRST, rows: vec![row] },
    )]));
    log.apply(Command::RaiseLevel { to: 3 });
    log
}

fn expiry(log: &Log) -> IdentityCommand {
    IdentityCommand::Expire((edge(), log.state.registry().edges[&edge()].registered))
}

fn expire(log: &mut Log) {
    let command = expiry(log);
    log.identity(command).unwrap();
}

fn wait(log: &mut Log, seconds: u64) {
    log.revision += seconds;
    log.apply(Command::Reports(Vec::new()));
}

/// Sends the first receipt of the first incarnation.
fn charge(log: &mut Log, amount: u64) {
    let charge =
        Charge { budget: BudgetId(1), window: WindowId(0), amount: Amount(amount), overrun: Amount::ZERO };
    let blank = Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::default(), "eu".parse().unwrap());
    let receipts = vec![Receipt { charges: vec![charge], ..blank }];
    log.apply(Command::Receipts {
        edge: edge(),
        batch: ReceiptBatch { incarnation: FIRST, first: 0, receipts },
    });
}

/// The amounts that are spent, reserved and grantable.
fn balance(log: &Log) -> [u64; 3] {
    let row = log.state.ledger().current_row(BudgetId(1)).unwrap();
    assert!(row.balanced && row.spent.0 + row.unspent.0 == 1_000, "{row:?}");
    [row.spent.0, row.orphaned.0, row.left.0]
}

fn edge() -> Name {
    "e1".parse().unwrap()
}
