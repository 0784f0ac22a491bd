//! Routes for stored responses of the Responses API: retrieval, cancellation, deletion and the list of input items.
//! Each request counts once against the client's limits.

mod background;
mod erased;
pub mod resume;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use dialect::canon::ConversionError;
use dialect::view::items::listed;
use edge_front::identity::Caller;
use edge_front::ingress::{self, PathError};
use edge_front::rejection::HandlerResult;
use edge_stages::references::expand;
use edge_stages::store::lookup::{Lookup, LookupError};
use json::{RawObject, array};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use wire::responses::StoreRecord;
use wire::stored::BackgroundAction;

use super::{EndpointRequest, files, info};
use background::ResponseQuery;

/// The default and the largest number of items in a page, as at OpenAI.
const PAGE_ITEMS: (usize, usize) = (20, 100);

pub(super) async fn handle(endpoint: &EndpointRequest) -> HandlerResult {
    let (caller, _permits) = files::admit(endpoint).await?;
    let segments = files::segments(endpoint);
    let (id, rest) = segments.split_first().ok_or(PathError::NotFound)?;
    let id = percent_decode_str(id).decode_utf8_lossy();
    let result = Box::pin(respond(endpoint, &caller, &id, rest)).await;
    if result.as_ref().is_err_and(|error| error.code() == Code::NotFound) {
        endpoint.edge.responses.confirm_missing(&caller, &id)?;
    }
    result
}

/// `rest` is the path after the id.
async fn respond(endpoint: &EndpointRequest, caller: &Caller, id: &str, rest: &[&str]) -> HandlerResult {
    let mut lookup = Lookup::new(&endpoint.edge.responses, caller);
    let query = ResponseQuery { endpoint, caller, id };
    let body = match (endpoint.head.method.as_str(), rest) {
        ("POST", ["cancel"]) => return Box::pin(query.respond(BackgroundAction::Cancel)).await,
        ("GET", []) => return Box::pin(query.respond(retrieval(&endpoint.head.uri)?)).await,
        ("DELETE", []) => {
            Box::pin(query.delete()).await?;
            json!({"id": id, "object": "response.deleted", "deleted": true}).to_string().into()
        }
        ("GET", ["input_items"]) => {
            let chain = lookup.chain(id).await?;
            let uri = endpoint.head.uri.clone();
            let id = id.to_owned();
            let listing = endpoint.edge.host.compute_if_large(expand::stored_bytes(&chain), move || {
                input_items(&chain).map(|items| page(&uri, &id, items))
            });
            listing.await?.ok_or(LookupError::NotFound)??
        }
        (_, []) => return Err(PathError::MethodNotAllowed("GET, DELETE").into()),
        (_, ["cancel"]) => return Err(PathError::MethodNotAllowed("POST").into()),
        (_, ["input_items"]) => return Err(PathError::MethodNotAllowed("GET").into()),
        _other => return Err(PathError::NotFound.into()),
    };
    Ok(info::json(body))
}

/// The action that the query of a GET asks for.
fn retrieval(uri: &http::Uri) -> Result<BackgroundAction, ConversionError> {
    if ingress::parameter(uri, "stream").is_none_or(|on| on != "true") {
        return Ok(BackgroundAction::Get);
    }
    let from = ingress::parameter(uri, "starting_after")
        .map_or(Some(0), |after| after.parse::<u64>().ok()?.checked_add(1));
    from.map(BackgroundAction::Stream)
        .ok_or_else(|| ConversionError::new("starting_after", "must be the `sequence_number` of an event"))
}

/// The items that the model was given: those of earlier turns, and the request's own.
fn input_items(chain: &[Arc<StoreRecord>]) -> Option<Vec<Bytes>> {
    let (last, earlier) = chain.split_last()?;
    Some([expand::history(earlier), last.turn.as_ref()?.input.clone()].concat())
}

fn page(uri: &http::Uri, response: &str, items: Vec<Bytes>) -> Result<Bytes, ConversionError> {
    let [limit, after, order] = ["limit", "after", "order"].map(|name| ingress::parameter(uri, name));
    let limit = limit.map_or(Some(PAGE_ITEMS.0), |given| given.parse().ok());
    let limit = limit.filter(|limit| (1..=PAGE_ITEMS.1).contains(limit));
    let limit = limit.ok_or_else(|| ConversionError::new("limit", "must be from 1 to 100"))?;
    // Paging needs distinct ids, so an item that lacks one, or repeats one, is named after its position.
    let mut seen = BTreeSet::new();
    let name = |(index, item): (usize, Bytes)| {
        let own = RawObject::parse_unique(&item)
            .and_then(|item| item.string("id"))
            .filter(|id| seen.insert(id.clone()));
        (
            own.unwrap_or_else(|| {
                format!("msg_gw{}_in{index}", response.trim_start_matches("resp_").trim_start_matches("gw"))
            }),
            item,
        )
    };
    let mut items: Vec<_> = items.into_iter().enumerate().map(name).collect();
    match order.as_deref() {
        None | Some("desc") => items.reverse(),
        Some("asc") => {}
        Some(_other) => return Err(ConversionError::new("order", "must be asc or desc")),
    }
    if let Some(after) = after {
        let position = items.iter().position(|(id, _item)| *id == after);
        items.drain(..=position.ok_or_else(|| ConversionError::new("after", "is not an item of this list"))?);
    }
    let has_more = items.len() > limit;
    items.truncate(limit);
    let [first, last] =
        [items.first(), items.last()].map(|item| Value::from(item.map(|(id, _item)| id.as_str())));
    let data: Vec<_> =
        items.iter().map(|(id, item)| listed(id, item).unwrap_or_else(|| item.clone())).collect();
    let end = format!(r#","first_id":{first},"last_id":{last},"has_more":{has_more}}}"#);
    Ok([br#"{"object":"list","data":"#.as_slice(), &array(data.iter()), end.as_bytes()].concat().into())
}
