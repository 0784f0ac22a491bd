//! Reads a multipart form to its end, in constant memory, before admission: fields may come in any order, a hold needs
//! the size, and each attempt reads the form again.

pub mod body;
pub mod body_tags;
pub mod end_user;
pub mod infer;
pub mod json_text;
pub mod media_type;
pub mod temp_file;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::Code;
use bytes::Bytes;
use dialect::canon::ConversionError;
use dialect::framing::multipart::{MultipartError, MultipartItem, MultipartParser, PartHeader};
use edge_front::config::Config;
use edge_front::identity::Caller;
use edge_front::ingress::idempotency_key::IDEMPOTENCY_KEY;
use edge_front::ingress::{BodyError, ContentCoding, RequestBody};
use edge_front::rejection::Rejection;
use egress::MemoryBudget;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use ring::digest::{Context, Digest, SHA256};

use crate::context::NodeContext;
use temp_file::{StoredBytes, TempStorage, UploadWriter};

/// An image edit takes up to 16 images.
const MAX_PARTS: usize = 64;

/// Total bytes of all text fields; an image prompt may have 32,000 characters.
const MAX_TEXT_BYTES: usize = 256 * 1024;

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
        media_type::check_unencoded(headers)?;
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
            body = RequestBody::Buffered(Some(body::read_body(&uploads.node, caller, headers, body).await?));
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
