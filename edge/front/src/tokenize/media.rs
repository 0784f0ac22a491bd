//! Bounds the tokens of the media in a request by their pixels, pages, text and seconds.

use std::sync::Arc;
use std::time::Duration;

use base::{Tokens, base64};
use dialect::measure::{MediaPart, video_duration_s};
use dialect::view::MediaType;
use dialect::wav::{Mp3Scanner, Recording};
use json::IndexedJson;
use lopdf::content::Content;
use lopdf::{Object, Stream};
use runtime::Host;

use super::TokenCounter;
use crate::reuse::Fingerprints;

/// The time for all media of a request. What has been read by then is cached for its next try.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest file that is read, in characters of base64. Providers take PDFs of about 32 MB.
const MAX_FILE_CHARS: usize = 48 << 20;
/// An image's dimensions and a recording's format are looked for in this many characters.
const HEAD_CHARS: usize = 256 << 10;
/// The most bytes that a PDF's streams may expand to, each and together.
const MAX_STREAM_BYTES: usize = 2 << 20;
const MAX_EXPANDED_BYTES: usize = 64 << 20;

/// The picture of a page that a provider adds to its text: the largest image at Claude.
const PAGE_TOKENS: u64 = 4_800;
/// OpenAI's and Anthropic's models count at most 2.5 tokens for 32 by 32 pixels, or else tiles up to this many tokens.
const IMAGE_BASE_TOKENS: u64 = 1_500;
/// At a provider, audio has at most 32 tokens a second.
pub const MS_PER_AUDIO_TOKEN: u64 = 31;
/// Gemini counts a video's frame as at most 280 tokens, at high resolution, and adds its time.
const FRAME_TOKENS: u64 = 300;

/// The cached result for a file that has no bound.
const UNREADABLE: Tokens = Tokens(0);

impl TokenCounter {
    /// A bound for each of the `parts` that can be read, with the position of its data.
    pub async fn measure_media(
        &self,
        host: &Host,
        json: &IndexedJson,
        mut parts: Vec<MediaPart>,
        fingerprints: Option<Arc<Fingerprints>>,
    ) -> Vec<(usize, Tokens)> {
        parts.retain(|part| part.data.is_some());
        if parts.is_empty() {
            return Vec::new();
        }
        let deadline = host.now() + READ_TIMEOUT;
        let own = (Arc::clone(&self.0), json.clone(), host.clone());
        let measure = move |part: &MediaPart, may_parse: bool| {
            let (shared, json, host) = &own;
            let has_time = || host.now() < deadline;
            let span = part.data.clone().filter(|_span| has_time())?;
            let raw = json.text().get(span.clone())?;
            if part.kind == MediaType::Image {
                return Some((span.start, image_tokens(&decode(raw, HEAD_CHARS)?)?));
            }
            let fps = part.fps?;
            let key = fingerprints
                .as_deref()
                .map(|request| (request, request.key(&[b"file", &[part.kind as u8, fps], raw.as_bytes()])));
            let tokens = match key.and_then(|(request, key)| shared.counts.get(request, key)) {
                None if may_parse => {
                    let tokens = match part.kind {
                        MediaType::Audio => mp3_tokens(raw),
                        MediaType::Video => video_tokens(raw, fps),
                        MediaType::File | MediaType::Image => file_tokens(raw, has_time),
                    };
                    tokens.or_else(|| has_time().then_some(UNREADABLE))?
                }
                cached => cached?,
            };
            key.into_iter().for_each(|(request, key)| shared.counts.insert(request, key, tokens, 0));
            Some((span.start, tokens))
        };
        // Images and cached files do not wait for the files of other requests.
        let first_pass = host.compute_for_request(move || {
            let mut found = Vec::new();
            parts.retain(|part| {
                let bound = measure(part, false);
                found.extend(bound);
                bound.is_none() && part.kind != MediaType::Image
            });
            (found, parts, measure)
        });
        let Ok((mut found, files, measure)) = first_pass.await else { return Vec::new() };
        if !files.is_empty() {
            let parsing = async {
                let turn = Arc::clone(&self.0.file_readers).acquire_owned().await;
                host.compute_for_request(move || {
                    let _turn = turn;
                    files.iter().filter_map(|file| measure(file, true)).collect::<Vec<_>>()
                })
                .await
            };
            found.extend(
                host.timeout(READ_TIMEOUT, parsing).await.ok().and_then(Result::ok).unwrap_or_default(),
            );
        }
        found.retain(|(_position, tokens)| *tokens != UNREADABLE);
        found
    }
}

/// The bytes of the first `max_chars` characters of a JSON string with base64 or a data URL.
fn decode(raw: &str, max_chars: usize) -> Option<Vec<u8>> {
    let text = json::string::decode(raw)?;
    let data = if text.starts_with("data:") { text.split_once(";base64,")?.1 } else { &text };
    // Google's clients use the URL-safe alphabet.
    let url_safe =
        data.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b'=').map(|byte| match byte {
            b'+' => b'-',
            b'/' => b'_',
            other => other,
        });
    base64::decode_url(url_safe.take(max_chars).collect::<Vec<_>>()).ok()
}

fn decode_file(raw: &str) -> Option<Vec<u8>> {
    (raw.len() <= MAX_FILE_CHARS).then(|| decode(raw, MAX_FILE_CHARS))?
}

fn mp3_tokens(raw: &str) -> Option<Tokens> {
    decode(raw, HEAD_CHARS).filter(|head| Recording::is_mp3(head))?;
    let file = decode_file(raw)?;
    let mut scanner = Mp3Scanner::new(file.len() as u64);
    file.chunks(1 << 16).try_for_each(|chunk| scanner.push(chunk)).ok()?;
    let ms = Recording::from_mp3(scanner.finish(), file.len() as u64).max_mp3_ms()?;
    Some(Tokens(ms.div_ceil(MS_PER_AUDIO_TOKEN)))
}

/// The frames and the sound of each second, and of one more.
fn video_tokens(raw: &str, fps: u8) -> Option<Tokens> {
    let seconds = video_duration_s(&decode_file(raw)?)?.checked_add(1)?;
    seconds.checked_mul(u64::from(fps) * FRAME_TOKENS + 1_000 / MS_PER_AUDIO_TOKEN).map(Tokens)
}

fn image_tokens(head: &[u8]) -> Option<Tokens> {
    let size = imagesize::blob_size(head).ok().filter(|size| size.width > 0 && size.height > 0)?;
    let patches = (size.width.div_ceil(32) as u64).saturating_mul(size.height.div_ceil(32) as u64);
    Some(Tokens(IMAGE_BASE_TOKENS + patches.saturating_mul(5) / 2))
}

fn file_tokens(raw: &str, has_time: impl Fn() -> bool) -> Option<Tokens> {
    let file = decode_file(raw)?;
    if memchr::memmem::find(file.get(..1_024).unwrap_or(&file), b"%PDF-").is_some() {
        return pdf_tokens(&file, has_time);
    }
    // A provider may number the lines of a text, or describe a table.
    str::from_utf8(&file).ok().map(|text| Tokens(2 * text.len() as u64 + PAGE_TOKENS))
}

/// A picture for each page, and a token for each byte of the strings that pages and forms draw.
fn pdf_tokens(file: &[u8], has_time: impl Fn() -> bool) -> Option<Tokens> {
    let (document, pages) = content::pdf::load(file).ok()?;
    let is_form = |stream: &&Stream| {
        stream.dict.get(b"Subtype").and_then(Object::as_name).is_ok_and(|name| name == b"Form")
    };
    let forms = document.objects.values().filter_map(|object| object.as_stream().ok()).filter(is_form);
    let mut remaining = MAX_EXPANDED_BYTES;
    let mut read = |content: Vec<u8>, per_form: u64| {
        remaining = remaining.checked_sub(content.len()).filter(|_rest| has_time())?;
        Some(drawn_bytes(&content, per_form))
    };
    let mut tokens = PAGE_TOKENS * pages.len() as u64;
    let mut largest_form = 0;
    for form in forms {
        let bytes = read(form.get_plain_content_with_limit(MAX_STREAM_BYTES).ok()?, 0)?;
        largest_form = largest_form.max(bytes);
        tokens += bytes;
    }
    for page in pages {
        tokens += read(document.get_page_content_with_limit(page, MAX_STREAM_BYTES).ok()?, largest_form)?;
    }
    Some(Tokens(tokens))
}

/// The bytes of the strings in a content stream, and `per_form` for each object that it draws.
fn drawn_bytes(content: &[u8], per_form: u64) -> u64 {
    let Ok(Content { operations }) = Content::decode_strict(content) else {
        return content.len() as u64 + per_form;
    };
    let strings: usize = operations.iter().flat_map(|operation| &operation.operands).map(string_bytes).sum();
    let objects = operations.iter().filter(|operation| operation.operator == "Do").count();
    strings as u64 + objects as u64 * per_form
}

fn string_bytes(operand: &Object) -> usize {
    let items =
        if let Object::Array(items) = operand { items.as_slice() } else { std::slice::from_ref(operand) };
    items.iter().filter_map(|item| item.as_str().ok()).map(<[u8]>::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PDF: &str = "%PDF-1.4
1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj
2 0 obj<</Type/Pages/Kids[3 0 R 4 0 R]/Count 2>>endobj
3 0 obj<</Type/Page/Parent 2 0 R/Contents 5 0 R>>endobj
4 0 obj<</Type/Page/Parent 2 0 R/Contents 5 0 R>>endobj
5 0 obj<</Length 16>>stream
BT (hello) Tj ET
endstream endobj
trailer<</Root 1 0 R>>
%%EOF
";

    fn tokens(file: &[u8]) -> Option<u64> {
        file_tokens(&format!("\"data:application/pdf;base64,{}\"", base64::encode(file)), || true)
            .map(|tokens| tokens.0)
    }

    #[test]
    fn a_pdf_counts_by_its_pages_and_their_text() {
        for count in ["Count 2", "Count 1"] {
            assert_eq!(tokens(PDF.replace("Count 2", count).as_bytes()), Some(2 * (PAGE_TOKENS + 5)));
        }
    }

    #[test]
    fn a_form_counts_for_each_page_that_draws_it() {
        let form = "6 0 obj<</Subtype/Form/Length 16>>stream\nBT (hello) Tj ET\nendstream endobj\ntrailer";
        let file = PDF.replace("BT (hello) Tj ET", "q /TheForm1 Do Q").replace("trailer", form);
        assert!(tokens(file.as_bytes()) >= Some(2 * (PAGE_TOKENS + 5)));
    }

    #[test]
    fn an_unreadable_file_has_no_bound() {
        for file in [PDF.replace("Count 2", "Count 3").as_bytes(), b"%PDF-1.4", b"PK\x03\x04\xff"] {
            assert_eq!(tokens(file), None);
        }
        fuzzing::check(&[PDF], |file| assert!(tokens(file).is_none_or(|tokens| tokens >= PAGE_TOKENS)));
    }

    #[test]
    fn an_image_counts_by_its_pixels() {
        let png = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\x04\0\0\0\x02\0\x08\x02\0\0\0";
        assert_eq!(image_tokens(png), Some(Tokens(IMAGE_BASE_TOKENS + 1_280)));
        assert_eq!(image_tokens(b"no image at all"), None);
    }
}
