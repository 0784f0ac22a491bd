//! Finds the ids of objects stored at providers in requests and responses.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use json::IndexedJson;

use crate::ClientApi;

/// Longer ids are not looked up or stored. OpenAI's have at most 64 bytes; some proxies' have several hundred.
pub const MAX_ID_BYTES: usize = 1_024;

/// Most distinct ids in one request or response.
pub const MAX_IDS: usize = 1_024;

/// Longest field path in an error.
const MAX_PATH_BYTES: usize = 120;

/// The host of Gemini's Files API.
const GEMINI_HOST: &str = "generativelanguage.googleapis.com";

type Keys<'a> = [Cow<'a, [u8]>];

/// The provider ids in a request.
#[derive(Debug, Default)]
pub struct RequestIds {
    /// Each id with the path of its field. One more than [`MAX_IDS`] marks an overflow.
    pub named: BTreeMap<String, String>,
    /// Whether the response may create objects.
    pub creates: bool,
    /// Whether the response's own id names a thread at Anthropic.
    pub has_thread: bool,
}

impl RequestIds {
    pub fn scan(api: ClientApi, body: &IndexedJson) -> Self {
        let mut ids = Self::default();
        body.first_value().unwrap_or(json::index::Value::ABSENT).for_each_string(|keys, string| {
            if let Some(id) = named_id(api, keys, string).filter(|_id| ids.named.len() <= MAX_IDS) {
                ids.named.entry(id).or_insert_with(|| path(keys));
            }
            let Some(first) = keys.first() else { return };
            match (api, &**first) {
                (ClientApi::Anthropic, b"thread") => (ids.creates, ids.has_thread) = (true, true),
                (ClientApi::Anthropic, b"container") | (ClientApi::Openai, b"audio" | b"modalities") => {
                    ids.creates = true;
                }
                (ClientApi::Anthropic | ClientApi::Responses, b"tools") if is(keys, &["tools", "type"]) => {
                    ids.creates |= !matches!(string, b"\"function\"" | b"\"custom\"");
                }
                _other => {}
            }
        });
        ids
    }

    /// The ids in a client event of a Realtime session.
    pub fn scan_event(event: &[u8]) -> Self {
        let mut ids = Self::default();
        json::for_each_string(event, |keys, string| {
            // `session` and `response` hold the fields of a request, but their `conversation` is a mode.
            let fields = keys.get(1..).filter(|fields| !is(fields, &["conversation"])).unwrap_or_default();
            if let Some(id) =
                named_id(ClientApi::Openai, fields, string).filter(|_id| ids.named.len() <= MAX_IDS)
            {
                ids.named.entry(id).or_insert_with(|| path(keys));
            }
        });
        ids
    }

    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && !self.creates
    }

    /// The ids of the objects that a response, or one of its events, has created. Only fields that the provider fills
    /// count: a model can write any id into a tool's arguments, and can cite files that others have uploaded.
    pub fn created(&self, api: ClientApi, json: &[u8]) -> BTreeSet<String> {
        let mut created = BTreeSet::new();
        json::for_each_string(json, |keys, string| {
            let any = |paths: &[&[&str]]| paths.iter().any(|path| is(keys, path));
            let is_created = match api {
                ClientApi::Openai => {
                    any(&[&["choices", "message", "audio", "id"], &["choices", "delta", "audio", "id"]])
                }
                ClientApi::Anthropic => {
                    any(&[
                        &["container", "id"],
                        &["message", "container", "id"],
                        &["delta", "container", "id"],
                        &["content", "content", "content", "file_id"],
                        &["content_block", "content", "content", "file_id"],
                    ]) || (self.has_thread && any(&[&["id"], &["message", "id"]]))
                }
                ClientApi::Responses => {
                    any(&[&["output", "container_id"], &["output", "environment", "container_id"]])
                        || (string.starts_with(b"\"cfile_")
                            && any(&[&["output", "content", "annotations", "file_id"]]))
                }
                ClientApi::Gemini => false,
            };
            if is_created && string.len() <= MAX_ID_BYTES && created.len() < MAX_IDS {
                created.insert(text(string));
            }
        });
        created.retain(|id| !self.named.contains_key(id));
        created
    }
}

/// The id in a request's string, if it is one. Most fields count in every API and at any depth, since a request can
/// carry another API's fields for a proxy.
fn named_id(api: ClientApi, keys: &Keys<'_>, string: &[u8]) -> Option<String> {
    let (last, parents) = keys.split_last()?;
    let parent = parents.last().map_or(b"".as_slice(), |parent| &**parent);
    let id = match &**last {
        b"file_id"
        | b"file_ids"
        | b"vector_store_id"
        | b"vector_store_ids"
        | b"container_id"
        | b"container"
        | b"cachedContent"
        | b"cached_content"
        | b"fileSearchStoreNames"
        | b"file_search_store_names"
        | b"ragCorpus"
        | b"rag_corpus"
        | b"ragCorpora"
        | b"rag_corpora"
        | b"datastore" => text(string),
        b"conversation" if parents.is_empty() => text(string),
        // In the Responses API, expansion has checked it.
        b"previous_response_id" if api != ClientApi::Responses => text(string),
        b"previous_message_id" if parent == b"thread" => text(string),
        b"id" if matches!(parent, b"container" | b"conversation" | b"prompt" | b"audio") => text(string),
        // The providers' own voices and skills have plain names.
        b"id" if parent == b"voice" => Some(text(string)).filter(|id| id.starts_with("voice_"))?,
        b"skill_id" => Some(text(string)).filter(|id| id.starts_with("skill"))?,
        b"fileUri" | b"file_uri" | b"url" | b"image_url" | b"file_url" | b"file_data" => stored_file(string)?,
        _other => return None,
    };
    (!id.is_empty() && !is_inert(keys)).then_some(id)
}

/// Whether a field is in the client's own data, or only reports an earlier result, so that nothing is loaded by it.
fn is_inert(keys: &Keys<'_>) -> bool {
    let is_data = |(depth, key): (usize, &Cow<'_, [u8]>)| match &**key {
        b"parameters"
        | b"input_schema"
        | b"schema"
        | b"output_schema"
        | b"input_examples"
        | b"parametersJsonSchema"
        | b"parameters_json_schema"
        | b"responseSchema"
        | b"response_schema"
        | b"responseJsonSchema"
        | b"response_json_schema"
        | b"metadata"
        | b"client_metadata"
        | b"labels"
        | b"headers"
        | b"filters"
        | b"action"
        | b"guided_json"
        | b"arguments"
        | b"args"
        | b"response"
        | b"annotations"
        | b"citations"
        | b"results" => true,
        // Below the top, this holds the arguments of a tool call.
        b"input" => depth > 0,
        _other => false,
    };
    // The keys directly under a prompt's `variables` are the client's names, and their values may be files.
    let has_variables = keys.first().is_some_and(|first| &**first == b"prompt");
    if has_variables {
        return keys.len() == 3;
    }
    keys.iter().enumerate().any(is_data)
        || is(keys, &["messages", "content", "content", "content", "file_id"])
}

/// Whether a provider would read a URL with the operator's cloud identity.
pub fn is_bucket_url(url: &str) -> bool {
    url.get(..5)
        .is_some_and(|scheme| ["gs://", "s3://"].iter().any(|known| scheme.eq_ignore_ascii_case(known)))
}

/// The id of a media URL: `files/ID` in Gemini's Files API, and the URL itself in a bucket. Conversion turns any API's
/// media URL into such a reference.
fn stored_file(string: &[u8]) -> Option<String> {
    if string.starts_with(b"\"data:") {
        return None;
    }
    let url = text(string);
    if is_bucket_url(url.trim()) {
        // An object's name can be longer than an id. The start is enough for the prefix of a grant.
        let fitting =
            url.trim().char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= MAX_ID_BYTES);
        return Some(fitting.map(|(_at, letter)| letter).collect());
    }
    let url = percent_encoding::percent_decode_str(url.trim()).decode_utf8_lossy();
    let host = url.split_once("//").map_or(&*url, |(_scheme, rest)| rest).split('/').next()?;
    let is_stored = url.starts_with("files/") || host.to_ascii_lowercase().contains(GEMINI_HOST);
    is_stored.then(|| url.find("files/").and_then(|at| url.get(at..)).unwrap_or(&url).to_owned())
}

fn is(keys: &Keys<'_>, path: &[&str]) -> bool {
    keys.len() == path.len() && keys.iter().zip(path).all(|(key, name)| **key == *name.as_bytes())
}

fn text(string: &[u8]) -> String {
    String::from_utf8_lossy(&json::string::unquoted(string)).into_owned()
}

fn path(keys: &Keys<'_>) -> String {
    let mut path = keys.join(&b'.');
    path.truncate(MAX_PATH_BYTES);
    String::from_utf8_lossy(&path).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_found_wherever_an_api_loads_by_them() {
        let responses = r#"{"conversation":{"id":"a"},"prompt":{"id":"b","variables":{"args":{"file_id":"c"},"container":"text"}},
            "input":[{"content":[{"file\u005fid":"d"}]}],
            "tools":[{"vector_store_ids":["e","f"]},{"container":"g"},{"container":{"type":"auto","file_ids":["h"]}}]}"#;
        assert_eq!(named(ClientApi::Responses, responses), ["a", "b", "c", "d", "e", "f", "g", "h"]);
        let chat = r#"{"messages":[{"audio":{"id":"a"},"content":[{"file":{"file_id":"b","file_id":"c"}},
            {"image_url":{"url":"https:\/\/GenerativeLanguage.googleapis.com/v1beta/files/d"}},
            {"image_url":{"url":"https://example.com/files/x"}}]}],"extra_body":{"google":{"cached_content":"g"}}}"#;
        assert_eq!(named(ClientApi::Openai, chat), ["a", "b", "c", "files/d", "g"]);
        let messages = r#"{"container":{"id":"a","skills":[{"skill_id":"pptx"},{"skill_id":"skill_1"}]},
            "thread":{"previous_message_id":"b"},"messages":[{"content":[{"content":[{"source":{"file_id":"c"}}]}]}]}"#;
        assert_eq!(named(ClientApi::Anthropic, messages), ["a", "b", "c", "skill_1"]);
        let gemini = r#"{"cachedContent":"a","contents":[{"parts":[{"file_data":{"file_uri":"files/b"}},
            {"fileData":{"fileUri":"https://www.youtube.com/watch?v=1"}}]}]}"#;
        assert_eq!(named(ClientApi::Gemini, gemini), ["a", "files/b"]);
    }

    #[test]
    fn the_clients_own_data_names_no_object() {
        let body = r#"{"metadata":{"file_id":"x"},"tools":[{"input_schema":{"default":{"container":"x"}}}],
            "messages":[{"content":[{"input":{"file_id":"x"}},{"text":"\"file_id\":\"x\""}]}],
            "contents":[{"parts":[{"functionCall":{"args":{"file_id":"x"}}},{"functionResponse":{"response":{"file_id":"x"}}}]}]}"#;
        assert!(RequestIds::scan(ClientApi::Anthropic, &indexed(body)).is_empty());
    }

    #[test]
    fn only_what_the_provider_created_becomes_the_tenants() {
        let ids = RequestIds::scan(ClientApi::Anthropic, &indexed(r#"{"container":"granted"}"#));
        let answer = br#"{"id":"msg","container":{"id":"granted"},"content":[{"type":"tool_use","input":{"file_id":"claimed"}},
            {"content":{"content":[{"file_id":"made"}]}}]}"#;
        assert_eq!(ids.created(ClientApi::Anthropic, answer), ["made".to_owned()].into());
        let answer = br#"{"metadata":{"container_id":"claimed"},"output":[{"container_id":"cntr_1"},
            {"content":[{"annotations":[{"file_id":"cfile_1"},{"file_id":"file-cited"}]}]}]}"#;
        assert_eq!(
            ids.created(ClientApi::Responses, answer),
            ["cfile_1", "cntr_1"].map(str::to_owned).into()
        );
    }

    #[test]
    fn a_url_in_a_bucket_is_an_id_of_bounded_length() {
        let long = format!("s3://b/{}", "x".repeat(2_000));
        let body = format!(
            r#"{{"contents":[{{"parts":[{{"fileData":{{"fileUri":"gs://b/files/a.pdf"}}}},{{"text":"gs://b/text"}}]}}],
            "messages":[{{"content":[{{"image_url":{{"url":"{long}"}}}}]}}]}}"#
        );
        assert_eq!(named(ClientApi::Gemini, &body), ["gs://b/files/a.pdf", &long[..MAX_ID_BYTES]]);
    }

    #[test]
    fn the_ids_of_realtime_events_are_found() {
        let in_event =
            |event: &str| RequestIds::scan_event(event.as_bytes()).named.into_keys().collect::<Vec<_>>();
        let session = r#"{"type":"session.update","session":{"prompt":{"id":"a","variables":{"v":{"file_id":"b"}}},
            "audio":{"output":{"voice":{"id":"voice_1"}}},"tools":[{"parameters":{"default":{"file_id":"x"}}}]}}"#;
        assert_eq!(in_event(session), ["a", "b", "voice_1"]);
        let response = r#"{"type":"response.create","response":{"conversation":"none","prompt":{"id":"a"},
            "metadata":{"file_id":"x"},"input":[{"id":"item_1","content":[{"file_id":"b"}]}]}}"#;
        assert_eq!(in_event(response), ["a", "b"]);
    }

    fn named(api: ClientApi, body: &str) -> Vec<String> {
        RequestIds::scan(api, &indexed(body)).named.into_keys().collect()
    }

    fn indexed(body: &str) -> IndexedJson {
        IndexedJson::new(body.to_owned().into())
    }

    #[test]
    fn an_id_is_found_at_the_end_of_a_long_url() {
        let body = format!(r#"{{"url":"{}gs://bucket/object"}}"#, " ".repeat(9_000));
        let ids = RequestIds::scan(ClientApi::Openai, &indexed(&body));
        assert_eq!(ids.named.into_keys().collect::<Vec<_>>(), ["gs://bucket/object"]);
    }
}
