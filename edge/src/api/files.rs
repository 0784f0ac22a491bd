//! The paths of OpenAI's Files and Batch APIs. Each request counts as one under its caller's limits, and goes to the edge that its id
//! names; a list is of all edges.

use dialect::Api;
use dialect::canon::Unfit;
use futures_util::future::join_all;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use serde_json::{Value, json};
use wire::stored::Ask;

use super::Door;
use crate::api::info;
use crate::api::stored::{self, Order};
use crate::identity::Caller;
use crate::ingress::{self, NoCall, Upload, headers};
use crate::limits::Passes;
use crate::pipeline::upload::{Multipart, body};
use crate::pipeline::{Handled, admission, convert};
use crate::rejection::Rejection;

pub(super) async fn files(door: &Door, body: Upload) -> Handled {
    let (caller, _passes) = admit(door)?;
    match (door.head.method.as_str(), segments(door).as_slice()) {
        ("POST", []) => {
            let form = Multipart::read(&door.edge, &caller, &door.head.headers, body).await?;
            Ok(info::json(stored::upload(&door.kept, &caller, form).await?.to_string().into()))
        }
        ("GET", []) => list(door, Ask::Files, 10_000).await,
        ("GET", [id]) => ask(door, id, Ask::File).await,
        ("DELETE", [id]) => ask(door, id, Ask::Delete).await,
        ("GET", [id, "content"]) => ask(door, id, Ask::Content).await,
        (_, []) => Err(NoCall::Method("GET, POST").into()),
        _other => Err(NoCall::Path.into()),
    }
}

pub(super) async fn batches(door: &Door, body: Upload) -> Handled {
    let (caller, _passes) = admit(door)?;
    match (door.head.method.as_str(), segments(door).as_slice()) {
        ("POST", []) => {
            convert::readable(&door.head.headers)?;
            headers::behalf(&door.head.headers)?;
            let given =
                |name: &str| Some((name.to_owned(), door.head.headers.get(name)?.as_bytes().to_vec()));
            let behalf = [headers::USER, headers::SCENARIO].into_iter().filter_map(given).collect();
            let body = body::whole(&door.edge, &caller, &door.head.headers, body).await?;
            ask(door, &Order::read(&body)?.input_file_id, |_file| Ask::Submit(body, behalf)).await
        }
        ("GET", []) => list(door, Ask::Batches, 20).await,
        ("GET", [id]) => ask(door, id, Ask::Batch).await,
        ("POST", [id, "cancel"]) => ask(door, id, Ask::Cancel).await,
        (_, []) => Err(NoCall::Method("GET, POST").into()),
        _other => Err(NoCall::Path.into()),
    }
}

fn admit(door: &Door) -> Result<(Caller, Passes), Rejection> {
    let (edge, caller) = (&door.edge, door.caller()?);
    let looked = admission::look(edge, &caller).inspect_err(|denied| edge.metrics.denied(denied));
    Ok((caller, looked.map_err(|denied| denied.told(edge.host.now(), edge.host.wall(), Api::Openai))?.0))
}

/// Of the path, below the collection.
fn segments(door: &Door) -> Vec<&str> {
    door.head.uri.path().split('/').skip(3).filter(|segment| !segment.is_empty()).collect()
}

async fn ask(door: &Door, id: &str, ask: impl FnOnce(String) -> Ask) -> Handled {
    let ask = ask(id.to_owned());
    let kind = if matches!(ask, Ask::Content(_)) { "application/octet-stream" } else { "application/json" };
    let mut response = Response::new(stored::ask(door, stored::keeper(id), ask).await?);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok(response)
}

/// One page. Ids sort by their time.
async fn list(door: &Door, ask: Ask, usual_limit: usize) -> Handled {
    let [limit, after, order, purpose] =
        ["limit", "after", "order", "purpose"].map(|name| ingress::parameter(&door.head.uri, name));
    let limit = limit
        .map_or(Some(usual_limit), |given| given.parse().ok())
        .filter(|limit| (1..=10_000).contains(limit));
    let limit = limit.ok_or_else(|| Unfit::new("limit", "must be from 1 to 10000"))?;
    let lists = join_all(
        stored::edges(&door.edge, &door.caller()?)
            .iter()
            .map(|edge| listed(door, edge.as_str(), ask.clone())),
    )
    .await;
    let unreached = lists.iter().filter(|list| list.is_none()).count();
    let compare = |one: &str, other: &str| {
        if order.as_deref() == Some("asc") { one.cmp(other) } else { other.cmp(one) }
    };
    let mut all: Vec<_> = lists.into_iter().flatten().flatten().collect();
    all.retain(|one| {
        after.as_ref().is_none_or(|after| compare(text(one, "id"), after).is_gt())
            && purpose.as_ref().is_none_or(|purpose| text(one, "purpose") == purpose)
    });
    all.sort_by(|one, other| compare(text(one, "id"), text(other, "id")));
    let has_more = all.len() > limit;
    all.truncate(limit);
    let [first, last] = [all.first(), all.last()].map(|one| one.map(|one| text(one, "id")));
    let page =
        json!({"object": "list", "data": all, "first_id": first, "last_id": last, "has_more": has_more});
    let mut response = info::json(page.to_string().into());
    if unreached > 0 {
        response.headers_mut().insert(headers::UNREACHED, unreached.into());
    }
    Ok(response)
}

async fn listed(door: &Door, edge: &str, ask: Ask) -> Option<Vec<Value>> {
    serde_json::from_slice(
        &stored::ask(door, edge, ask).await.ok()?.gathered(door.edge.dispatcher.answers()).await.ok()?,
    )
    .ok()
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object.get(name).and_then(Value::as_str).unwrap_or_default()
}
