//! Runs a batch as ordinary calls of its key, at `batch` priority. A call rejected by a limit, a budget or a busy
//! server is retried until the batch expires.
//!
//! No call is executed twice. A call is durably marked open before it is made, and its result is durable before the
//! mark is cleared. A call that a new process finds open is reported as failed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, RequestId};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use prometheus_client::metrics::gauge::Gauge;
use runtime::{DiskFile, OpenMode};

use super::batch::{BatchJob, BatchProgress, BatchStatus, ResultFile};
use super::jsonl::{self, BatchInput, BatchLine};
use super::store::{ObjectStore, StoredEntry, StoredObject};
use super::{StoredObjects, files, submitter};
use crate::api::EndpointRequest;
use crate::ingress::ConnectionInfo;
use crate::rejection::Rejection;

/// Concurrent calls per batch. The limit halves after each rejection and grows by one after each response.
const MAX_CONCURRENCY: usize = 8;

/// No new line is started while this many are deferred.
const MAX_DEFERRED: usize = 64;

/// Interval at which a waiting batch rechecks its state; also the initial backoff.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Tries per call, over some minutes, when its server disconnects or is unreachable. Limited because the call may be
/// what crashes the server.
const MAX_UNREACHABLE_TRIES: u8 = 12;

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
    results: [Box<dyn DiskFile>; 2],
    /// Current progress, which is ahead of `batch.progress` until the next commit.
    progress: BatchProgress,
    unreachable_tries: BTreeMap<u64, u8>,
    /// The offset from which deferred lines are retried next.
    deferred_cursor: u64,
    concurrency: usize,
    /// The end and the length of the current backoff.
    backoff: (Mono, Duration),
}

/// A line's offset, its `custom_id` and its result.
type LineResult = (u64, String, Result<Bytes, Rejection>);

/// Runs a batch until it finishes or the node drains. A drain waits for its open calls.
pub(super) fn start(objects: &Arc<StoredObjects>, id: String) {
    let own = Arc::clone(objects);
    drop(objects.edge.host.spawn("batch", async move {
        let _awaited = own.edge.settlement.pending.try_enter();
        while let Err(error) = Box::pin(run(&own, &id)).await
            && own.store.get(&id).is_some()
        {
            tracing::warn!(batch = id, %error, "batch failed on a disk error; retrying");
            if own.edge.host.timeout(MAX_BACKOFF, own.edge.node.draining.requested()).await.is_ok() {
                return;
            }
        }
    }));
}

async fn run(objects: &Arc<StoredObjects>, id: &str) -> io::Result<()> {
    let store = &objects.store;
    let Some((batch, entry)) = store.get(id).and_then(|entry| Some((entry.running()?.clone(), entry))) else {
        return Ok(());
    };
    let input = files::open(objects, &batch.order.input_file_id)
        .await
        .map(|(data, size)| BatchInput { data, size })?;
    if !batch.history.contains_key(&BatchStatus::InProgress) {
        let found = input.validate(&batch.order.endpoint).await?;
        let status = if found.1.is_empty() { BatchStatus::InProgress } else { BatchStatus::Failed };
        let validated = |batch: &mut BatchJob| {
            batch.history.insert(status, store.now());
            (batch.total, batch.errors) = found;
        };
        if store.update(id, validated).await?.running().is_none() {
            return Ok(());
        }
    }
    let [successes, failures] = &batch.progress.results;
    let (results, progress) =
        ([reopen(objects, successes).await?, reopen(objects, failures).await?], batch.progress.clone());
    let (endpoint, backoff) = (batch_endpoint(objects, &batch), (Mono::ZERO, Duration::ZERO));
    BatchRunner {
        store,
        endpoint,
        entry,
        batch,
        input,
        results,
        progress,
        unreachable_tries: BTreeMap::new(),
        deferred_cursor: 0,
        concurrency: 1,
        backoff,
    }
    .run()
    .await
}

impl BatchRunner<'_> {
    async fn run(mut self) -> io::Result<()> {
        let (edge, mut calls) = (Arc::clone(&self.endpoint.edge), FuturesUnordered::new());
        for (at, request) in std::mem::take(&mut self.progress.open) {
            let (line, _next) = self.input.line(at).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            self.append(false, jsonl::error_line(&line.custom_id, request, INTERRUPTED)).await?;
        }
        loop {
            if self.store.get(&self.entry.id).is_none() {
                // The batch was erased with its tenant.
                return Ok(());
            }
            let (final_status, mut due) = (self.final_status(), Vec::new());
            while final_status.is_none()
                && self.may_begin()
                && let Some((at, line)) = self.take_line().await?
            {
                due.push((
                    at,
                    *self.progress.open.entry(at).or_insert_with(|| self.endpoint.next_request_id()),
                    line,
                ));
            }
            self.commit().await?;
            calls.extend(
                due.into_iter().map(|one| edge.host.spawn("batch-call", self.execute(one)).abort_on_drop()),
            );
            match (calls.next().await, final_status) {
                (Some(result), _) => {
                    self.record_result(result.map_err(|_gone| io::ErrorKind::Interrupted)?).await?;
                }
                (None, Some(status)) => return self.finish(status).await,
                (None, None)
                    if edge.host.timeout(POLL_INTERVAL, edge.node.draining.requested()).await.is_ok() =>
                {
                    return Ok(());
                }
                (None, None) => {}
            }
        }
    }

    /// The batch's final status, once no more calls are to be made.
    fn final_status(&self) -> Option<BatchStatus> {
        let entry = self.store.get(&self.entry.id)?;
        let (batch, done) =
            (entry.running()?, self.progress.results.iter().map(|file| file.lines).sum::<u64>());
        let ends = [
            (batch.status() == BatchStatus::Cancelling, BatchStatus::Cancelled),
            (done >= batch.total as u64, BatchStatus::Completed),
            (self.store.now() >= batch.expires_at(&entry), BatchStatus::Expired),
        ];
        ends.into_iter().find_map(|(holds, status)| holds.then_some(status))
    }

    fn may_begin(&self) -> bool {
        let (edge, config, hour) =
            (&self.endpoint.edge, &self.endpoint.objects.config, self.store.now() / 3_600 % 24);
        self.progress.open.len() < self.concurrency
            && edge.host.now() >= self.backoff.0
            && !edge.node.draining.is_requested()
            && edge.snapshots.has_tenant(&self.entry.owner.tenant)
            && config.batch_hours.as_ref().is_none_or(|hours| hours.iter().any(|one| u64::from(*one) == hour))
            && self.store.check_quota(&self.entry.owner.tenant, config).is_ok()
    }

    /// New lines come first, then deferred ones in rotation, so that a line that no budget covers does not block the
    /// others.
    async fn take_line(&mut self) -> io::Result<Option<(u64, BatchLine)>> {
        let BatchProgress { next, deferred, .. } = &mut self.progress;
        if deferred.len() < MAX_DEFERRED
            && let Some((line, after)) = self.input.line(*next).await?
        {
            return Ok(Some((std::mem::replace(next, after), line)));
        }
        let Some(&at) = deferred.range(self.deferred_cursor..).next().or_else(|| deferred.first()) else {
            return Ok(None);
        };
        deferred.remove(&at);
        self.deferred_cursor = at + 1;
        Ok(self.input.line(at).await?.map(|(line, _after)| (at, line)))
    }

    fn execute(
        &self,
        (at, request, line): (u64, RequestId, BatchLine),
    ) -> impl Future<Output = LineResult> + use<> {
        let calling = self.endpoint.call(
            request,
            self.batch.order.call_target().unwrap_or_default(),
            line.body.get().to_owned().into(),
        );
        let (memory, custom_id) = (self.endpoint.edge.dispatcher.response_memory().clone(), line.custom_id);
        async move { (at, custom_id, async { Ok(calling.await?.into_body().read_to_end(&memory).await?) }.await) }
    }

    async fn record_result(&mut self, (at, custom_id, answer): LineResult) -> io::Result<()> {
        let request = self.progress.open.remove(&at).unwrap_or_default();
        let (status, body) = match answer {
            Ok(body) => (200, body),
            Err(rejection) if rejection.allows_retry() && self.is_transient(at, rejection.code()) => {
                self.defer(at, rejection.retry_delay());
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
        (self.concurrency, self.backoff.1) = (MAX_CONCURRENCY.min(self.concurrency + 1), Duration::ZERO);
        self.append(status == 200, jsonl::response_line(&custom_id, request, status, &body)).await
    }

    fn is_transient(&mut self, at: u64, code: Code) -> bool {
        if matches!(
            code,
            Code::UpstreamUnreachable | Code::MeshUnreachable | Code::ModelGpuOom | Code::Overloaded
        ) {
            return *self.unreachable_tries.entry(at).and_modify(|times| *times += 1).or_insert(1)
                < MAX_UNREACHABLE_TRIES;
        }
        matches!(code.status(), 402 | 429 | 503)
    }

    /// Backs off only if no other call of the batch is open, since those may have caused the rejection.
    fn defer(&mut self, at: u64, retry_after: Option<Duration>) {
        self.progress.deferred.insert(at);
        self.concurrency = (self.concurrency / 2).max(1);
        if self.progress.open.is_empty() {
            let backoff = (self.backoff.1 * 2).clamp(POLL_INTERVAL, MAX_BACKOFF);
            self.backoff = (
                self.endpoint.edge.host.now() + retry_after.unwrap_or_default().clamp(backoff, MAX_BACKOFF),
                backoff,
            );
        }
    }

    async fn append(&mut self, is_success: bool, line: Bytes) -> io::Result<()> {
        let ([successes, failures], [successes_file, failures_file]) =
            (&mut self.progress.results, &self.results);
        let (results, file) =
            if is_success { (successes, successes_file) } else { (failures, failures_file) };
        let at = results.bytes;
        (results.lines, results.bytes) = (results.lines + 1, at + line.len() as u64);
        file.write_at(at, line).await
    }

    async fn commit(&mut self) -> io::Result<()> {
        if self.progress == self.batch.progress {
            return Ok(());
        }
        self.sync().await?;
        self.batch.progress.clone_from(&self.progress);
        self.store.update(&self.entry.id, |batch| batch.progress.clone_from(&self.progress)).await.map(drop)
    }

    async fn sync(&self) -> io::Result<()> {
        for ((file, now), before) in
            self.results.iter().zip(&self.progress.results).zip(&self.batch.progress.results)
        {
            if now != before {
                file.sync_data().await?;
            }
        }
        Ok(())
    }

    /// Ends the batch and writes an error result for every remaining line.
    async fn finish(mut self, status: BatchStatus) -> io::Result<()> {
        let (store, code) =
            (self.store, if status == BatchStatus::Cancelled { "batch_cancelled" } else { "batch_expired" });
        while let Some((_at, line)) = self.take_line().await? {
            self.append(
                false,
                jsonl::error_line(
                    &line.custom_id,
                    self.endpoint.next_request_id(),
                    (code, "The call was not made."),
                ),
            )
            .await?;
        }
        self.sync().await?;
        for (ResultFile { id, bytes, .. }, kind) in
            self.progress.results.clone().into_iter().zip(["output", "error"])
        {
            let file = files::StoredFile {
                filename: format!("{}_{kind}.jsonl", self.entry.id),
                purpose: "batch_output".to_owned(),
                bytes,
            };
            match bytes {
                0 => store.remove(&id).await?,
                _some => {
                    store
                        .put(store.entry(
                            id,
                            self.entry.owner.clone(),
                            self.batch.order.retention_s,
                            StoredObject::File(file),
                        ))
                        .await?;
                }
            }
        }
        let over = |batch: &mut BatchJob| {
            batch.history.insert(status, store.now());
            batch.progress = self.progress;
        };
        store.update(&self.entry.id, over).await.map(drop)
    }
}

/// Opens a result file and truncates anything written after the last commit.
async fn reopen(objects: &StoredObjects, results: &ResultFile) -> io::Result<Box<dyn DiskFile>> {
    let (disk, path) = (objects.edge.host.disk(), objects.store.data_path(&results.id));
    let file = match disk.open(&path, OpenMode::Write).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound && results.bytes == 0 => {
            disk.open(&path, OpenMode::Create).await?
        }
        opened => opened?,
    };
    file.set_len(results.bytes).await.map(|()| file)
}

fn batch_endpoint(objects: &Arc<StoredObjects>, batch: &BatchJob) -> EndpointRequest {
    let (head, location) = submitter::restore(&batch.order.endpoint, &batch.attribution);
    let connection = Arc::new(ConnectionInfo {
        http: "batch",
        alt_svc: None,
        metrics: false,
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
