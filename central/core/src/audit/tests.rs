//! Tests that verification finds each kind of tampering, and the form of OCSF events.

use serde_json::json;

use super::AuditVerifyError::{Changed, Hidden, Key, OutOfOrder, Restored, Root, Signature, Size, Unclosed};
use super::*;

const SEED: [u8; 32] = [7; 32];

/// An audit log and the lines of its records.
#[derive(Clone, Default)]
struct TestLog {
    state: AuditState,
    era: u32,
    lines: Vec<String>,
}

impl TestLog {
    fn with(mut self, notes: &[&str]) -> Self {
        for note in notes {
            let record = AuditRecord { note: (*note).to_owned(), era: self.era, ..AuditRecord::default() };
            self.lines.push(self.state.append(record).line().into_owned());
        }
        self
    }

    fn checkpoint(&self, seed: Option<&[u8; 32]>) -> AuditCheckpoint {
        let Self { state, era, .. } = self;
        let head = AuditHead { era: *era, size: state.size(), root: state.root(), expired: state.expired() };
        AuditCheckpoint::new("mesh", head, 5, seed)
    }

    fn export(&self, seed: Option<&[u8; 32]>) -> Vec<String> {
        self.lines.iter().cloned().chain([self.checkpoint(seed).closing_line()]).collect()
    }

    fn replace_by_hash(&mut self, at: usize) {
        let entry = AuditEntry::parse(&self.lines[at]).unwrap();
        let hash = AuditEntry { seq: entry.seq, content: AuditContent::Hash(entry.hash()) };
        self.lines[at] = hash.line().into_owned();
    }
}

fn log(notes: &[&str]) -> TestLog {
    TestLog::default().with(notes)
}

/// Verifies against the checkpoint of the records one, two and three.
fn verify(lines: &[String]) -> Result<AuditVerdict, AuditVerifyError> {
    let kept = log(&["one", "two", "three"]).checkpoint(Some(&SEED));
    let mut verifier = AuditVerifier::new(Some(kept), None)?;
    lines.iter().try_for_each(|line| verifier.push(line))?;
    verifier.finish()
}

#[test]
fn a_changed_dropped_reordered_or_truncated_record_is_found() {
    let whole = log(&["one", "two", "three", "four", "five"]).export(Some(&SEED));
    let verdict = verify(&whole).unwrap();
    assert_eq!((verdict.checkpoint.size, verdict.kept, verdict.expired), (5, Some(3), 0));
    let edited = |edit: fn(&mut Vec<String>)| {
        let mut lines = whole.clone();
        edit(&mut lines);
        verify(&lines).unwrap_err()
    };
    assert_eq!(edited(|lines| lines[1] = lines[1].replace("two", "owt")), Changed(1));
    assert_eq!(
        edited(|lines| lines[4] = lines[4].replace("five", "six")),
        Root { checkpoint: "closing", size: 5 }
    );
    assert_eq!(edited(|lines| drop(lines.remove(1))), OutOfOrder { expected: 1, found: 2 });
    assert_eq!(edited(|lines| lines.swap(2, 3)), OutOfOrder { expected: 2, found: 3 });
    assert_eq!(edited(|lines| lines.truncate(4)), Unclosed(4));
    assert_eq!(edited(|lines| drop(lines.remove(4))), Size { checkpoint: "closing", size: 5, found: 4 });
    assert_eq!(
        edited(|lines| lines[5] = lines[5].replace(r#""expired":0"#, r#""expired":2"#)),
        Signature("closing")
    );
}

#[test]
fn a_log_that_was_rewritten_cut_or_restored_as_a_whole_is_found_by_the_kept_checkpoint() {
    let signed = |log: TestLog| verify(&log.export(Some(&SEED))).unwrap_err();
    assert_eq!(signed(log(&["one", "2", "three", "four"])), Root { checkpoint: "kept", size: 3 });
    assert_eq!(signed(log(&["one", "two"])), Size { checkpoint: "kept", size: 3, found: 2 });
    assert_eq!(
        signed(TestLog { era: 9, ..log(&["one"]) }.with(&["restore", "a", "b"])),
        Restored { from: 1, to: 2 }
    );
    let complete = TestLog { era: 9, ..log(&["one", "two", "three"]) }.with(&["restore"]);
    assert_eq!(verify(&complete.export(Some(&SEED))).unwrap().checkpoint.era, 9);
}

#[test]
fn later_records_need_the_key_of_the_kept_checkpoint() {
    let forged = log(&["one", "two", "three", "forged"]);
    for seed in [Some(&[8_u8; 32]), None] {
        assert!(matches!(verify(&forged.export(seed)), Err(Key { .. })));
    }
    let altered = AuditCheckpoint { size: 1, ..forged.checkpoint(Some(&SEED)) };
    assert_eq!(AuditVerifier::new(Some(altered), None).unwrap_err(), Signature("kept"));
}

#[test]
fn a_hash_stands_for_a_record_only_after_its_retention() {
    let mut log = log(&["one", "two", "three"]);
    log.replace_by_hash(0);
    assert_eq!(verify(&log.export(Some(&SEED))), Err(Hidden(0)));
    log.state.apply(&AuditCommand::Expire(1));
    assert_eq!(verify(&log.export(Some(&SEED))).unwrap().expired, 1);
}

#[test]
fn tampering_is_found_after_the_oldest_hashes_are_pruned() {
    let pruned = |notes: &[&str], first: usize, expired: u64| {
        let mut whole = log(notes);
        let earlier = log(&notes[..first]).state.tree;
        whole.state.apply(&AuditCommand::Expire(expired));
        let entry = AuditEntry::parse(&whole.lines[first]).unwrap();
        let entry = AuditEntry { seq: entry.seq, content: AuditContent::First(entry.hash(), earlier) };
        assert_eq!(AuditEntry::parse(&entry.line()).as_ref(), Some(&entry));
        whole.lines[first] = entry.line().into_owned();
        whole.export(Some(&SEED)).split_off(first)
    };
    let notes = ["one", "two", "three", "four", "five", "six", "seven"];
    let lines = pruned(&notes, 3, 4);
    let verdict = verify(&lines).unwrap();
    assert_eq!((verdict.checkpoint.size, verdict.pruned, verdict.expired, verdict.kept), (7, 3, 1, Some(3)));
    let edited = |edit: fn(&mut Vec<String>)| {
        let mut lines = lines.clone();
        edit(&mut lines);
        verify(&lines).unwrap_err()
    };
    assert_eq!(edited(|lines| lines[1] = lines[1].replace("five", "5")), Changed(4));
    assert_eq!(edited(|lines| drop(lines.remove(0))), OutOfOrder { expected: 0, found: 4 });
    assert_eq!(edited(|lines| drop(lines.remove(1))), OutOfOrder { expected: 4, found: 5 });
    assert_eq!(edited(|lines| lines.swap(1, 2)), OutOfOrder { expected: 4, found: 5 });
    assert_eq!(edited(|lines| lines.truncate(3)), Unclosed(6));
    assert_eq!(edited(|lines| lines[0] = lines[0].replace(":3,", ":4,")), AuditVerifyError::Malformed(1));

    assert_eq!(verify(&pruned(&notes, 3, 3)), Err(Hidden(3)));
    assert_eq!(verify(&pruned(&notes, 4, 5)), Err(AuditVerifyError::Pruned { size: 3, pruned: 4 }));
    for first in [2, 3] {
        let rewritten = pruned(&["one", "2", "three", "four"], first, 4);
        assert_eq!(verify(&rewritten), Err(Root { checkpoint: "kept", size: 3 }));
    }
}

#[test]
fn the_public_key_is_that_of_rfc_8032() {
    let seed = HEXLOWER.decode(b"9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60").unwrap();
    let public = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    assert_eq!(public_key(&seed.try_into().unwrap()).unwrap(), public);
}

#[test]
fn sign_ins_and_other_records_are_of_their_ocsf_classes() {
    let actor = AuditActor::new("ana", "oidc", ["admin".to_owned()].into_iter(), ([10, 0, 0, 1], 9).into());
    let object = "key ci".to_owned();
    let operation = DiffOperation::Delete;
    let changes = vec![ObjectDiff { object, operation, fields: Vec::new(), truncated: false }];
    let record = AuditRecord { actor, changes, action: "config.change".to_owned(), ..AuditRecord::default() };
    let event = to_ocsf("mesh", &record);
    assert_eq!(
        [&event["category_uid"], &event["type_uid"], &event["status_id"]],
        [&json!(6), &json!(600_304), &json!(1)]
    );
    assert_eq!(event["actor"], json!({ "user": { "name": "ana", "groups": [{ "name": "admin" }] } }));
    assert_eq!(
        (&event["src_endpoint"]["ip"], &event["resources"]),
        (&json!("10.0.0.1"), &json!([{ "name": "key ci" }]))
    );

    let event = to_ocsf(
        "mesh",
        &AuditRecord { category: AuditCategory::SignIn, result: AuditResult::Refused, ..record },
    );
    assert_eq!(
        [&event["type_uid"], &event["status_id"], &event["user"]["name"]],
        [&json!(300_201), &json!(2), &json!("ana")]
    );
}

#[test]
fn the_texts_of_an_event_are_redacted_and_limited() {
    let why = format!("no key sk-0123456789abcdef\n{}", "x ".repeat(1_000));
    let event = AuditEvent::refusal(AuditActor::anonymous(None), "GET /sk-0123456789abcdef", &why);
    assert_eq!((event.request.as_str(), event.note.len()), ("GET ***", 512 + '…'.len_utf8()));
    assert!(event.note.starts_with("no key *** x x"), "{}", event.note);
}

#[test]
fn no_mutated_export_verifies_with_other_records() {
    let mut state = AuditState::default();
    let records: Vec<String> =
        (0..2).map(|_seq| state.append(AuditRecord::default()).line().into_owned()).collect();
    let head = AuditHead { era: 0, size: state.size(), root: state.root(), expired: 0 };
    let checkpoint = AuditCheckpoint::new("demo", head, 1, None);
    let export = format!("{}\n{}", records.join("\n"), checkpoint.closing_line());
    fuzzing::check_text(&[&export], |text| {
        let mut verifier = AuditVerifier::new(Some(checkpoint.clone()), None).unwrap();
        let is_valid = text.lines().all(|line| verifier.push(line).is_ok()) && verifier.finish().is_ok();
        assert!(is_valid || text != export);
        assert!(!is_valid || text.lines().take(2).eq(records.iter().map(String::as_str)));
    });
}
