//! Runs a batch as ordinary calls of its key, at `batch` priority. A call rejected by a limit, a budget or a busy
//! server is retried until the batch expires.
//!
//! No call is executed twice. A call is durably marked open before it is made, and its result is durable before the
//! mark is cleared. A call that a new runner finds open is reported as failed.

mod tier;
mod window;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{Code, Mono, RequestId};
use bytes::Bytes;
use edge_front::ingress::ConnectionInfo;
use edge_front::rejection::Rejection;
use edge_pipeline::services::Edge;
use edge_route::arrival::origin::{BatchCall, CallOrigin};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use prometheus_client::metrics::gauge::Gauge;
use serde_json::json;

use super::batch::{BatchJob, BatchProgress, BatchStatus, ResultFile};
use super::content::{Content, until_available};
use super::jsonl::{self, BatchInput, BatchLine};
use super::results::ResultWriter;
use super::store::{BatchChange, ObjectStore, StoredEntry, StoredObject};
use super::{StoredObjects, files, leases, submitter};
use crate::EndpointRequest;
use tier::TierChoice;
use window::{BASE_LINES, LineWindow};

/// Some stores allow one write of a key each second.
const BUCKET_COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// No new line is started while this many are deferred.
const MAX_DEFERRED: usize = 64;

/// Interval at which a waiting batch rechecks its state; also the initial backoff.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Tries per call, over some minutes, when its server disconnects or is unreachable. Limited because the call may be
/// what crashes the server.
const MAX_UNREACHABLE_TRIES: u8 = 12;

/// An edge whose configuration is older than this may lack a key that exists.
const MAX_CONFIG_AGE: Duration = Duration::from_secs(10);

const INTERRUPTED: (&str, &str) = (
    "batch_interrupted",
    "The node stopped during this call, which may have been charged. It was not made again.",
);

/// State of one running batch: its open files, uncommitted progress and backoff.
struct BatchRunner<'a> {
    store: &'a ObjectStore,
    endpoint: EndpointRequest,
    entry: StoredEntry,
    batch: BatchJob,
    input: BatchInput,
    results: [ResultWriter; 2],
    /// The fencing token; 0 on disk.
    token: u64,
    /// Set when another edge has asked for the batch's cancellation.
    is_cancelled: &'a AtomicBool,
    /// Current progress, which is ahead of `batch.progress` until the next commit.
    progress: BatchProgress,
    unreachable_tries: BTreeMap<u64, u8>,
    /// The offset from which deferred lines are retried next.
    deferred_cursor: u64,
    window: LineWindow,
    tier: TierChoice,
    /// Results are collected until this time, so that one commit covers many.
    next_commit: Mono,
    /// The end and the length of the current backoff.
    backoff: (Mono, Duration),
}

/// The end of a line's call.
struct LineResult {
    /// The line's offset.
    at: u64,
    custom_id: String,
    call: Arc<BatchCall>,
    started: Mono,
    latency: Duration,
    answer: Result<Bytes, Rejection>,
}

/// Runs a batch until it finishes or the node drains. A drain waits for its open calls. A batch that is on its way from
/// the disk to the bucket is not run.
pub(super) fn start(objects: &Arc<StoredObjects>, entry: &StoredEntry) {
    let is_runnable = objects.primary().get(&entry.id).is_some_and(|entry| entry.running().is_some());
    if !is_runnable || !objects.running.lock().insert(entry.id.clone()) {
        return;
    }
    let own = Arc::clone(objects);
    let entry = entry.clone();
    let awaited = objects.edge.settlement.pending.try_enter();
    drop(objects.edge.host.spawn("batch", async move {
        if let Some(offer) = entry.running().and_then(|batch| batch.adoption.as_ref()) {
            Box::pin(own.edge.responses.announce_deletion(&entry.owner, offer)).await;
        }
        match &own.edge.responses.bucket {
            Some(bucket) => {
                if let Err(error) = Box::pin(leases::run(&own, bucket, &entry)).await {
                    tracing::warn!(batch = entry.id, %error, "a batch stopped here; any edge may resume it");
                }
            }
            None => run_on_disk(&own, &entry.id).await,
        }
        own.running.lock().remove(&entry.id);
        drop(awaited);
    }));
}

/// Whether this edge's configuration is recent enough for another edge's object. Each line would fail without its key.
pub(super) fn can_adopt(edge: &Edge, entry: &StoredEntry) -> bool {
    edge.snapshots.has_tenant(&entry.owner.tenant)
        && entry.running().is_none_or(|batch| {
            edge.identify(Ok(batch.api_key)).is_ok() || edge.snapshots.age(edge.host.now()) < MAX_CONFIG_AGE
        })
}

async fn run_on_disk(objects: &Arc<StoredObjects>, id: &str) {
    let edge = &objects.edge;
    let is_cancelled = AtomicBool::new(false);
    while let Err(error) = Box::pin(run(objects, id, 0, &is_cancelled)).await
        && objects.local.get(id).is_some()
    {
        tracing::warn!(batch = id, %error, "batch failed on a disk error; retrying");
        if edge.host.timeout(MAX_BACKOFF, edge.node.draining.requested()).await.is_ok() {
            return;
        }
    }
}

/// Changes a batch, waiting while the bucket is down, so that no result that was paid for is dropped.
async fn update(store: &ObjectStore, id: &str, token: u64, change: BatchChange<'_>) -> io::Result<()> {
    Box::pin(until_available(&store.host, || store.update(id, Some(token), change))).await.map(drop)
}

/// `None` if a file's bytes are gone or damaged, which no retry repairs.
fn unless_missing<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
            ) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}

fn fail_without_input(batch: &mut BatchJob) {
    batch.errors =
        vec![json!({"code": "invalid_request", "message": "The input file was deleted or is damaged."})];
    batch.progress.ending = Some(BatchStatus::Failed);
}

/// Fails a batch whose results so far are gone. Their calls were paid for, and are not made again.
async fn fail_without_results(store: &ObjectStore, id: &str, token: u64) -> io::Result<()> {
    let Some(entry) = store.get(id) else { return Ok(()) };
    let Some(running) = entry.running() else { return Ok(()) };
    let tenant = &entry.owner.tenant;
    for file in &running.progress.results {
        if file.bytes > 0 && unless_missing(ResultWriter::open(store, tenant, file).await)?.is_none() {
            tracing::error!(batch = id, lines = file.lines, "a batch's result file is missing or truncated");
            let message = format!("The results of {} lines were lost from the node's disk.", file.lines);
            let fail = |batch: &mut BatchJob| {
                batch.errors.push(json!({"code": "server_error", "message": message}));
                batch.progress.ending = Some(BatchStatus::Failed);
                for lost in batch.progress.results.iter_mut().filter(|one| one.id == file.id) {
                    (lost.lines, lost.bytes) = (0, 0);
                }
            };
            update(store, id, token, &fail).await?;
        }
    }
    Ok(())
}

/// Opens a batch's input, and validates it once.
async fn open_input(store: &ObjectStore, id: &str, token: u64) -> io::Result<BatchInput> {
    let entry = store.get(id).ok_or(io::ErrorKind::NotFound)?;
    let nothing = Content::of_results(&entry.owner.tenant, &ResultFile::default());
    let empty = BatchInput { data: store.reader(nothing).await?, size: 0 };
    let Some(batch) = entry.running() else { return Ok(empty) };
    store.refresh(&entry.owner.tenant, &batch.order.input_file_id).await?;
    let Some(content) = store.get(&batch.order.input_file_id).as_ref().and_then(Content::of_file) else {
        // Another edge deleted the file while this batch was being created.
        return update(store, id, token, &fail_without_input).await.map(|()| empty);
    };
    let Some(data) = unless_missing(store.reader(content.clone()).await)? else {
        return update(store, id, token, &fail_without_input).await.map(|()| empty);
    };
    let input = BatchInput { size: content.bytes, data };
    if !batch.history.contains_key(&BatchStatus::InProgress) {
        let Some(found) = unless_missing(input.validate(&store.host, &batch.order.endpoint).await)? else {
            return update(store, id, token, &fail_without_input).await.map(|()| empty);
        };
        let status = if found.1.is_empty() { BatchStatus::InProgress } else { BatchStatus::Failed };
        let validated = |batch: &mut BatchJob| {
            batch.history.insert(status, store.now());
            (batch.total, batch.errors) = found.clone();
        };
        update(store, id, token, &validated).await?;
    }
    Ok(input)
}

pub(super) async fn run(
    objects: &Arc<StoredObjects>,
    id: &str,
    token: u64,
    is_cancelled: &AtomicBool,
) -> io::Result<()> {
    let store = objects.primary();
    let input = Box::pin(open_input(store, id, token)).await?;
    Box::pin(fail_without_results(store, id, token)).await?;
    let Some((batch, entry)) = store.get(id).and_then(|entry| Some((entry.running()?.clone(), entry))) else {
        return Ok(());
    };
    let [successes, failures] = &batch.progress.results;
    let progress = batch.progress.clone();
    let successes = ResultWriter::open(store, &entry.owner.tenant, successes).await?;
    let failures = ResultWriter::open(store, &entry.owner.tenant, failures).await?;
    let endpoint = batch_endpoint(objects, &batch);
    let backoff = (Mono::ZERO, Duration::ZERO);
    let lifetime = entry.created_at..batch.expires_at(&entry);
    let tier = TierChoice::new(batch.order.service_tier, lifetime, |at| is_batch_hour(objects, at));
    BatchRunner {
        store,
        endpoint,
        entry,
        batch,
        input,
        results: [successes, failures],
        token,
        is_cancelled,
        progress,
        unreachable_tries: BTreeMap::new(),
        deferred_cursor: 0,
        window: LineWindow::default(),
        tier,
        next_commit: Mono::ZERO,
        backoff,
    }
    .run()
    .await
}

impl BatchRunner<'_> {
    async fn run(mut self) -> io::Result<()> {
        let edge = Arc::clone(&self.endpoint.edge);
        let mut calls = FuturesUnordered::new();
        let drained = self.endpoint.objects.drained.subscribe();
        for (at, request) in std::mem::take(&mut self.progress.open) {
            let Some((line, _next)) = self.line(at).await? else { continue };
            self.append(false, jsonl::error_line(&line.custom_id, request, INTERRUPTED)).await?;
        }
        loop {
            if self.store.get(&self.entry.id).is_none_or(|entry| entry.running().is_none()) {
                // The batch was erased with its tenant, or another edge has finished it.
                return Ok(());
            }
            let final_status = self.final_status();
            let mut due = Vec::new();
            while final_status.is_none()
                && self.may_begin()
                && let Some((at, line)) = self.take_line().await?
            {
                let request =
                    *self.progress.open.entry(at).or_insert_with(|| self.endpoint.next_request_id());
                self.window.on_body(line.body.len());
                due.push((at, request, line, self.terms()));
            }
            Box::pin(self.commit()).await?;
            for (at, request, line, call) in due {
                calls.push(
                    edge.host.spawn("batch-call", self.execute(at, request, line, call)).abort_on_drop(),
                );
            }
            let idle = POLL_INTERVAL.max(self.next_commit.since(edge.host.now()));
            let next = tokio::select! {
                biased;
                () = drained.requested() => return Ok(()),
                next = calls.next() => next,
                () = edge.host.sleep(idle) => continue,
            };
            match (next, final_status) {
                (mut ready @ Some(_), _) => {
                    let wait = self.next_commit.since(edge.host.now());
                    let _is_drained = edge.host.timeout(wait, drained.requested()).await.is_ok();
                    while let Some(result) = ready {
                        self.record_result(result.map_err(|_gone| io::ErrorKind::Interrupted)?).await?;
                        ready = calls.next().now_or_never().flatten();
                    }
                }
                (None, Some(status)) => return Box::pin(self.finish(status)).await,
                (None, None) if edge.host.timeout(idle, edge.node.draining.requested()).await.is_ok() => {
                    return Ok(());
                }
                (None, None) => {}
            }
        }
    }

    /// The batch's final status, once no more calls are to be made.
    fn final_status(&self) -> Option<BatchStatus> {
        let entry = self.store.get(&self.entry.id)?;
        let batch = entry.running()?;
        let done = self.progress.results.iter().map(|file| file.lines).sum::<u64>();
        let ends = [
            (
                batch.status() == BatchStatus::Cancelling || self.is_cancelled.load(Ordering::Relaxed),
                BatchStatus::Cancelled,
            ),
            (done >= batch.total as u64, BatchStatus::Completed),
            (self.store.now() >= batch.expires_at(&entry), BatchStatus::Expired),
        ];
        self.progress.ending.or_else(|| ends.into_iter().find_map(|(holds, status)| holds.then_some(status)))
    }

    fn may_begin(&self) -> bool {
        let edge = &self.endpoint.edge;
        let config = &self.endpoint.objects.config;
        self.progress.open.len() < self.window.limit(self.running_batches())
            && edge.host.now() >= self.backoff.0
            && !edge.node.draining.is_requested()
            && edge.snapshots.has_tenant(&self.entry.owner.tenant)
            && is_batch_hour(&self.endpoint.objects, self.store.now())
            && self.store.check_quota(&self.entry.owner.tenant, config).is_ok()
    }

    /// New lines come first, then deferred ones in rotation, so that a line that no budget covers does not block the
    /// others.
    async fn take_line(&mut self) -> io::Result<Option<(u64, BatchLine)>> {
        let next = self.progress.next;
        if self.progress.deferred.len() < MAX_DEFERRED
            && let Some((line, after)) = self.line(next).await?
        {
            self.progress.next = after;
            return Ok(Some((next, line)));
        }
        let deferred = &mut self.progress.deferred;
        let Some(&at) = deferred.range(self.deferred_cursor..).next().or_else(|| deferred.first()) else {
            return Ok(None);
        };
        deferred.remove(&at);
        self.deferred_cursor = at + 1;
        Ok(self.line(at).await?.map(|(line, _after)| (at, line)))
    }

    /// Reads a line. If its bytes are gone, the batch fails once its open calls have ended, and keeps its results.
    async fn line(&mut self, at: u64) -> io::Result<Option<(BatchLine, u64)>> {
        let found = unless_missing(self.input.line(&self.store.host, at).await)?;
        if found.is_none() {
            update(self.store, &self.entry.id, self.token, &fail_without_input).await?;
            self.progress.ending = Some(BatchStatus::Failed);
        }
        Ok(found.flatten())
    }

    fn running_batches(&self) -> usize {
        self.endpoint.objects.running.lock().len()
    }

    /// The terms of the line that was opened last.
    fn terms(&self) -> Arc<BatchCall> {
        Arc::new(BatchCall {
            user: submitter::user(&self.batch.attribution),
            tier: self.tier.at(self.store.now()),
            without_flex: Arc::clone(&self.tier.without_flex),
            is_surplus: self.progress.open.len() > BASE_LINES,
            flex_model: OnceLock::new(),
        })
    }

    fn execute(
        &self,
        at: u64,
        request: RequestId,
        line: BatchLine,
        call: Arc<BatchCall>,
    ) -> impl Future<Output = LineResult> + use<> {
        let calling = self.endpoint.call_from(
            CallOrigin::Batch(Arc::clone(&call)),
            request,
            self.batch.order.call_target().unwrap_or_default(),
            line.body.into(),
        );
        let memory = self.endpoint.edge.dispatcher.response_memory().clone();
        let custom_id = line.custom_id;
        let host = self.endpoint.edge.host.clone();
        let started = host.now();
        async move {
            let answer = async { Ok(calling.await?.into_body().read_to_end(&memory).await?) }.await;
            LineResult { at, custom_id, call, started, latency: host.now().since(started), answer }
        }
    }

    async fn record_result(&mut self, result: LineResult) -> io::Result<()> {
        let LineResult { at, custom_id, call, started, latency, answer } = result;
        let request = self.progress.open.remove(&at).unwrap_or_default();
        let (status, body) = match answer {
            Ok(body) => (200, body),
            Err(rejection) if rejection.allows_retry() && self.tier.note_rejection(&call, &rejection) => {
                self.progress.deferred.insert(at);
                return Ok(());
            }
            Err(rejection) if rejection.allows_retry() && self.is_transient(at, &rejection) => {
                self.defer(at, started, &rejection);
                return Ok(());
            }
            Err(rejection) => (
                rejection.status(),
                rejection
                    .response(self.batch.order.call_target().unwrap_or_default().form.api)
                    .body()
                    .as_buffered()
                    .cloned()
                    .unwrap_or_default(),
            ),
        };
        self.unreachable_tries.remove(&at);
        self.backoff.1 = Duration::ZERO;
        self.window.on_body(body.len());
        if status >= 500 {
            self.window.on_refusal();
        } else {
            let batches = self.running_batches();
            self.window.on_response((status == 200).then_some(latency), batches);
        }
        let writing = self
            .store
            .host
            .compute_if_large(body.len(), move || jsonl::response_line(&custom_id, request, status, &body));
        let line = writing.await.map_err(|_lost| io::ErrorKind::Interrupted)?;
        self.append(status == 200, line).await
    }

    fn is_transient(&mut self, at: u64, rejection: &Rejection) -> bool {
        let code = rejection.code();
        if matches!(
            code,
            Code::UpstreamUnreachable | Code::MeshUnreachable | Code::ModelGpuOom | Code::Overloaded
        ) {
            return *self.unreachable_tries.entry(at).and_modify(|times| *times += 1).or_insert(1)
                < MAX_UNREACHABLE_TRIES;
        }
        matches!(code.status(), 402 | 429 | 503) || rejection.message().contains(egress::NO_CREDIT)
    }

    /// Pauses as long as an upstream asks. Backs off only if no other call of the batch is open, since those may have caused
    /// the rejection.
    fn defer(&mut self, at: u64, started: Mono, rejection: &Rejection) {
        let now = self.endpoint.edge.host.now();
        let retry_after = rejection.retry_delay().unwrap_or_default().min(MAX_BACKOFF);
        self.progress.deferred.insert(at);
        self.window.on_refusal();
        if rejection.code() == Code::UpstreamRateLimited || rejection.code().status() >= 500 {
            self.window.on_overload(started, now);
        }
        if self.progress.open.is_empty() {
            let backoff = (self.backoff.1 * 2).clamp(POLL_INTERVAL, MAX_BACKOFF);
            self.backoff = (now + retry_after.max(backoff), backoff);
        } else if rejection.code() == Code::UpstreamRateLimited {
            self.backoff.0 = self.backoff.0.max(now + retry_after);
        }
    }

    async fn append(&mut self, is_success: bool, line: Bytes) -> io::Result<()> {
        let [successes, failures] = &mut self.progress.results;
        let [successes_writer, failures_writer] = &mut self.results;
        let (results, writer) =
            if is_success { (successes, successes_writer) } else { (failures, failures_writer) };
        writer.append(results, line).await
    }

    async fn commit(&mut self) -> io::Result<()> {
        if self.progress == self.batch.progress {
            return Ok(());
        }
        for writer in &mut self.results {
            writer.sync().await?;
        }
        let advance = |batch: &mut BatchJob| batch.progress.clone_from(&self.progress);
        update(self.store, &self.entry.id, self.token, &advance).await?;
        for (writer, file) in self.results.iter().zip(&mut self.progress.results) {
            writer.flush(&self.store.host, file, false).await?;
        }
        self.batch.progress.clone_from(&self.progress);
        // A commit lists every open line, so its cost grows with their number.
        let edge = &self.endpoint.edge;
        let on_disk = Duration::from_micros(250 * self.progress.open.len() as u64);
        self.next_commit =
            edge.host.now() + if edge.responses.bucket.is_some() { BUCKET_COMMIT_INTERVAL } else { on_disk };
        Ok(())
    }

    /// Ends the batch and writes an error result for every remaining line.
    async fn finish(mut self, status: BatchStatus) -> io::Result<()> {
        let error = match status {
            BatchStatus::Cancelled => ("batch_cancelled", "The call was not made."),
            BatchStatus::Failed => INTERRUPTED,
            _expired => ("batch_expired", "The call was not made."),
        };
        while let Some((_at, line)) = self.take_line().await? {
            self.append(false, jsonl::error_line(&line.custom_id, self.endpoint.next_request_id(), error))
                .await?;
        }
        self.progress.ending = Some(status);
        self.commit().await?;
        let [successes, failures] = self.progress.results.clone();
        let [successes_writer, failures_writer] = &self.results;
        self.publish(successes_writer, successes, "output").await?;
        self.publish(failures_writer, failures, "error").await?;
        let now = self.store.now();
        let over = |batch: &mut BatchJob| {
            batch.history.insert(status, now);
            batch.progress.results.iter_mut().for_each(|file| file.tail = Bytes::new());
        };
        update(self.store, &self.entry.id, self.token, &over).await
    }

    /// Makes committed results a file of their own.
    async fn publish(&self, writer: &ResultWriter, mut written: ResultFile, kind: &str) -> io::Result<()> {
        let store = self.store;
        let owner = &self.entry.owner;
        if written.bytes == 0 {
            return store.remove(&owner.tenant, &written.id).await;
        }
        writer.flush(&store.host, &mut written, true).await?;
        let file = StoredObject::File(files::StoredFile {
            filename: format!("{}_{kind}.jsonl", self.entry.id),
            purpose: files::RESULT_PURPOSE.to_owned(),
            bytes: written.bytes,
            checksums: written.checksums,
        });
        let mut entry = store.entry(written.id, owner.clone(), self.batch.order.retention_s, file);
        entry.offers.clone_from(&self.entry.offers);
        store.put(entry).await.map(drop)
    }
}

/// Whether `batch_hours` allows calls at this Unix time.
fn is_batch_hour(objects: &StoredObjects, at: u64) -> bool {
    let hour = at / 3_600 % 24;
    objects.config.batch_hours.as_ref().is_none_or(|hours| hours.iter().any(|one| u64::from(*one) == hour))
}

fn batch_endpoint(objects: &Arc<StoredObjects>, batch: &BatchJob) -> EndpointRequest {
    let (head, location) = submitter::restore(&batch.order.endpoint, &batch.attribution);
    let connection = Arc::new(ConnectionInfo {
        http: "batch",
        is_tls: false,
        alt_svc: None,
        metrics: edge_front::config::MetricsAccess::Off,
        connections: Gauge::default(),
        location,
        share: None,
        peer: None,
    });
    EndpointRequest {
        edge: Arc::clone(&objects.edge),
        objects: Arc::clone(objects),
        request: RequestId::default(),
        key: Ok(batch.api_key),
        token: None,
        connection,
        head,
    }
}
