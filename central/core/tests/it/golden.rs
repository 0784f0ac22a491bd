//! Golden bytes of log entries. An entry that an older build wrote must read back: when this fails, add a new variant at
//! the end instead of editing one.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

mod level_2;
mod readers;

use std::collections::BTreeMap;

use base::{Amount, Epoch, Era, Incarnation, NodeId, Role, WallMs, WindowId};
use central_core::ledger::{Decision, DecisionKind};
use central_core::regions::SteerCommand;
use central_core::{
    CatalogChange, Command, CommandEntry, CredentialId, LogMs, Registration, SealedSecret, Shipment,
};
use wire::catalog::{Change, ObjectId};
use wire::control::{Hello, NodeAddr};
use wire::idempotency::ClaimRequest;
use wire::ledger::{CreditReport, FinalReport, ReceiptBatch};

const EXPECTED: &str = include_str!("../golden/entry.hex");

#[test]
fn the_encoding_of_entries_does_not_change() {
    let entry = CommandEntry {
        at: WallMs::from_millis(1_700_000_000_000),
        clock: LogMs(12_345),
        command: Command::Batch(commands()),
    };
    let bytes = wire::codec::encode(&entry).unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, EXPECTED.trim());
    assert_eq!(wire::codec::decode::<CommandEntry>(&bytes).unwrap(), entry);
}

#[test]
fn the_encoding_of_decisions_claims_orders_and_placements_does_not_change() {
    let bytes = wire::codec::encode(&more_commands()).unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, include_str!("../golden/commands.hex").trim());
    assert_eq!(wire::codec::decode::<Vec<Command>>(&bytes).unwrap(), more_commands());
    assert!(wire::codec::can_carry_level::<CommandEntry>());
}

fn more_commands() -> Vec<Command> {
    let name = |text: &str| text.parse::<base::Name>().unwrap();
    let decide =
        |kind| Command::Decide(Decision { id: "d".into(), by: "op".into(), reason: "why".into(), kind });
    let window = Some(WindowId(5));
    let amount = Amount(700);
    vec![
        Command::Joined([NodeId(1), NodeId(2)].into()),
        decide(DecisionKind::Lost { edge: name("e1"), incarnation: Some(Incarnation(3)), refund: true }),
        decide(DecisionKind::Correct { budget: name("b"), window, amount, credit: true }),
        Command::Claims { edge: name("e1"), request: ClaimRequest::Conclude(Vec::new()) },
        Command::Steer(SteerCommand::NextWave(4)),
        Command::Steer(SteerCommand::Auto(true)),
        Command::SetPlacedReplicas("eu".parse().unwrap(), Vec::new()),
    ]
}

fn commands() -> Vec<Command> {
    let edge: base::Name = "e1".parse().unwrap();
    let mesh = "127.0.0.1:4000".parse().unwrap();
    let hello = Hello {
        level: 1,
        build: "b".into(),
        boot: 2,
        resume: None,
        last: Some(Incarnation(3)),
        mesh,
        have: None,
        progress: None,
    };
    let region = "eu".parse().unwrap();
    let node = NodeAddr { name: "c1".parse().unwrap(), role: Role::Central, region, mesh };
    let incarnation = Incarnation(3);
    let sealed = SealedSecret { key: 1, nonce: [9; 12], ciphertext: vec![1, 2], vault: None };
    vec![
        Command::Register(Registration {
            edge: edge.clone(),
            region: "eu".parse().unwrap(),
            hello,
            issued: None,
        }),
        Command::Reports(vec![(edge.clone(), CreditReport { era: Era(0), incarnation, rows: vec![] })]),
        Command::Receipts {
            edge: edge.clone(),
            batch: ReceiptBatch { incarnation, first: 7, receipts: vec![] },
        },
        Command::FinalReport {
            edge: edge.clone(),
            report: FinalReport { incarnation, rows: vec![], receipts: 7 },
        },
        Command::Leave { edge, boot: 2 },
        Command::ChangeCatalog(CatalogChange {
            base: Epoch(4),
            changes: vec![Change::Remove(ObjectId::Tenant("acme".parse().unwrap()))],
            credentials: vec![(
                CredentialId::of_provider("p".parse().unwrap(), "team-a".parse().unwrap()),
                sealed,
            )],
            by: "op".into(),
            note: "why".into(),
        }),
        Command::Rollback { base: Epoch(5), to: Epoch(4), by: "op".into() },
        Command::RaiseLevel { to: 2 },
        Command::SetMembers(BTreeMap::from([(NodeId(1), node)])),
        Command::Ship(Shipment { after: 7, upto: 9 }),
    ]
}
