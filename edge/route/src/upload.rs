//! Reads a request's body: checks its media type, buffers it within its size, time and memory limits, and finds the end
//! user that it names.
//!
//! A multipart form is read to its end, in constant memory, before admission: fields may come in any order, a hold needs
//! the size, and each attempt reads the form again.

pub mod body_tags;
pub mod infer;
pub mod json_text;
pub mod temp_file;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, UserHash};
use bytes::Bytes;
use dialect::ClientApi;
use dialect::canon::ConversionError;
use dialect::framing::multipart::{MultipartError, MultipartItem, MultipartParser, PartHeader};
use edge_front::config::Config;
use edge_front::identity::Caller;
use edge_front::ingress::idempotency_key::IDEMPOTENCY_KEY;
use edge_front::ingress::{BodyError, BodyLimits, ContentCoding, RequestBody, headers};
use edge_front::rejection::Rejection;
use egress::MemoryBudget;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use json::{Edits, IndexedJson, index};
use ring::digest::{Context, Digest, SHA256};
use serde_json::Value;
use wire::catalog::Operation;

use crate::context::NodeContext;
use temp_file::{StoredBytes, TempStorage, UploadWriter};

/// An image edit takes up to 16 images.
const MAX_PARTS: usize = 64;

/// Total bytes of all text fields; an image prompt may have 32,000 characters.
const MAX_TEXT_BYTES: usize = 256 * 1024;
/// A longer name is not searched for a session.
const MAX_PARSED_BYTES: usize = 4_096;

/// The node's limits and temporary storage for multipart uploads.
#[derive(Debug)]
pub struct Uploads {
    pub node: Arc<NodeContext>,
    max_bytes: usize,
    timeout: Duration,
    pub scratch: TempStorage,
}

impl Uploads {
    /// Performs no I/O: the directory is created when the first upload needs it.
    pub fn new(node: &Arc<NodeContext>, config: &Config) -> Self {
        let dir = config.files.directory.clone().unwrap_or_else(|| config.data.join("files"));
        let scratch = TempStorage {
            host: node.host.clone(),
            dir,
            quota: MemoryBudget::new(config.files.uploading_bytes),
        };
        Self {
            node: Arc::clone(node),
            max_bytes: config.files.upload_bytes,
            timeout: config.files.upload_timeout,
            scratch,
        }
    }
}

/// A fully received multipart form.
#[derive(Debug)]
pub struct MultipartForm {
    pub parts: Vec<FormPart>,
    /// The parts' contents, concatenated.
    pub stored: StoredBytes,
    /// Randomly generated here, so that no content contains it.
    pub(crate) boundary: String,
    digest: Option<Digest>,
}

/// One part of a multipart form: its header and the byte range of its content.
#[derive(Debug)]
pub struct FormPart {
    pub head: PartHeader,
    pub range: Range<u64>,
    /// The content, unless the part is a file.
    pub text: Option<String>,
}

/// Stores a form's parts as they arrive, and hashes the form if the call has an idempotency key.
struct FormReader<'a> {
    parts: Vec<FormPart>,
    writer: UploadWriter<'a>,
    digest: Option<Context>,
}

impl MultipartForm {
    pub async fn read(
        uploads: &Uploads,
        caller: &Caller,
        headers: &HeaderMap,
        body: RequestBody,
    ) -> Result<Self, Rejection> {
        check_unencoded(headers)?;
        let header = |name| headers.get(name)?.to_str().ok();
        let parser = header(CONTENT_TYPE).and_then(MultipartParser::new).ok_or_else(|| {
            Rejection::new(
                Code::UnsupportedMediaType,
                "The body must be `multipart/form-data` with a boundary, as `curl -F` sends it.",
            )
        })?;
        Self::spool(uploads, caller, headers, body, Some(parser)).await
    }

    /// Stores a body. Without a `parser`, all of it is one file.
    async fn spool(
        uploads: &Uploads,
        caller: &Caller,
        headers: &HeaderMap,
        mut body: RequestBody,
        parser: Option<MultipartParser>,
    ) -> Result<Self, Rejection> {
        let header = |name| headers.get(name)?.to_str().ok();
        let limit = uploads.max_bytes;
        let timeout = uploads.timeout;
        if header(CONTENT_LENGTH)
            .is_some_and(|length| !length.parse().is_ok_and(|length: usize| length <= limit))
        {
            return Err(BodyError::TooLarge { limit }.into());
        }
        // A compressed form is decoded in memory, so it is limited like a JSON body.
        if !ContentCoding::of(headers)?.is_empty() {
            body = RequestBody::Buffered(Some(read_body(&uploads.node, caller, headers, body).await?));
        }
        let digest = headers.contains_key(IDEMPOTENCY_KEY).then(|| Context::new(&SHA256));
        let writer = uploads.scratch.writer(&caller.principal().tenant);
        let mut reader = FormReader { parts: Vec::new(), writer, digest };
        uploads
            .node
            .host
            .timeout(timeout, reader.read_all(parser, body, limit))
            .await
            .map_err(|_late| BodyError::Timeout(timeout))??;
        reader.finish(format!("portolan{:032x}", uploads.node.host.random_u128())).await
    }

    /// Bytes of all contents.
    pub fn size(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.range.end)
    }

    /// Digest of names and contents, if the request has an idempotency key. The raw body cannot be used, because a
    /// retry has another boundary.
    pub fn digest(&self) -> &[u8] {
        self.digest.as_ref().map_or(&[], AsRef::as_ref)
    }

    /// An optional text field.
    pub fn text(&self, name: &str) -> Result<Option<&str>, ConversionError> {
        self.unique_part(name)?
            .map(|part| {
                part.text
                    .as_deref()
                    .ok_or_else(|| ConversionError::new(name, "is a file; send it without a filename"))
            })
            .transpose()
    }

    /// Sets a text field that is replaced before the form is sent on, and so needs no stored content.
    pub fn set_text(&mut self, name: &str, text: &str) {
        let end = self.size();
        self.parts.retain(|part| part.head.name != name);
        let head = PartHeader { name: name.to_owned(), filename: None, media_type: None };
        self.parts.push(FormPart { head, range: end..end, text: Some(text.to_owned()) });
    }

    /// A required file.
    pub fn file(&self, name: &str) -> Result<&FormPart, ConversionError> {
        let file = self.unique_part(name)?.filter(|part| part.text.is_none() && part.size() > 0);
        file.ok_or_else(|| {
            ConversionError::new(
                name,
                format!("is missing or empty; send a file, as `curl -F {name}=@PATH` does"),
            )
        })
    }

    fn unique_part(&self, name: &str) -> Result<Option<&FormPart>, ConversionError> {
        let mut parts = self.parts.iter().filter(|part| part.head.name == name);
        match (parts.next(), parts.next()) {
            (only, None) => Ok(only),
            _several => Err(ConversionError::new(name, "is given more than once; send it once")),
        }
    }

    /// A form for a probe, with a model's name and a WAV file.
    pub(crate) fn of_recording(model: &str, wav: Bytes) -> Self {
        let part = |name: &str, length: usize, text: Option<String>| FormPart {
            head: PartHeader {
                name: name.to_owned(),
                filename: text.is_none().then(|| "probe.wav".to_owned()),
                media_type: text.is_none().then(|| "audio/wav".to_owned()),
            },
            range: 0..length as u64,
            text,
        };
        let parts = vec![part("model", 0, Some(model.to_owned())), part("file", wav.len(), None)];
        Self {
            parts,
            stored: StoredBytes::Memory(wav),
            boundary: "portolan-probe-boundary".to_owned(),
            digest: None,
        }
    }
}

impl FormPart {
    pub const fn size(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl FormReader<'_> {
    async fn read_all(
        &mut self,
        mut parser: Option<MultipartParser>,
        mut body: RequestBody,
        limit: usize,
    ) -> Result<(), Rejection> {
        let mut remaining = limit;
        if parser.is_none() {
            let file =
                PartHeader { name: "file".to_owned(), filename: Some(String::new()), media_type: None };
            self.handle_item(MultipartItem::PartHeader(file)).await?;
        }
        while let Some(read) = body.next().await? {
            remaining = remaining.checked_sub(read.len()).ok_or(BodyError::TooLarge { limit })?;
            let Some(parser) = &mut parser else {
                self.handle_item(MultipartItem::Data(read)).await?;
                continue;
            };
            parser.push(&read);
            while let Some(item) = parser.pop()? {
                self.handle_item(item).await?;
            }
        }
        if parser.is_none_or(|parser| parser.is_complete()) {
            Ok(())
        } else {
            Err(MultipartError("it ends before its closing boundary; send all of it").into())
        }
    }

    async fn handle_item(&mut self, item: MultipartItem) -> Result<(), Rejection> {
        let at = self.writer.size();
        let count = self.parts.len();
        match (item, self.parts.last_mut()) {
            (MultipartItem::PartHeader(_), _) if count >= MAX_PARTS => {
                return Err(MultipartError("it has more than 64 parts; send fewer").into());
            }
            (MultipartItem::PartHeader(head), _) => {
                self.parts.push(FormPart { head, range: at..at, text: None });
            }
            (MultipartItem::Data(data), part) => {
                self.digest.iter_mut().for_each(|digest| digest.update(&data));
                part.into_iter().for_each(|part| part.range.end += data.len() as u64);
                self.writer.push(&data).await?;
            }
        }
        Ok(())
    }

    async fn finish(self, boundary: String) -> Result<MultipartForm, Rejection> {
        let Self { mut parts, writer, mut digest } = self;
        let stored = writer.finish().await?;
        let mut remaining = MAX_TEXT_BYTES as u64;
        for part in &mut parts {
            digest
                .iter_mut()
                .for_each(|digest| digest.update(format!(" {} {}", part.head.name, part.size()).as_bytes()));
            if part.head.filename.is_none() {
                let no_text = || {
                    ConversionError::new(
                        &part.head.name,
                        "is not UTF-8 text, or the text fields exceed 256 KiB in total; a file needs a filename",
                    )
                };
                remaining = remaining.checked_sub(part.size()).ok_or_else(no_text)?;
                part.text = Some(
                    String::from_utf8(stored.read_prefix(part.range.clone(), MAX_TEXT_BYTES).await?.into())
                        .map_err(|_bytes| no_text())?,
                );
                // With another character set, a server would decode different text.
                part.head.media_type = None;
            }
        }
        Ok(MultipartForm { parts, stored, boundary, digest: digest.map(Context::finish) })
    }
}

/// Counts the edited copy of a body in the memory budget, until it is dropped.
pub fn hold_copy(node: &NodeContext, caller: &Caller, copy: Bytes) -> Result<Bytes, Rejection> {
    let mut held = node.body_memory.for_tenant(&caller.principal().tenant).buffer();
    held.push(copy).map_err(BodyError::from)?;
    Ok(held.finish())
}

/// Applies `edits` to a request, and counts the copy in the memory budget. Its unchanged long texts are not read again.
pub fn hold_edited(
    node: &NodeContext,
    caller: &Caller,
    json: &IndexedJson,
    mut edits: Edits,
) -> Result<IndexedJson, Rejection> {
    let memory = node.body_memory.for_tenant(&caller.principal().tenant);
    match json.edited_in(&mut edits, |len| memory.text_buffer(len).ok()) {
        Some(edited) => Ok(edited),
        None => hold_copy(node, caller, edits.apply_or_clone(json.body())).map(IndexedJson::new),
    }
}

/// Buffers and decompresses a body, within the tenant's share of the memory budget.
pub async fn read_body(
    node: &NodeContext,
    caller: &Caller,
    headers: &HeaderMap,
    body: RequestBody,
) -> Result<Bytes, Rejection> {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let memory = &node.body_memory.for_tenant(&caller.principal().tenant);
    let allowed = BodyLimits { limit: node.limits.body_bytes, timeout: node.limits.body_timeout, memory };
    Ok(body.read(&node.host, announced, &ContentCoding::of(headers)?, allowed).await?)
}

/// The headers describe a body that the edge cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyFormatError {
    #[error("the content type is not JSON")]
    MediaType,
    #[error("the body has a transfer encoding")]
    Encoded,
}

impl From<BodyFormatError> for Rejection {
    fn from(error: BodyFormatError) -> Self {
        match error {
            BodyFormatError::MediaType => Self::new(
                Code::UnsupportedMediaType,
                "The body must be JSON. Send the header `Content-Type: application/json`.",
            ),
            BodyFormatError::Encoded => Self::new(
                Code::UnsupportedMediaType,
                "The only supported Transfer-Encoding is chunked. Declare compression in Content-Encoding.",
            ),
        }
    }
}

/// Checks, before the body is read, that the headers announce JSON.
///
/// # Errors
/// [`BodyFormatError`] for another media type or a transfer encoding.
pub fn check_json_headers(headers: &HeaderMap) -> Result<(), BodyFormatError> {
    check_unencoded(headers)?;
    if headers.get(CONTENT_TYPE).is_none_or(|value| is_json(value.as_bytes())) {
        Ok(())
    } else {
        Err(BodyFormatError::MediaType)
    }
}

/// Whether the body is a multipart form. Image edits may also be JSON.
pub fn is_multipart(operation: Operation, headers: &HeaderMap) -> bool {
    operation.takes_audio() || (operation.is_multipart() && check_json_headers(headers).is_err())
}

/// Checks that the body has no transfer encoding other than `chunked`.
pub(crate) fn check_unencoded(headers: &HeaderMap) -> Result<(), BodyFormatError> {
    // The last coding is `chunked`, or the length would be unknown; earlier codings are not supported.
    if headers.get_all(TRANSFER_ENCODING).iter().any(|value| !is_chunked(value.as_bytes())) {
        return Err(BodyFormatError::Encoded);
    }
    Ok(())
}

fn is_json(value: &[u8]) -> bool {
    let essence = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    essence.eq_ignore_ascii_case(b"application/json")
}

fn is_chunked(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"chunked")
}

/// The hash of the end user in a JSON `body`. A value that is not a string names nobody, and is left to the upstream.
pub fn end_user_in_json(api: ClientApi, body: &IndexedJson) -> Option<UserHash> {
    let [identifier, user, metadata] = body.root()?.fields(["safety_identifier", "user", "metadata"]).ok()?;
    let hash = |value: Option<index::Value<'_>>| {
        let name = value?.string()?;
        headers::user_hash(without_session(&name).as_deref().unwrap_or(&name).as_bytes())
    };
    match api {
        ClientApi::Openai | ClientApi::Responses => hash(identifier).or_else(|| hash(user)),
        ClientApi::Anthropic => hash(metadata?.field("user_id").ok()?),
        ClientApi::Gemini => None,
    }
}

/// Whether a body in OpenAI's API may name a user. This is decided without parsing.
pub fn may_name_end_user(body: &[u8]) -> bool {
    ["\"user\"", "\"safety_identifier\""]
        .iter()
        .any(|key| memchr::memmem::find(body, key.as_bytes()).is_some())
}

/// The part of a name that stays the same from session to session; `None` if it has no session.
///
/// Claude Code sends `{"device_id":…,"account_uuid":…,"session_id":…}`, or in older releases
/// `user_DEVICE_account_ACCOUNT_session_UUID`, and proxies copy that to `user`. Both name the device, since the account is
/// empty with an API key.
fn without_session(name: &str) -> Option<String> {
    let name = Some(name.trim()).filter(|name| name.len() <= MAX_PARSED_BYTES)?;
    if !name.starts_with('{') {
        let (user, session) = name.rsplit_once("_session_")?;
        if let Some((device, _account)) =
            user.strip_prefix("user_").and_then(|rest| rest.split_once("_account_"))
        {
            return Some(device.to_owned());
        }
        let is_uuid =
            session.len() == 36 && session.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        return is_uuid.then(|| user.to_owned());
    }
    let mut members: BTreeMap<String, Value> = serde_json::from_str(name).ok()?;
    let count = members.len();
    members.retain(|key, _value| {
        let key = key.to_ascii_lowercase().replace(['_', '-'], "");
        key != "session" && !key.ends_with("sessionid")
    });
    if members.len() == count {
        return None;
    }
    let is_of_device = members.keys().all(|key| key == "device_id" || key == "account_uuid");
    match members.get("device_id").and_then(Value::as_str) {
        Some(device) if is_of_device && !device.is_empty() => Some(device.to_owned()),
        _none if members.is_empty() => Some(String::new()),
        _other => serde_json::to_string(&members).ok(),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_json_without_a_transfer_encoding_is_read() {
        let sent = |name, value: &'static str| {
            let headers: HeaderMap = [(name, HeaderValue::from_static(value))].into_iter().collect();
            check_json_headers(&headers)
        };
        assert_eq!(sent(CONTENT_TYPE, "application/json; charset=utf-8"), Ok(()));
        assert_eq!(sent(CONTENT_TYPE, "text/plain"), Err(BodyFormatError::MediaType));
        assert_eq!(sent(CONTENT_TYPE, "application/x-www-form-urlencoded"), Err(BodyFormatError::MediaType));
        assert_eq!(sent(TRANSFER_ENCODING, "gzip, chunked"), Err(BodyFormatError::Encoded));
        assert_eq!(sent(TRANSFER_ENCODING, "Chunked"), Ok(()));
        assert_eq!(check_json_headers(&HeaderMap::new()), Ok(()));
    }

    #[test]
    fn a_session_is_no_part_of_a_user() {
        for (name, user) in [
            (r#"{"device_id":"4ec4","account_uuid":"","session_id":"1"}"#, "4ec4"),
            (r#"{"session_id":"2","parent_session_id":"1","account_uuid":"a","device_id":"4ec4"}"#, "4ec4"),
            ("user_4ec4_account__session_3", "4ec4"),
            ("ann_session_00000000-0000-4000-8000-000000000001", "ann"),
            (r#"{"user":"ann", "sessionId":1, "device_id":"d"}"#, r#"{"device_id":"d","user":"ann"}"#),
            (r#"{"session_id":"1"}"#, ""),
            (r#"{"user": "ann"}"#, r#"{"user": "ann"}"#),
            ("jam_session_fan", "jam_session_fan"),
        ] {
            let body = serde_json::json!({"user": name, "metadata": {"user_id": name}}).to_string();
            for api in [ClientApi::Anthropic, ClientApi::Openai, ClientApi::Responses] {
                assert_eq!(
                    end_user_in_json(api, &body.clone().into()),
                    headers::user_hash(user.as_bytes()),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn each_api_names_its_user_in_its_own_field() {
        let ann = headers::user_hash(b"ann");
        let nobody = None;
        for (api, body, expected) in [
            (ClientApi::Openai, r#"{"messages":[{"role":"user"}], "user" : " \u0061nn "}"#, ann),
            (ClientApi::Responses, r#"{"user":"bob","safety_identifier":"ann"}"#, ann),
            (ClientApi::Openai, r#"{"user":"ann","safety_identifier":null,"metadata":7}"#, ann),
            (ClientApi::Anthropic, r#"{"metadata":{"user_id":"ann"},"user":"bob"}"#, ann),
            (ClientApi::Openai, r#"{"metadata":{"user":"ann","user_id":"ann"}}"#, nobody),
            (ClientApi::Openai, r#"{"user":""}"#, nobody),
            (ClientApi::Openai, r#"{"user":{"id":"ann"}}"#, nobody),
            (ClientApi::Gemini, r#"{"user":"ann"}"#, nobody),
        ] {
            assert_eq!(end_user_in_json(api, &body.into()), expected, "{body}");
        }
    }
}
