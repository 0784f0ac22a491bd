//! Responses and their events. What an event repeats whole counts only where no piece of it came.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::adapter::json::{count, items, text};
use crate::adapter::{error_member, failure};
use crate::canon::{Opening, Sequence, Stop, Usage};
use crate::extras::tier;
use crate::openai::StreamFault;

/// Most items of which pieces came and that are not done, and the longest id of one in bytes.
const MOST_OPEN: usize = 64;
const LONGEST_ID: usize = 1_024;

/// Reads one stream.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// Messages and thoughts of which pieces came.
    begun: BTreeSet<String>,
}

impl Reader {
    pub(crate) fn read(&mut self, event: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
        let (key, delta) = (key(event), text(event, "/delta"));
        let item = event.get("item").unwrap_or(&Value::Null);
        match text(event, "/type").trim_start_matches("response.") {
            "output_text.delta" => self.piece(key, Opening::Text, delta, said),
            "refusal.delta" => self.piece(key, Opening::Refusal, delta, said),
            "reasoning_text.delta" | "reasoning_summary_text.delta" => {
                self.piece(key, Opening::Thought, delta, said)
            }
            "output_item.added" if text(item, "/type") == "function_call" => {
                said.call(&key, text(item, "/call_id"), text(item, "/name"))
            }
            "function_call_arguments.delta" => said.arguments(&key, delta),
            "function_call_arguments.done" => said.all_arguments(&key, text(event, "/arguments")),
            "output_item.done" if !self.begun.remove(&key) => read_item(&key, item, said),
            "completed" | "incomplete" | "failed" => {
                let response = event.get("response").ok_or(StreamFault::Malformed)?;
                if said.is_empty() { read_answer(response, said) } else { end(response, said) }
            }
            _other => error_member(event).map_or(Ok(()), |error| Err(StreamFault::Error(error))),
        }
    }

    fn piece(
        &mut self,
        key: String,
        kind: Opening,
        delta: &str,
        said: &mut Sequence,
    ) -> Result<(), StreamFault> {
        if self.begun.len() > MOST_OPEN || key.len() > LONGEST_ID {
            return Err(StreamFault::Malformed);
        }
        self.begun.extend((!delta.is_empty()).then_some(key));
        said.say(kind, delta)
    }
}

/// Which item an event is of: by its place, or by its id with servers that tell none.
fn key(event: &Value) -> String {
    let id = || {
        ["/item_id", "/item/id", "/item/call_id"]
            .into_iter()
            .map(|at| text(event, at))
            .find(|id| !id.is_empty())
    };
    count(event, "/output_index")
        .map_or_else(|| id().unwrap_or_default().to_owned(), |index| index.to_string())
}

pub(crate) fn read_answer(response: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    for (index, item) in items(response, "/output").iter().enumerate() {
        read_item(&index.to_string(), item, said)?;
    }
    end(response, said)
}

fn read_item(key: &str, item: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    let mut parts = items(item, "/summary").iter().chain(items(item, "/content"));
    match text(item, "/type") {
        "function_call" => {
            said.call(key, text(item, "/call_id"), text(item, "/name"))?;
            said.all_arguments(key, text(item, "/arguments"))?;
        }
        "reasoning" => parts.try_for_each(|part| said.say(Opening::Thought, text(part, "/text")))?,
        "message" => parts.try_for_each(|part| {
            said.say(Opening::Text, text(part, "/text"))?;
            said.say(Opening::Refusal, text(part, "/refusal"))
        })?,
        _not_asked_for => return Err(StreamFault::Malformed),
    }
    said.close(key);
    Ok(())
}

fn end(response: &Value, said: &mut Sequence) -> Result<(), StreamFault> {
    said.used(usage(response));
    if let Some(error) = error_member(response) {
        return Err(StreamFault::Error(error));
    }
    said.stop(match (text(response, "/status"), text(response, "/incomplete_details/reason")) {
        ("completed", _) => Stop::End,
        ("incomplete", "max_output_tokens") => Stop::Length,
        ("incomplete", "content_filter") => Stop::Filter,
        ("", _) => return Err(StreamFault::Malformed),
        (status, reason) => return Err(failure(format!("the response is {status} {reason}"), None)),
    });
    said.end();
    Ok(())
}

fn usage(response: &Value) -> Option<Usage> {
    let usage = response.get("usage")?;
    Some(Usage {
        input: count(usage, "/input_tokens")?,
        cached: count(usage, "/input_tokens_details/cached_tokens"),
        cache_written: count(usage, "/input_tokens_details/cache_write_tokens"),
        output: count(usage, "/output_tokens")?,
        thinking: count(usage, "/output_tokens_details/reasoning_tokens"),
        service_tier: tier::served(text(response, "/service_tier")),
        ..Usage::default()
    })
}
