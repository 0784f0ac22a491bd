//! Reads a batch's JSONL input one line at a time, and formats its result lines.

use std::collections::BTreeSet;
use std::io;

use base::RequestId;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::pipeline::upload::temp_file::StoredBytes;

/// Calls per batch, as in OpenAI's API.
const MAX_CALLS: usize = 50_000;

const MAX_LINE_BYTES: usize = 8 << 20;

const MAX_REPORTED_ERRORS: usize = 20;

/// The stored JSONL file that holds a batch's requests.
pub(super) struct BatchInput {
    pub(super) data: StoredBytes,
    pub(super) size: u64,
}

/// One call of the input file.
#[derive(Deserialize)]
pub(super) struct BatchLine {
    pub(super) custom_id: String,
    method: String,
    url: String,
    pub(super) body: Box<RawValue>,
}

/// The `stream` field of a batch line's body, read to reject streaming requests.
#[derive(Deserialize)]
struct StreamFlag {
    stream: Option<bool>,
}

impl BatchInput {
    /// The line at offset `at` of a validated file, and the offset of the next.
    pub(super) async fn line(&self, at: u64) -> io::Result<Option<(BatchLine, u64)>> {
        let text = self.text(at).await?;
        if text.trim_ascii().is_empty() {
            Ok(None)
        } else {
            Ok(Some((serde_json::from_slice(&text)?, at + text.len() as u64)))
        }
    }

    /// Returns the number of calls to `endpoint`, and the validation errors.
    pub(super) async fn validate(&self, endpoint: &str) -> io::Result<(usize, Vec<Value>)> {
        let (mut ids, mut errors, mut at, mut number) = (BTreeSet::new(), Vec::new(), 0, 1);
        let breaks = |text: &[u8]| memchr::memchr_iter(b'\n', text).count();
        while at < self.size && errors.len() < MAX_REPORTED_ERRORS {
            let text = self.text(at).await?;
            let is_end = at > 0 && text.trim_ascii().is_empty() && text.len() < MAX_LINE_BYTES;
            if let Some((code, message)) = validate_line(&text, endpoint, &mut ids).filter(|_fault| !is_end) {
                errors.push(
                    json!({"code": code, "message": message, "line": number + breaks(text.trim_ascii_end())}),
                );
            }
            (at, number) = (at + text.len() as u64, number + breaks(&text));
        }
        Ok((ids.len(), errors))
    }

    /// The next non-blank line, with any blank lines before it and its line break.
    async fn text(&self, at: u64) -> io::Result<Bytes> {
        let mut limit = 4 * 1024;
        loop {
            let mut read = self.data.read_prefix(at..self.size, limit).await?;
            let trimmed = read.trim_ascii_start();
            match memchr::memchr(b'\n', trimmed).map(|end| read.len() - trimmed.len() + end + 1) {
                Some(len) => return Ok(read.split_to(len)),
                None if read.len() < limit || limit >= MAX_LINE_BYTES => return Ok(read),
                None => limit *= 2,
            }
        }
    }
}

/// The result line of a call that got an HTTP response, successful or not.
pub(super) fn response_line(custom_id: &str, request: RequestId, status: u16, body: &[u8]) -> Bytes {
    let text = String::from_utf8_lossy(body);
    let body = if serde_json::from_str::<IgnoredAny>(&text).is_ok() {
        text.replace(['\r', '\n'], " ")
    } else {
        json!(text).to_string()
    };
    result(
        custom_id,
        request,
        &format!(r#"{{"status_code":{status},"request_id":"{request}","body":{body}}}"#),
        &Value::Null,
    )
}

/// The result line of a call that got no response.
pub(super) fn error_line(custom_id: &str, request: RequestId, (code, message): (&str, &str)) -> Bytes {
    result(custom_id, request, "null", &json!({"code": code, "message": message}))
}

fn result(custom_id: &str, request: RequestId, response: &str, error: &Value) -> Bytes {
    (format!(
        r#"{{"id":"batch_{request}","custom_id":{},"response":{response},"error":{error}}}"#,
        json!(custom_id)
    ) + "\n")
        .into()
}

fn validate_line(
    text: &[u8],
    endpoint: &str,
    ids: &mut BTreeSet<String>,
) -> Option<(&'static str, &'static str)> {
    let line = serde_json::from_slice::<BatchLine>(text).ok().filter(|_line| text.len() < MAX_LINE_BYTES);
    let Some(line) = line else {
        return Some((
            "invalid_json_line",
            "A line must be a JSON object of less than 8 MiB with `custom_id`, `method`, `url` and `body`.",
        ));
    };
    if line.method != "POST" || line.url != endpoint {
        Some(("invalid_url", "`method` must be POST, and `url` the batch's endpoint."))
    } else if !serde_json::from_str(line.body.get()).is_ok_and(|StreamFlag { stream }| stream != Some(true)) {
        Some(("invalid_request", "`body` must be an object that asks for no stream."))
    } else if ids.len() >= MAX_CALLS {
        Some(("too_many_requests", "A batch has at most 50,000 calls; split the file."))
    } else if line.custom_id.len() > 512 {
        Some(("invalid_request", "`custom_id` must be of at most 512 bytes."))
    } else if !ids.insert(line.custom_id) {
        Some(("duplicate_custom_id", "`custom_id` must be unique in its file."))
    } else {
        None
    }
}
