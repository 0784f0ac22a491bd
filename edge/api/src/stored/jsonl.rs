//! Reads a batch's JSONL input one line at a time, and formats its result lines.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use base::RequestId;
use bytes::Bytes;
use edge_route::upload::json_text::BYTE_ORDER_MARK;
use runtime::Host;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::content::ContentReader;

/// Calls per batch, as in OpenAI's API.
const MAX_CALLS: usize = 50_000;

const MAX_LINE_BYTES: usize = 8 << 20;

const MAX_REPORTED_ERRORS: usize = 20;

/// Stands for a `custom_id` in the search for duplicates. A file's ids themselves can take 25 MB.
type IdDigest = [u8; 32];

/// The stored JSONL file that holds a batch's requests.
pub(super) struct BatchInput {
    pub(super) data: ContentReader,
    pub(super) size: u64,
}

/// One call of the input file.
#[derive(Deserialize)]
pub(super) struct BatchLine {
    pub(super) custom_id: String,
    method: String,
    url: String,
    /// The text of the request.
    #[serde(deserialize_with = "skip_body")]
    pub(super) body: String,
}

impl BatchLine {
    fn parse(json: &str) -> serde_json::Result<Self> {
        let line = serde_json::from_str(json)?;
        Ok(Self { body: json::member(json.as_bytes(), "body").unwrap_or_default().to_owned(), ..line })
    }
}

/// Requires the field. Serde cannot give its text.
fn skip_body<'de, D: Deserializer<'de>>(body: D) -> Result<String, D::Error> {
    IgnoredAny::deserialize(body).map(|IgnoredAny| String::new())
}

/// The `stream` field of a batch line's body, read to reject streaming requests.
#[derive(Deserialize)]
struct StreamFlag {
    stream: Option<bool>,
}

impl BatchInput {
    /// The line at offset `at` of a validated file, and the offset of the next.
    pub(super) async fn line(&self, host: &Host, at: u64) -> io::Result<Option<(BatchLine, u64)>> {
        let text = self.text(at).await?;
        if content(&text).is_empty() {
            return Ok(None);
        }
        let next = at + text.len() as u64;
        let parsing = host.compute_if_large(text.len(), move || {
            BatchLine::parse(json::utf8(content(&text)).unwrap_or_default())
        });
        Ok(Some((parsing.await.map_err(|_lost| io::ErrorKind::Interrupted)??, next)))
    }

    /// Returns the number of calls to `endpoint`, and the validation errors.
    pub(super) async fn validate(&self, host: &Host, endpoint: &str) -> io::Result<(usize, Vec<Value>)> {
        let mut ids = BTreeSet::new();
        let mut errors = Vec::new();
        let mut at = 0;
        let mut number = 1;
        let breaks = |text: &[u8]| memchr::memchr_iter(b'\n', text).count();
        while at < self.size && errors.len() < MAX_REPORTED_ERRORS {
            let text = self.text(at).await?;
            let is_end = at > 0 && content(&text).is_empty() && text.len() < MAX_LINE_BYTES;
            let line = text.clone();
            let endpoint = endpoint.to_owned();
            let validating =
                host.compute_if_large(text.len(), move || (validate_line(&line, &endpoint, &mut ids), ids));
            let fault;
            (fault, ids) = validating.await.map_err(|_lost| io::ErrorKind::Interrupted)?;
            if let Some((code, message)) = fault.filter(|_fault| !is_end) {
                errors.push(
                    json!({"code": code, "message": message, "line": number + breaks(text.trim_ascii_end())}),
                );
            }
            if at == 0 && is_utf16(&text) {
                break;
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
            let trimmed = content(&read);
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

/// A line from its first byte of JSON. Concatenated files have a byte-order mark before each part.
fn content(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii_start();
    text.trim_prefix(BYTE_ORDER_MARK).trim_ascii_start()
}

fn is_utf16(text: &[u8]) -> bool {
    matches!(text, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [b'{', 0, ..] | [0, b'{', ..])
}

/// Returns the code and the message of a line's error.
fn validate_line(
    text: &[u8],
    endpoint: &str,
    ids: &mut BTreeSet<IdDigest>,
) -> Option<(&'static str, String)> {
    let line = match parse_line(text) {
        Ok(line) => line,
        Err(message) => return Some(("invalid_json_line", message)),
    };
    let (code, message) = if line.method != "POST" {
        ("invalid_url", "`method` must be POST.")
    } else if line.url != endpoint {
        return Some(("invalid_url", format!("`url` must be the batch's endpoint, {endpoint}.")));
    } else if !line.body.starts_with('{') {
        ("invalid_request", "`body` must be a JSON object, without quotes around it.")
    } else if !serde_json::from_str(&line.body).is_ok_and(|StreamFlag { stream }| stream != Some(true)) {
        ("invalid_request", "`body.stream` must be false or absent; a batch cannot stream.")
    } else if ids.len() >= MAX_CALLS {
        ("too_many_requests", "A batch has at most 50,000 calls; split the file.")
    } else if line.custom_id.len() > 512 {
        ("invalid_request", "`custom_id` must be of at most 512 bytes.")
    } else if !ids.insert(blake3::hash(line.custom_id.as_bytes()).into()) {
        ("duplicate_custom_id", "`custom_id` must be unique in its file.")
    } else {
        return None;
    };
    Some((code, message.to_owned()))
}

/// Parses a line. The error names the cause, and never quotes the content.
fn parse_line(text: &[u8]) -> Result<BatchLine, String> {
    let json = content(text).trim_ascii_end();
    if text.len() >= MAX_LINE_BYTES {
        return Err("A line must be less than 8 MiB.".to_owned());
    } else if is_utf16(text) {
        return Err("The file is UTF-16; save it as UTF-8.".to_owned());
    } else if json.is_empty() {
        return Err("The file is empty; write one JSON object per line.".to_owned());
    } else if !json.starts_with(b"{") {
        return Err(
            "A line must be one JSON object; write one per line, with no array around them.".to_owned()
        );
    }
    let json = str::from_utf8(json).map_err(|error| {
        format!("The line is not UTF-8 at byte {}; save the file as UTF-8.", error.valid_up_to() + 1)
    })?;
    BatchLine::parse(json).map_err(|_may_quote_content| describe_invalid(json))
}

fn describe_invalid(json: &str) -> String {
    if let Err(error) = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(json) {
        let reason = error.to_string().replace(" at line 1 column ", " at column ");
        return format!("The line is not valid JSON: {reason}. Each line must hold one whole object.");
    }
    let fields = json::RawObject::parse(json.as_bytes()).unwrap_or_default();
    let problem = |name: &str| match fields.original(name) {
        None => Some(format!("`{name}` is missing; a line has `custom_id`, `method`, `url` and `body`.")),
        Some(value) if name != "body" && serde_json::from_slice::<String>(value).is_err() => {
            Some(format!("`{name}` must be a string; put it in quotes."))
        }
        Some(_valid) => None,
    };
    let first = ["custom_id", "method", "url", "body"].into_iter().find_map(problem);
    first.unwrap_or_else(|| "A field is given more than once; send it once.".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: &str =
        r#"{"custom_id":"a","method":"POST","url":"/v1/embeddings","body":{"input":"private"}}"#;

    #[test]
    fn each_broken_line_is_told_its_own_cause() {
        let message =
            |text: &[u8]| validate_line(text, "/v1/embeddings", &mut BTreeSet::new()).map(|(_, why)| why);
        assert_eq!(message(format!("\u{feff}\r\n{LINE}\r\n").as_bytes()), None);
        for (line, expected) in [
            (LINE.replace("\"a\"", "1").into_bytes(), "`custom_id` must be a string"),
            (LINE.replace("\"url\"", "\"uri\"").into_bytes(), "`url` is missing"),
            (LINE.replace("embeddings", "responses").into_bytes(), "endpoint, /v1/embeddings"),
            (LINE.replace(",\"method", " \"method").into_bytes(), "expected `,` or `}` at column 18"),
            (
                LINE.replace("{\"input\":\"private\"}", "\"private\"").into_bytes(),
                "`body` must be a JSON object",
            ),
            (LINE.replace("\"url\"", "\"method\":\"POST\",\"url\"").into_bytes(), "more than once"),
            (format!("[{LINE}]").into_bytes(), "no array"),
            (LINE.encode_utf16().flat_map(u16::to_le_bytes).collect(), "UTF-16"),
            (b"{\"\xFC\":1}".to_vec(), "not UTF-8 at byte 3"),
            (b"\n".to_vec(), "is empty"),
        ] {
            let message = message(&line).unwrap();
            assert!(message.contains(expected) && !message.contains("private"), "{message}");
        }
    }

    #[test]
    fn a_mutated_line_is_counted_or_refused_unquoted_and_any_response_is_one_line() {
        fuzzing::check(&[LINE], |text| {
            let mut ids = BTreeSet::new();
            match validate_line(text, "/v1/embeddings", &mut ids) {
                Some((_code, why)) => assert!(why.len() < 200 && !why.contains("private"), "{why}"),
                None => assert_eq!(ids.len(), 1),
            }
            let result = response_line(&String::from_utf8_lossy(text), RequestId(1), 200, text);
            serde_json::from_slice::<IgnoredAny>(&result).unwrap();
            assert_eq!(memchr::memchr(b'\n', &result), Some(result.len() - 1));
        });
    }
}
