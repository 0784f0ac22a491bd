//! Pages of audit records, newest first, and the streamed export of all of them.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use central_api::{AuditFormat, AuditPage};
use central_consensus::audit_store::{CHUNK_RECORDS, chunk_numbers};
use central_core::access::Reach;
use central_core::audit::{
    AuditActor, AuditCategory, AuditEntry, AuditHead, AuditRecord, AuditResult, to_ocsf,
};
use central_core::tenants::UsedNames;
use tokio::sync::mpsc;

use super::AuditLog;

/// One request examines at most this many chunks, so a selective filter may return a short page with a cursor.
const MAX_SCANNED_CHUNKS: usize = 32;
/// A client that takes no part of an export for this long loses it.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The conditions on the records of a page. Each `None` passes all.
#[derive(Clone, Debug)]
pub struct AuditFilter {
    /// The tenants whose records the caller may read.
    pub reach: Reach,
    /// Tells their records from those of earlier tenants of the same names.
    pub used_names: UsedNames,
    pub tenant: Option<String>,
    /// A full name, a token's name, a user's subject, or `anonymous`.
    pub actor: Option<String>,
    /// An action, or the part of some before the dot, with or without `.*`.
    pub action: Option<String>,
    /// A changed object or a target, or one word of it.
    pub object: Option<String>,
    pub category: Option<AuditCategory>,
    pub result: Option<AuditResult>,
    /// In Unix milliseconds, inclusive.
    pub since: Option<u64>,
    /// In Unix milliseconds, exclusive.
    pub until: Option<u64>,
}

impl AuditFilter {
    /// The record as the caller may see it, if it passes.
    fn select(&self, mut record: AuditRecord) -> Option<AuditRecord> {
        if let Reach::Tenants(tenants) = &self.reach {
            let tenant = record.tenant.as_deref().filter(|tenant| tenants.contains(*tenant))?;
            if record.entry < self.used_names.held_since(tenant).0 {
                return None;
            }
            // The author's roles, a change's note and a budget's exceptions may name other tenants.
            let is_own = |scope: &str| tenants.iter().any(|tenant| tenant.as_str() == scope);
            record.actor.roles.retain(|role| role.split_once('@').is_none_or(|(_role, scope)| is_own(scope)));
            if record.category == AuditCategory::Change {
                record.note.clear();
            }
            for change in &mut record.changes {
                let listed = change.fields.len();
                change.fields.retain(|field| field.field != "thresholds");
                change.truncated |= change.fields.len() < listed;
            }
        }
        self.matches(&record).then_some(record)
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let is_action = |action: &String| {
            record
                .action
                .strip_prefix(action.strip_suffix(".*").unwrap_or(action.as_str()))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let names = |object: &String| {
            is_object(&record.target, object)
                || record.changes.iter().any(|change| is_object(&change.object, object))
        };
        self.tenant.as_ref().is_none_or(|tenant| record.tenant.as_ref() == Some(tenant))
            && self.actor.as_ref().is_none_or(|actor| is_actor(&record.actor, actor))
            && self.action.as_ref().is_none_or(is_action)
            && self.object.as_ref().is_none_or(names)
            && self.category.is_none_or(|category| record.category == category)
            && self.result.is_none_or(|result| record.result == result)
            && self.since.is_none_or(|since| record.time >= since)
            && self.until.is_none_or(|until| record.time < until)
    }
}

fn is_actor(actor: &AuditActor, wanted: &str) -> bool {
    // A subject may contain colons, but an issuer's name cannot.
    let subject = actor.name.strip_prefix("user:").and_then(|user| user.split_once(':'));
    actor.name == wanted
        || actor.display_name.as_deref() == Some(wanted)
        || actor.name.strip_prefix("token:") == Some(wanted)
        || subject.is_some_and(|(_issuer, subject)| subject == wanted)
        || (actor.is_anonymous() && actor.method == wanted)
}

/// `described` is such as `key ci` or `app acme/chat`.
fn is_object(described: &str, wanted: &str) -> bool {
    described == wanted
        || described.split(' ').any(|word| word == wanted || word.split('/').any(|part| part == wanted))
}

impl AuditLog {
    /// Up to `limit` records below the sequence number `cursor`.
    pub async fn page(
        &self,
        filter: &AuditFilter,
        cursor: Option<u64>,
        limit: usize,
    ) -> io::Result<AuditPage> {
        let store = self.consensus.audit_store();
        let head = self.consensus.audit_head().await;
        let mut records = Vec::<AuditRecord>::new();
        let mut end = cursor.unwrap_or(u64::MAX).min(head.size);
        for number in chunk_numbers(end).rev().take(MAX_SCANNED_CHUNKS) {
            if end <= head.expired {
                break;
            }
            let entries = store.read(number, end).await?;
            let filter = filter.clone();
            let room = limit - records.len();
            let select = move || -> Vec<AuditRecord> {
                let retained = entries.iter().rev().filter(|entry| entry.seq >= head.expired);
                retained
                    .filter_map(AuditEntry::record)
                    .filter_map(|record| filter.select(record))
                    .take(room)
                    .collect()
            };
            records.extend(self.host.compute(select).await.map_err(|_gone| io::ErrorKind::Interrupted)?);
            if let Some(last) = records.last().filter(|_last| records.len() == limit) {
                end = last.seq.min(end);
                break;
            }
            end = number * CHUNK_RECORDS;
        }
        let next = (end > head.expired).then(|| end.to_string());
        Ok(AuditPage { items: records, next, missing: store.missing(head.size) })
    }

    /// Sends every entry up to `head`, oldest first. The format [`AuditFormat::Jsonl`] ends with a checkpoint.
    pub async fn export(
        &self,
        head: AuditHead,
        format: AuditFormat,
        out: &mpsc::Sender<io::Result<Bytes>>,
    ) -> io::Result<()> {
        for number in self.consensus.audit_store().kept_chunks(head.size) {
            let entries = self.consensus.audit_store().read(number, head.size).await?;
            let mesh = self.mesh.clone();
            let lines = self.host.compute(move || to_lines(&entries, format, mesh.as_str())).await;
            self.send(out, lines.map_err(|_gone| io::ErrorKind::Interrupted)?).await?;
        }
        if format == AuditFormat::Ocsf {
            return Ok(());
        }
        // Records may have expired during the export.
        let expired = self.consensus.read(|state| state.audit().expired()).min(head.size);
        self.send(out, self.sign(AuditHead { expired, ..head }).closing_line() + "\n").await
    }

    async fn send(&self, out: &mpsc::Sender<io::Result<Bytes>>, lines: String) -> io::Result<()> {
        match self.host.timeout(STALL_TIMEOUT, out.send(Ok(lines.into()))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(io::Error::other("the client stopped reading")),
        }
    }
}

fn to_lines(entries: &[AuditEntry], format: AuditFormat, mesh: &str) -> String {
    let line = |entry: &AuditEntry| match format {
        AuditFormat::Jsonl => Some(format!("{}\n", entry.line())),
        AuditFormat::Ocsf => entry.record().map(|record| format!("{}\n", to_ocsf(mesh, &record))),
    };
    entries.iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_sees_only_its_own_records_and_no_note_whatever_it_asks_for() {
        let record = |tenant: Option<&str>| AuditRecord {
            tenant: tenant.map(str::to_owned),
            action: "config.change".to_owned(),
            note: "move beta to eu".to_owned(),
            ..AuditRecord::default()
        };
        let mut filter = AuditFilter {
            used_names: UsedNames::default(),
            reach: Reach::Tenants(["acme".parse().unwrap()].into()),
            tenant: None,
            actor: None,
            action: Some("config".to_owned()),
            object: None,
            category: None,
            result: None,
            since: None,
            until: None,
        };
        assert_eq!(filter.select(record(Some("acme"))).unwrap().note, "");
        assert_eq!((filter.select(record(Some("beta"))), filter.select(record(None))), (None, None));
        let mut of_both = record(Some("acme"));
        of_both.actor.roles = ["viewer", "admin@acme", "admin@beta"].map(str::to_owned).to_vec();
        assert_eq!(filter.select(of_both).unwrap().actor.roles, ["viewer", "admin@acme"]);
        filter.tenant = Some("beta".to_owned());
        assert_eq!(filter.select(record(Some("beta"))), None);
        filter.reach = Reach::Mesh;
        assert_eq!(filter.select(record(Some("beta"))), Some(record(Some("beta"))));
        filter.action = Some("config.*".to_owned());
        assert_eq!(filter.select(record(Some("beta"))), Some(record(Some("beta"))));
        filter.action = Some("conf".to_owned());
        assert_eq!(filter.select(record(Some("beta"))), None);
    }

    #[test]
    fn actors_and_objects_are_found_by_their_short_names() {
        let found = |name: &str, wanted: &str| is_actor(&AuditActor::system(name), wanted);
        assert!(found("token:lead", "lead") && found("token:lead", "token:lead") && found("lead", "lead"));
        assert!(found("user:corp:urn:ann", "urn:ann") && !found("user:corp:urn:ann", "ann"));
        assert!(!found("token:leader", "lead") && !found("lead", "token:lead"));
        assert!(is_actor(&AuditActor::anonymous(None), "anonymous") && !found("lead", "anonymous"));

        assert!(is_object("key trial", "trial") && is_object("key trial", "key trial"));
        assert!(is_object("app acme/chat", "chat") && is_object("app acme/chat", "acme/chat"));
        assert!(!is_object("key trial-2", "trial") && !is_object("key trial", "tenant trial"));
    }
}
