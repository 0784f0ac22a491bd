//! A form with files, read to its end at constant memory before anything is decided: its fields may come in any order, a hold
//! needs its size, and each attempt reads it anew (decision 0018).

pub(crate) mod body;
pub(crate) mod temp_file;

use std::ops::Range;
use std::time::Duration;

use base::Code;
use dialect::canon::Unfit;
use dialect::framing::multipart::{BadForm, Head, Item, Parser};
use egress::Room;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use ring::digest::{Context, Digest, SHA256};
use runtime::Host;

use crate::config::Config;
use crate::identity::Caller;
use crate::ingress::{BodyError, Upload};
use crate::pipeline::services::Edge;
use crate::pipeline::{convert, idempotency};
use crate::rejection::Rejection;
use temp_file::{Scratch, Stored, Writer};

/// Most parts of a form: an edit takes 16 images.
const MOST_PARTS: usize = 64;

/// Most bytes of all its fields that are no files: a prompt for an image may have 32,000 characters.
const TEXT_BYTES: usize = 256 * 1024;

/// The node's limits and temporary storage for multipart uploads.
#[derive(Debug)]
pub(crate) struct Uploads {
    max_bytes: usize,
    timeout: Duration,
    pub(crate) scratch: Scratch,
}

impl Uploads {
    /// Performs no I/O: the directory is created when the first upload needs it.
    pub(crate) fn new(host: &Host, config: &Config) -> Self {
        let dir = config.files.directory.clone().unwrap_or_else(|| config.data.join("files"));
        let scratch = Scratch { host: host.clone(), dir, room: Room::new(config.files.uploading_bytes) };
        Self { max_bytes: config.files.upload_bytes, timeout: config.files.upload_time, scratch }
    }
}

#[derive(Debug)]
pub(crate) struct Multipart {
    pub(crate) parts: Vec<Part>,
    /// Their contents, one after the other.
    pub(crate) stored: Stored,
    /// Drawn here, so that no content holds it.
    pub(crate) boundary: String,
    digest: Option<Digest>,
}

#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) head: Head,
    pub(crate) range: Range<u64>,
    /// Its content, unless it is a file.
    pub(crate) text: Option<String>,
}

struct Reading<'a> {
    parts: Vec<Part>,
    writer: Writer<'a>,
    digest: Option<Context>,
}

impl Multipart {
    pub(crate) async fn read(
        edge: &Edge,
        caller: &Caller,
        headers: &HeaderMap,
        body: Upload,
    ) -> Result<Self, Rejection> {
        convert::uncoded(headers)?;
        let told = |name| headers.get(name)?.to_str().ok();
        let parser = told(CONTENT_TYPE).and_then(Parser::new).ok_or_else(|| {
            Rejection::new(
                Code::UnsupportedMediaType,
                "The body must be `multipart/form-data` with a boundary, as `curl -F` sends it.",
            )
        })?;
        let (limit, within) = (edge.uploads.max_bytes, edge.uploads.timeout);
        if told(CONTENT_LENGTH)
            .is_some_and(|length| !length.parse().is_ok_and(|length: usize| length <= limit))
        {
            return Err(BodyError::TooLarge { limit }.into());
        }
        let digest = headers.contains_key(idempotency::HEADER).then(|| Context::new(&SHA256));
        let writer = edge.uploads.scratch.writer(&caller.principal().tenant);
        let mut reading = Reading { parts: Vec::new(), writer, digest };
        edge.host
            .timeout(within, reading.all(parser, body, limit))
            .await
            .map_err(|_late| BodyError::Slow(within))??;
        reading.finish(format!("portolan{:032x}", edge.host.random_u128())).await
    }

    /// Bytes of all contents.
    pub(crate) fn size(&self) -> u64 {
        self.parts.last().map_or(0, |last| last.range.end)
    }

    /// Of names and contents, where the request has an idempotency key: a repeat has another boundary.
    pub(crate) fn digest(&self) -> &[u8] {
        self.digest.as_ref().map_or(&[], AsRef::as_ref)
    }

    /// A field that is no file, if it is there.
    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, Unfit> {
        self.only(name)?
            .map(|part| {
                part.text.as_deref().ok_or_else(|| Unfit::new(name, "is a file; send it without a filename"))
            })
            .transpose()
    }

    /// A file that must be there.
    pub(crate) fn file(&self, name: &str) -> Result<&Part, Unfit> {
        let file = self.only(name)?.filter(|part| part.text.is_none() && part.size() > 0);
        file.ok_or_else(|| {
            Unfit::new(name, format!("is missing or empty; send a file, as `curl -F {name}=@PATH` does"))
        })
    }

    fn only(&self, name: &str) -> Result<Option<&Part>, Unfit> {
        let mut parts = self.parts.iter().filter(|part| part.head.name == name);
        match (parts.next(), parts.next()) {
            (only, None) => Ok(only),
            _several => Err(Unfit::new(name, "is given more than once; send it once")),
        }
    }
}

impl Part {
    pub(crate) const fn size(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Reading<'_> {
    async fn all(&mut self, mut parser: Parser, mut body: Upload, limit: usize) -> Result<(), Rejection> {
        let mut left = limit;
        while let Some(read) = body.next().await? {
            left = left.checked_sub(read.len()).ok_or(BodyError::TooLarge { limit })?;
            parser.push(&read);
            while let Some(item) = parser.pop()? {
                self.take(item).await?;
            }
        }
        if parser.is_whole() {
            Ok(())
        } else {
            Err(BadForm("it ends before its closing boundary; send all of it").into())
        }
    }

    async fn take(&mut self, item: Item) -> Result<(), Rejection> {
        let (at, count) = (self.writer.size(), self.parts.len());
        match (item, self.parts.last_mut()) {
            (Item::Head(_), _) if count >= MOST_PARTS => {
                return Err(BadForm("it has more than 64 parts; send fewer").into());
            }
            (Item::Head(head), _) => self.parts.push(Part { head, range: at..at, text: None }),
            (Item::Data(data), part) => {
                self.digest.iter_mut().for_each(|digest| digest.update(&data));
                part.into_iter().for_each(|part| part.range.end += data.len() as u64);
                self.writer.push(&data).await?;
            }
        }
        Ok(())
    }

    async fn finish(self, boundary: String) -> Result<Multipart, Rejection> {
        let Self { mut parts, writer, mut digest } = self;
        let (stored, mut left) = (writer.finish().await?, TEXT_BYTES as u64);
        for part in &mut parts {
            digest
                .iter_mut()
                .for_each(|digest| digest.update(format!(" {} {}", part.head.name, part.size()).as_bytes()));
            if part.head.filename.is_none() {
                let no_text = || {
                    Unfit::new(
                        &part.head.name,
                        "is no text in UTF-8, or all texts exceed 256 KiB; give a file a filename",
                    )
                };
                left = left.checked_sub(part.size()).ok_or_else(no_text)?;
                part.text = Some(
                    String::from_utf8(stored.start(part.range.clone(), TEXT_BYTES).await?.into())
                        .map_err(|_bytes| no_text())?,
                );
                // With another character set, a server would read another text.
                part.head.media_type = None;
            }
        }
        Ok(Multipart { parts, stored, boundary, digest: digest.map(Context::finish) })
    }
}
