//! Finds a response in the store, or at the edge that runs it in the background.

use std::time::Duration;

use base::{Code, Feature, WallMs};
use bytes::Bytes;
use dialect::UpstreamApi;
use dialect::canon::ConversionError;
use dialect::openai::responses::background;
use edge_call::dispatch::copies::CopyAction;
use edge_front::identity::Caller;
use edge_front::ingress::ResponseBody;
use edge_front::ingress::event_stream::disable_buffering;
use edge_front::rejection::{DEFAULT_RETRY_AFTER, HandlerResult, Rejection};
use edge_stages::background::suspension::MAX_WAIT;
use edge_stages::background::{INTERRUPTED, RESTARTED, locator_id, saved_id};
use edge_stages::store::copy_of;
use edge_stages::store::lookup::{Lookup, LookupError};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use wire::responses::BackgroundRunner;
use wire::stored::{BackgroundAction, StoredOperation};

use crate::EndpointRequest;
use crate::stored::locate;

/// A response is reported as failed once its edge has been silent for this long, and as in progress until then.
const LOST_AFTER: Duration = Duration::from_secs(30);

/// The code of a request that must wait until a suspended response has a runner.
const MOVING: Code = Code::Draining;

/// The content of one of a response's locators.
struct Locator {
    number: u32,
    runner: BackgroundRunner,
    created: WallMs,
}

/// A client's request about the response `id`.
pub(super) struct ResponseQuery<'a> {
    pub(super) endpoint: &'a EndpointRequest,
    pub(super) caller: &'a Caller,
    pub(super) id: &'a str,
}

impl ResponseQuery<'_> {
    pub(super) async fn respond(&self, action: BackgroundAction) -> HandlerResult {
        let mut response = Response::new(self.find(action).await?);
        let mut kind = "application/json";
        if matches!(action, BackgroundAction::Stream(_)) {
            disable_buffering(response.headers_mut());
            kind = "text/event-stream";
        }
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        Ok(response)
    }

    /// A background response is ended first, or it would be stored after its deletion. The upstream's copy is next, so
    /// that a deletion which fails there can be repeated.
    pub(super) async fn delete(&self) -> Result<(), Rejection> {
        let edge = &self.endpoint.edge;
        let is_plain =
            self.has(self.id) && self.stored().await.is_ok_and(|one| !background::is_background(&one));
        let mut located = if is_plain { None } else { self.locator(0).await.ok() };
        if let Some(locator) = &mut located
            && let Err(failure) = self.ask_latest(locator, BackgroundAction::Delete).await
            && failure.code() != Code::NotFound
            && !self.is_lost(&failure, locator)
        {
            self.stored().await.map_err(|_still_running| failure)?;
        }
        let record = match self.lookup().head(self.id).await {
            Ok(record) => Some(record),
            // Below this level, an edge may have a response that it does not show to this one.
            Err(LookupError::NotFound) if !edge.host.formats().supports(Feature::DurableResponses) => None,
            Err(LookupError::NotFound | LookupError::Unreachable) if located.is_some() => None,
            Err(error) => return Err(error.into()),
        };
        if let Some(copy) = record.as_deref().and_then(copy_of) {
            let client = (&self.caller.principal().tenant, Some(self.caller));
            edge.dispatcher
                .act_on_copy(&edge.node, client, &copy, CopyAction::Delete)
                .await
                .map_err(not_deleted)?;
        }
        self.lookup().delete(self.id, record.is_some() || located.is_some()).await?;
        if located.is_some() {
            self.lookup().delete(&locator_id(self.id, 0), true).await?;
        }
        Ok(())
    }

    async fn find(&self, action: BackgroundAction) -> Result<ResponseBody, Rejection> {
        // Once this edge has the locator, a poll goes to the runner alone.
        let is_running = self.has(&locator_id(self.id, 0)) && !self.has(self.id);
        let stored = if is_running { Err(LookupError::NotFound) } else { self.stored().await };
        let needs_runner = match &stored {
            Ok(response) => {
                matches!(action, BackgroundAction::Stream(_)) && background::is_background(response)
            }
            Err(error) => matches!(error, LookupError::NotFound | LookupError::Unreachable),
        };
        if !needs_runner {
            return present(stored?, action);
        }
        let mut locator = match self.locator(0).await {
            Ok(located) => located,
            Err(error) if stored == Err(LookupError::NotFound) && !self.lookup().is_deleted(self.id) => {
                return Err(error.into());
            }
            Err(_) => return present(stored?, action),
        };
        let queued = background::queued(self.id, &locator.runner.model, locator.created.as_millis() / 1_000);
        let failure = match self.ask_latest(&mut locator, action).await {
            Err(failure) if is_absent(&failure) => failure,
            answered => return answered,
        };
        match self.stored().await {
            Err(LookupError::NotFound) if self.is_lost(&failure, &locator) => {
                present(background::with_status(&queued, "failed", Some(INTERRUPTED)), action)
            }
            Err(_)
                if action == BackgroundAction::Get
                    && [Code::MeshUnreachable, MOVING].contains(&failure.code()) =>
            {
                present(background::with_status(&queued, "in_progress", None), action)
            }
            Err(LookupError::NotFound) => Err(failure),
            stored => present(stored?, action),
        }
    }

    fn is_lost(&self, failure: &Rejection, Locator { runner, created, .. }: &Locator) -> bool {
        let edge = &self.endpoint.edge;
        let is_gone = edge.responses.peers.is_unheard(&runner.edge, LOST_AFTER)
            && edge.host.wall().since(*created) >= LOST_AFTER;
        failure.code() == RESTARTED || (failure.code() == Code::MeshUnreachable && is_gone)
    }

    async fn stored(&self) -> Result<Bytes, LookupError> {
        let mut lookup = self.lookup();
        lookup.find(vec![self.id.to_owned()]).await?;
        lookup.read(self.id).await?;
        Ok(lookup.response(self.id)?.turn.as_ref().ok_or(LookupError::NotFound)?.response.clone())
    }

    fn has(&self, id: &str) -> bool {
        self.endpoint.edge.responses.get(&self.caller.owner(), id).is_some()
    }

    async fn locator(&self, number: u32) -> Result<Locator, LookupError> {
        let mut lookup = self.lookup();
        let id = locator_id(self.id, number);
        lookup.find(vec![id.clone()]).await?;
        let locator = lookup.response(&id)?;
        let runner = locator.runner.as_deref().cloned().ok_or(LookupError::NotFound)?;
        Ok(Locator { number, runner, created: locator.created })
    }

    /// Advances `locator` to the response's last one, and asks its runner.
    async fn ask_latest(
        &self,
        locator: &mut Locator,
        action: BackgroundAction,
    ) -> Result<ResponseBody, Rejection> {
        loop {
            let next = locator.number + 1;
            let is_outdated = self.has(&locator_id(self.id, next));
            let answer = if is_outdated { Err(moving()) } else { self.ask(locator, action).await };
            if !answer.as_ref().is_err_and(is_absent) {
                return answer;
            }
            *locator = match self.locator(next).await {
                Ok(later) => later,
                Err(LookupError::NotFound | LookupError::Unreachable) => {
                    return if self.is_saved(locator).await { Err(moving()) } else { answer };
                }
                Err(_unknown) => return Err(moving()),
            };
        }
    }

    /// Whether another process will resume the response if the runner in `locator` is lost.
    async fn is_saved(&self, locator: &Locator) -> bool {
        self.endpoint.edge.host.wall().since(locator.created) < MAX_WAIT
            && self.lookup().exists(&saved_id(self.id)).await == Ok(true)
    }

    async fn ask(
        &self,
        Locator { number, runner, created }: &Locator,
        action: BackgroundAction,
    ) -> Result<ResponseBody, Rejection> {
        if number % 2 == 1 {
            let is_expired = self.endpoint.edge.host.wall().since(*created) >= MAX_WAIT;
            return Err(if is_expired { Rejection::new(RESTARTED, INTERRUPTED) } else { moving() });
        }
        let operation = StoredOperation::Background((self.id.to_owned(), runner.clone(), action));
        Box::pin(locate::query_edge(self.endpoint, runner.edge.as_str(), operation)).await
    }

    fn lookup(&self) -> Lookup<'_> {
        Lookup::new(&self.endpoint.edge.responses, self.caller)
    }
}

/// Whether a runner's `failure` means only that it does not have the response.
fn is_absent(failure: &Rejection) -> bool {
    [Code::NotFound, Code::MeshUnreachable, RESTARTED, MOVING].contains(&failure.code())
}

fn not_deleted(cause: Code) -> Rejection {
    let cause = cause.as_str();
    let message = format!(
        "The model's provider has not deleted its copy of the response ({cause}), so nothing was deleted. Retry shortly."
    );
    Rejection::new(Code::StorageFull, message).retry_after(DEFAULT_RETRY_AFTER)
}

fn moving() -> Rejection {
    Rejection::new(MOVING, "This response is being moved to another node. Retry shortly.")
        .retry_after(DEFAULT_RETRY_AFTER)
}

/// Answers from a response object alone. A stream that is resumed gets only the final event, which has all output.
fn present(response: Bytes, action: BackgroundAction) -> Result<ResponseBody, Rejection> {
    Ok(ResponseBody::buffered(match action {
        BackgroundAction::Cancel if !background::is_background(&response) => {
            let why = "Only a background response can be cancelled. Close the connection instead.";
            return Err(Rejection::new(Code::Unsupported, why));
        }
        BackgroundAction::Stream(_) if !background::is_background(&response) => {
            return Err(ConversionError::new(
                "stream",
                "needs a background response; another is returned whole",
            )
            .into());
        }
        BackgroundAction::Stream(from) => {
            let is_whole =
                from == 0 && background::status(&response).is_some_and(|status| status != "cancelled");
            let all = is_whole.then(|| UpstreamApi::Responses.response_to_stream(&response, true)).flatten();
            all.unwrap_or_else(|| background::final_event(from, &response))
        }
        BackgroundAction::Get | BackgroundAction::Cancel | BackgroundAction::Delete => response,
    }))
}
