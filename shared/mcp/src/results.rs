//! Translates a server's result for the client's revision and endpoint.

use super::access::ItemKind;
use super::exchange::{Outcome, Peers};
use super::forward::ForwardedMethod;
use super::names::Endpoint;
use super::tasks;
use super::value::{Json, Object};

/// The error text for an invalid result, as the end of a sentence about its server.
type Problem = &'static str;

const MALFORMED: Problem = "returned malformed content, or more than 10,000 blocks of it";

pub(super) fn outcome(method: ForwardedMethod, result: &Object<'_>) -> Outcome {
    if result.text("resultType").as_deref() == Some("input_required") {
        Outcome::InputRequired
    } else if method == ForwardedMethod::CallTool && result.is_true("isError") {
        Outcome::ToolFailed
    } else {
        Outcome::Completed
    }
}

pub(super) fn translate(
    peers: &Peers,
    method: ForwardedMethod,
    result: &mut Object<'_>,
) -> Result<(), Problem> {
    translate_task(peers, method, result);
    if result.text("resultType").is_some_and(|kind| kind != "complete") {
        let problem =
            "needs more input or returned a kind of result that only a client of 2026-07-28 can receive";
        return if peers.client.is_stateless() { Ok(()) } else { Err(problem) };
    }
    if peers.client.is_stateless() {
        add_stateless_members(method, result);
    } else if peers.connection.version.is_stateless() {
        remove_stateless_members(result).ok_or(MALFORMED)?;
    }
    match peers.endpoint {
        Endpoint::Joined => prefix_uris(peers, method, result).ok_or(MALFORMED),
        Endpoint::Single(_) => Ok(()),
    }
}

fn translate_task(peers: &Peers, method: ForwardedMethod, result: &mut Object<'_>) {
    tasks::sign_related(peers, result);
    if matches!(method, ForwardedMethod::GetTask | ForwardedMethod::CancelTask)
        || result.text("resultType").as_deref() == Some("task")
    {
        translate_task_state(peers, result);
    } else if method == ForwardedMethod::CallTool
        && let Some(task) = result.object_mut("task")
    {
        tasks::sign_id(peers, task);
    }
}

/// Translates a task's state, which in the stateless revision includes the tool's result.
pub(super) fn translate_task_state(peers: &Peers, task: &mut Object<'_>) {
    tasks::sign_id(peers, task);
    if let Some(result) = task.object_mut("result") {
        prefix_uris(peers, ForwardedMethod::CallTool, result);
    }
}

fn add_stateless_members(method: ForwardedMethod, result: &mut Object<'_>) {
    result.set("resultType", "complete");
    if method == ForwardedMethod::ReadResource {
        if !result.has("ttlMs") {
            result.set("ttlMs", Json::Integer(0));
        }
        // A shared cache would bypass the allow-lists.
        result.set("cacheScope", "private");
    }
}

/// Before the stateless revision, structured content had to be an object. Another value becomes a text block, unless the
/// content has that text already.
fn remove_stateless_members(result: &mut Object<'_>) -> Option<()> {
    for name in ["resultType", "ttlMs", "cacheScope"] {
        result.remove(name);
    }
    if result.get("structuredContent").is_none_or(Json::is_object) {
        return Some(());
    }
    let value = result.remove("structuredContent")?;
    let raw = value.as_raw()?;
    let as_text = value.as_str();
    let blocks = result.get_mut("content")?.array_mut()?;
    let repeats = |block: &Json<'_>| {
        let text = block.as_raw().and_then(Object::parse).and_then(|block| block.text("text"));
        text.is_some_and(|text| text == raw || Some(text) == as_text)
    };
    if raw != "null" && !blocks.iter().any(repeats) {
        blocks.push(Object::default().with("type", "text").with("text", raw).into());
    }
    Some(())
}

/// Gives the server's prefix to the URIs that a client may read later. URIs inside text are left as they are.
fn prefix_uris(peers: &Peers, method: ForwardedMethod, result: &mut Object<'_>) -> Option<()> {
    let member = match method {
        ForwardedMethod::CallTool | ForwardedMethod::TaskResult => "content",
        ForwardedMethod::GetPrompt => "messages",
        ForwardedMethod::ReadResource => "contents",
        ForwardedMethod::Complete
        | ForwardedMethod::Subscribe
        | ForwardedMethod::Unsubscribe
        | ForwardedMethod::GetTask
        | ForwardedMethod::UpdateTask
        | ForwardedMethod::CancelTask => {
            return Some(());
        }
    };
    let Some(list) = result.get_mut(member).filter(|list| may_have_uri(list)) else { return Some(()) };
    for element in list.array_mut()?.iter_mut().filter(|element| may_have_uri(element)) {
        let element = element.object_mut()?;
        if method == ForwardedMethod::ReadResource {
            prefix_uri(peers, element);
            continue;
        }
        let block =
            if method == ForwardedMethod::GetPrompt { element.object_mut("content")? } else { element };
        match block.text("type").as_deref() {
            Some("resource_link") => prefix_uri(peers, block),
            Some("resource") => prefix_uri(peers, block.object_mut("resource")?),
            Some(_) | None => {}
        }
    }
    Some(())
}

/// A search that saves parsing the usual content, which has no URI.
fn may_have_uri(value: &Json<'_>) -> bool {
    value.as_raw().is_none_or(|raw| raw.contains("\"uri\""))
}

/// Gives the server's prefix to the member `uri`.
pub(super) fn prefix_uri(peers: &Peers, holder: &mut Object<'_>) {
    if let Some(uri) = holder.text("uri") {
        holder.set("uri", peers.endpoint.public_name(ItemKind::Resource, &peers.server, &uri));
    }
}
