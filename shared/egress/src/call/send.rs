//! The sending half of an attempt: sends the request over any transport and waits for the response headers.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use base::{Code, Mono, Name};
use bytes::Bytes;
use dialect::framing::msgpack;
use dialect::framing::multipart::MultipartParser;
use futures_util::{TryStreamExt as _, stream};
use http::{Request, Response, StatusCode};
use runtime::ByteStream;
use schema::SchemaValidator;
use upstream::UpstreamFault;
use wire::catalog::{Operation, Transport};

use super::{AttemptProgress, ExchangeError, UpstreamAttempt};
use crate::call::source::{DeadlineTimer, RawBody};
use crate::call::{large, read_form_fields, request};
use crate::credential::{AccessTokenError, RequestAuth};
use crate::forward::DEADLINE_GRACE;
use crate::payload::{OutgoingBody, UploadProgress};
use crate::pieces::BodyPieces;
use crate::pool::instance::InstancePermit;
use crate::transport::connection::{PendingResponse, SendError, UpstreamConnection};
use crate::transport::dial::DialError;
use crate::transport::websocket::{self, Message};
use crate::transport::{grpc, tcp_zmq};
use crate::{Credential, Payload, Upstream, UpstreamTls};

/// A request body with its destination and authentication.
#[derive(Clone, Copy)]
struct OutgoingRequest<'a> {
    permit: &'a InstancePermit,
    auth: Option<&'a RequestAuth>,
    body: &'a Payload,
}

impl OutgoingRequest<'_> {
    fn is_signed(self) -> bool {
        self.permit.credential().is_some_and(Credential::signs_body)
    }
}

fn invalid_input(why: &dyn std::fmt::Display) -> ExchangeError {
    ExchangeError::without_health_signal(
        Code::InvalidRequest,
        format!("the request does not match the model's input format, {why}"),
    )
}

fn unreadable_upload() -> ExchangeError {
    ExchangeError::without_health_signal(Code::Internal, "the upload could not be read again")
}

impl UpstreamAttempt<'_> {
    /// Sends the authenticated request, and also returns when its last byte was sent. A rejected access token may have
    /// been revoked, so it is refreshed and the request is re-sent once.
    pub(super) async fn send_authenticated(
        &self,
        permit: &InstancePermit,
        timer: &mut DeadlineTimer,
        attempt: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        let prepared = if self.needs_preparation(permit) {
            Some(Box::pin(self.prepare_body(permit)).await?)
        } else {
            None
        };
        let body = prepared.as_ref().unwrap_or(self.body);
        if self.sets_engine_fields(permit.instance()) {
            return Box::pin(self.send_to_engine(permit, body, timer, attempt)).await;
        }
        self.send_body(permit, body, timer, attempt).await
    }

    /// As [`Self::send_authenticated`], for a body in its final form.
    pub(super) async fn send_body(
        &self,
        permit: &InstancePermit,
        body: &Payload,
        timer: &mut DeadlineTimer,
        attempt: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        let mut replaced = false;
        let is_pooled = permit.instance().spec.origin.transport().is_pooled()
            && self.call.operation != Operation::Realtime;
        loop {
            let mut proof = permit.credential().and_then(Credential::without_token);
            if self.call.mcp().is_some() || (proof.is_none() && permit.credential().is_some()) {
                proof = Box::pin(self.authenticate(permit)).await?;
            }
            attempt.capture.iter().for_each(|capture| capture.on_request(body, proof.as_ref()));
            let outgoing = OutgoingRequest { permit, auth: proof.as_ref(), body };
            let (response, sent) = if is_pooled {
                self.send(outgoing, timer, attempt).await?
            } else {
                Box::pin(self.send_unpooled(outgoing, timer, attempt)).await?
            };
            let refused = response.status() == StatusCode::UNAUTHORIZED
                && proof.as_ref().is_some_and(RequestAuth::invalidate);
            if !refused || replaced || body.is_consumed() || !self.call.is_repeatable() {
                return Ok((response, sent, proof));
            }
            (replaced, attempt.connected) = (true, None);
        }
    }

    /// Whether the body may have to be buffered, checked or changed.
    fn needs_preparation(&self, permit: &InstancePermit) -> bool {
        let instance = permit.instance();
        let upstream = &permit.instance().spec;
        instance.validators.request.is_some()
            || upstream.origin.transport() != Transport::Http
            || upstream.uses_msgpack()
            || permit.credential().is_some_and(Credential::signs_body)
            || instance.adapter_selection(self.call).is_some()
            || (self.call.operation == Operation::Chat
                && (self.body.parts().is_none() || upstream.request_for(self.call).changes_body()))
    }

    /// Converts the body to the instance's format and validates it against the model's schema.
    async fn prepare_body(&self, permit: &InstancePermit) -> Result<Payload, ExchangeError> {
        let upstream = &permit.instance().spec;
        let operation = self.call.operation;
        let is_json = upstream.adapter.is_some() || (operation.uses_sse() && !operation.is_multipart());
        let validator = permit.instance().validators.request.as_ref();
        if let Some(validator) = validator
            && let Some(parser) = self.form_parser()
        {
            return Box::pin(self.validate_form(permit, validator, parser)).await;
        }
        let validator = validator.filter(|_validator| is_json);
        let transport = upstream.origin.transport();
        let selection = permit.instance().adapter_selection(self.call);
        let overrides = Some(upstream.request_for(self.call))
            .filter(|overrides| operation == Operation::Chat && overrides.changes_body());
        let is_read =
            validator.is_some() || upstream.uses_msgpack() || (is_json && transport != Transport::Http);
        let needs_buffer = is_read
            || operation == Operation::Chat
            || selection.is_some()
            || permit.credential().is_some_and(Credential::signs_body);
        let mut payload = self.body.clone();
        if needs_buffer && payload.parts().is_none() {
            payload = Box::pin(self.buffer_body()).await?.into();
        }
        if let Some(overrides) = &overrides {
            payload = self.override_parts(&payload, overrides).await?;
        }
        if let Some(selection) = &selection {
            payload = self.override_parts(&payload, selection).await?;
        }
        if !is_read {
            return Ok(payload);
        }
        let mut body = payload.as_bytes().cloned().unwrap_or_default();
        validator
            .map_or(Ok(()), |validator| validator.check(&body))
            .map_err(|violation| invalid_input(&violation))?;
        if is_json && transport == Transport::Grpc {
            return grpc::request_from_json(&body, upstream, upstream.streams(self.call))
                .map_err(|why| invalid_input(&why));
        }
        if upstream.uses_msgpack() {
            body =
                msgpack::from_json(&body).ok_or_else(|| invalid_input(&"because it is nested too deeply"))?;
        }
        Ok(body.into())
    }

    /// A parser for the body, if it is a form.
    fn form_parser(&self) -> Option<MultipartParser> {
        let (_name, value) = self.call.headers.iter().find(|(name, _value)| name == "content-type")?;
        MultipartParser::new(str::from_utf8(value).ok()?)
    }

    async fn validate_form(
        &self,
        permit: &InstancePermit,
        validator: &SchemaValidator,
        parser: MultipartParser,
    ) -> Result<Payload, ExchangeError> {
        let needs_buffer = self.body.is_one_shot() || permit.credential().is_some_and(Credential::signs_body);
        let body = if needs_buffer { self.buffer_body().await?.into() } else { self.body.clone() };
        let fields = read_form_fields(parser, &body).await.ok_or_else(unreadable_upload)?;
        validator.check_form(&fields).map_err(|violation| invalid_input(&violation))?;
        Ok(body)
    }

    pub(super) async fn buffer_body(&self) -> Result<Bytes, ExchangeError> {
        let options = &self.shared.options;
        let mut pieces = self.body.chunks();
        let too_large = || {
            ExchangeError::without_health_signal(
                Code::BodyTooLarge,
                format!("this model accepts bodies of at most {} bytes", options.max_request),
            )
        };
        let size = usize::try_from(self.body.size())
            .ok()
            .filter(|size| *size <= options.max_request)
            .ok_or_else(too_large)?;
        let mut all = options.bodies.for_tenant(&self.call.tenant).buffer();
        all.reserve(size).map_err(ExchangeError::out_of_memory)?;
        while all.len() < size {
            let piece = pieces.try_next().await.ok().flatten().ok_or_else(unreadable_upload)?;
            all.push(piece).map_err(ExchangeError::out_of_memory)?;
        }
        Ok(all.finish())
    }

    async fn authenticate(&self, permit: &InstancePermit) -> Result<Option<RequestAuth>, ExchangeError> {
        if let Some(caller) = self.call.mcp().and_then(|call| call.caller.as_ref()) {
            return Box::pin(self.authenticate_caller(permit, caller)).await;
        }
        let Some(credential) = permit.credential() else { return Ok(None) };
        let host = &self.shared.host;
        let remaining = self.timeouts.deadline.since(self.now());
        let proof = host
            .timeout(
                remaining.min(self.timeouts.first_byte),
                credential.authenticate(
                    host,
                    self.shared.options.tls.as_ref(),
                    &permit.instance().spec.origin,
                ),
            )
            .await;
        let shortened = &self.call.shortened;
        if proof.is_err()
            && (shortened.first_byte || (shortened.total && remaining < self.timeouts.first_byte))
        {
            return Err(ExchangeError::from_fault(UpstreamFault::Deadline));
        }
        let proof =
            proof.unwrap_or_else(|_elapsed| Err(AccessTokenError::unavailable("the request timed out")));
        proof.map(Some).map_err(|why| {
            let provider = &permit.instance().spec.name;
            let key = permit.key().map(Name::as_str);
            tracing::warn!(%provider, key, %why, "failed to authenticate to the upstream");
            ExchangeError::from_token_error(&why).unless_local(&self.shared.host)
        })
    }

    /// Sends the request and waits for the response headers. Re-sends it within the attempt only if a reused connection
    /// provably did not process it; any other request may have been processed and billed.
    async fn send(
        &self,
        outgoing: OutgoingRequest<'_>,
        timer: &mut DeadlineTimer,
        attempt: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono), ExchangeError> {
        let instance = outgoing.permit.instance();
        let mut now = self.now();
        let may_reuse = !(self.is_retry && instance.had_stale_connection(now));
        let mut pooled = may_reuse
            .then(|| instance.reuse(now, self.shared.keep_alive))
            .flatten()
            .filter(|pooled| pooled.is_shared() || !outgoing.body.is_one_shot());
        loop {
            let reused = pooled.is_some();
            let mut connection = match pooled.take() {
                Some(connection) => connection,
                None => Box::pin(self.dial(outgoing.permit)).await.inspect(|_opened| now = self.now())?,
            };
            if let UpstreamConnection::Http1(connection) = &mut connection
                && let Some(armed) = connection.timer.take()
            {
                *timer = armed;
            }
            let (responding, progress) = {
                let absolute = connection.is_shared();
                let sender = (outgoing.permit, outgoing.auth);
                let head =
                    if large::is_large(outgoing.body) && outgoing.is_signed() && attempt.capture.is_none() {
                        let signing =
                            Box::pin(self.sign_large(sender, outgoing.body, absolute, attempt.span()));
                        signing.await.inspect(|_head| now = self.now())
                    } else {
                        self.build_head(outgoing, absolute, attempt).map_err(ExchangeError::from_fault)
                    };
                attempt.connected = Some(now);
                let request = self.add_body(head?, outgoing);
                let progress = request.body().progress();
                (connection.start(request), progress)
            };
            let responding = pin!(self.response_on(connection, responding, &instance.spec));
            let result = self.with_first_byte_timeout(responding, now, progress.as_deref(), timer).await;
            let (sent, unsent) = progress.map_or((now, 0), |progress| *progress.state.lock());
            match result.map_err(ExchangeError::from_fault)? {
                Ok(response) => return Ok((response, sent)),
                Err(error) if error.unprocessed => {
                    attempt.connected = None;
                    if !reused || outgoing.body.is_consumed() {
                        return Err(ExchangeError::from_fault(error.fault));
                    }
                }
                Err(error) if error.closed && reused && !outgoing.body.is_consumed() => {
                    instance.note_stale_connection(self.now());
                    return Err(ExchangeError::stale_connection());
                }
                // Healthy servers close the connection when an upload is too large for them.
                Err(_gone) if unsent > 0 => {
                    return Err(ExchangeError::without_health_signal(
                        Code::UpstreamError,
                        "the model's server closed the connection during the upload; the body may be too large",
                    ));
                }
                Err(error) => return Err(ExchangeError::from_fault(error.fault)),
            }
        }
    }

    fn add_body(&self, mut head: Request<()>, outgoing: OutgoingRequest<'_>) -> Request<OutgoingBody> {
        // Some servers answer 411 to a POST without a length, which hyper omits for an empty body.
        if outgoing.body.size() == 0 && head.method() == http::Method::POST {
            head.headers_mut().insert(http::header::CONTENT_LENGTH, http::HeaderValue::from_static("0"));
        }
        let framed = (outgoing.permit.instance().spec.origin.transport() == Transport::Grpc).then(|| {
            // The server must not report the client's own deadline as its failure before this node notices it.
            let grace = if self.call.shortened.total { DEADLINE_GRACE } else { Duration::ZERO };
            grpc::frame(head.headers_mut(), outgoing.body, self.timeouts.deadline.since(self.now()) + grace)
        });
        let body = framed.as_ref().unwrap_or(outgoing.body);
        // Other bodies are uploads, whose progress restarts the first-byte timeout.
        head.map(|()| match body.parts().filter(|_parts| self.call.operation == Operation::Chat) {
            Some(parts @ [_, _, ..]) => OutgoingBody::Pieces(Box::new(BodyPieces::new(parts))),
            Some(_) | None => OutgoingBody::new(body, &self.shared.host),
        })
    }

    async fn response_on(
        &self,
        mut connection: UpstreamConnection,
        mut responding: PendingResponse,
        upstream: &Upstream,
    ) -> Result<Response<RawBody>, SendError> {
        let response = poll_fn(|cx| connection.poll_response(&mut responding, cx)).await?;
        if upstream.origin.transport() != Transport::Grpc {
            return Ok(response.map(|incoming| RawBody::Http(connection, incoming)));
        }
        let answer = grpc::read_response(
            response,
            upstream,
            upstream.streams(self.call),
            self.shared.options.max_reply,
        );
        let answer =
            Box::pin(answer).await.map_err(|fault| SendError { fault, closed: false, unprocessed: false })?;
        // The call occupies a stream of the connection until its body is dropped.
        Ok(answer.map(|mut body| {
            RawBody::from_stream(stream::poll_fn(move |cx| {
                let _held = &connection;
                body.poll(cx)
            }))
        }))
    }

    /// Like `send`, on a dedicated connection.
    async fn send_unpooled(
        &self,
        outgoing: OutgoingRequest<'_>,
        timer: &mut DeadlineTimer,
        attempt: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono), ExchangeError> {
        let host = &self.shared.host;
        let tls = self.shared.options.tls.as_ref().map(UpstreamTls::http1_only);
        let instance = outgoing.permit.instance();
        let (stream, _h2) =
            self.with_connect_timeout(instance.connect(host, tls.as_ref()), &instance.spec.name).await?;
        let now = self.now();
        attempt.connected = Some(now);
        let exchange = pin!(self.exchange_messages(stream, outgoing, attempt));
        let response = self.with_first_byte_timeout(exchange, now, None, timer).await;
        Ok((response.flatten().map_err(ExchangeError::from_fault)?, now))
    }

    async fn exchange_messages(
        &self,
        stream: ByteStream,
        outgoing: OutgoingRequest<'_>,
        attempt: &AttemptProgress,
    ) -> Result<Response<RawBody>, UpstreamFault> {
        let host = &self.shared.host;
        let upstream = &outgoing.permit.instance().spec;
        let body = outgoing.body.as_bytes().cloned().unwrap_or_default();
        let packed = upstream.uses_msgpack();
        let streams = upstream.streams(self.call);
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
                match websocket::open(host, stream, self.build_head(outgoing, false, attempt)?).await? {
                    Ok(socket) => socket,
                    Err(refusal) => return Ok(refusal),
                }
            }
        };
        let first =
            (!body.is_empty()).then(|| if packed { Message::Binary(body) } else { websocket::text(body) });
        let is_session = first.is_none();
        let (uplink, incoming) = websocket::start_session(host, socket, first);
        let mut response = Response::new(tcp_zmq::feed(incoming, packed, streams));
        if is_session {
            response.extensions_mut().insert(uplink);
        }
        Ok(response)
    }

    fn build_head(
        &self,
        outgoing: OutgoingRequest<'_>,
        absolute: bool,
        attempt: &AttemptProgress,
    ) -> Result<Request<()>, UpstreamFault> {
        let body = if outgoing.is_signed() { outgoing.body.as_bytes() } else { None };
        let body: &[u8] = body.map(Bytes::as_ref).unwrap_or_default();
        let recipient = request::Recipient {
            instance: outgoing.permit.instance(),
            auth: outgoing.auth,
            via: self.shared.options.via.as_ref(),
        };
        let head = request::build(&self.shared.host, recipient, self.call, body, absolute, attempt.span())
            .ok_or(UpstreamFault::Malformed)?;
        attempt.capture.iter().for_each(|capture| capture.on_request_head(&head, outgoing.auth));
        Ok(head)
    }

    /// The first-byte timeout runs from the start of the request, or from the upload's last progress.
    async fn with_first_byte_timeout<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
        begun: Mono,
        upload: Option<&UploadProgress>,
        timer: &mut DeadlineTimer,
    ) -> Result<T, UpstreamFault> {
        poll_fn(|cx| {
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                return Poll::Ready(Ok(done));
            }
            let due = upload.map_or(begun, |upload| upload.state.lock().0) + self.timeouts.first_byte;
            let fault = self.timeouts.fault_at(due, UpstreamFault::FirstByte);
            timer.poll_deadline(due.min(self.timeouts.deadline), cx).map(|()| Err(fault))
        })
        .await
    }

    async fn dial(&self, permit: &InstancePermit) -> Result<UpstreamConnection, ExchangeError> {
        let host = &self.shared.host;
        let tls = self.shared.options.tls.as_ref();
        let instance = permit.instance();
        self.with_connect_timeout(instance.dial(host, tls, self.shared.keep_alive), &instance.spec.name).await
    }

    /// A connection that a timeout of the client's own cuts short is no failure of the upstream.
    async fn with_connect_timeout<T>(
        &self,
        connecting: impl Future<Output = Result<T, DialError>>,
        upstream: &Name,
    ) -> Result<T, ExchangeError> {
        let remaining = self.timeouts.deadline.since(self.now());
        let shortened = &self.call.shortened;
        let is_callers = shortened.connect || (shortened.total && remaining < self.timeouts.connect);
        match self.shared.host.timeout(self.timeouts.connect.min(remaining), Box::pin(connecting)).await {
            Err(_elapsed) if is_callers => Err(ExchangeError::from_fault(UpstreamFault::Deadline)),
            connected => connected.unwrap_or_else(|_elapsed| Err(DialError::timed_out())).map_err(|why| {
                ExchangeError::from_dial_error(&why, upstream).unless_local(&self.shared.host)
            }),
        }
    }
}
