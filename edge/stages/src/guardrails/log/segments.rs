//! The files of the content log. A tenant's entries are lines in segments named `TENANT_ID.START.END.jsonl`, which take
//! writes between those times and are deleted whole. Nothing is synced, and a new process starts new segments.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{TenantId, WallMs};
use runtime::Disk;
use telemetry::rotating::{PartialWrite, RotatingLog, Segment};
use wire::catalog::policy::ContentLog;

/// The limit for all tenants together, because the disk also holds the journal and the receipts.
const MAX_TOTAL_BYTES: u64 = 4 << 30;
/// A segment takes this fraction of a log's size and retention, up to the two limits below.
const SEGMENTS_PER_LOG: u32 = 8;
const MAX_SEGMENT_BYTES: u64 = 4 << 20;
const MAX_SEGMENT_TIME: Duration = Duration::from_secs(86_400);
/// The longest retention that a tenant can have.
const MAX_RETENTION: Duration = Duration::from_hours(90 * 24);

/// The segments of all tenants.
pub(super) struct SegmentStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    logs: BTreeMap<TenantId, RotatingLog>,
    /// The size that each log may keep until it is trimmed to a lower limit.
    allowances: BTreeMap<TenantId, u64>,
    bytes: u64,
    max_bytes: u64,
}

impl SegmentStore {
    pub(super) const fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self {
            disk,
            dir,
            logs: BTreeMap::new(),
            allowances: BTreeMap::new(),
            bytes: 0,
            max_bytes: MAX_TOTAL_BYTES,
        }
    }

    /// Finds the segments of earlier processes.
    pub(super) async fn load(&mut self) -> io::Result<()> {
        for (tenant, segment) in Segment::list(&*self.disk, &self.dir, parse_name).await? {
            let bytes = segment.measure(&*self.disk).await.unwrap_or(0);
            self.logs.entry(tenant).or_default().push(Segment { bytes, ..segment });
            self.bytes += bytes;
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn tenants(&self) -> Vec<TenantId> {
        self.logs.keys().cloned().collect()
    }

    /// A tenant's segments, newest first.
    pub(super) fn segments(&self, tenant: &TenantId) -> Vec<Segment> {
        self.logs.get(tenant).into_iter().flat_map(|log| log.segments().iter().rev()).cloned().collect()
    }

    /// Deletes the segments that are beyond both the retention of `settings` and the one that their span implies.
    pub(super) async fn expire(
        &mut self,
        tenant: &TenantId,
        settings: Option<&ContentLog>,
        now: WallMs,
    ) -> io::Result<()> {
        let has_expired = |oldest: &Segment| {
            let span = oldest.end.since(oldest.start);
            // A start can be a little late.
            let is_capped = span + Duration::from_secs(1) >= MAX_SEGMENT_TIME;
            let implied = if is_capped { MAX_RETENTION } else { span.saturating_mul(SEGMENTS_PER_LOG) };
            now.since(oldest.end) >= implied.max(settings.map(retention).unwrap_or_default())
        };
        while self.logs.get(tenant).and_then(|log| log.segments().front()).is_some_and(has_expired) {
            self.remove_oldest(tenant).await?;
        }
        Ok(())
    }

    /// Appends `lines`, and then deletes the oldest segments beyond the limits.
    pub(super) async fn append(
        &mut self,
        tenant: &TenantId,
        settings: &ContentLog,
        lines: &[&[u8]],
        now: WallMs,
    ) -> io::Result<()> {
        let size = |store: &Self| store.logs.get(tenant).map_or(0, RotatingLog::bytes);
        let allowance =
            self.allowances.get(tenant).copied().unwrap_or_else(|| size(self)).max(settings.max_bytes);
        self.allowances.insert(tenant.clone(), allowance);
        let mut pending = Vec::new();
        for (index, line) in lines.iter().enumerate() {
            pending.extend_from_slice(line);
            if pending.len() as u64 >= segment_bytes(settings) || index + 1 == lines.len() {
                self.write(tenant, settings, std::mem::take(&mut pending), now).await?;
                while size(self) > allowance {
                    self.remove_oldest(tenant).await?;
                }
            }
        }
        while self.bytes > self.max_bytes {
            let largest = self
                .logs
                .iter()
                .max_by_key(|(_tenant, log)| log.bytes())
                .map(|(tenant, _log)| tenant.clone());
            let Some(largest) = largest else { break };
            self.remove_oldest(&largest).await?;
        }
        Ok(())
    }

    /// Whether [`Self::trim`] would delete something.
    pub(super) fn has_excess(&self, tenant: &TenantId, settings: Option<&ContentLog>, now: WallMs) -> bool {
        self.logs.get(tenant).is_some_and(|log| {
            settings.zip(log.segments().front()).is_none_or(|(settings, oldest)| {
                log.bytes() > settings.max_bytes || now.since(oldest.end) >= retention(settings)
            })
        })
    }

    /// Deletes a tenant's segments that are beyond its retention or size; all of them without `settings`.
    pub(super) async fn trim(
        &mut self,
        tenant: &TenantId,
        settings: Option<&ContentLog>,
        now: WallMs,
    ) -> io::Result<()> {
        self.allowances.remove(tenant);
        while self.has_excess(tenant, settings, now) {
            self.remove_oldest(tenant).await?;
        }
        Ok(())
    }

    async fn write(
        &mut self,
        tenant: &TenantId,
        settings: &ContentLog,
        lines: Vec<u8>,
        now: WallMs,
    ) -> io::Result<()> {
        let log = self.logs.entry(tenant.clone()).or_default();
        let end = now.plus((retention(settings) / SEGMENTS_PER_LOG).min(MAX_SEGMENT_TIME));
        let has_room =
            |last: &Segment| (now..=end).contains(&last.end) && last.bytes < segment_bytes(settings);
        let is_appendable = log.ends_with_whole_line() && log.segments().back().is_some_and(has_room);
        let new = (!is_appendable).then(|| {
            let start = log.next_start(now);
            let name = format!("{tenant}.{:015}.{:015}.jsonl", start.as_millis(), end.as_millis());
            Segment { path: self.dir.join(name), start, end, bytes: 0 }
        });
        let before = log.bytes();
        let written = log.append(&*self.disk, new, lines.into(), PartialWrite::Undo).await;
        self.bytes += log.bytes() - before;
        written
    }

    async fn remove_oldest(&mut self, tenant: &TenantId) -> io::Result<()> {
        let Some(log) = self.logs.get_mut(tenant) else { return Ok(()) };
        self.bytes -= log.remove_oldest(&*self.disk).await?;
        if log.segments().is_empty() {
            self.logs.remove(tenant);
            self.allowances.remove(tenant);
        }
        Ok(())
    }
}

pub(super) fn retention(settings: &ContentLog) -> Duration {
    Duration::from_secs(settings.retention_s.into())
}

fn segment_bytes(settings: &ContentLog) -> u64 {
    (settings.max_bytes / u64::from(SEGMENTS_PER_LOG)).min(MAX_SEGMENT_BYTES)
}

fn parse_name(name: &str) -> Option<(TenantId, WallMs, WallMs)> {
    let (rest, end) = name.strip_suffix(".jsonl")?.rsplit_once('.')?;
    let (tenant, start) = rest.rsplit_once('.')?;
    Some((
        tenant.parse().ok()?,
        WallMs::from_millis(start.parse().ok()?),
        WallMs::from_millis(end.parse().ok()?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: ContentLog =
        ContentLog { regions: Vec::new(), retention_s: 80, redact: Vec::new(), max_bytes: 800 };
    const LINE: &[u8] = &[b'\n'; 50];

    #[tokio::test]
    async fn a_segment_is_deleted_after_its_retention_even_by_a_later_process() {
        let dir = tempfile::tempdir().unwrap();
        let tenant = "acme".parse().unwrap();
        let mut first = open(&dir).await;
        for second in [0, 11] {
            first.append(&tenant, &SETTINGS, &[LINE], at(second)).await.unwrap();
        }
        let mut store = open(&dir).await;
        for (second, files) in [(89, 2), (90, 1), (101, 0)] {
            store.trim(&tenant, Some(&SETTINGS), at(second)).await.unwrap();
            assert_eq!(
                (store.disk.list(dir.path()).await.unwrap().len() as u64, store.bytes()),
                (files, files * 50)
            );
        }
    }

    #[tokio::test]
    async fn a_log_stays_within_its_size_and_the_largest_shrinks_when_the_edge_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = SegmentStore { max_bytes: 900, ..open(&dir).await };
        let [large, small] = ["large", "small"].map(|name| name.parse().unwrap());
        store.append(&large, &SETTINGS, &[LINE; 40], at(0)).await.unwrap();
        assert_eq!(store.bytes(), 800);
        store.append(&small, &SETTINGS, &[LINE; 6], at(0)).await.unwrap();
        let on_disk = open(&dir).await;
        assert_eq!([on_disk.logs[&large].bytes(), on_disk.logs[&small].bytes()], [600, 300]);
    }

    #[tokio::test]
    async fn lower_limits_delete_nothing_until_the_log_is_trimmed_to_them() {
        let dir = tempfile::tempdir().unwrap();
        let tenant = "acme".parse().unwrap();
        open(&dir).await.append(&tenant, &SETTINGS, &[LINE; 16], at(0)).await.unwrap();
        let mut store = open(&dir).await;
        let lower = ContentLog { retention_s: 8, max_bytes: 100, ..SETTINGS };
        store.append(&tenant, &lower, &[LINE; 2], at(30)).await.unwrap();
        store.expire(&tenant, Some(&lower), at(30)).await.unwrap();
        assert_eq!(store.bytes(), 800, "new entries only take the place of the oldest");
        store.expire(&tenant, None, at(38)).await.unwrap();
        assert_eq!(store.bytes(), 800);
        store.trim(&tenant, Some(&lower), at(38)).await.unwrap();
        assert_eq!(store.bytes(), 100);
        store.expire(&tenant, None, at(40)).await.unwrap();
        assert_eq!(store.bytes(), 0);
    }

    async fn open(dir: &tempfile::TempDir) -> SegmentStore {
        let mut store = SegmentStore::new(Arc::clone(runtime::Host::real().disk()), dir.path().to_owned());
        store.load().await.unwrap();
        store
    }

    fn at(second: u64) -> WallMs {
        WallMs::from_millis(second * 1_000)
    }
}
