//! Reads the text of a PDF: its pages, forms, annotations, fields, properties and attached texts.
//!
//! A file is refused unless all its pages can be read, because a provider's parser may read what this one cannot.

mod font;
mod layout;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use lopdf::xref::XrefEntry;
use lopdf::{Dictionary, Document, LoadOptions, Object, ObjectId, Stream, decode_text_string};

use crate::error::{ContentError, Result};
use crate::limits::{MAX_PDF_EXPANDED_BYTES, MAX_PDF_STREAM_BYTES};
use crate::text::BLOCKED_NOTICE;
use crate::walk::decode_base64;
use layout::Layout;

/// The error for a PDF that exceeds a limit of size or time.
pub const TOO_LARGE: ContentError =
    ContentError::Document("is a PDF that is too large to read; split it, or send its text");
const DAMAGED: ContentError = ContentError::Document("is a damaged PDF; export it again, or send its text");
const ENCRYPTED: ContentError =
    ContentError::Document("is a PDF with a password; remove that, or send its text");
const ATTACHMENT: ContentError =
    ContentError::Document("is a PDF with an attachment that is not text; remove that");

/// A file may expand to this many times its size, beyond the limit of one stream.
const MAX_EXPANSION: usize = 200;
/// The entries that hold text outside pages: those of annotations, fields, links, outlines, tags and properties.
const TEXT_KEYS: [&[u8]; 14] = [
    b"Contents",
    b"T",
    b"TU",
    b"Subj",
    b"Opt",
    b"URI",
    b"Alt",
    b"ActualText",
    b"E",
    b"Title",
    b"Author",
    b"Subject",
    b"Keywords",
    b"UF",
];
/// The entries whose text may also be in streams: the values of fields, rich text, XML forms and attachments.
const STREAM_KEYS: [&[u8]; 6] = [b"V", b"DV", b"RV", b"RC", b"XFA", b"EF"];
/// The levels of arrays and dictionaries within such an entry.
const MAX_ENTRY_DEPTH: u8 = 3;

/// The text of a PDF.
#[expect(missing_debug_implementations, reason = "it holds a part of a prompt")]
pub struct PdfText {
    /// The pages, followed by all other texts.
    pub text: String,
    /// False if the file also has pictures or unknown symbols.
    pub is_complete: bool,
}

type ReadFn = dyn Fn(&str) -> Result<Arc<PdfText>> + Send + Sync;

/// Gives the text of a PDF in base64. The default one parses it at once, with limits of size but not of time.
#[derive(Clone, Default)]
pub struct DocumentReader(Option<Arc<ReadFn>>);

/// A document, and the work that may still be spent on it.
struct Source<'a> {
    document: &'a Document,
    remaining_bytes: usize,
    has_time: &'a dyn Fn() -> bool,
}

impl DocumentReader {
    /// A reader that may keep texts, or defer the work.
    pub fn new(read: impl Fn(&str) -> Result<Arc<PdfText>> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(read)))
    }

    pub(crate) fn read(&self, base64: &str) -> Result<Arc<PdfText>> {
        self.0.as_ref().map_or_else(|| read_base64(base64, &|| true), |read| read(base64))
    }
}

impl fmt::Debug for DocumentReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DocumentReader")
    }
}

/// Parses a file, and returns it with its pages.
///
/// # Errors
/// [`ContentError::Document`] if it has a password, or lacks pages or compressed objects.
pub fn load(file: &[u8]) -> Result<(Document, Vec<ObjectId>)> {
    // Loading expands the streams that hold objects, which could be all.
    let streams = memchr::memmem::find_iter(file, b"stream").count().div_ceil(2).max(1);
    let max_decompressed_size = Some((MAX_PDF_STREAM_BYTES / 2).min(4 * MAX_PDF_EXPANDED_BYTES / streams));
    let options = LoadOptions { max_decompressed_size, ..LoadOptions::default() };
    let document = Document::load_mem_with_options(file, options).map_err(|_unparsed| DAMAGED)?;
    if document.is_encrypted() {
        return Err(ENCRYPTED);
    }
    let stated = document.catalog().ok().and_then(|catalog| {
        let tree = dictionary(&document, catalog, b"Pages")?;
        usize::try_from(tree.get_deref(b"Count", &document).ok()?.as_i64().ok()?).ok()
    });
    let pages: Vec<_> = document.page_iter().collect();
    // The parser passes over a stream of objects that it cannot expand.
    let lacks_objects = document.reference_table.entries.iter().any(|(number, entry)| {
        matches!(entry, XrefEntry::Compressed { .. }) && !document.has_object((*number, 0))
    });
    if lacks_objects || pages.len() < stated.ok_or(DAMAGED)?.max(1) {
        return Err(DAMAGED);
    }
    Ok((document, pages))
}

/// Reads the text of a file for as long as `has_time` holds.
///
/// # Errors
/// [`ContentError::Document`] with the reason why some of its text cannot be read.
pub fn read_base64(base64: &str, has_time: &dyn Fn() -> bool) -> Result<Arc<PdfText>> {
    let file = decode_base64(base64).ok_or(DAMAGED)?;
    let (document, pages) = load(&file)?;
    let allowed = file.len().saturating_mul(MAX_EXPANSION).saturating_add(MAX_PDF_STREAM_BYTES);
    let source =
        Source { document: &document, remaining_bytes: allowed.min(MAX_PDF_EXPANDED_BYTES), has_time };
    let mut layout = Layout::new(source);
    for page in pages {
        let mut content = Vec::new();
        for id in document.get_page_contents(page) {
            let stream = document.get_object(id).and_then(Object::as_stream).map_err(|_missing| DAMAGED)?;
            content.extend(layout.source.expand(stream)?);
            content.push(b'\n');
        }
        let own = document.get_dictionary(page).ok();
        let ancestors = std::iter::successors(own, |node| dictionary(&document, node, b"Parent"));
        let resources = ancestors.take(64).find_map(|node| dictionary(&document, node, b"Resources"));
        let has_text = layout.draw(content, resources)?;
        layout.is_complete &= has_text;
    }
    let mut others = BTreeSet::new();
    for (id, object) in &document.objects {
        match object {
            // Forms, patterns and the appearances of annotations.
            Object::Stream(stream) if stream.dict.has(b"BBox") || is_subtype(&stream.dict, b"Form") => {
                let inherited = layout.inherited.get(id).copied();
                let content = layout.source.expand(stream)?;
                layout.draw(content, dictionary(&document, &stream.dict, b"Resources").or(inherited))?;
            }
            Object::Stream(stream) => layout.is_complete &= !is_subtype(&stream.dict, b"Image"),
            other => layout.source.collect_entries(other, &mut others)?,
        }
    }
    Ok(Arc::new(layout.finish(others)))
}

/// A PDF of one page with the notice that replaces blocked history.
pub(crate) fn with_notice() -> String {
    let content = format!("BT /F 12 Tf 72 720 Td ({BLOCKED_NOTICE}) Tj ET");
    let objects = [
        "<</Type/Catalog/Pages 2 0 R>>",
        "<</Type/Pages/Kids[3 0 R]/Count 1>>",
        "<</Type/Page/Parent 2 0 R/MediaBox[0 0 612 792]/Resources<</Font<</F 4 0 R>>>>/Contents 5 0 R>>",
        "<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>",
        &format!("<</Length {}>>\nstream\n{content}\nendstream", content.len()),
    ];
    let mut file = "%PDF-1.4\n".to_owned();
    let mut offsets = Vec::new();
    for (number, object) in (1..).zip(objects) {
        offsets.push(format!("{:010} 00000 n \n", file.len()));
        file = format!("{file}{number} 0 obj\n{object}\nendobj\n");
    }
    let table = format!("xref\n0 6\n0000000000 65535 f \n{}", offsets.concat());
    format!("{file}{table}trailer\n<</Size 6/Root 1 0 R>>\nstartxref\n{}\n%%EOF\n", file.len())
}

impl Source<'_> {
    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.remaining_bytes =
            self.remaining_bytes.checked_sub(bytes).filter(|_rest| (self.has_time)()).ok_or(TOO_LARGE)?;
        Ok(())
    }

    fn expand(&mut self, stream: &Stream) -> Result<Vec<u8>> {
        let content =
            stream.get_plain_content_with_limit(MAX_PDF_STREAM_BYTES).map_err(|error| match error {
                lopdf::Error::Decompress(lopdf::DecompressError::MemoryLimitExceeded { .. }) => TOO_LARGE,
                _other => DAMAGED,
            })?;
        // The parser takes bytes that it cannot inflate for an empty stream.
        if content.is_empty() && stream.content.len() > 32 {
            return Err(DAMAGED);
        }
        self.spend(content.len() + 1).map(|()| content)
    }

    /// Adds the texts of the entries within `object`. The parser limits its depth.
    fn collect_entries(&mut self, object: &Object, texts: &mut BTreeSet<String>) -> Result<()> {
        match object {
            Object::Array(items) => items.iter().try_for_each(|item| self.collect_entries(item, texts)),
            // The contents of a signature are binary.
            Object::Dictionary(entries) if !entries.has(b"ByteRange") => {
                entries.iter().try_for_each(|(key, value)| {
                    if TEXT_KEYS.contains(&key.as_slice()) || STREAM_KEYS.contains(&key.as_slice()) {
                        self.collect(key, value, MAX_ENTRY_DEPTH, texts)?;
                    }
                    self.collect_entries(value, texts)
                })
            }
            _other => Ok(()),
        }
    }

    fn collect(&mut self, key: &[u8], value: &Object, depth: u8, texts: &mut BTreeSet<String>) -> Result<()> {
        self.spend(1)?;
        let Some((depth, (_id, value))) = depth.checked_sub(1).zip(self.document.dereference(value).ok())
        else {
            return Ok(());
        };
        let text = match value {
            Object::String(bytes, _format) => {
                self.spend(bytes.len())?;
                match bytes.is_ascii() {
                    true => String::from_utf8_lossy(bytes).into_owned(),
                    false => decode_text_string(value).map_err(|_invalid| DAMAGED)?,
                }
            }
            Object::Stream(stream) if STREAM_KEYS.contains(&key) => {
                let text = String::from_utf8(self.expand(stream)?).ok();
                text.filter(|text| !text.contains('\0') && !text.starts_with("%PDF-")).ok_or(ATTACHMENT)?
            }
            Object::Array(items) => {
                return items.iter().try_for_each(|item| self.collect(key, item, depth, texts));
            }
            Object::Dictionary(files) if key == b"EF" => {
                return files.iter().try_for_each(|(_name, file)| self.collect(key, file, depth, texts));
            }
            _other => return Ok(()),
        };
        texts.insert(text);
        Ok(())
    }
}

fn dictionary<'a>(document: &'a Document, of: &'a Dictionary, key: &[u8]) -> Option<&'a Dictionary> {
    of.get_deref(key, document).ok()?.as_dict().ok()
}

fn is_subtype(of: &Dictionary, name: &[u8]) -> bool {
    of.get(b"Subtype").and_then(Object::as_name).is_ok_and(|own| own == name)
}
