//! No change lacks its audit record. Every central node's export verifies, and all of them agree. Each epoch has the
//! records of exactly one log entry, and those of an acknowledged change name an operator. Each change of members has
//! the record of its Raft entry.

use std::collections::{BTreeMap, BTreeSet};

use central_core::audit::{AuditEntry, AuditRecord, AuditVerifier};

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::WriteOutcome;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut findings = Vec::new();
    let mut known = BTreeMap::new();
    for (node, export) in &evidence.audit {
        let entries = match export.as_deref().map_err(String::clone).and_then(verified) {
            Ok(entries) => entries,
            Err(why) => {
                findings.push(format!("the audit log of {node}: {why}"));
                continue;
            }
        };
        for entry in &entries {
            if *known.entry(entry.seq).or_insert_with(|| entry.hash()) != entry.hash() {
                findings.push(format!("{node} has another record {} than the other nodes", entry.seq));
            }
        }
        let records: Vec<AuditRecord> = entries.iter().filter_map(AuditEntry::record).collect();
        findings.extend(unrecorded(evidence, &records).into_iter().map(|what| format!("at {node}, {what}")));
    }
    summary("recorded", findings.into_iter().map(|what| (None, what)))
}

fn verified(export: &str) -> Result<Vec<AuditEntry>, String> {
    let mut verifier = AuditVerifier::default();
    let checked = export.lines().try_for_each(|line| verifier.push(line));
    checked.and_then(|()| verifier.finish()).map_err(|error| error.to_string())?;
    Ok(export.lines().filter_map(AuditEntry::parse).collect())
}

fn unrecorded(evidence: &Evidence, records: &[AuditRecord]) -> Vec<String> {
    let history = &evidence.history;
    let outcomes =
        history.writes.iter().map(|write| &write.outcome).chain(history.sets.iter().map(|set| &set.outcome));
    let acknowledged = outcomes.filter_map(|outcome| match outcome {
        WriteOutcome::Acked(epoch) => Some(*epoch),
        WriteOutcome::Refused(_) | WriteOutcome::Unknown(_) => None,
    });
    let acknowledged: BTreeSet<u64> = acknowledged.collect();
    let newest = history.observations.iter().map(|seen| seen.epoch).chain(acknowledged.iter().copied()).max();
    let fault = |epoch: u64| {
        let own = || records.iter().filter(move |record| record.epoch == Some(epoch));
        match own().map(|record| record.entry).collect::<BTreeSet<_>>().len() {
            1 if acknowledged.contains(&epoch)
                && own().any(|record| record.actor.method != "certificate") =>
            {
                Some(format!("the record of epoch {epoch} names no operator"))
            }
            1 => None,
            entries => Some(format!("epoch {epoch} has the audit records of {entries} log entries")),
        }
    };
    (1..=newest.unwrap_or_default()).filter_map(fault).chain(unrecorded_membership(records)).collect()
}

/// The first list of members is that of the new mesh. Every later one follows a membership entry.
fn unrecorded_membership(records: &[AuditRecord]) -> Option<String> {
    let count = |action: &str| records.iter().filter(|record| record.action == action).count();
    (count("members.change") > count("members.commit") + 1)
        .then(|| "a membership entry has no audit record".to_owned())
}

#[cfg(test)]
mod tests {
    use central_core::audit::{AuditActor, AuditCheckpoint, AuditHead, MerkleFrontier, leaf_hash};

    use super::*;
    use crate::invariants::samples::evidence;

    /// An export with one record for each of the epochs.
    fn export(epochs: &[u64], method: &str) -> String {
        let mut tree = MerkleFrontier::default();
        let mut last = [0_u8; 32];
        let mut text = String::new();
        for (seq, epoch) in (0_u64..).zip(epochs) {
            let previous = last.iter().map(|byte| format!("{byte:02x}")).collect();
            let actor = AuditActor { method: method.to_owned(), ..AuditActor::default() };
            let record = AuditRecord {
                seq,
                previous,
                entry: seq,
                epoch: Some(*epoch),
                actor,
                ..AuditRecord::default()
            };
            let line = serde_json::to_string(&record).unwrap();
            last = leaf_hash(line.as_bytes());
            tree.push(last);
            text = text + &line + "\n";
        }
        let head = AuditHead { size: tree.size(), root: tree.root(), ..AuditHead::default() };
        text + &AuditCheckpoint::new("mesh", head, 0, None).closing_line()
    }

    #[test]
    fn a_missing_repeated_unattributed_or_altered_record_is_found() {
        let judged = |export: String| {
            let mut evidence = evidence();
            evidence.history.writes[0].outcome = WriteOutcome::Acked(2);
            evidence.audit.insert("central-eu".to_owned(), Ok(export));
            judge(&evidence).pop().map(|violation| violation.what).unwrap_or_default()
        };
        assert_eq!(judged(export(&[1, 2], "certificate")), "");
        assert!(
            judged(export(&[2], "certificate")).ends_with("epoch 1 has the audit records of 0 log entries")
        );
        assert!(judged(export(&[1, 2, 2], "certificate")).ends_with("of 2 log entries"));
        assert!(judged(export(&[1, 2], "system")).ends_with("names no operator"));
        assert!(
            judged(export(&[1, 2], "certificate").replacen("certificate", "token", 1))
                .contains("was changed")
        );
    }

    #[test]
    fn a_change_of_members_without_the_record_of_its_entry_is_found() {
        let record = |action: &str| AuditRecord { action: action.to_owned(), ..AuditRecord::default() };
        let records = ["members.change", "members.change", "members.commit"].map(record);
        assert!(unrecorded_membership(&records[..2]).is_some() && unrecorded_membership(&records).is_none());
    }
}
