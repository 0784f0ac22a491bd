//! The audit records that applying a command produces.

mod golden;

use central_core::audit::{
    AttributedCommand, AuditActor, AuditContext, AuditEntry, AuditRecord, DiffOperation, leaf_hash,
};
use central_core::regions::SteerCommand;

use super::*;

pub(super) fn by_ana(id: u64, command: Command) -> Command {
    let actor =
        AuditActor::new("ana", "certificate", ["admin".to_owned()].into_iter(), ([10, 0, 0, 1], 9).into());
    let context = AuditContext { id, actor, request: "POST /v1/apply".to_owned() };
    Command::Attributed(Box::new(AttributedCommand { context, command }))
}

fn records(outcome: &ApplyOutcome) -> Vec<AuditRecord> {
    outcome.records.iter().filter_map(AuditEntry::record).collect()
}

fn at_level_2() -> Log {
    let mut log = Log::new();
    assert_eq!(records(&log.apply(Command::RaiseLevel { to: 2 }))[0].action, "level.raise");
    log
}

#[test]
fn level_1_has_no_audit_log() {
    let mut log = Log::new();
    assert_eq!((log.change(base_objects()).records, log.state.audit().size()), (vec![], 0));
}

/// These bytes are hashed into the replicated state, so all builds must write the same at one format level.
#[test]
fn the_bytes_of_a_record_are_fixed() {
    let mut log = at_level_2();
    let previous = leaf_hash(log.change(base_objects()).records.last().unwrap().line().as_bytes());
    let previous: String = previous.iter().map(|byte| format!("{byte:02x}")).collect();
    let revoked = log.apply(by_ana(1, change(Epoch(1), vec![Change::Put(key(true))])));
    let expected = [
        r#"{"seq":2,"previous":""#,
        &previous,
        r#"","time":3000,"era":0,"entry":3,"category":"change","#,
        r#""actor":{"name":"ana","method":"certificate","roles":["admin"],"address":"10.0.0.1"},"#,
        r#""request":"POST /v1/apply","action":"config.change","target":"","tenant":"acme","result":"done","#,
        r#""note":"","count":1,"epoch":2,"changes":[{"object":"key k","operation":"update","#,
        r#""fields":[{"field":"revoked","old":false,"new":true}],"truncated":false}]}"#,
    ];
    assert_eq!(revoked.records.iter().map(AuditEntry::line).collect::<Vec<_>>(), [expected.concat()]);
}

#[test]
fn a_change_without_an_operator_has_a_record_that_shows_no_hash() {
    let created = at_level_2().change(base_objects());
    let [record] = &records(&created)[..] else { panic!() };
    assert_eq!(record.actor, AuditActor::system("ops"));
    let key = record.changes.iter().find(|change| change.object == "key k").unwrap();
    let hash = key.fields.iter().find(|field| field.field == "hash").unwrap();
    assert_eq!((key.operation, hash.new.as_str()), (DiffOperation::Create, Some("***")));
    assert!(!created.records[0].line().contains("07070707"));
}

#[test]
fn a_repeated_proposal_takes_effect_once_and_a_refused_one_has_no_record() {
    let mut log = at_level_2();
    let auto = |id, is_on| by_ana(id, Command::Steer(SteerCommand::Auto(is_on)));
    assert_eq!([auto(1, true), auto(2, false)].map(|command| log.apply(command).records.len()), [1, 1]);
    let before = log.state.regions();
    let repeated = log.apply(auto(1, true));
    assert_eq!((repeated.reply, repeated.records, log.state.regions()), (CommandReply::Done, vec![], before));

    let stale = log.apply(by_ana(3, change(Epoch(7), base_objects())));
    assert!(matches!(stale.reply, CommandReply::Refused(_)) && stale.records.is_empty());
    assert_eq!(log.state.audit().size(), 3);
}

#[test]
fn commands_that_share_an_entry_have_their_own_records() {
    let mut log = at_level_2();
    let put = |id, name| by_ana(id, change(Epoch(id), vec![Change::Put(tenant(name))]));
    let found = records(&log.apply(Command::Batch(vec![put(0, "a"), put(1, "b")])));
    let found: Vec<_> = found
        .iter()
        .map(|record| (record.seq, record.entry, record.epoch, record.tenant.as_deref()))
        .collect();
    assert_eq!(found, [(1, 2, Some(1), Some("a")), (2, 2, Some(2), Some("b"))]);
}

#[test]
fn a_large_change_names_every_object_in_records_of_bounded_size() {
    let mut log = at_level_2();
    log.change(base_objects());
    let CatalogObject::Key(template) = key(false) else { panic!() };
    let numbered = |number: u16| {
        let mut hash = KeyHash([0; 32]);
        hash.0[..2].copy_from_slice(&number.to_be_bytes());
        Change::Put(CatalogObject::Key(Key {
            name: format!("k{number}").parse().unwrap(),
            hash,
            ..template.clone()
        }))
    };
    let outcome = log.change((0..1_200).map(numbered).collect());
    assert!(outcome.records.iter().all(|entry| entry.line().len() < 16 * 1024));
    let changes: Vec<_> = records(&outcome).into_iter().flat_map(|record| record.changes).collect();
    assert_eq!((changes.len(), changes.iter().filter(|change| change.truncated).count()), (1_200, 200));
}

#[test]
fn the_record_of_a_takeover_names_both_owners() {
    let mut log = at_level_2();
    log.change(base_objects());
    let taken = log.change(vec![Change::set_owner(key(false).id(), wire::catalog::Owner::Api)]);
    assert!(taken.records[0].line().contains(r#""fields":[{"field":"owner","old":"files","new":"api"}]"#));
}
