//! One sample as a level from -1 to 1, and back. Whole numbers are scaled by a power of two, so that widening loses nothing.

#![expect(clippy::cast_possible_truncation, reason = "levels are clamped to their format's range first")]

use bytes::{Buf as _, BufMut as _};
use wire::catalog::schema::Sample;

/// In bytes.
pub(super) const fn width(sample: Sample) -> u16 {
    match sample {
        Sample::U8 => 1,
        Sample::S16 => 2,
        Sample::S24 => 3,
        Sample::S32 | Sample::F32 => 4,
        Sample::F64 => 8,
    }
}

/// As `ffmpeg` names it.
pub(super) const fn codec(sample: Sample) -> &'static str {
    match sample {
        Sample::U8 => "pcm_u8",
        Sample::S16 => "pcm_s16le",
        Sample::S24 => "pcm_s24le",
        Sample::S32 => "pcm_s32le",
        Sample::F32 => "pcm_f32le",
        Sample::F64 => "pcm_f64le",
    }
}

/// `bytes` are as many as its [`width`].
pub(super) fn read(sample: Sample, mut bytes: &[u8]) -> f64 {
    match sample {
        Sample::U8 => f64::from(bytes.get_u8()) / full_scale(sample) - 1.0,
        Sample::S16 | Sample::S24 | Sample::S32 => bytes.get_int_le(bytes.len()) as f64 / full_scale(sample),
        Sample::F32 => bytes.get_f32_le().into(),
        Sample::F64 => bytes.get_f64_le(),
    }
}

pub(super) fn write(sample: Sample, level: f64, out: &mut Vec<u8>) {
    let full = full_scale(sample);
    let whole = (level * full).round().clamp(-full, full - 1.0) as i64;
    match sample {
        Sample::U8 => out.put_int_le(whole + 128, 1),
        Sample::S16 | Sample::S24 | Sample::S32 => out.put_int_le(whole, width(sample).into()),
        Sample::F32 => out.put_f32_le(level as f32),
        Sample::F64 => out.put_f64_le(level),
    }
}

const fn full_scale(sample: Sample) -> f64 {
    (1_u64 << (width(sample) * 8 - 1)) as f64
}
