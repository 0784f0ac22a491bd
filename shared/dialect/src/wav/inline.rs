//! Checks and converts audio inside a chat request. Every API carries it as a base64 JSON string, so it is found
//! without knowing the API.

use base::base64;
use bytes::Bytes;
use memchr::{memchr, memmem};
use wire::catalog::schema::WavSpec;

use super::{BadAudioError, check_trailer, is_wav, plan_conversion, trailer_range};

/// The start of a JSON string whose base64 content begins with `RIFF`.
const BASE64_RIFF_PREFIX: &[u8] = b"\"UklGR";

/// Limit on the converted samples in one body, since widening multiplies their size.
const MAX_CONVERTED_BYTES: u64 = 24 << 20;

/// Checks each WAV file in `json` and converts it to the `wanted` format. All other bytes are preserved.
///
/// # Errors
/// [`BadAudioError`] for a bad file, or if a format is wanted and fewer than `recordings` files are WAV.
pub fn convert_inline_audio(
    json: &Bytes,
    recordings: usize,
    wanted: Option<WavSpec>,
) -> Result<Bytes, BadAudioError> {
    let mut out = Vec::new();
    let mut copied = 0;
    let mut found = 0;
    let mut remaining = MAX_CONVERTED_BYTES;
    for start in memmem::find_iter(json, BASE64_RIFF_PREFIX) {
        let Some((end, file)) = decode_wav_string(json, start) else { continue };
        found += 1;
        let trailer = usize::try_from(trailer_range(&file, file.len() as u64).start).ok();
        let trailer = trailer.and_then(|start| file.get(start..)).unwrap_or_default();
        check_trailer(trailer, trailer.len() as u64, wanted)?;
        let Some(conversion) = plan_conversion(&file, file.len() as u64, wanted)? else { continue };
        remaining = remaining.checked_sub(conversion.data_len()).ok_or_else(|| BadAudioError {
            problem: "is too long to be converted within a conversation".to_owned(),
            wanted,
        })?;
        let [from, to] =
            [conversion.data.start, conversion.data.end].map(|at| usize::try_from(at).unwrap_or_default());
        let converted =
            [conversion.header(), conversion.convert(file.get(from..to).unwrap_or_default())].concat();
        out.extend_from_slice(json.get(copied..=start).unwrap_or_default());
        out.extend_from_slice(base64::encode(converted).as_bytes());
        copied = end;
    }
    if found < recordings {
        plan_conversion(&[], 0, wanted)?;
    }
    Ok(if copied == 0 {
        json.clone()
    } else {
        [&out, json.get(copied..).unwrap_or_default()].concat().into()
    })
}

/// Decodes the WAV file in the string that opens at `start`. Returns the offset of the closing quote, and the file.
fn decode_wav_string(json: &[u8], start: usize) -> Option<(usize, Vec<u8>)> {
    let end = start + 1 + memchr(b'"', json.get(start + 1..)?)?;
    let text: String = serde_json::from_slice(json.get(start..=end)?).ok()?;
    Some((end, base64::decode(text.replace(['\r', '\n'], "")).ok().filter(|file| is_wav(file))?))
}
