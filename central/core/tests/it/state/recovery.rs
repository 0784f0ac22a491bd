//! Eras: fenced leases, adopted counters, recovered revocations, and the detection of lost entries.

use base::{Amount, BudgetId, Era, Incarnation, NodeId, RequestId, Role, Unit, WindowId};
use central_core::access::{AdminToken, AdminTokenCommand, Principal, TokenIdentity};
use central_core::ledger::{Decision, DecisionKind, LedgerRow};
use central_core::recovery::{EdgeKeys, LostState, RecoveryCommand, RecoveryStep};
use central_core::yaml::RevokedSecrets as _;
use wire::control::NodeAddr;
use wire::identity::Revocation;
use wire::ledger::{Charge, CreditReport, CreditReportRow, FinalReport, Receipt, ReceiptBatch, ReceiptKind};
use wire::recovery::{EdgeProgress, LeaseRecord};

use super::*;

const BUDGET: BudgetId = BudgetId(1);
const FIRST: Incarnation = Incarnation(1);

#[test]
fn strict_credit_waits_for_every_edge_and_no_receipt_counts_twice() {
    let mut log = backed_up();
    restore(&mut log);
    assert!(matches!(register(&mut log, "e1"), CommandReply::Refused(CommandRejection::Unreported(()))));

    // After the backup e1 leased 500 in all and spent 300. Its 29 acknowledged receipts are gone, and one is in its spool.
    report(&mut log, "e1", 29, lease(500, 300, 290, 700));
    assert_eq!(register(&mut log, "e1"), CommandReply::Registered(Incarnation(2)));
    assert_eq!(request(&mut log, "e1", Incarnation(2), 1_000), 0, "e2 may hold any amount");
    assert_eq!(row(&log).spent, Amount(700), "the total that e1 was last told");

    report(&mut log, "e2", 40, lease(450, 400, 400, 0));
    assert_eq!((row(&log).spent, row(&log).corrected), (Amount(700), 0));
    assert_eq!(row(&log).left, Amount(50));

    // The batch repeats receipt 28, as after a lost acknowledgement.
    log.apply(receipts("e1", 28, 2));
    let rows = vec![(BUDGET, WindowId(0), Amount(300))];
    log.apply(Command::FinalReport {
        edge: name("e1"),
        report: FinalReport { incarnation: FIRST, rows, receipts: 30 },
    });
    let row = row(&log);
    assert_eq!(
        (row.receipts, row.crash, row.overrun, row.left),
        (Amount(700), Amount(0), Amount(0), Amount(250))
    );
    assert!(row.balanced);
    assert!((1..=250).contains(&request(&mut log, "e1", Incarnation(2), 1_000)));
}

#[test]
fn a_restore_ends_admin_tokens_and_an_edge_then_revokes_operators_once_within_a_limit() {
    let mut log = backed_up();
    let hash = KeyHash([1; 32]);
    let at = WallMs::from_millis;
    let operator = |text: &str| Principal::Certificate(name(text));
    let identity = TokenIdentity { name: name("ci"), grant: None, creator: operator("ann") };
    let token = AdminToken { identity, created: at(0), expires: at(99_000), revoked: None, last_used: None };
    log.apply(Command::AdminToken(AdminTokenCommand::Create(hash, Box::new(token))));
    assert!(log.state.usable_admin_token(&hash, at(9_000)).is_ok());
    restore(&mut log);
    assert_eq!(log.state.usable_admin_token(&hash, at(9_000)).unwrap_err(), "token ci is revoked");

    let revokes = |log: &mut Log, edge: &str, who: &str| {
        step(log, edge, RecoveryStep::RevokeOperators(vec![name(who)]));
        log.state.is_barred(&operator(who))
    };
    assert!(revokes(&mut log, "e1", "ann"));
    step(&mut log, "e1", RecoveryStep::Reported);
    assert!(!revokes(&mut log, "e1", "bob"), "e1 has reported");
    let mut flooded = log.state.clone();
    flooded.revoke_operators(at(0), &(0..5_000).map(|n| name(&format!("n{n}"))).collect::<Vec<_>>());
    assert_eq!(flooded.identities().revoked.len(), 2_048);
    let era = log.state.era();
    step(&mut log, "e2", RecoveryStep::RaiseEra(era));
    assert!(!revokes(&mut log, "e2", "bob"), "an edge began this era");
}

#[test]
fn only_certificates_from_between_a_backup_and_its_restore_need_a_binding() {
    let mut log = backed_up();
    let at = WallMs::from_millis;
    log.state.record_lost_bindings(at(3_500), at(8_200), vec![name("kept")]);
    log.state.record_lost_bindings(at(20_000), at(21_000), Vec::new());
    let is_refused = |who: &str, issued: u64| log.state.may_have_lost_binding(&name(who), at(issued));
    assert_eq!(
        [2_000, 3_000, 8_000, 9_000, 20_000, 21_000].map(|issued| is_refused("ann", issued)),
        [false, true, true, false, true, false]
    );
    assert!(!is_refused("kept", 5_000));
}

#[test]
fn an_edge_repeats_revocations_of_nodes_but_lifts_none_and_spares_a_later_holder_of_the_name() {
    let mut log = backed_up();
    let at = WallMs::from_millis;
    restore(&mut log);
    let revocation = |role: Role, node: &str, readmitted: Option<u64>| Revocation {
        role,
        node: name(node),
        readmitted: readmitted.map(at),
    };
    let e2 = revocation(Role::Edge, "e2", None);
    let member = revocation(Role::Central, "c", None);
    let records = log.state.audit().size();
    step(&mut log, "e1", RecoveryStep::RevokeNodes(vec![e2.clone(), member], at(8_000)));
    assert_eq!(log.state.identities().directory().revoked, [e2]);
    assert_eq!(log.state.audit().size(), records + 1);
    assert!(log.state.ledger().awaited_edges().contains(&name("e2")), "its credit is unknown");

    let mut state = log.state.clone();
    let mut repeats = |node: &str, readmitted: Option<u64>, as_of: u64| {
        state.repeat_revocations(at(9_000), &[revocation(Role::Edge, node, readmitted)], at(as_of))
    };
    assert!(!repeats("e2", Some(5_000), 8_000), "every certificate of e2 stays revoked");
    assert!(repeats("reused", Some(5_000), 8_000) && !repeats("reused", Some(4_000), 8_000));
    assert!(!repeats("reused", None, 4_500), "this list is from before the name was reused");
    assert!(repeats("reused", None, 6_000));

    let era = log.state.era();
    step(&mut log, "e1", RecoveryStep::RaiseEra(era));
    step(&mut log, "e1", RecoveryStep::RevokeNodes(vec![revocation(Role::Edge, "e3", None)], at(8_000)));
    assert!(log.state.identities().revocation(Role::Edge, &name("e3")).is_none(), "an edge began this era");
}

#[test]
fn an_edge_that_is_declared_lost_is_no_longer_awaited_and_its_peers_are() {
    let mut log = backed_up();
    restore(&mut log);
    let peers = vec![name("e1"), name("e2"), name("new")];
    declare_lost(&mut log, "e2");
    step(&mut log, "e1", RecoveryStep::Incarnations { last: Some(Incarnation(3)), open: Vec::new(), peers });
    step(&mut log, "e1", RecoveryStep::Reported);
    assert_eq!(Vec::from_iter(log.state.ledger().awaited_edges()), [&name("new")]);
    declare_lost(&mut log, "new");
    assert!(log.state.ledger().awaited_edges().is_empty());
    assert_eq!(
        (row(&log).orphaned, row(&log).balanced),
        (Amount(0), true),
        "forgotten leases are written off"
    );
    assert_eq!(register(&mut log, "e1"), CommandReply::Registered(Incarnation(4)));
    assert!(request(&mut log, "e1", Incarnation(4), 100) > 0);
}

#[test]
fn keys_that_lost_changes_revoked_or_removed_are_revoked_and_later_keys_are_not() {
    let mut log = backed_up();
    log.change([1, 2, 3].map(numbered_key).into());
    let confirmed = Some(WallMs::from_millis(1_000 * log.revision));
    // The directory was put back, and a key was added at a log index below the edge's.
    log.change(vec![numbered_key(4)]);
    let stamp = Stamp { era: Era(0), revision: Revision(900) };
    let keys = [(1, false), (2, true), (7, false), (9, true)].map(|(n, revoked)| (KeyHash([n; 32]), revoked));
    let edge = EdgeKeys { stamp, confirmed, keys: keys.into() };
    let lost = |log: &Log, edge: &EdgeKeys| {
        edge.lost_revocations(log.state.history(), log.state.catalog(), &log.state.revoked())
    };
    let of_another_era = EdgeKeys { stamp: Stamp { era: Era(5), ..stamp }, ..edge.clone() };
    assert_eq!(lost(&log, &of_another_era), [2, 9].map(|n| KeyHash([n; 32])));
    let hashes = lost(&log, &edge);
    assert_eq!(hashes, [2, 3, 9].map(|n| KeyHash([n; 32])));

    step(&mut log, "e1", RecoveryStep::Revoke(hashes));
    let revoked = [1, 2, 3, 4, 9].map(|n| log.state.revoked().is_revoked(&KeyHash([n; 32])));
    assert_eq!(revoked, [false, true, true, false, true]);
    assert!(lost(&log, &edge).is_empty());
    assert!(
        matches!(log.change(vec![numbered_key(9)]).reply, CommandReply::Refused(_)),
        "a lost key stays revoked"
    );
}

#[test]
fn after_a_restore_a_removed_key_is_revoked_whatever_the_clocks_say() {
    let mut log = backed_up();
    log.change([1, 2].map(numbered_key).into());
    let stamp = Stamp { era: Era(0), revision: Revision(900) };
    assert!(!log.state.is_restored_since(stamp));
    restore(&mut log);
    assert!(log.state.is_restored_since(stamp) && !log.state.is_restored_since(log.state.catalog_stamp()));
    let edge = EdgeKeys { stamp, confirmed: None, keys: [(KeyHash([1; 32]), false)].into() };
    let lost = edge.lost_revocations(log.state.history(), log.state.catalog(), &log.state.revoked());
    assert!(lost.contains(&KeyHash([2; 32])) && !lost.contains(&KeyHash([1; 32])), "{lost:?}");
}

#[test]
fn an_edge_that_knows_more_is_noticed_and_one_that_knows_less_is_not() {
    let mut log = backed_up();
    let earlier = (log.state.catalog_stamp(), log.state.epoch());
    log.apply(receipts("e1", 0, 1));
    log.change(vec![numbered_key(1)]);
    let stamp = log.state.catalog_stamp();
    let epoch = log.state.epoch();
    let lost = |have, last, acked| {
        let progress = Some(EdgeProgress { keys: 0, receipts: vec![(FIRST, acked)] });
        log.state.lost_state(&name("e1"), &Hello { have: Some(have), last: Some(last), progress, ..hello() })
    };
    let at = |revision| Stamp { revision: Revision(revision), ..stamp };
    assert_eq!((lost((stamp, epoch), FIRST, 1), lost(earlier, FIRST, 0)), (None, None));
    for have in [(at(900), epoch), (stamp, Epoch(9)), (at(stamp.revision.0 - 1), epoch)] {
        assert_eq!(lost(have, FIRST, 1), Some(LostState::Configuration), "{have:?}");
    }
    assert_eq!(lost((stamp, epoch), FIRST, 2), Some(LostState::Ledger));
    assert_eq!(lost((stamp, epoch), Incarnation(2), 1), Some(LostState::Ledger));
    assert_eq!(lost((Stamp { era: Era(1), ..stamp }, epoch), FIRST, 1), Some(LostState::Era));
}

#[test]
fn an_era_begins_once_and_reuses_no_stamp_or_budget_id() {
    let mut log = backed_up();
    let raise = |edge| {
        Command::Recover(RecoveryCommand {
            edge: name(edge),
            era: Era(0),
            step: RecoveryStep::RaiseEra(Era(50)),
        })
    };
    let next = Epoch(log.state.epoch().0 + 1);
    log.apply(Command::Batch(vec![
        raise("e1"),
        raise("e2"),
        change(next, vec![Change::Put(budget(Unit::Tokens, 5))]),
    ]));
    assert_eq!((log.state.era(), log.state.catalog_stamp().era), (Era(51), Era(51)));
    assert!(log.state.catalog().budgets["b"].id > BudgetId(51 << 20));
    let eras = [log.revision - 1, log.revision].map(|revision| log.state.ledger().era_of(Revision(revision)));
    assert_eq!((eras, log.state.first_term()), ([Era(0), Era(51)], 0));
}

/// A budget of 1,000, of which two edges hold a little.
fn backed_up() -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: 2 });
    log.change([base_objects(), vec![Change::Put(budget(Unit::NanoUsd, 1_000))]].concat());
    for edge in ["e1", "e2"] {
        register(&mut log, edge);
        assert!(request(&mut log, edge, FIRST, 20) > 0);
    }
    log
}

fn restore(log: &mut Log) {
    log.revision += 1;
    let node =
        NodeAddr { name: name("c"), role: Role::Central, region: "eu".parse().unwrap(), mesh: hello().mesh };
    log.state.restore(
        Revision(log.revision),
        WallMs::from_millis(9_000),
        (NodeId(1), node),
        String::new(),
        false,
    );
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn numbered_key(number: u8) -> Change {
    let mut object = key(false);
    if let CatalogObject::Key(key) = &mut object {
        (key.name, key.hash) = (name(&format!("k{number}")), KeyHash([number; 32]));
    }
    Change::Put(object)
}

fn hello() -> Hello {
    let build = "test".into();
    let mesh = ([127, 0, 0, 1], 4_000).into();
    Hello { level: 2, build, boot: 1, resume: None, last: None, mesh, have: None, progress: None }
}

fn register(log: &mut Log, edge: &str) -> CommandReply {
    log.apply(Command::Register(Registration {
        issued: None,
        edge: name(edge),
        region: "eu".parse().unwrap(),
        hello: hello(),
    }))
    .reply
}

/// Requests credit, and returns the incarnation's grant.
fn request(log: &mut Log, edge: &str, incarnation: Incarnation, demand: u64) -> u64 {
    let row = CreditReportRow {
        budget: BUDGET,
        window: WindowId(0),
        spent: Amount::ZERO,
        returned: Amount::ZERO,
        demand: Amount(demand),
        shortfall: Amount(10),
        sequence: log.revision,
        evicted: false,
    };
    let report = CreditReport { era: log.state.era(), incarnation, rows: vec![row] };
    let granted = |effect| match effect {
        StateEffect::Grants { edge: to, grants } if to == name(edge) => Some(grants.rows.first()?.granted.0),
        _other => None,
    };
    log.apply(Command::Reports(vec![(name(edge), report)])).effects.into_iter().find_map(granted).unwrap()
}

/// Receipts of 10 each.
fn receipts(edge: &str, first: u64, count: usize) -> Command {
    let blank = Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::default(), "eu".parse().unwrap());
    let charge = Charge { budget: BUDGET, window: WindowId(0), amount: Amount(10), overrun: Amount::ZERO };
    let receipts = vec![Receipt { charges: vec![charge], ..blank }; count];
    Command::Receipts { edge: name(edge), batch: ReceiptBatch { incarnation: FIRST, first, receipts } }
}

fn lease(leased: u64, spent: u64, receipted: u64, mesh_spent: u64) -> LeaseRecord {
    let [leased, spent, receipted, mesh_spent] = [leased, spent, receipted, mesh_spent].map(Amount);
    LeaseRecord {
        incarnation: FIRST,
        budget: BUDGET,
        window: WindowId(0),
        leased,
        spent,
        receipted,
        mesh_spent,
    }
}

fn step(log: &mut Log, edge: &str, step: RecoveryStep) {
    log.apply(Command::Recover(RecoveryCommand { edge: name(edge), era: log.state.era(), step }));
}

/// Reports twice, as after a session that broke off.
fn report(log: &mut Log, edge: &str, acked: u64, lease: LeaseRecord) {
    for _attempt in 0..2 {
        let last = Some(FIRST);
        let open = vec![(FIRST, acked)];
        step(log, edge, RecoveryStep::Incarnations { last, open, peers: Vec::new() });
        step(log, edge, RecoveryStep::Leases(vec![lease]));
    }
    step(log, edge, RecoveryStep::Reported);
}

fn declare_lost(log: &mut Log, edge: &str) {
    let kind = DecisionKind::Lost { edge: name(edge), incarnation: None, refund: false };
    let decision = Decision { id: edge.into(), by: "ops".into(), reason: "gone".into(), kind };
    assert!(matches!(log.apply(Command::Decide(decision)).reply, CommandReply::Decided(_)));
}

fn row(log: &Log) -> LedgerRow {
    log.state.ledger().current_row(BUDGET).unwrap()
}
