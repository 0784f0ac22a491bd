//! Decides whether the response store takes more. It is asked before a request is admitted, and the response of an
//! admitted request is always stored, so the requests in flight can exceed a limit.

use std::path::Path;

use base::disk::DiskSpace;
use base::{Code, TenantId};
use edge_front::rejection::{DEFAULT_RETRY_AFTER, Rejection};
use runtime::Host;

use super::ResponseStore;
use super::table::Usage;

/// The records on a disk count at least this many bytes each. By default, ext4 has one inode for as many.
const MIN_RECORD_BYTES: usize = 16 << 10;

/// The machine's memory for each record of one kind. A record takes about 1 KiB, so each of the three indexes gets a fifth.
const MEMORY_PER_RECORD: usize = 5 << 10;

/// The store leaves a twentieth of its disk, but at most this, to receipts and logs.
const MAX_RESERVE_BYTES: u64 = 2 << 30;

/// The kind of a pending write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Demand {
    /// A response whose request has this many bytes.
    Turn(usize),
    /// The ids of objects at a provider, or of a background response.
    Ids,
    /// The ids of items that no provider stores. They get only the first half of the room for ids.
    Items,
}

/// The reason why the store takes no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreFull {
    Tenant,
    Edge,
    Deletions,
    Bucket,
    DiskFailed,
}

/// The disk as of the last write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub(super) space: Option<DiskSpace>,
    pub(super) has_failed: bool,
}

impl ResponseStore {
    /// Fails unless the place for a tenant's new records has room.
    pub(crate) fn check_room(&self, tenant: &TenantId, demand: Demand) -> Result<(), StoreFull> {
        // A deletion is never refused, so the responses that could be deleted are.
        if matches!(demand, Demand::Turn(_)) {
            let deleted = self.tombstones.lock().usage(&tenant.name);
            self.check_usage(deleted, usize::MAX, Demand::Ids).map_err(|_full| StoreFull::Deletions)?;
        }
        if let Some(shared) = &self.shared {
            shared.check_room(tenant, demand)?;
            if shared.bucket.check().is_ok() {
                return Ok(());
            }
        }
        self.check_own_room(tenant, demand)
    }

    /// The bytes of responses that this edge takes from others. With a bucket, they only pass through its disk.
    pub fn free_bytes(&self) -> usize {
        let disk = *self.disk.lock();
        let unused = self.config.stored_bytes.saturating_sub(self.turns.lock().total().bytes);
        match (self.config.store && !disk.has_failed, &self.shared) {
            (false, _) => 0,
            (true, Some(_bucket)) => usize::MAX,
            (true, None) => unused.min(disk.space.map_or(usize::MAX, available)),
        }
    }

    pub(super) fn check_own_room(&self, tenant: &TenantId, demand: Demand) -> Result<(), StoreFull> {
        let disk = *self.disk.lock();
        let is_slow = self.is_loading() || self.node.host.is_disk_stalled();
        if disk.has_failed || (self.config.persist && is_slow) {
            return Err(StoreFull::DiskFailed);
        }
        let table = if matches!(demand, Demand::Turn(_)) { &self.turns } else { &self.ids };
        let [own, all] = table.lock().usage(&tenant.name);
        let capacity = disk.space.map_or(usize::MAX, |space| all.bytes.saturating_add(available(space)));
        self.check_usage([own, all], capacity, demand)
    }

    /// Of a disk with a small `capacity`, and of the memory, a tenant leaves half to the others.
    fn check_usage(&self, usage: [Usage; 2], capacity: usize, demand: Demand) -> Result<(), StoreFull> {
        let least = if self.config.persist { MIN_RECORD_BYTES } else { 0 };
        let [own, all] = usage.map(|usage| usage.bytes.max(usage.records.saturating_mul(least)));
        let [own_records, all_records] = usage.map(|usage| usage.records);
        let max_records = self.memory_bytes.get().map_or(usize::MAX, |bytes| bytes / MEMORY_PER_RECORD);
        let count = if demand == Demand::Items { demand } else { Demand::Ids };
        count.require(all_records, max_records, StoreFull::Edge)?;
        demand.require(all, self.config.stored_bytes.min(capacity), StoreFull::Edge)?;
        count.require(own_records, max_records / 2, StoreFull::Tenant)?;
        demand.require(own, self.config.tenant_bytes.min(capacity / 2), StoreFull::Tenant)
    }
}

impl Demand {
    /// Fails with `full` unless what is `used` and this demand stay below its part of `limit`.
    pub(super) fn require(self, used: usize, limit: usize, full: StoreFull) -> Result<(), StoreFull> {
        let added = if let Self::Turn(bytes) = self { bytes } else { 0 };
        let limit = if self == Self::Items { limit / 2 } else { limit };
        if used.saturating_add(added) < limit { Ok(()) } else { Err(full) }
    }
}

/// The memory of the machine, or the limit of this process's control group if that is less.
pub(super) async fn memory_bytes(host: &Host) -> usize {
    let machine = read_text(host, "/proc/meminfo").await;
    let mut least =
        parse_bytes(machine.lines().find_map(|line| line.strip_prefix("MemTotal:")).unwrap_or_default());
    let groups = read_text(host, "/proc/self/cgroup").await;
    let own = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default();
    for file in [format!("{own}/memory.max"), "/memory/memory.limit_in_bytes".to_owned()] {
        least = least.min(parse_bytes(&read_text(host, &format!("/sys/fs/cgroup{file}")).await));
    }
    least
}

async fn read_text(host: &Host, path: &str) -> String {
    let content = host.disk().read(Path::new(path)).await.unwrap_or_default();
    String::from_utf8_lossy(&content).into_owned()
}

/// Anything but a number of bytes or of `kB` means no limit.
fn parse_bytes(text: &str) -> usize {
    let (number, unit) = text.trim().strip_suffix(" kB").map_or((text, 1), |number| (number, 1_024));
    number.trim().parse::<usize>().map_or(usize::MAX, |number| number.saturating_mul(unit))
}

fn available(space: DiskSpace) -> usize {
    usize::try_from(space.free.saturating_sub(MAX_RESERVE_BYTES.min(space.size / 20))).unwrap_or(usize::MAX)
}

impl From<StoreFull> for Rejection {
    fn from(full: StoreFull) -> Self {
        let (cause, remedy) = match full {
            StoreFull::Tenant => (
                "Your tenant's share of this node's store",
                "raise `tenant_bytes` in `[responses]`, add disk space or memory, or add a bucket",
            ),
            StoreFull::Edge => (
                "This node's store",
                "raise `stored_bytes` in `[responses]`, add disk space or memory, or add a bucket",
            ),
            StoreFull::Deletions => (
                "This node's list of deletions",
                "add memory, raise `tenant_bytes` and `stored_bytes` in `[responses]`, or lower `retention_s`",
            ),
            StoreFull::Bucket => {
                ("Your tenant's share of the bucket", "raise `response_bytes` in `[bucket]`")
            }
            StoreFull::DiskFailed => {
                let message = "This node cannot write responses and ids to its disk. Retry shortly, or send `store: false` and no hosted tool.";
                return Self::new(Code::StorageFull, message).retry_after(DEFAULT_RETRY_AFTER);
            }
        };
        let message = format!(
            "{cause} for responses and provider ids is full. Send `store: false`, delete responses, or ask your operator to {remedy}."
        );
        Self::new(Code::StorageFull, message).without_retry(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_memory_of_this_machine_is_known() {
        assert_eq!(
            ["  4 kB", "4096\n", "max\n", ""].map(parse_bytes),
            [4_096, 4_096, usize::MAX, usize::MAX]
        );
        assert!(((1 << 20)..(1 << 50)).contains(&memory_bytes(&Host::real()).await));
    }
}
