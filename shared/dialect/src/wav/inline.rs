//! Recordings within a conversation. Every API carries one as a JSON string of base64, so that they are found without knowing which.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use memchr::{memchr, memmem};
use wire::catalog::schema::WavSpec;

use super::{BadAudioError, is_wav, plan_conversion};

/// A string that begins with `RIFF`.
const BASE64_RIFF_PREFIX: &[u8] = b"\"UklGR";

/// Most bytes of converted samples in one body: widening multiplies them.
const MAX_CONVERTED_BYTES: u64 = 24 << 20;

/// Checks each WAV file in `json`, and converts it to what is `wanted`. All other bytes stay.
///
/// # Errors
/// [`BadAudioError`], also when something is wanted and fewer than `recordings` are WAV.
pub fn convert_inline_audio(
    json: &Bytes,
    recordings: usize,
    wanted: Option<WavSpec>,
) -> Result<Bytes, BadAudioError> {
    let (mut out, mut copied, mut found, mut remaining) = (Vec::new(), 0, 0, MAX_CONVERTED_BYTES);
    for start in memmem::find_iter(json, BASE64_RIFF_PREFIX) {
        let Some((end, file)) = decode_wav_string(json, start) else { continue };
        found += 1;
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
        out.extend_from_slice(STANDARD.encode(converted).as_bytes());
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

/// The WAV file in the string that opens at `start`, and where that closes.
fn decode_wav_string(json: &[u8], start: usize) -> Option<(usize, Vec<u8>)> {
    let end = start + 1 + memchr(b'"', json.get(start + 1..)?)?;
    let text: String = serde_json::from_slice(json.get(start..=end)?).ok()?;
    Some((end, STANDARD.decode(text.replace(['\r', '\n'], "")).ok().filter(|file| is_wav(file))?))
}
