//! Reads the duration of an MP4, MOV or Matroska file. It is the longest that the headers and the frames' times state.

/// The duration in whole seconds, rounded up. `None` for other formats, damaged files and fragmented MP4 of several tracks.
pub fn duration_s(file: &[u8]) -> Option<u64> {
    let seconds = if file.get(4..8)? == b"ftyp" { mp4(file) } else { matroska(file) };
    seconds.filter(|seconds| *seconds > 0)
}

/// Walks the boxes of ISO/IEC 14496-12.
fn mp4(mut rest: &[u8]) -> Option<u64> {
    let mut movie_scale = 0;
    let mut track_scale = 0;
    let mut longest = 0;
    let mut tracks = 0;
    let mut sample_ticks = 0;
    let mut track_ticks = 0_u64;
    while !rest.is_empty() {
        let (size, name) = rest.split_off(..8)?.split_at_checked(4)?;
        let size = match integer(size) {
            0 => rest.len() as u64,
            1 => integer(rest.split_off(..8)?).checked_sub(16)?,
            size => size.checked_sub(8)?,
        };
        tracks += u32::from(name == b"trak");
        if matches!(
            name,
            b"moov" | b"trak" | b"edts" | b"mdia" | b"minf" | b"stbl" | b"mvex" | b"moof" | b"traf"
        ) {
            continue;
        }
        let body = rest.split_off(..usize::try_from(size).ok()?)?;
        // Version 1 of a box has times of 64 bits.
        let width = if body.first() == Some(&1) { 8 } else { 4 };
        let (ticks, scale) = match name {
            b"mvhd" | b"mdhd" => {
                let mut fields = body.get(4 + 2 * width..)?;
                let scale = if name == b"mvhd" { &mut movie_scale } else { &mut track_scale };
                *scale = integer(fields.split_off(..4)?);
                (integer(fields.get(..width)?), *scale)
            }
            b"elst" => {
                let edits = body.get(8..)?.chunks(2 * width + 4).filter_map(|edit| edit.get(..width));
                (edits.map(integer).try_fold(0, u64::checked_add)?, movie_scale)
            }
            b"stts" => {
                let mut runs = body.get(8..)?.chunks(8).map(|run| run.chunks(4).map(integer).product());
                track_ticks = runs.try_fold(0, u64::checked_add)?;
                (track_ticks, track_scale)
            }
            b"trex" | b"tfhd" => {
                sample_ticks = default_ticks(name, body).unwrap_or(sample_ticks);
                continue;
            }
            b"trun" => {
                let run = run_ticks(body, sample_ticks).filter(|_ticks| tracks == 1)?;
                track_ticks = track_ticks.checked_add(run)?;
                (track_ticks, track_scale)
            }
            _other => continue,
        };
        longest = longest.max((scale > 0).then(|| ticks.div_ceil(scale))?);
    }
    (track_scale > 0).then_some(longest)
}

/// The duration that the defaults of a track (`trex`) or the header of its fragment (`tfhd`) give to each sample.
fn default_ticks(name: &[u8], body: &[u8]) -> Option<u64> {
    let flags = if name == b"trex" { 0b1010 } else { usize::from(*body.get(3)?) };
    let at = 8 + 8 * (flags & 1) + 2 * (flags & 2);
    body.get(at..at + 4).filter(|_field| flags & 8 != 0).map(integer)
}

/// The duration of a fragment's run of samples. Its flags say which fields of four bytes it and each sample have.
fn run_ticks(body: &[u8], sample_ticks: u64) -> Option<u64> {
    let &[_version, _unused, of_sample, of_run] = body.first_chunk()?;
    if of_sample & 1 == 0 {
        return integer(body.get(4..8)?).checked_mul(sample_ticks);
    }
    let samples = body.get(8 + 4 * (of_run & 5).count_ones() as usize..)?;
    let durations = samples.chunks(4).step_by((of_sample & 15).count_ones() as usize);
    durations.map(integer).try_fold(0, u64::checked_add)
}

/// Walks the elements of RFC 9559. A browser's recording states no duration, and no sizes of its clusters.
fn matroska(file: &[u8]) -> Option<u64> {
    // These ids lack the bit that marks their length.
    const HEADER: u64 = 0x0a45_dfa3;
    const SEGMENT: u64 = 0x0853_8067;
    const INFO: u64 = 0x0549_a966;
    const CLUSTER: u64 = 0x0f43_b675;
    const TIMESTAMP_SCALE: u64 = 0x0a_d7b1;
    const DURATION: u64 = 0x0489;
    const TIMESTAMP: u64 = 0x67;
    const BLOCK_GROUP: u64 = 0x20;
    const BLOCK: u64 = 0x21;
    const SIMPLE_BLOCK: u64 = 0x23;

    let mut rest = file;
    let mut tick_ns = 1_000_000;
    let mut cluster = None;
    let mut start = u64::MAX;
    let mut end = 0;
    let mut stated = 0;
    while !rest.is_empty() {
        let is_first = rest.len() == file.len();
        let id = variable_integer(&mut rest).filter(|id| (*id == HEADER) == is_first)?;
        let size = variable_integer(&mut rest)?;
        if matches!(id, SEGMENT | INFO | CLUSTER | BLOCK_GROUP) {
            continue;
        }
        let mut body = rest.split_off(..usize::try_from(size).ok()?)?;
        match id {
            TIMESTAMP_SCALE => tick_ns = integer(body).max(tick_ns),
            TIMESTAMP => cluster = Some(integer(body)),
            DURATION => stated = stated.max(float(body)?),
            BLOCK | SIMPLE_BLOCK => {
                let _track = variable_integer(&mut body)?;
                let offset = i16::from_be_bytes(*body.first_chunk()?);
                let time = cluster?.saturating_add_signed(offset.into());
                start = start.min(time);
                end = end.max(time.saturating_add(1));
            }
            _other => {}
        }
    }
    // A part of a recording starts at a later time.
    Some(stated.max(end.saturating_sub(start)).checked_mul(tick_ns)?.div_ceil(1_000_000_000))
}

fn variable_integer(rest: &mut &[u8]) -> Option<u64> {
    let len = rest.first().filter(|first| **first != 0)?.leading_zeros() as usize + 1;
    Some(integer(rest.split_off(..len)?) ^ (1 << (7 * len)))
}

pub(crate) fn integer(big_endian: &[u8]) -> u64 {
    big_endian.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn float(bytes: &[u8]) -> Option<u64> {
    let single = bytes.try_into().map(f32::from_be_bytes).map(f64::from);
    Some(bytes.try_into().map(f64::from_be_bytes).or(single).ok()?.ceil() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MP4: &[u8] = include_bytes!("../fixtures/ten-seconds.mp4");
    const WEBM: &[u8] = include_bytes!("../fixtures/ten-seconds.webm");

    #[test]
    fn frames_give_the_duration_where_headers_state_none() {
        let mut blank = MP4.to_vec();
        for (name, offset) in [(b"mvhd", 20), (b"mdhd", 20), (b"elst", 12)] {
            let at = MP4.windows(4).position(|bytes| bytes == name).unwrap();
            blank[at + offset..][..4].fill(0);
        }
        assert_eq!([MP4, &blank, WEBM].map(duration_s), [Some(10); 3]);
    }

    #[test]
    fn an_unreadable_file_has_no_duration() {
        let fragmented = [MP4, b"\0\0\0\x08trak\0\0\0\x10trun\0\0\0\0\0\0\0\x01"].concat();
        assert_eq!(
            [&MP4[..100], &fragmented, &WEBM.repeat(2), b"no video at all"].map(duration_s),
            [None; 4]
        );
        fuzzing::check(&[MP4, WEBM], |file| assert_ne!(duration_s(file), Some(0)));
    }
}
