//! Makes a batch's calls: ordinary ones of its key, at the priority `batch`. A call that limits, budgets or busy servers refuse is
//! made later, until the batch expires.
//!
//! No call is made twice. That it is open is durable before it is made, and its result before it is no longer open; one that a
//! new process finds open has failed.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, RequestId};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{HeaderName, HeaderValue, Request};
use prometheus_client::metrics::gauge::Gauge;
use runtime::{File, Open};

use super::batch::{Batch, Progress, Results, Status};
use super::jsonl::{self, Input, Line};
use super::store::{Entry, Store, Thing};
use super::{Kept, files};
use crate::api::Door;
use crate::ingress::headers::PRIORITY;
use crate::ingress::{Via, Whence};
use crate::rejection::Rejection;

/// Calls of one batch at once; half as many after each refusal, one more after each answer.
const AT_ONCE: usize = 8;

/// No new line is begun while so many are put off.
const DEFERRED: usize = 64;

/// How often a batch that waits looks at itself, and its first pause.
const LOOK: Duration = Duration::from_millis(500);

const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// How often one call may meet a server that closes or is not there, for some minutes: it may be what brings the server down.
const UNREACHED: u8 = 12;

const INTERRUPTED: (&str, &str) = (
    "batch_interrupted",
    "The node stopped during this call, which may have been charged. It was not made again.",
);

struct Runner<'a> {
    store: &'a Store,
    door: Door,
    entry: Entry,
    batch: Batch,
    input: Input,
    results: [Box<dyn File>; 2],
    /// Ahead of `batch.progress` until it is committed.
    progress: Progress,
    unreached: BTreeMap<u64, u8>,
    /// From where on the lines that were put off are next.
    turn: u64,
    width: usize,
    /// Until when no call begins, and for how long that was.
    pause: (Mono, Duration),
}

/// Where its line begins, its `custom_id`, and what came of it.
type Made = (u64, String, Result<Bytes, Rejection>);

/// Runs a batch until it is over or the node drains, which waits for its open calls.
pub(super) fn start(kept: &Arc<Kept>, id: String) {
    let own = Arc::clone(kept);
    drop(kept.edge.host.spawn("batch", async move {
        let _awaited = own.edge.left.enter();
        while let Err(error) = Box::pin(run(&own, &id)).await {
            tracing::warn!(batch = id, %error, "a batch cannot use the disk");
            if own.edge.host.timeout(LONGEST_PAUSE, own.edge.draining.wanted()).await.is_ok() {
                return;
            }
        }
    }));
}

async fn run(kept: &Arc<Kept>, id: &str) -> io::Result<()> {
    let store = &kept.store;
    let Some((batch, entry)) = store.get(id).and_then(|entry| Some((entry.running()?.clone(), entry))) else {
        return Ok(());
    };
    let input =
        files::open(kept, &batch.order.input_file_id).await.map(|(data, size)| Input { data, size })?;
    if !batch.history.contains_key(&Status::InProgress) {
        let found = input.validate(&batch.order.endpoint).await?;
        let status = if found.1.is_empty() { Status::InProgress } else { Status::Failed };
        let validated = |batch: &mut Batch| {
            batch.history.insert(status, store.now());
            (batch.total, batch.errors) = found;
        };
        if store.update(id, validated).await?.running().is_none() {
            return Ok(());
        }
    }
    let [answers, failures] = &batch.progress.results;
    let (results, progress) =
        ([reopen(kept, answers).await?, reopen(kept, failures).await?], batch.progress.clone());
    let (door, pause) = (door(kept, &batch), (Mono::ZERO, Duration::ZERO));
    Runner {
        store,
        door,
        entry,
        batch,
        input,
        results,
        progress,
        unreached: BTreeMap::new(),
        turn: 0,
        width: 1,
        pause,
    }
    .run()
    .await
}

impl Runner<'_> {
    async fn run(mut self) -> io::Result<()> {
        let (edge, mut calls) = (Arc::clone(&self.door.edge), FuturesUnordered::new());
        for (at, request) in std::mem::take(&mut self.progress.open) {
            let (line, _next) = self.input.line(at).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            self.append(false, jsonl::unanswered(&line.custom_id, request, INTERRUPTED)).await?;
        }
        loop {
            let (ending, mut due) = (self.ending(), Vec::new());
            while ending.is_none()
                && self.may_begin()
                && let Some((at, line)) = self.take_line().await?
            {
                due.push((
                    at,
                    *self.progress.open.entry(at).or_insert_with(|| self.door.next_request()),
                    line,
                ));
            }
            self.commit().await?;
            calls.extend(due.into_iter().map(|one| edge.host.spawn("batch-call", self.make(one)).bound()));
            match (calls.next().await, ending) {
                (Some(made), _) => self.made(made.map_err(|_gone| io::ErrorKind::Interrupted)?).await?,
                (None, Some(status)) => return self.finish(status).await,
                (None, None) if edge.host.timeout(LOOK, edge.draining.wanted()).await.is_ok() => {
                    return Ok(());
                }
                (None, None) => {}
            }
        }
    }

    /// How it ends, once no more calls are to be made.
    fn ending(&self) -> Option<Status> {
        let entry = self.store.get(&self.entry.id)?;
        let (batch, done) =
            (entry.running()?, self.progress.results.iter().map(|file| file.lines).sum::<u64>());
        let ends = [
            (batch.status() == Status::Cancelling, Status::Cancelled),
            (done >= batch.total as u64, Status::Completed),
            (self.store.now() >= batch.expires_at(&entry), Status::Expired),
        ];
        ends.into_iter().find_map(|(holds, status)| holds.then_some(status))
    }

    fn may_begin(&self) -> bool {
        let (edge, config, hour) = (&self.door.edge, &self.door.kept.config, self.store.now() / 3_600 % 24);
        self.progress.open.len() < self.width
            && edge.host.now() >= self.pause.0
            && !edge.draining.is_wanted()
            && config.batch_hours.as_ref().is_none_or(|hours| hours.iter().any(|one| u64::from(*one) == hour))
            && self.store.has_room(&self.entry.owner.tenant, config).is_ok()
    }

    /// New lines come first, and those that were put off take turns: one that no budget holds does not keep the others waiting.
    async fn take_line(&mut self) -> io::Result<Option<(u64, Line)>> {
        let Progress { next, deferred, .. } = &mut self.progress;
        if deferred.len() < DEFERRED
            && let Some((line, after)) = self.input.line(*next).await?
        {
            return Ok(Some((std::mem::replace(next, after), line)));
        }
        let Some(&at) = deferred.range(self.turn..).next().or_else(|| deferred.first()) else {
            return Ok(None);
        };
        deferred.remove(&at);
        self.turn = at + 1;
        Ok(self.input.line(at).await?.map(|(line, _after)| (at, line)))
    }

    fn make(&self, (at, request, line): (u64, RequestId, Line)) -> impl Future<Output = Made> + use<> {
        let calling = self.door.call(
            request,
            self.batch.order.asks().unwrap_or_default(),
            line.body.get().to_owned().into(),
        );
        let (room, custom_id) = (self.door.edge.dispatcher.answers().clone(), line.custom_id);
        async move { (at, custom_id, async { Ok(calling.await?.into_body().gathered(&room).await?) }.await) }
    }

    async fn made(&mut self, (at, custom_id, answer): Made) -> io::Result<()> {
        let request = self.progress.open.remove(&at).unwrap_or_default();
        let (status, body) = match answer {
            Ok(body) => (200, body),
            Err(rejection) if self.is_for_now(at, rejection.code()) => {
                self.defer(at, rejection.wait());
                return Ok(());
            }
            Err(rejection) => (
                rejection.status(),
                rejection
                    .response(self.batch.order.asks().unwrap_or_default().form.api)
                    .body()
                    .at_hand()
                    .cloned()
                    .unwrap_or_default(),
            ),
        };
        self.unreached.remove(&at);
        (self.width, self.pause.1) = (AT_ONCE.min(self.width + 1), Duration::ZERO);
        self.append(status == 200, jsonl::answered(&custom_id, request, status, &body)).await
    }

    fn is_for_now(&mut self, at: u64, code: Code) -> bool {
        if matches!(
            code,
            Code::UpstreamUnreachable | Code::MeshUnreachable | Code::ModelGpuOom | Code::Overloaded
        ) {
            return *self.unreached.entry(at).and_modify(|times| *times += 1).or_insert(1) < UNREACHED;
        }
        matches!(code.status(), 402 | 429 | 503)
    }

    /// While other calls of the batch are open, they may be the reason.
    fn defer(&mut self, at: u64, told: Option<Duration>) {
        self.progress.deferred.insert(at);
        self.width = (self.width / 2).max(1);
        if self.progress.open.is_empty() {
            let pause = (self.pause.1 * 2).clamp(LOOK, LONGEST_PAUSE);
            self.pause =
                (self.door.edge.host.now() + told.unwrap_or_default().clamp(pause, LONGEST_PAUSE), pause);
        }
    }

    async fn append(&mut self, is_answer: bool, line: Bytes) -> io::Result<()> {
        let ([answers, failures], [answers_file, failures_file]) =
            (&mut self.progress.results, &self.results);
        let (results, file) = if is_answer { (answers, answers_file) } else { (failures, failures_file) };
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

    /// Every line that is left gets a result too.
    async fn finish(mut self, status: Status) -> io::Result<()> {
        let (store, code) =
            (self.store, if status == Status::Cancelled { "batch_cancelled" } else { "batch_expired" });
        while let Some((_at, line)) = self.take_line().await? {
            self.append(
                false,
                jsonl::unanswered(
                    &line.custom_id,
                    self.door.next_request(),
                    (code, "The call was not made."),
                ),
            )
            .await?;
        }
        self.sync().await?;
        for (Results { id, bytes, .. }, kind) in
            self.progress.results.clone().into_iter().zip(["output", "error"])
        {
            let file = files::File {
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
                            self.batch.order.kept_s,
                            Thing::File(file),
                        ))
                        .await?;
                }
            }
        }
        let over = |batch: &mut Batch| {
            batch.history.insert(status, store.now());
            batch.progress = self.progress;
        };
        store.update(&self.entry.id, over).await.map(drop)
    }
}

/// A file of results, without what was written after the last commit.
async fn reopen(kept: &Kept, results: &Results) -> io::Result<Box<dyn File>> {
    let (disk, path) = (kept.edge.host.disk(), kept.store.data(&results.id));
    let file = match disk.open(&path, Open::Write).await {
        Err(absent) if absent.kind() == io::ErrorKind::NotFound && results.bytes == 0 => {
            disk.open(&path, Open::Create).await?
        }
        opened => opened?,
    };
    file.set_len(results.bytes).await.map(|()| file)
}

fn door(kept: &Arc<Kept>, batch: &Batch) -> Door {
    let (mut head, ()) = Request::new(()).into_parts();
    let header = |(name, value): &(String, Vec<u8>)| {
        name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value).ok())
    };
    head.headers.extend(batch.behalf.iter().filter_map(header));
    head.headers.insert(PRIORITY, HeaderValue::from_static("batch"));
    let via = Arc::new(Via {
        http: "batch",
        alt_svc: None,
        metrics: false,
        connections: Gauge::default(),
        whence: Whence::Kept,
        share: None,
    });
    Door {
        edge: Arc::clone(&kept.edge),
        kept: Arc::clone(kept),
        request: RequestId::default(),
        key: Ok(batch.api_key),
        via,
        head,
    }
}
