//! Removes the records of deleted tenants from the failure log's files.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use base::TenantId;
use runtime::write_atomic;

use super::{FailureClass, FailureLog, LogState};
use crate::rotating::or_absent;

/// The start of a record. Quotes within strings are escaped, so no text can imitate it or the fields below.
pub(super) const OPENING: &str = r#"{"request":""#;

/// The tenants that have records, so that files are read only when there is something to erase.
#[derive(Debug, Default)]
pub(super) struct LoggedTenants {
    pub(super) ids: BTreeSet<TenantId>,
    /// Whether `ids` covers the files of earlier processes.
    is_complete: bool,
}

impl FailureLog {
    /// Removes the records of the tenants that are deleted. Calls must not overlap.
    ///
    /// # Errors
    /// If a file cannot be read or replaced. The next call tries again.
    pub async fn erase(&self, is_deleted: &(dyn Fn(&TenantId) -> bool + Sync)) -> io::Result<()> {
        let Some(state) = &self.0 else { return Ok(()) };
        if !state.tenants.lock().is_complete {
            state.rewrite_all(&BTreeSet::new()).await?;
        }
        let logged = state.tenants.lock().ids.clone();
        let deleted: BTreeSet<_> = logged.into_iter().filter(|id| is_deleted(id)).collect();
        if deleted.is_empty() { Ok(()) } else { state.rewrite_all(&deleted).await }
    }
}

impl LogState {
    async fn rewrite_all(&self, deleted: &BTreeSet<TenantId>) -> io::Result<()> {
        *self.tenants.lock() = LoggedTenants::default();
        self.flush().await;
        // A crash may have left the temporary copy of a file.
        let disk = self.host.disk();
        for name in or_absent(disk.list(&self.dir).await)? {
            if name.ends_with(".jsonl.new") {
                disk.remove(&self.dir.join(name)).await?;
            }
        }
        for class in [FailureClass::Admitted, FailureClass::Refused] {
            for segment in self.segments(class).await? {
                self.rewrite(&segment.path, deleted.clone()).await?;
            }
        }
        self.tenants.lock().is_complete = true;
        Ok(())
    }

    async fn rewrite(&self, path: &Path, deleted: BTreeSet<TenantId>) -> io::Result<()> {
        let disk = &**self.host.disk();
        let _changing = self.failing.lock().await;
        let file = or_absent(disk.read(path).await)?;
        let filtering = self.host.compute(move || without(&String::from_utf8_lossy(&file), &deleted));
        let (rest, tenants) = filtering.await.map_err(|_stopped| io::ErrorKind::Interrupted)?;
        self.tenants.lock().ids.extend(tenants);
        match rest {
            Some(rest) => write_atomic(disk, path, rest.into()).await,
            None => Ok(()),
        }
    }
}

/// The file without the records of `deleted`, if it has any, and the tenants of the other records.
fn without(file: &str, deleted: &BTreeSet<TenantId>) -> (Option<String>, BTreeSet<TenantId>) {
    let mut tenants = BTreeSet::new();
    let is_kept = |record: &&str| match tenant_of(record) {
        Some(tenant) if deleted.contains(&tenant) => false,
        tenant => {
            tenants.extend(tenant);
            true
        }
    };
    let rest = file.split(OPENING).filter(is_kept).collect::<Vec<_>>().join(OPENING);
    ((rest.len() < file.len()).then_some(rest), tenants)
}

/// Reads the text, because a record that a crash has cut is not JSON.
fn tenant_of(record: &str) -> Option<TenantId> {
    let (name, rest) = record.split_once(r#""tenant":""#)?.1.split_once('"')?;
    let generation = match rest.strip_prefix(r#","tenant_generation":"#) {
        Some(rest) => rest.split_once(',')?.0.parse().ok()?,
        None => 0,
    };
    Some(TenantId { name: name.parse().ok()?, generation })
}

#[cfg(test)]
mod tests {
    use base::{RequestId, WallMs};

    use super::*;
    use crate::failures::FailureRecord;

    #[test]
    fn only_the_deleted_tenants_records_are_removed_including_torn_ones() {
        let line = |tenant: &str, tenant_generation| {
            let blank = FailureRecord::new(
                RequestId(1),
                WallMs::default(),
                "e".parse().unwrap(),
                "r".parse().unwrap(),
            );
            let message = Some(r#"{"request":"x","tenant":"acme"}"#.to_owned());
            let record = FailureRecord { tenant: tenant.parse().ok(), tenant_generation, message, ..blank };
            serde_json::to_string(&record).unwrap() + "\n"
        };
        let ids = |all: &[&str]| all.iter().map(|id| id.parse().unwrap()).collect::<BTreeSet<_>>();
        let former = line("acme", None);
        let others = line("acme", Some(7)) + &line("beta", None);
        let file = format!("{}{others}{former}", former.trim_end_matches("]}\n"));

        assert_eq!(without(&file, &ids(&["acme"])), (Some(others), ids(&["acme@7", "beta"])));
        assert_eq!(without(&file, &ids(&["acme@3"])).0, None);
    }
}
