//! Golden audit records of format level 2. Their bytes are hashed into the replicated state, so during a rolling upgrade
//! two releases must write the same ones. If this fails, make the new behaviour depend on a higher level: a new field of
//! an object, for example, must be left out of its export while it has its default.

use std::sync::Arc;

use base::{NodeId, Role};
use central_core::audit::{AuditCommand, RaftMember, RaftMembers};
use central_core::identities::IdentityCommand;
use central_core::registration::RegistrationCommand;
use central_core::rollouts::{RolloutCommand, RolloutPhase, RolloutSpec};
use wire::catalog::policy::registration::RegistrationToken;
use wire::catalog::rollout::CheckSettings;
use wire::catalog::{CatalogObject, Change};
use wire::control::NodeAddr;

use super::*;
use crate::files::resolved;
use crate::state::registration::{add, remove};

const FILE: &str = include_str!("../../../golden/audit.yaml");
const EXPECTED: &str = include_str!("../../../golden/audit.jsonl");

/// A log at level 2 with all its records.
struct RecordedLog {
    log: Log,
    entries: Vec<AuditEntry>,
}

impl RecordedLog {
    fn new() -> Self {
        let mut recorded = Self { log: Log::new(), entries: Vec::new() };
        recorded.apply(Command::RaiseLevel { to: 2 });
        recorded.apply_file(FILE);
        recorded
    }

    fn apply(&mut self, command: Command) -> Vec<AuditRecord> {
        let outcome = self.log.apply(command);
        assert!(!matches!(outcome.reply, CommandReply::Refused(_)), "{:?}", outcome.reply);
        self.entries.extend_from_slice(&outcome.records);
        records(&outcome)
    }

    fn request(&mut self, command: Command) -> Vec<AuditRecord> {
        self.apply(by_ana(self.log.revision, command))
    }

    fn apply_file(&mut self, text: &str) {
        let mut change = resolved(self.log.state.catalog(), text, true);
        assert_eq!(change.faults, []);
        // The entries of a log at level 2 have no facts from the catalogue.
        for one in &mut change.changes {
            if let Change::Put(CatalogObject::Model(model)) = one
                && Arc::make_mut(&mut model.policy).registry.catalogue.stored.take().is_some()
                && model
                    .price
                    .as_ref()
                    .is_some_and(|price| *price == base::Price::flat(base::Rates::default()))
            {
                model.price = None;
            }
        }
        let sealed = SealedSecret { key: 1, nonce: [9; 12], ciphertext: vec![1], vault: None };
        self.request(Command::ChangeCatalog(CatalogChange {
            base: self.log.state.epoch(),
            changes: change.changes,
            credentials: change.credentials.into_iter().map(|plain| (plain.of, sealed.clone())).collect(),
            by: "ana".into(),
            note: "größer\t\"hf_0123456789abcdef\"".into(),
        }));
    }

    /// Starts a rollout, lets the leader pause and abort it, and registers and removes a server.
    fn operate(&mut self) -> Vec<AuditRecord> {
        let rollout = |command| Command::Rollout(Box::new(command));
        let mut found = self.request(rollout(RolloutCommand::Start { spec: spec(), by: "ana".into() }));
        for phase in [RolloutPhase::Paused, RolloutPhase::Paused, RolloutPhase::Aborted] {
            let record = self.log.state.rollouts().values().next().unwrap();
            let change = record.change_to(phase, "rollout", "too slow".into());
            found.extend(self.apply(rollout(RolloutCommand::Change(change))));
        }
        let registration = |command| Command::ServerRegistration(Box::new(command));
        let model = || "m".parse().unwrap();
        found.extend(
            self.request(registration(RegistrationCommand::IssueToken { model: model(), token: token() })),
        );
        found.extend(self.apply(registration(add(1, "a", "eu", 1))));
        found.extend(self.apply(registration(remove("eu", 1))));
        let revoke =
            RegistrationCommand::RevokeToken { model: model(), token: token().hash, by: "ana".into() };
        found.extend(self.request(registration(revoke)));
        found
    }

    fn change_members(&mut self, old: &[(u64, bool, bool)], new: &[(u64, bool, bool)]) -> Vec<AuditRecord> {
        self.log.revision += 1;
        let entries =
            self.log.state.apply_membership(Revision(self.log.revision), &members(old), &members(new));
        self.entries.extend_from_slice(&entries);
        entries.iter().filter_map(AuditEntry::record).collect()
    }
}

fn spec() -> RolloutSpec {
    RolloutSpec {
        name: "r".parse().unwrap(),
        seed: 7,
        baseline: "current".parse().unwrap(),
        canary: "next".parse().unwrap(),
        scope: None,
        tenants: Vec::new(),
        steps: vec![500],
        dwell_s: 60,
        min_calls: 10,
        max_harm: 100,
        is_manual: false,
        checks: CheckSettings::default(),
    }
}

fn token() -> RegistrationToken {
    RegistrationToken {
        name: "t1".parse().unwrap(),
        hash: KeyHash([1; 32]),
        regions: Vec::new(),
        networks: vec!["10.0.0.0/8".into()],
        domains: Vec::new(),
        by: "ana".into(),
        issued: WallMs::default(),
    }
}

fn members(listed: &[(u64, bool, bool)]) -> RaftMembers {
    let member = |&(id, is_old_voter, is_new_voter): &(u64, bool, bool)| {
        let node = NodeAddr {
            name: format!("c{id}").parse().unwrap(),
            role: Role::Central,
            region: "eu".parse().unwrap(),
            mesh: "10.0.0.9:7400".parse().unwrap(),
        };
        (NodeId(id), RaftMember { node, is_old_voter, is_new_voter })
    };
    listed.iter().map(member).collect()
}

/// Each changed field as `OBJECT FIELD OLD NEW`.
fn fields(record: &AuditRecord) -> Vec<String> {
    let mut lines = Vec::new();
    for change in &record.changes {
        let object = &change.object;
        lines.extend(
            change.fields.iter().map(|one| format!("{object} {} {} {}", one.field, one.old, one.new)),
        );
    }
    lines
}

#[test]
fn the_records_of_every_kind_of_object_keep_their_bytes() {
    let mut recorded = RecordedLog::new();
    recorded.operate();
    recorded.apply_file(&FILE.replace("limit: 100\n", "limit: 150.25\n").replace("name: bank", "name: shop"));
    recorded.request(Command::Rollback { base: recorded.log.state.epoch(), to: Epoch(1), by: "ana".into() });
    recorded.request(Command::Steer(SteerCommand::Auto(true)));
    let revoke = IdentityCommand::Revoke { role: Role::Edge, name: "e1".parse().unwrap() };
    recorded.request(Command::Identity(revoke));
    recorded.change_members(&[(1, true, true)], &[(1, true, true), (2, false, false)]);
    recorded.apply(Command::Audit(Box::new(AuditCommand::Trim(1))));
    let lines: Vec<_> = recorded.entries.iter().map(AuditEntry::line).collect();
    assert!(lines.iter().eq(EXPECTED.lines()), "the records are now:\n{}\n", lines.join("\n"));
}

#[test]
fn each_step_of_a_rollout_and_of_a_registration_has_one_record() {
    let found = RecordedLog::new().operate();
    let told: Vec<_> =
        found.iter().map(|record| format!("{} {}", record.actor.name, record.action)).collect();
    let expected = [
        "ana rollout.start",
        "central rollout.pause",
        "rollout rollout.abort",
        "ana replica_token.create",
        "registration replica.register",
        "registration replica.deregister",
        "ana replica_token.revoke",
    ];
    assert_eq!(told, expected);
    assert_eq!((found[1].note.as_str(), found[2].note.as_str()), ("too slow", "rollout r: too slow"));
    for (record, field) in [
        (2, "model current state.rollouts.r.share 500 null"),
        (3, r#"model m state.tokens.t1.networks null ["10.0.0.0/8"]"#),
        (5, r#"model m state.replicas.a.url "http://h1" null"#),
    ] {
        assert!(fields(&found[record]).iter().any(|line| line == field), "{:?}", found[record]);
    }
}

#[test]
fn a_membership_entry_has_its_record_from_level_2_on() {
    let before = [(1, true, true), (2, false, false)];
    let joint = [(1, true, false), (2, false, true)];
    assert_eq!(Log::new().state.apply_membership(Revision(1), &members(&before), &members(&joint)), []);
    let mut recorded = RecordedLog::new();
    assert_eq!(recorded.change_members(&before, &before), []);
    let [record] = &recorded.change_members(&before, &joint)[..] else { panic!() };
    assert_eq!((record.action.as_str(), record.entry, record.time), ("members.commit", 4, 2_000));
    assert_eq!(
        fields(record),
        [r#"member 1 role "voter" "leaving""#, r#"member 2 role "learner" "joining""#]
    );
    let removed = recorded.change_members(&joint, &[(2, true, true)]);
    assert_eq!(removed[0].changes[0].operation, DiffOperation::Delete);
}

#[test]
fn an_early_expiry_has_one_record() {
    let mut log = at_level_2();
    let trim = Command::Audit(Box::new(AuditCommand::Trim(1)));
    let [record] = &records(&log.apply(trim.clone()))[..] else { panic!() };
    assert_eq!((record.action.as_str(), log.state.audit().expired()), ("audit.trim", 1));
    assert_eq!(log.apply(trim).records, []);
}
