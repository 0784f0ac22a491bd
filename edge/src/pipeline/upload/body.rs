//! Reads a request's body, JSON or multipart, and parses it into a [`Call`].

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;

use crate::identity;
use crate::ingress::{Allowed, Upload};
use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::{self, Call};
use crate::pipeline::idempotency;
use crate::pipeline::observe::Known;
use crate::pipeline::services::Edge;
use crate::pipeline::upload::Multipart;
use crate::rejection::Rejection;

/// What is asked: the body, whole and within bounds.
pub(crate) async fn read(
    edge: &Edge,
    arrival: &Arrival,
    caller: &identity::Caller,
    body: Upload,
    known: &mut Known,
) -> Result<Call, Rejection> {
    let (asks, headers) = (&arrival.asks, &arrival.headers);
    let (mut call, said) = if convert::is_multipart(arrival.operation, headers) {
        let form = Box::pin(Multipart::read(edge, caller, headers, body)).await?;
        known.bytes_in = form.size();
        let said = Bytes::copy_from_slice(form.digest());
        (Box::pin(convert::read_multipart(asks, form)).await?, said)
    } else {
        convert::readable(headers)?;
        let body = whole(edge, caller, headers, body).await?;
        known.bytes_in = body.len() as u64;
        (convert::read_whole(asks, headers, body.clone())?, body)
    };
    call.resolve(caller.snapshot().offers())?;
    let is_kept = caller.snapshot().offer(call.model()).is_some_and(|offer| offer.stale_if_error().is_some());
    known.fingerprint =
        (is_kept || arrival.idempotency_key.is_some()).then(|| idempotency::fingerprint(asks, &said));
    (known.asked, known.stream) = (call.model().parse().ok(), call.stream());
    Ok(call)
}

/// A body that is held in memory, within the share of the caller's tenant.
pub(crate) async fn whole(
    edge: &Edge,
    caller: &identity::Caller,
    headers: &HeaderMap,
    body: Upload,
) -> Result<Bytes, Rejection> {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let room = &edge.bodies.share(&caller.principal().tenant);
    let allowed = Allowed { limit: edge.guard.body_bytes, within: edge.guard.body_time, room };
    Ok(body.read(&edge.host, announced, allowed).await?)
}
