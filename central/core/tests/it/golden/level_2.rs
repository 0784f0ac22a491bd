//! Golden bytes of the log entries and records that level 2 added.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use base::{BudgetId, Epoch, Era, KeyHash, Name, Revision, Stamp, TenantName, WallMs};
use central_core::access::{
    AdminToken, AdminTokenCommand, ConsoleCommand, ConsoleCredential, Grant, Principal, TokenIdentity,
};
use central_core::cache_purge::{CachePurge, PurgeScope};
use central_core::events::{
    Condition, ConditionChange, DisplayCurrency, EventCommand, EventContent, Observation, Occurrence,
};
use central_core::tool_approvals::ApprovalChange;
use central_core::{Command, EpochKind, EpochRecord};
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::catalog::{AdminRole, Change, ObjectId};

fn assert_golden<T: Serialize + DeserializeOwned + PartialEq + Debug>(expected: &str, value: &T) {
    let bytes = wire::codec::encode(value).unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, expected.trim());
    assert_eq!(&wire::codec::decode::<T>(&bytes).unwrap(), value);
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn acme() -> TenantName {
    "acme".parse().unwrap()
}

const fn at(ms: u64) -> WallMs {
    WallMs::from_millis(ms)
}

#[test]
fn the_encoding_of_sessions_and_admin_tokens_does_not_change() {
    let one = KeyHash([1; 32]);
    let two = KeyHash([2; 32]);
    let expires = at(900);
    let identity = TokenIdentity {
        name: name("ci"),
        grant: Some(Grant { role: AdminRole::Admin, tenant: Some(acme()) }),
        creator: Principal::User {
            issuer: name("sso"),
            subject: "ann".into(),
            groups: vec!["ops".into()],
            profile: None,
        },
    };
    let add = |principal, scope, is_link| {
        let credential =
            ConsoleCredential { principal, scope, source: Some(two), is_link, expires, source_expires: None };
        ConsoleCommand::Add(one, Box::new(credential))
    };
    let sessions = [
        add(Principal::Certificate(name("root")), None, true),
        add(Principal::Token(Box::new(identity.clone())), Some(BTreeSet::from([acme()])), false),
        add(Principal::Key(name("k")), Some(BTreeSet::from([acme()])), false),
        ConsoleCommand::Redeem { link: one, session: two, expires },
        ConsoleCommand::Remove(two),
    ];
    let token = AdminToken { identity, created: at(100), expires, revoked: Some(at(200)), last_used: None };
    let tokens = [
        AdminTokenCommand::Create(one, Box::new(token)),
        AdminTokenCommand::Revoke(one),
        AdminTokenCommand::Used(one),
    ];
    let mut commands = Vec::from(sessions.map(Command::Console));
    commands.extend(tokens.map(Command::AdminToken));
    assert_golden(include_str!("../../golden/sessions.hex"), &commands);
}

#[test]
fn the_encoding_of_webhook_events_and_exports_does_not_change() {
    let conditions = [
        Condition::BudgetThreshold(BudgetId(9)),
        Condition::RegionLost("eu".parse().unwrap()),
        Condition::KeySuspended { provider: name("p"), key: name("k"), model: "m".parse().ok() },
        Condition::RolloutAborted(name("r")),
        Condition::UserThreshold(BudgetId(9)),
    ];
    let changes = conditions.map(|condition| ConditionChange {
        condition,
        occurrence: Some(Occurrence { id: 5, level: 800 }),
        event: Some(EventContent { kind: "kind".into(), text: "text".into(), data: "{}".into() }),
    });
    let commands = [
        EventCommand::SetCurrency(Some(DisplayCurrency {
            code: "EUR".into(),
            nanos_per_usd: 900,
            set_at: at(100),
        })),
        EventCommand::KafkaExported(7),
        EventCommand::Observe(Observation {
            base: 3,
            endpoints: [name("ops")].into(),
            changes: changes.into(),
        }),
        EventCommand::Progress { endpoint: name("ops"), next: 4, failure: Some("why".into()) },
    ];
    let commands = Vec::from(commands.map(|command| Command::Events(Box::new(command))));
    assert_golden(include_str!("../../golden/events.hex"), &commands);
}

#[test]
fn the_encoding_of_retained_epochs_does_not_change() {
    let records = [EpochKind::Operator, EpochKind::Tenant, EpochKind::Merged].map(|kind| EpochRecord {
        epoch: Epoch(6),
        stamp: Stamp { era: Era(1), revision: Revision(2) },
        at: at(100),
        by: "op".into(),
        note: "why".into(),
        forward: Arc::default(),
        back: vec![Change::Remove(ObjectId::Tenant(acme()))],
        kind,
        replaced_urls: Default::default(),
    });
    assert_golden(include_str!("../../golden/epochs.hex"), &Vec::from(records));
}

#[test]
fn the_encoding_of_purges_and_tool_approvals_does_not_change() {
    let scopes = [PurgeScope::All, PurgeScope::Route("r".parse().unwrap()), PurgeScope::Tenant(acme())];
    let mut commands =
        Vec::from(scopes.map(|scope| Command::PurgeCache(Box::new(CachePurge { scope, by: "op".into() }))));
    let tools = [("a".to_owned(), Some([7; 32])), ("b".to_owned(), None)].into();
    let change = ApprovalChange { server: "s".parse().unwrap(), tools, by: "op".into() };
    commands.push(Command::ApproveTools(Box::new(change)));
    assert_golden(include_str!("../../golden/purges-and-approvals.hex"), &commands);
}
