//! Converts one sample to and from a level between -1 and 1. Integers are scaled by a power of two, so widening is
//! lossless.

#![expect(clippy::cast_possible_truncation, reason = "levels are clamped to their format's range first")]

use bytes::{Buf as _, BufMut as _};
use wire::catalog::schema::SampleFormat;

/// Returns the sample size in bytes.
pub(super) const fn width(sample: SampleFormat) -> u16 {
    match sample {
        SampleFormat::U8 => 1,
        SampleFormat::S16 => 2,
        SampleFormat::S24 => 3,
        SampleFormat::S32 | SampleFormat::F32 => 4,
        SampleFormat::F64 => 8,
    }
}

/// Returns the `ffmpeg` codec name.
pub(super) const fn codec(sample: SampleFormat) -> &'static str {
    match sample {
        SampleFormat::U8 => "pcm_u8",
        SampleFormat::S16 => "pcm_s16le",
        SampleFormat::S24 => "pcm_s24le",
        SampleFormat::S32 => "pcm_s32le",
        SampleFormat::F32 => "pcm_f32le",
        SampleFormat::F64 => "pcm_f64le",
    }
}

/// `bytes` must have the sample's [`width`].
pub(super) fn read(sample: SampleFormat, mut bytes: &[u8]) -> f64 {
    match sample {
        SampleFormat::U8 => f64::from(bytes.get_u8()) / full_scale(sample) - 1.0,
        SampleFormat::S16 | SampleFormat::S24 | SampleFormat::S32 => {
            bytes.get_int_le(bytes.len()) as f64 / full_scale(sample)
        }
        SampleFormat::F32 => bytes.get_f32_le().into(),
        SampleFormat::F64 => bytes.get_f64_le(),
    }
}

pub(super) fn write(sample: SampleFormat, level: f64, out: &mut Vec<u8>) {
    let full = full_scale(sample);
    let integer = (level * full).round().clamp(-full, full - 1.0) as i64;
    match sample {
        SampleFormat::U8 => out.put_int_le(integer + 128, 1),
        SampleFormat::S16 | SampleFormat::S24 | SampleFormat::S32 => {
            out.put_int_le(integer, width(sample).into());
        }
        SampleFormat::F32 => out.put_f32_le(level as f32),
        SampleFormat::F64 => out.put_f64_le(level),
    }
}

const fn full_scale(sample: SampleFormat) -> f64 {
    (1_u64 << (width(sample) * 8 - 1)) as f64
}
