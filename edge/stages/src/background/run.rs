//! The two steps of a background response in the pipeline. [`BackgroundRun::supervise`] comes before the stage that
//! stores responses, so that a cancelled one is stored too. [`BackgroundRun::detach`] comes after it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, Mono};
use bytes::Bytes;
use dialect::openai::responses::background::{self, BackgroundStream, EventSummary};
use dialect::{ClientApi, ClientFormat};
use edge_call::settle::CallHook;
use edge_front::identity::Caller;
use edge_front::ingress::event_stream::disable_buffering;
use edge_front::ingress::{BodyEnd, BodySender, ResponseBody};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::convert::ParsedCall;
use edge_route::destination::Clearance;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use json::RawObject;
use json::framing::sse;
use runtime::{BoxFuture, StopHandle, StopToken};
use tokio::sync::{OwnedSemaphorePermit, watch};
use wire::call::BackgroundMode;
use wire::responses::{BackgroundRunner, StoreRecord};
use wire::stored::ObjectOwner;

use super::log::{self, EventLog};
use super::suspension::Suspension;
use super::{BackgroundResponses, INTERRUPTED, Job, locator_id, saved_id};
use crate::references::ResponseRecorder;

/// The client waits this long for a model to refuse the request, and then gets an id of the gateway.
const START_WAIT: Duration = Duration::from_secs(1);
/// The same if a provider may run the response, and so give it its own id.
const PROVIDER_START_WAIT: Duration = Duration::from_secs(5);
/// The time for which events, and responses that are not stored, are kept after the end. OpenAI has the same.
const RETENTION: Duration = Duration::from_secs(600);
const TRUNCATED: &str = "The model's response was cut off. Send the request again.";
const UNSAVED: &str = "The gateway could not save this response. Send the request again.";

/// An admitted background response that its client does not know yet.
#[derive(Debug)]
pub struct BackgroundRun {
    service: Arc<BackgroundResponses>,
    job: Arc<Job>,
    suspension: Option<Arc<Suspension>>,
    /// Set if the response is stored.
    recorder: Option<Arc<ResponseRecorder>>,
    caller: Caller,
    mode: BackgroundMode,
    /// The response's locator, without its id.
    locator: StoreRecord,
    /// Above 0 if the response is resumed.
    locator_number: u32,
    /// The response object that the client gets if the model has sent none by `deadline`.
    queued: Bytes,
    deadline: Mono,
}

/// Reads a call's events until it ends, or is cancelled, suspended or interrupted.
struct Supervisor {
    service: Arc<BackgroundResponses>,
    cancelled: StopToken,
    log: watch::Receiver<EventLog>,
    suspension: Option<Arc<Suspension>>,
    recorder: Option<Arc<ResponseRecorder>>,
    is_resumed: bool,
    /// The id and the response object of the first event.
    first: Option<(String, Bytes)>,
    has_provider_id: bool,
    rewriter: BackgroundStream,
    deadline: Mono,
}

impl BackgroundResponses {
    /// `None` unless the request asks for a background response. One that is `stored` has its body and its recorder.
    pub fn prepare(
        self: &Arc<Self>,
        request @ CallRequest { arrival, caller, .. }: &CallRequest,
        call: &ParsedCall,
        route: &CallRoute,
        stored: Option<(Bytes, Arc<ResponseRecorder>)>,
    ) -> Option<Box<BackgroundRun>> {
        let mode = arrival.background?;
        let resumption = arrival.resumption();
        let mode = if resumption.is_some() { BackgroundMode::Polled } else { mode };
        let model = call.model().to_owned();
        let log = EventLog::new(mode, &self.running_memory.for_tenant(&caller.principal().tenant));
        let clearance = Clearance::of(caller, Some(&model));
        let locator = self.locator(caller, model.clone());
        let (body, recorder) = stored.unzip();
        let has_provider = route.models().any(|model| arrival.background_at(model).is_some());
        let suspension =
            has_provider.then(|| Suspension::prepare(self, request, mode, &locator, body)).flatten();
        let job = Arc::new(Job {
            clearance,
            suspension: suspension.as_ref().map_or_else(Weak::new, Arc::downgrade),
            cancel: StopHandle::new().0,
            log: watch::Sender::new(log),
        });
        let id = format!("resp_gw{:032x}", arrival.request.0);
        let queued = with_metadata(&background::queued(&id, &model, arrival.at.as_millis() / 1_000), call);
        let deadline =
            self.store.node.host.now() + if has_provider { PROVIDER_START_WAIT } else { START_WAIT };
        Some(Box::new(BackgroundRun {
            service: Arc::clone(self),
            job,
            suspension,
            recorder,
            caller: caller.clone(),
            mode,
            locator,
            locator_number: resumption.map_or(0, |one| one.locator),
            queued: resumption.map_or(queued, |one| one.response.clone()),
            deadline,
        }))
    }

    /// A permit that a drain waits for.
    pub(super) fn enter(&self) -> Option<OwnedSemaphorePermit> {
        self.pending.try_enter().filter(|_permit| !base::mutant!(BackgroundNotAwaited))
    }

    /// The record has no content, so it is kept even for a tenant whose responses are not stored.
    fn locator(&self, caller: &Caller, model: String) -> StoreRecord {
        let node = &self.store.node;
        let process = *self.process.get_or_init(|| node.host.random_u64());
        let runner = BackgroundRunner { edge: node.name.clone(), process, model };
        StoreRecord {
            tenant: caller.principal().tenant.clone(),
            residency: caller.residency().clone(),
            created: node.host.wall(),
            ids: Vec::new(),
            turn: None,
            owner: Some(caller.owner()),
            confinements: Vec::new(),
            runner: Some(Box::new(runner)),
            copy: None,
        }
    }

    /// Reads a response into its log, and forgets it once nothing but the store is needed.
    async fn follow(
        self: Arc<Self>,
        key: (ObjectOwner, String),
        (job, suspension): (Arc<Job>, Option<Arc<Suspension>>),
        mode: BackgroundMode,
        mut body: ResponseBody,
        awaited: Option<OwnedSemaphorePermit>,
    ) {
        let is_suspended = || suspension.as_ref().is_some_and(|one| one.has_left());
        while let Ok(Some(events)) = body.next_chunk().await {
            if !is_suspended() {
                job.log.send_modify(|log| log.push(&events));
            }
        }
        if is_suspended() {
            self.jobs.lock().remove(&key);
            return;
        }
        let mut fits = false;
        let memory = self.ended_memory.for_tenant(&key.0.tenant.name);
        job.log.send_modify(|log| fits = log.close(TRUNCATED, &memory));
        suspension.iter().for_each(|one| one.on_stored());
        drop((body, job, suspension, awaited));
        let is_stored = self.store.get(&key.0, &key.1).is_some_and(|record| record.turn.is_some());
        if fits && (mode == BackgroundMode::Streamed || !is_stored) {
            let interrupted = self.interrupted.subscribe();
            let _stopped_or_expired = self.store.node.host.timeout(RETENTION, interrupted.requested()).await;
        }
        self.jobs.lock().remove(&key);
    }
}

impl BackgroundRun {
    pub fn hook(&self) -> Option<Arc<dyn CallHook>> {
        self.suspension.clone().map(|suspension| suspension as Arc<dyn CallHook>)
    }

    /// Returns the call's stream, which starts by the deadline and always has a final event.
    ///
    /// # Errors
    /// The call's [`Rejection`], if it fails by then.
    pub async fn supervise(&self, mut responding: BoxFuture<'static, HandlerResult>) -> HandlerResult {
        let node = &self.service.store.node;
        let started = node.host.timeout(self.deadline.since(node.host.now()), &mut responding).await;
        let mut response = match started {
            Ok(result) => result?.map(chunks),
            Err(_elapsed) => Response::new(responding.map(late_chunks).flatten_stream().boxed()),
        };
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        disable_buffering(response.headers_mut());
        let supervisor = Supervisor {
            service: Arc::clone(&self.service),
            cancelled: self.job.cancel.subscribe(),
            log: self.job.log.subscribe(),
            suspension: self.suspension.clone(),
            recorder: self.recorder.clone(),
            first: None,
            has_provider_id: false,
            is_resumed: self.locator_number > 0,
            rewriter: BackgroundStream::new(self.queued.clone()),
            deadline: self.deadline,
        };
        Ok(response
            .map(|call| ResponseBody::streaming(&node.stall_monitor, |sender| supervisor.run(call, sender))))
    }

    /// Gives the stream to a task, and returns the first response object or a reader of the events.
    pub async fn detach(self: Box<Self>, result: HandlerResult) -> HandlerResult {
        let (mut head, mut body) = result?.into_parts();
        let events = body.next_chunk().await?.unwrap_or_default();
        let (id, first) =
            first_response(&events).ok_or_else(|| Rejection::truncated(Code::UpstreamInvalid))?;
        let service = &self.service;
        let store = &self.service.store;
        let is_resumed = self.locator_number > 0;
        let is_saved = self.suspension.as_ref().is_some_and(|one| one.is_resumable());
        let mut ids = vec![locator_id(&id, self.locator_number)];
        ids.extend(is_saved.then(|| saved_id(&id)));
        // Until the task has the stream, a client that leaves cancels the call.
        if !is_resumed {
            service.add_locator(&self.locator, ids.clone()).await?;
        }
        self.job.log.send_modify(|log| log.push(&events));
        let key = (self.caller.owner(), id);
        service.jobs.lock().insert(key.clone(), Arc::clone(&self.job));
        let awaited = service.enter();
        let job = (Arc::clone(&self.job), self.suspension.clone());
        let following = Arc::clone(service).follow(key, job, self.mode, body, awaited);
        drop(store.node.host.spawn("background", following));
        // Its client is polling already, so the job must exist before its locator.
        if is_resumed {
            drop(service.add_locator(&self.locator, ids).await);
        }
        store.metrics.count_background(if is_resumed { "resumed" } else { "started" });
        if self.mode == BackgroundMode::Streamed {
            return Ok(Response::from_parts(head, log::read(&store.node, self.job.log.subscribe(), 0)));
        }
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(Response::from_parts(head, ResponseBody::buffered(first)))
    }
}

impl Supervisor {
    async fn run(mut self, mut call: BoxStream<'static, Bytes>, sender: BodySender) -> BodyEnd {
        let store = Arc::clone(&self.service.store);
        let interrupted = self.service.interrupted.subscribe();
        let mut may_suspend = true;
        self.begin_if_resumed(&sender).await;
        let last = loop {
            let is_told = self.rewriter.has_begun();
            let mut provider_id = None;
            let events = tokio::select! {
                biased;
                () = self.cancelled.requested() => break self.rewriter.end("cancelled", None),
                Some(()) = until_suspension(self.suspension.as_deref(), &mut self.log), if may_suspend && self.has_provider_id => {
                    if Box::pin(self.suspend()).await {
                        return BodyEnd::Aborted;
                    }
                    may_suspend = false;
                    continue;
                }
                () = interrupted.requested() => {
                    store.metrics.count_background("interrupted");
                    break self.rewriter.end("failed", Some(INTERRUPTED));
                }
                next = call.next() => match next {
                    Some(events) => {
                        provider_id = self.new_provider_id(&events);
                        self.rewriter.push(&events)
                    }
                    None => break self.rewriter.end("failed", Some(TRUNCATED)),
                },
                () = store.node.host.sleep_until(self.deadline), if !is_told => self.rewriter.begin(),
            };
            if !is_told {
                self.first = first_response(&events);
            }
            if let Some(id) = provider_id
                && Box::pin(self.on_accepted(id, is_told)).await.is_err()
            {
                break [events, self.rewriter.end("failed", Some(UNSAVED))].concat().into();
            }
            if self.rewriter.has_ended() {
                // The call is settled before a client can see its end.
                while call.next().await.is_some() {}
                break events;
            }
            sender.send(events).await;
        };
        // A call that has not ended is cancelled and settled as if its client had left.
        drop(call);
        self.finish(last, sender).await
    }

    /// The client of a resumed response knows it already, so its first event waits for no provider.
    async fn begin_if_resumed(&mut self, sender: &BodySender) {
        if self.is_resumed {
            let events = self.rewriter.begin();
            self.first = first_response(&events);
            sender.send(events).await;
        }
    }

    /// Returns whether the response is left to another process.
    async fn suspend(&self) -> bool {
        match self.suspension.as_ref().zip(self.first.as_ref()) {
            Some((suspension, (id, _response))) => suspension.suspend(id).await,
            None => false,
        }
    }

    /// The provider's id for the response, if `events` are the first to have it.
    fn new_provider_id(&self, events: &Bytes) -> Option<String> {
        if self.has_provider_id || self.suspension.is_none() {
            return None;
        }
        sse::split_events(events).iter().find_map(|event| background::provider_id(event))
    }

    /// Sends the final events, unless another process follows the response now. A response with a result is not
    /// resumed, so a saved one is billed first.
    async fn finish(self, last: Bytes, sender: BodySender) -> BodyEnd {
        if let Some(saved) = self.suspension.as_ref().filter(|one| one.is_resumable()) {
            saved.settled.subscribe().requested().await;
            if saved.has_left() {
                return BodyEnd::Aborted;
            }
        }
        sender.send(last).await;
        BodyEnd::Complete
    }

    /// Saves a response that a provider has begun to run.
    async fn on_accepted(&mut self, provider_id: String, is_told: bool) -> std::io::Result<()> {
        self.has_provider_id = true;
        self.recorder.iter().for_each(|recorder| drop(recorder.upstream_id.set(provider_id.clone())));
        match self.suspension.as_ref().zip(self.first.clone()).filter(|_both| !self.rewriter.has_ended()) {
            Some((suspension, first)) => suspension.save(provider_id, first, is_told).await,
            None => Ok(()),
        }
    }
}

/// Waits until a response that its client knows should be suspended.
async fn until_suspension(
    suspension: Option<&Suspension>,
    log: &mut watch::Receiver<EventLog>,
) -> Option<()> {
    suspension?.due.requested().await;
    log.wait_for(EventLog::has_begun).await.ok().map(drop)
}

fn chunks(mut body: ResponseBody) -> BoxStream<'static, Bytes> {
    stream::poll_fn(move |cx| body.poll_chunk(cx).map(|chunk| chunk?.ok())).boxed()
}

/// The events of a call that has started or failed after its client was answered.
fn late_chunks(result: HandlerResult) -> BoxStream<'static, Bytes> {
    let form = ClientFormat { api: ClientApi::Responses, ..ClientFormat::default() };
    chunks(result.map_or_else(|rejection| ResponseBody::buffered(rejection.event(form)), Response::into_body))
}

/// The id and the response object of the first event.
fn first_response(events: &Bytes) -> Option<(String, Bytes)> {
    let response = EventSummary::of(sse::split_events(events).first()?)?.response?;
    let id = RawObject::parse(&response)?.string("id")?;
    Some((id, response))
}

fn with_metadata(response: &[u8], call: &ParsedCall) -> Bytes {
    let mut members = RawObject::parse(response).unwrap_or_default();
    if let Some(metadata) = RawObject::parse(call.client_body()).and_then(|request| request.get("metadata")) {
        members.set("metadata", metadata);
    }
    members.write()
}
