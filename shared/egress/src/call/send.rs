//! An attempt up to the head of its answer, over whichever transport.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use base::{Code, Mono, Name};
use bytes::Bytes;
use dialect::framing::msgpack;
use futures_util::{TryStreamExt as _, stream};
use http::{Request, Response, StatusCode};
use runtime::ByteStream;
use upstream::Fault;
use wire::catalog::{Operation, Transport};

use super::{Attempt, Miss, Trial};
use crate::call::request;
use crate::call::source::{Feed, Timer};
use crate::credential::{NoToken, Proof};
use crate::payload::{Progress, Sending};
use crate::pool::instance::Lease;
use crate::transport::connection::{Connection, Unanswered};
use crate::transport::websocket::{self, Message};
use crate::transport::{grpc, tcp_zmq};
use crate::{Credential, Payload, Tls, Upstream};

/// What is sent, to whom, and as who.
#[derive(Clone, Copy)]
struct Errand<'a> {
    lease: &'a Lease,
    proof: Option<&'a Proof>,
    body: &'a Payload,
}

impl Attempt<'_> {
    /// Sends the request with what makes us known, and tells when its last byte went. An access token may have been revoked: one
    /// that is refused is replaced, once.
    pub(super) async fn send_proven(
        &self,
        lease: &Lease,
        timer: &mut Timer,
        trial: &mut Trial,
    ) -> Result<(Response<Feed>, Mono, Option<Proof>), Miss> {
        let (body, mut replaced) = (self.prepared(lease).await?, false);
        let is_pooled = lease.instance().spec.origin.transport().is_pooled()
            && self.call.operation != Operation::Realtime;
        loop {
            let proof = self.proof(lease).await?;
            let errand = Errand { lease, proof: proof.as_ref(), body: &body };
            let (response, sent) = if is_pooled {
                self.send(errand, timer, trial).await?
            } else {
                Box::pin(self.send_alone(errand, timer, trial)).await.map_err(Miss::fault)?
            };
            let refused =
                response.status() == StatusCode::UNAUTHORIZED && proof.as_ref().is_some_and(Proof::refused);
            if !refused || replaced || body.is_spent() {
                return Ok((response, sent, proof));
            }
            (replaced, trial.connected) = (true, None);
        }
    }

    /// The body as the instance takes it, checked against its model's schema.
    async fn prepared(&self, lease: &Lease) -> Result<Payload, Miss> {
        let (upstream, operation) = (&lease.instance().spec, self.call.operation);
        let is_json = upstream.adapter.is_some() || (operation.has_events() && !operation.takes_files());
        let validator = lease.instance().validators.request.as_ref().filter(|_validator| is_json);
        let transport = upstream.origin.transport();
        let is_read = operation == Operation::Chat
            || validator.is_some()
            || upstream.packs()
            || (is_json && transport != Transport::Http);
        let mut body = match self.body.at_hand() {
            Some(body) => body.clone(),
            None if is_read || lease.credential().is_some_and(Credential::signs_body) => {
                Box::pin(self.gathered()).await?
            }
            None => return Ok(self.body.clone()),
        };
        if operation == Operation::Chat {
            body = dialect::overridden(&body, &upstream.request);
        }
        let unfit = |why: &dyn std::fmt::Display| {
            Miss::of_call(Code::InvalidRequest, format!("the call is not what the model takes, {why}"))
        };
        validator
            .map_or(Ok(()), |validator| validator.check(&body))
            .map_err(|violation| unfit(&violation))?;
        if is_json && transport == Transport::Grpc {
            return grpc::of_json(&body, upstream, upstream.streams(self.call)).map_err(|why| unfit(&why));
        }
        if upstream.packs() {
            body = msgpack::from_json(&body).ok_or_else(|| unfit(&"as it nests too deep"))?;
        }
        Ok(body.into())
    }

    async fn gathered(&self) -> Result<Bytes, Miss> {
        let (options, mut pieces) = (&self.shared.options, self.body.pieces());
        let too_large = || {
            Miss::of_call(
                Code::BodyTooLarge,
                format!("this model takes bodies of at most {} bytes", options.max_request),
            )
        };
        let size = usize::try_from(self.body.size())
            .ok()
            .filter(|size| *size <= options.max_request)
            .ok_or_else(too_large)?;
        let mut all = options.bodies.share(&self.call.tenant).gather();
        all.expect(size).map_err(Miss::no_room)?;
        while all.len() < size {
            let piece = pieces
                .try_next()
                .await
                .ok()
                .flatten()
                .ok_or_else(|| Miss::of_call(Code::Internal, "the upload could not be read again"))?;
            all.push(piece).map_err(Miss::no_room)?;
        }
        Ok(all.finish())
    }

    async fn proof(&self, lease: &Lease) -> Result<Option<Proof>, Miss> {
        let Some(credential) = lease.credential() else { return Ok(None) };
        let (host, left) = (&self.shared.host, self.limits.deadline.since(self.now()));
        let proof = host
            .timeout(
                left.min(self.limits.first_byte),
                credential.proof(host, self.shared.options.tls.as_ref()),
            )
            .await;
        let proof = proof.unwrap_or_else(|_late| Err(NoToken::unavailable("the call's time ran out")));
        proof.map(Some).map_err(|why| {
            let (provider, key) = (&lease.instance().spec.name, lease.key().map(Name::as_str));
            tracing::warn!(%provider, key, %why, "a call cannot be authenticated");
            Miss::no_token(&why)
        })
    }

    /// Sends the request and waits for the answer's head. It is sent again within the same attempt only when a reused
    /// connection provably did not process it. Any other request may have been worked on, and billed.
    async fn send(
        &self,
        errand: Errand<'_>,
        timer: &mut Timer,
        trial: &mut Trial,
    ) -> Result<(Response<Feed>, Mono), Miss> {
        let instance = errand.lease.instance();
        let may_reuse = !(self.is_retry && instance.had_stale_connection(self.now()));
        let mut kept = may_reuse
            .then(|| instance.reuse(self.now(), self.shared.keeping))
            .flatten()
            .filter(|kept| kept.is_shared() || !errand.body.is_arriving());
        loop {
            let reused = kept.is_some();
            let connection = match kept.take() {
                Some(connection) => connection,
                None => self.dial(errand.lease).await.map_err(Miss::fault)?,
            };
            let now = self.now();
            trial.connected = Some(now);
            let mut head = self.head(errand, connection.is_shared(), trial).map_err(Miss::fault)?;
            let framed = (instance.spec.origin.transport() == Transport::Grpc)
                .then(|| grpc::frame(head.headers_mut(), errand.body, self.limits.deadline.since(now)));
            let body = Sending::of(framed.as_ref().unwrap_or(errand.body), &self.shared.host);
            let progress = body.progress();
            let answer = self
                .in_time(
                    pin!(self.ask(connection, head.map(|()| body), &instance.spec)),
                    now,
                    progress.as_deref(),
                    timer,
                )
                .await;
            let (sent, unsent) = progress.map_or((now, 0), |progress| *progress.state.lock());
            match answer.map_err(Miss::fault)? {
                Ok(response) => return Ok((response, sent)),
                Err(gone) if gone.unprocessed => {
                    trial.connected = None;
                    if !reused || errand.body.is_spent() {
                        return Err(Miss::fault(gone.fault));
                    }
                }
                Err(gone) if gone.closed && reused && !errand.body.is_spent() => {
                    instance.note_stale_connection(self.now());
                    return Err(Miss::stale_connection());
                }
                // Servers hang up on an upload that is too large for them, and are none the worse for it.
                Err(_gone) if unsent > 0 => {
                    return Err(Miss::of_call(
                        Code::UpstreamError,
                        "the model's server closed the connection during the upload; it may take less",
                    ));
                }
                Err(gone) => return Err(Miss::fault(gone.fault)),
            }
        }
    }

    async fn ask(
        &self,
        mut connection: Connection,
        request: Request<Sending>,
        upstream: &Upstream,
    ) -> Result<Response<Feed>, Unanswered> {
        let response = connection.send(request).await?;
        if upstream.origin.transport() != Transport::Grpc {
            return Ok(response.map(|incoming| Feed::Http(connection, incoming)));
        }
        let answer =
            grpc::answer(response, upstream, upstream.streams(self.call), self.shared.options.max_reply);
        Box::pin(answer).await.map_err(|fault| Unanswered { fault, closed: false, unprocessed: false })
    }

    /// The same on a connection that serves this call alone.
    async fn send_alone(
        &self,
        errand: Errand<'_>,
        timer: &mut Timer,
        trial: &mut Trial,
    ) -> Result<(Response<Feed>, Mono), Fault> {
        let (host, tls) = (&self.shared.host, self.shared.options.tls.as_ref().map(Tls::http1));
        let connected =
            host.timeout(self.limits.connect, errand.lease.instance().connect(host, tls.as_ref())).await;
        let ((stream, _h2), now) = (connected.unwrap_or(Err(Fault::Connect))?, self.now());
        trial.connected = Some(now);
        Ok((self.in_time(pin!(self.converse(stream, errand, trial)), now, None, timer).await??, now))
    }

    async fn converse(
        &self,
        stream: ByteStream,
        errand: Errand<'_>,
        trial: &Trial,
    ) -> Result<Response<Feed>, Fault> {
        let (host, upstream) = (&self.shared.host, &errand.lease.instance().spec);
        let (body, packed, streams) = (
            errand.body.at_hand().cloned().unwrap_or_default(),
            upstream.packs(),
            upstream.streams(self.call),
        );
        let socket = match upstream.origin.transport() {
            Transport::Tcp => {
                return Ok(Response::new(tcp_zmq::feed(tcp_zmq::tcp(stream, &body).await?, packed, streams)));
            }
            Transport::Zmq => {
                return Ok(Response::new(tcp_zmq::feed(
                    stream::iter([tcp_zmq::zmq(stream, &body).await]),
                    packed,
                    streams,
                )));
            }
            Transport::WebSocket | Transport::Http | Transport::Grpc => {
                match websocket::open(host, stream, self.head(errand, false, trial)?).await? {
                    Ok(socket) => socket,
                    Err(refusal) => return Ok(refusal),
                }
            }
        };
        let first =
            (!body.is_empty()).then(|| if packed { Message::Binary(body) } else { websocket::text(body) });
        let is_session = first.is_none();
        let (uplink, heard) = websocket::converse(host, socket, first);
        let mut response = Response::new(tcp_zmq::feed(heard, packed, streams));
        if is_session {
            response.extensions_mut().insert(uplink);
        }
        Ok(response)
    }

    fn head(&self, errand: Errand<'_>, absolute: bool, trial: &Trial) -> Result<Request<()>, Fault> {
        let (upstream, body) =
            (&errand.lease.instance().spec, errand.body.at_hand().map(Bytes::as_ref).unwrap_or_default());
        let recipient = request::Recipient { upstream, proof: errand.proof };
        request::build(&self.shared.host, recipient, self.call, body, absolute, trial.span())
            .ok_or(Fault::Malformed)
    }

    /// The time for a first byte counts from when the request was begun, or from the last progress of its upload.
    async fn in_time<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
        begun: Mono,
        upload: Option<&Progress>,
        timer: &mut Timer,
    ) -> Result<T, Fault> {
        poll_fn(|cx| {
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(done));
            }
            let due = upload.map_or(begun, |upload| upload.state.lock().0) + self.limits.first_byte;
            let fault = if due < self.limits.deadline { Fault::FirstByte } else { Fault::Deadline };
            timer.poll_past(due.min(self.limits.deadline), cx).map(|()| Err(fault))
        })
        .await
    }

    async fn dial(&self, lease: &Lease) -> Result<Connection, Fault> {
        let left = self.limits.deadline.since(self.now());
        let limit = self.limits.connect.min(left);
        let tls = self.shared.options.tls.as_ref();
        let connection = lease.instance().dial(&self.shared.host, tls, limit).await?;
        lease.instance().offer_shared(&connection);
        Ok(connection)
    }
}
