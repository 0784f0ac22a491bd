//! The access log: one JSON record per call, with its timeline (REQ OBS-1). Failures and slow calls are always
//! recorded, and successes are sampled, at a lower rate under load. Records pass through a bounded queue, and are dropped and counted if the sink
//! cannot keep up.

mod attempt;
mod guardrail;
mod line;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Hex128, ModelName, Mono, Name, NanoUsd, RegionName, RequestId, TenantName, Tokens, WallMs};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use runtime::{Host, Lock, OpenMode, StopToken};
use serde::Serialize;
use tokio::sync::Notify;
use wire::call::{AttemptNote, Hop};
use wire::catalog::Operation;
use wire::ledger::{Outcome, Usage};

use crate::sampling::AdaptiveSampler;
pub use attempt::AttemptRecord;
pub use guardrail::{GuardrailRecord, GuardrailResult, GuardrailStage};

/// Maximum bytes queued for the sink: about 9,000 records.
const MAX_QUEUED_BYTES: usize = 12 << 20;
/// A write of this size is followed by the next at once. It is also the most memory that an empty buffer keeps.
const FULL_BATCH_BYTES: usize = 1 << 20;
/// The pause after a smaller write, so that a steady load does not cost a write per call.
const BATCH_INTERVAL: Duration = Duration::from_millis(25);
/// The size at which a record file is rotated.
const MAX_FILE_BYTES: u64 = 64 * 1024 * 1024;

/// The access log record of one call. Times are microseconds since the request's first byte arrived.
#[derive(Clone, Debug)]
pub struct CallRecord<'a> {
    /// The request id.
    pub request: RequestId,
    /// When the request's first byte arrived.
    pub at: WallMs,
    /// The edge that received the call.
    pub node: &'a Name,
    /// That edge's region.
    pub region: &'a RegionName,
    /// The trace id, as 32 hexadecimal digits.
    pub trace: Hex128,
    /// The authenticated caller. Absent if the key was rejected.
    pub caller: Option<CallerRecord<'a>>,
    /// The client's country code, if its address is in the edge's database.
    pub country: Option<String>,
    /// The request's HTTP version.
    pub http: &'static str,
    /// Absent if the path was unknown.
    pub operation: Option<Operation>,
    /// The requested model name. Absent if the body has none or was not read that far.
    pub asked: Option<&'a ModelName>,
    /// The physical model of the last attempt.
    pub model: Option<&'a ModelName>,
    /// Whether a streaming response was requested.
    pub stream: bool,
    /// The last attempt's path: `local`, `peer:REGION`, `relay:NODE` or `direct`.
    pub served_by: Option<&'a str>,
    /// The provider, when central served the call.
    pub provider: Option<&'a Name>,
    /// The name of the provider key used.
    pub provider_key: Option<&'a Name>,
    /// The id that the upstream gave to the last attempt.
    pub upstream_request_id: Option<&'a str>,
    /// The scenario that the client named.
    pub scenario: Option<&'a Name>,
    /// The environment of the key, or else of its app or tenant.
    pub environment: Option<&'a Name>,
    /// The labels of the key, its app and its tenant.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The tags that the client sent.
    pub tags: Vec<String>,
    /// The routing rule that matched.
    pub rule: Option<&'a Name>,
    /// The result of each guardrail at each stage.
    pub guardrails: Vec<GuardrailRecord>,
    /// The system prompts that were added, each as `NAME@VERSION`.
    pub prompts: Vec<String>,
    /// The rollout that the call took part in.
    pub rollout: Option<&'a Name>,
    /// The call's arm of that rollout.
    pub arm: Option<wire::rollout::Arm>,
    /// The hash of the end user that the client named.
    pub user: Option<String>,
    /// The hash of the idempotency key.
    pub idempotency_key: Option<String>,
    /// The id of the request whose response was replayed.
    pub replay_of: Option<String>,
    /// The id of the request that this one is a shadow copy of.
    pub shadow_of: Option<String>,
    /// The number of times that the stream went on at another upstream.
    pub continuations: u8,
    /// The reason why an interrupted stream of a model with continuation ended.
    pub not_continued: Option<&'static str>,
    /// HTTP status sent.
    pub status: u16,
    /// How the call ended.
    pub outcome: Outcome,
    /// The error code, if the call did not succeed.
    pub code: Option<Code>,
    /// How budgets made the call cheaper.
    pub downgrade: Vec<&'static str>,
    /// Features that budget thresholds disabled.
    pub features_off: &'a [&'static str],
    /// The output cap in tokens, if it was lowered to fit a budget.
    pub lowered_output_cap: Option<u64>,
    /// Request fields that the target's API could not represent, by the client's names, and how each was handled.
    pub lost: Vec<String>,
    /// The budget that rejected the call or ran out during its stream.
    pub budget: Option<&'a Name>,
    /// The limit that rejected the call: its level (`node`, `tenant`, `app`, `key` or `model`) and name, such as
    /// `key.requests_per_s`.
    pub limit: Option<&'a str>,
    /// Time until the caller was authenticated.
    pub identified_us: Option<u32>,
    /// Time until limits and budgets admitted the call.
    pub admitted_us: Option<u32>,
    /// Time until the response headers arrived.
    pub head_us: Option<u32>,
    /// Time until the first byte of the response body was sent.
    pub first_byte_us: Option<u32>,
    /// Longest time between two chunks.
    pub longest_gap_us: Option<u32>,
    /// Time until the call ended.
    pub total_us: u32,
    /// Chunks sent.
    pub chunks: u32,
    /// Request body size in bytes.
    pub bytes_in: u64,
    /// Response body size in bytes.
    pub bytes_out: u64,
    /// Tokens settled.
    pub usage: Usage,
    /// Whether `usage` is an upper bound because the upstream reported none.
    pub estimated: bool,
    /// The cost charged for the call.
    pub cost: NanoUsd,
    /// Failed attempts that providers may bill. Not included in `cost`.
    pub overhead: &'a [OverheadRecord],
    /// Whether the call waited for credit.
    pub waited_for_credit: bool,
    /// The time that the call waited for a replica of a placed model to start.
    pub replica_wait_us: Option<u32>,
    /// Every attempt at every hop, in order.
    pub hops: RecordedHops<'a>,
    /// The number of calls that the record stands for under sampling.
    pub weight: f64,
}

/// A call's hops, which its record shows as [`AttemptRecord`]s.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordedHops<'a> {
    pub hops: &'a [Hop],
    /// Upstreams' error notes, each with the index of its hop.
    pub notes: &'a [(usize, AttemptNote)],
}

/// The amount that an attempt was charged to its provider's budgets.
#[derive(Clone, Debug, Serialize)]
pub struct OverheadRecord {
    /// The provider that may bill the attempt.
    pub provider: Name,
    /// Input plus output tokens.
    pub tokens: Tokens,
    pub cost: NanoUsd,
    /// If true, the attempt did not fail, and this is the worst case beyond the estimate charged to the caller.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remainder: bool,
}

/// The authenticated caller of a call.
#[derive(Clone, Debug)]
pub struct CallerRecord<'a> {
    pub tenant: &'a TenantName,
    pub app: &'a Name,
    /// The key's name.
    pub key: &'a Name,
}

/// The destination of call records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RecordSink {
    /// Recording is disabled.
    #[default]
    Off,
    /// Standard output, one line per record.
    Stdout,
    /// Rotated files named `calls-N.jsonl` in a directory.
    Directory {
        path: PathBuf,
        /// Number of 64 MiB files to retain.
        keep: u32,
    },
}

/// The sampling policy for call records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSampling {
    /// Successful calls recorded per thousand.
    pub success_per_mille: u16,
    /// The rate of records of successes above which their share is lowered further.
    pub max_successes_per_s: Option<u32>,
    /// Calls that take at least this long are always recorded.
    pub slow: Duration,
}

impl Default for RecordSampling {
    /// Records a tenth of successes, up to about 1,000 a second, and every call that takes 10 s or more.
    fn default() -> Self {
        Self { success_per_mille: 100, max_successes_per_s: Some(1_000), slow: Duration::from_secs(10) }
    }
}

/// Selects the calls that are recorded.
#[derive(Debug)]
pub struct RecordSampler {
    policy: RecordSampling,
    limiter: Option<AdaptiveSampler>,
}

impl RecordSampler {
    /// A sampler that has seen no load yet.
    pub fn new(policy: RecordSampling) -> Self {
        Self { policy, limiter: policy.max_successes_per_s.map(AdaptiveSampler::new) }
    }

    /// Whether a call of this duration is always recorded.
    pub fn is_slow(&self, total: Duration) -> bool {
        total >= self.policy.slow
    }

    /// The number of calls that this one's record stands for; `None` if it gets none. The choice depends on the random
    /// part of the request id.
    pub fn weight(&self, request: RequestId, outcome: Outcome, total: Duration, now: Mono) -> Option<f64> {
        if outcome != Outcome::Complete || self.is_slow(total) {
            return Some(1.0);
        }
        let per_mille = self.policy.success_per_mille;
        if request.0 % 1_000 >= u128::from(per_mille) {
            return None;
        }
        let one_in =
            self.limiter.as_ref().map_or(Some(1), |limiter| limiter.sample(request.0 / 1_000, now))?;
        Some(f64::from(one_in) * 1_000.0 / f64::from(per_mille))
    }
}

/// Queues call records for the sink. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CallRecorder {
    queue: Option<Arc<LineQueue>>,
    dropped: Counter,
}

impl CallRecorder {
    /// Starts a recorder that writes to `sink` until `stop`, and then flushes its queue.
    pub fn start(host: &Host, sink: RecordSink, dropped: Counter, stop: &StopToken) -> Self {
        if sink == RecordSink::Off {
            return Self { queue: None, dropped };
        }
        let queue = Arc::<LineQueue>::default();
        let writer = RecordWriter {
            host: host.clone(),
            sink,
            file: None,
            next: 0,
            failing: false,
            dropped: dropped.clone(),
        };
        drop(host.spawn("records", stop.track(writer.run(Arc::clone(&queue), stop.clone()))));
        Self { queue: Some(queue), dropped }
    }

    /// Whether recording is enabled.
    pub const fn is_enabled(&self) -> bool {
        self.queue.is_some()
    }

    /// Queues a record without blocking.
    pub fn record(&self, record: &CallRecord<'_>) {
        if let Some(queue) = &self.queue
            && !record.with_line(|line| queue.push(line))
        {
            self.dropped.inc();
        }
    }
}

/// The lines that wait for the writer.
#[derive(Debug, Default)]
struct LineQueue {
    batch: Lock<LineBatch>,
    /// Notified by the first line of a batch.
    started: Notify,
}

#[derive(Debug, Default)]
struct LineBatch {
    lines: Vec<u8>,
    count: usize,
    /// Whether the writer has stopped.
    is_closed: bool,
}

impl LineQueue {
    /// Returns whether the queue took the line.
    fn push(&self, line: &[u8]) -> bool {
        let mut batch = self.batch.lock();
        if batch.is_closed || batch.lines.len() + line.len() > MAX_QUEUED_BYTES {
            return false;
        }
        batch.lines.extend_from_slice(line);
        batch.count += 1;
        if batch.count == 1 {
            self.started.notify_one();
        }
        true
    }
}

/// Writes access log records to the configured sink and counts those that are dropped.
struct RecordWriter {
    host: Host,
    sink: RecordSink,
    file: Option<(Box<dyn runtime::DiskFile>, u64)>,
    next: u64,
    failing: bool,
    dropped: Counter,
}

impl RecordWriter {
    async fn run(mut self, queue: Arc<LineQueue>, stop: StopToken) {
        let mut spare = Vec::new();
        loop {
            let is_closed = tokio::select! {
                biased;
                () = stop.requested() => true,
                () = queue.started.notified() => false,
            };
            let next = LineBatch { lines: spare, count: 0, is_closed };
            let batch = std::mem::replace(&mut *queue.batch.lock(), next);
            let lines = Bytes::from(batch.lines);
            if batch.count > 0 {
                self.write_all(lines.clone(), batch.count).await;
            }
            if is_closed {
                return;
            }
            if lines.len() < FULL_BATCH_BYTES {
                let _stopped = self.host.timeout(BATCH_INTERVAL, stop.requested()).await;
            }
            spare = Vec::from(lines);
            spare.clear();
            spare.shrink_to(FULL_BATCH_BYTES);
        }
    }

    async fn write_all(&mut self, lines: Bytes, count: usize) {
        match self.write(lines).await {
            Ok(()) => self.failing = false,
            Err(error) => {
                self.dropped.inc_by(count as u64);
                self.file = None;
                if !self.failing {
                    tracing::warn!(%error, "failed to write call records; dropping them until writing succeeds");
                }
                self.failing = true;
            }
        }
    }

    async fn write(&mut self, lines: Bytes) -> io::Result<()> {
        match self.sink.clone() {
            RecordSink::Off => Ok(()),
            RecordSink::Stdout => self.host.compute(move || print(&lines)).await.unwrap_or(Ok(())),
            RecordSink::Directory { path, keep } => self.append(path, keep, lines).await,
        }
    }

    async fn append(&mut self, dir: PathBuf, keep: u32, lines: Bytes) -> io::Result<()> {
        if self.file.as_ref().is_none_or(|(_, size)| *size >= MAX_FILE_BYTES) {
            self.file = Some((self.rotate(dir, keep).await?, 0));
        }
        if let Some((file, size)) = &mut self.file {
            let len = lines.len() as u64;
            file.write_at(*size, lines).await?;
            *size += len;
        }
        Ok(())
    }

    async fn rotate(&mut self, dir: PathBuf, keep: u32) -> io::Result<Box<dyn runtime::DiskFile>> {
        let disk = self.host.disk();
        disk.create_dir_all(&dir).await?;
        let mut numbers: Vec<u64> = disk.list(&dir).await?.iter().filter_map(|name| number(name)).collect();
        numbers.sort_unstable();
        self.next = numbers.last().map_or(self.next, |last| self.next.max(last + 1));
        let surplus = (numbers.len() + 1).saturating_sub(keep.max(1) as usize);
        for old in numbers.iter().take(surplus) {
            disk.remove(&dir.join(format!("calls-{old}.jsonl"))).await?;
        }
        // The directory may be shared with other programs: only record files are restricted.
        for kept in numbers.iter().skip(surplus) {
            disk.restrict(&dir.join(format!("calls-{kept}.jsonl"))).await;
        }
        disk.open(&dir.join(format!("calls-{}.jsonl", self.next)), OpenMode::Create).await
    }
}

fn print(lines: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(lines)?;
    out.flush()
}

fn number(name: &str) -> Option<u64> {
    name.strip_circumfix("calls-", ".jsonl")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use runtime::StopHandle;

    use super::*;

    #[tokio::test]
    async fn records_are_written_as_lines_and_the_rest_on_stop() {
        let dir = tempfile::tempdir().unwrap();
        let host = Host::real();
        let (stopper, stop) = StopHandle::new();
        let sink = RecordSink::Directory { path: dir.path().to_owned(), keep: 2 };
        let recorder = CallRecorder::start(&host, sink, Counter::default(), &stop);
        recorder.record(&record());
        recorder.record(&record());
        stopper.finish(&host).await;
        let text = host.disk().read(&dir.path().join("calls-0.jsonl")).await.unwrap();
        let lines: Vec<serde_json::Value> = text
            .split(|b| *b == b'\n')
            .filter(|l| !l.is_empty())
            .map(|l| serde_json::from_slice(l).unwrap())
            .collect();
        assert_eq!(lines.len(), 2);
        assert_eq!(lines[0]["tenant"], "acme");
    }

    #[test]
    fn failures_and_slow_calls_are_always_kept() {
        let none = RecordSampler::new(RecordSampling {
            success_per_mille: 0,
            max_successes_per_s: None,
            slow: Duration::from_secs(1),
        });
        let id = RequestId(7);
        assert_eq!(none.weight(id, Outcome::Complete, Duration::ZERO, Mono::ZERO), None);
        assert_eq!(none.weight(id, Outcome::Complete, Duration::from_secs(1), Mono::ZERO), Some(1.0));
        assert_eq!(none.weight(id, Outcome::Cut, Duration::ZERO, Mono::ZERO), Some(1.0));
    }

    #[test]
    fn the_share_of_successes_drops_under_load_and_their_weight_rises() {
        let tenth = RecordSampler::new(RecordSampling::default());
        let weights = |second, calls: u128| -> Vec<f64> {
            let now = Mono::ZERO + Duration::from_secs(second);
            (0..calls)
                .filter_map(|n| tenth.weight(RequestId(n), Outcome::Complete, Duration::ZERO, now))
                .collect()
        };
        assert_eq!(weights(1, 10_000), [10.0; 1_000]);
        weights(2, 40_000);
        assert_eq!(weights(3, 40_000), [40.0; 1_000]);
    }

    #[test]
    fn the_page_on_records_lists_exactly_the_fields_and_outcomes_that_there_are() {
        let hop = Hop {
            node: "edge-eu".parse().unwrap(),
            upstream: "tiny-1".parse().unwrap(),
            key: Some("team-a".parse().unwrap()),
            result: Err(Code::UpstreamError),
            connected_us: 1,
            first_byte_us: None,
            total_us: 2,
        };
        let note = AttemptNote {
            hop: 0,
            status: Some(500),
            message: "no".to_owned(),
            usage: Some(Usage::default()),
            request_id: Some("their-77".to_owned()),
            is_account_limit: false,
        };
        let hops = RecordedHops { hops: &[hop], notes: &[(0, note)] };
        let record: serde_json::Value =
            serde_json::from_slice(&CallRecord { hops, ..record() }.with_line(<[u8]>::to_vec)).unwrap();
        let fields =
            |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
        let outcomes = [Outcome::Complete, Outcome::CallerGone, Outcome::Cut, Outcome::Failed, Outcome::Lost]
            .map(|outcome| serde_json::to_value(outcome).unwrap().as_str().unwrap().to_owned());
        let mut known = [fields(&record), outcomes.to_vec(), fields(&record["hops"][0])].concat();
        let page = include_str!("../../../docs/reference/records.md");
        let mut listed: Vec<_> = page
            .lines()
            .filter_map(|line| Some(line.strip_prefix("| `")?.split('`').next()?.to_owned()))
            .collect();
        known.sort();
        listed.sort();
        assert_eq!(listed, known);
    }

    #[test]
    fn records_beyond_the_queues_size_are_dropped_and_counted() {
        let recorder = CallRecorder { queue: Some(Arc::default()), dropped: Counter::default() };
        let record = record();
        for _call in 0..MAX_QUEUED_BYTES / record.with_line(<[u8]>::len) + 3 {
            recorder.record(&record);
        }
        assert_eq!(recorder.dropped.get(), 3);
    }

    fn record() -> CallRecord<'static> {
        static NAMES: std::sync::LazyLock<(TenantName, Name, RegionName)> = std::sync::LazyLock::new(|| {
            ("acme".parse().unwrap(), "web".parse().unwrap(), "eu".parse().unwrap())
        });
        let (tenant, name, region) = &*NAMES;
        CallRecord {
            request: RequestId(1),
            at: WallMs::default(),
            node: name,
            region,
            trace: Hex128(2),
            caller: Some(CallerRecord { tenant, app: name, key: name }),
            country: None,
            http: "1.1",
            operation: Some(Operation::Chat),
            asked: None,
            model: None,
            stream: false,
            served_by: None,
            provider: None,
            provider_key: None,
            upstream_request_id: None,
            scenario: None,
            environment: None,
            labels: Default::default(),
            tags: Vec::new(),
            rule: None,
            guardrails: Vec::new(),
            prompts: Vec::new(),
            rollout: None,
            arm: None,
            user: None,
            idempotency_key: None,
            replay_of: None,
            shadow_of: None,
            continuations: 0,
            not_continued: None,
            status: 200,
            outcome: Outcome::Complete,
            code: None,
            budget: None,
            downgrade: Vec::new(),
            features_off: &[],
            lowered_output_cap: None,
            lost: Vec::new(),
            limit: None,
            identified_us: None,
            admitted_us: None,
            head_us: None,
            first_byte_us: None,
            longest_gap_us: None,
            total_us: 1,
            chunks: 0,
            bytes_in: 0,
            bytes_out: 0,
            usage: Usage::default(),
            estimated: false,
            cost: NanoUsd(0),
            overhead: &[],
            waited_for_credit: false,
            replica_wait_us: None,
            hops: RecordedHops::default(),
            weight: 1.0,
        }
    }
}
