//! Tests of fitting, from a client's request to the body that the target gets.

mod converted;
mod passthrough;
mod schemas;
mod settings;

use serde_json::{Value, json};

use super::*;
use crate::{ApiAdapter, UpstreamApi, UrlParams};

/// The traits of `model`, or of `service::model`.
fn traits(model: &str) -> ModelTraits {
    let service = model.split_once("::").map(|(service, _model)| service.into());
    ModelTraits { service, ..ModelTraits::default() }.resolved(model.rsplit("::").next().unwrap(), "")
}

/// A request with one user message, unless `fields` has others.
fn request(client: ClientApi, fields: &Value) -> Value {
    let mut body = match client {
        ClientApi::Openai | ClientApi::Anthropic => {
            json!({"model": "m", "max_tokens": 9_000, "messages": [{"role": "user", "content": "hi"}]})
        }
        ClientApi::Gemini => json!({"contents": [{"role": "user", "parts": [{"text": "hi"}]}]}),
        ClientApi::Responses => json!({"model": "m", "input": "hi"}),
    };
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    body
}

/// The request sent to a target, the paths of the reported losses, and the names to restore.
#[derive(Debug)]
struct Sent {
    body: Value,
    lost: Vec<String>,
    names: ReplacedNames,
}

fn paths(losses: &LossReport) -> Vec<String> {
    losses.listed().iter().map(|loss| loss.path.clone()).collect()
}

fn try_convert(
    client: ClientApi,
    fields: &Value,
    dialect: Dialect,
    model: &str,
) -> Result<Sent, ConversionError> {
    let body = request(client, fields).to_string();
    let mut losses = client.losses();
    let mut call = client.read_call(UrlParams { model: "m", stream: false }, body.as_bytes(), &mut losses)?;
    let names = fit_call(&mut call, FitTarget { client, dialect, traits: &traits(model) }, &mut losses)?;
    let body = match (ApiAdapter::for_dialect(dialect, None), dialect) {
        (Some(adapter), _) => adapter.write_call(&call, &mut losses),
        (None, Dialect::Anthropic) => UpstreamApi::Anthropic.write_call(&call, Some(9_000), &mut losses),
        (None, Dialect::Gemini) => UpstreamApi::Gemini.write_call(&call, None, &mut losses),
        (None, Dialect::Responses) => UpstreamApi::Responses.write_call(&call, None, &mut losses),
        (None, _) => UpstreamApi::Openai.write_call(&call, None, &mut losses),
    }?;
    Ok(Sent { body: parsed(&body), lost: paths(&losses), names })
}

fn parsed(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap()
}

fn convert(client: ClientApi, fields: &Value, dialect: Dialect, model: &str) -> Sent {
    try_convert(client, fields, dialect, model).unwrap()
}

fn long_name() -> String {
    format!("mcp__{}_look_up_a_word", "server_".repeat(8))
}

/// A chat conversation in which the tool `name` was called, followed by `more` messages.
fn tool_loop(name: &str, more: &[Value]) -> Value {
    let call = json!({"id": "tu-77", "type": "function", "function": {"name": name, "arguments": "{}"}});
    let mut messages = vec![
        json!({"role": "user", "content": "hi"}),
        json!({"role": "assistant", "tool_calls": [call]}),
        json!({"role": "tool", "tool_call_id": "tu-77", "content": "kumquat"}),
    ];
    messages.extend_from_slice(more);
    json!({"messages": messages, "tools": [{"type": "function", "function": {"name": name}}]})
}

fn roles(body: &Value) -> Vec<&str> {
    body["messages"].as_array().unwrap().iter().map(|message| message["role"].as_str().unwrap()).collect()
}
