//! The fixtures are 1.2 s of a 440 Hz tone at half of full scale, in the left channel of 44.1 kHz stereo. LAME encoded them
//! with `-V 7 --resample 44.1 --add-id3v2 --tt Tone`, and with `-t -m m -b 16 --resample 8`.

use std::f64::consts::TAU;

use super::*;

const VBR: &[u8] = include_bytes!("../../fixtures/tone-vbr.mp3");
const PLAIN: &[u8] = include_bytes!("../../fixtures/tone-8khz.mp3");

fn scan(file: &[u8], chunk: usize) -> Result<Mp3Info, Mp3Error> {
    let mut scanner = Mp3Scanner::new(file.len() as u64);
    file.chunks(chunk).try_for_each(|bytes| scanner.push(bytes))?;
    scanner.finish()
}

fn decode(file: &[u8], chunk: usize) -> Vec<f32> {
    let info = scan(file, chunk).unwrap();
    let mut decoder = Mp3Decoder::new(info, file.len() as u64);
    let mut samples = Vec::new();
    for bytes in file.chunks(chunk) {
        decoder.push(bytes);
        samples.extend(std::iter::from_fn(|| decoder.pop()).flatten());
    }
    assert_eq!(samples.len() as u64, info.samples * u64::from(info.channels));
    samples
}

#[test]
fn a_tagged_file_of_variable_bit_rate_gives_the_samples_that_were_encoded() {
    let info = scan(VBR, 100).unwrap();
    assert_eq!((info.rate, info.channels, info.samples), (44_100, 2, 52_920));
    let samples = decode(VBR, 7);
    assert_eq!(samples, decode(VBR, usize::MAX));
    let error = |(at, [left, right]): (usize, &[f32; 2])| {
        (f64::from(*left) - 0.5 * (TAU * 440.0 * at as f64 / 44_100.0).sin()).abs() + f64::from(right.abs())
    };
    let mean = samples.as_chunks().0.iter().enumerate().map(error).sum::<f64>() / 52_920.0;
    assert!(
        (mean - 0.017_04).abs() < 0.000_1,
        "the error of `lame --decode`; a shift by one sample gives 0.025: {mean}"
    );
}

#[test]
fn tags_and_a_little_junk_change_nothing() {
    // A picture that looks like audio, in a tag of 2^14 bytes.
    let id3 = [&b"ID3\x04\0\0\0\x01\0\0"[..], &PLAIN.repeat(9)[..1 << 14], &[0; 5_000]].concat();
    let ape = [&b"APETAGEX\xd0\x07\0\0\x00\x20\0\0\x01\0\0\0\0\0\0\xa0"[..], &[1; 8 + 0x2000]].concat();
    let expected = decode(PLAIN, 1_000);
    assert_eq!(expected.len(), PLAIN.len() / 144 * 576);
    for parts in [[&id3[..], PLAIN, &ape], [&[0xff, 0xe3, 0x28, 7], PLAIN, &PLAIN[..99]]] {
        let file = parts.concat();
        assert!(is_mp3(&file) && decode(&file, 1_000) == expected);
    }
}

#[test]
fn a_broken_file_is_refused_with_its_reason() {
    let noise: Vec<u8> = (0..9_000_u32).map(|at| at.wrapping_pow(3).to_le_bytes()[1]).collect();
    assert!(matches!(scan(&VBR[..VBR.len() / 2], 999), Err(Mp3Error::Truncated { declared: 47, .. })));
    assert_eq!(scan(&[PLAIN, &noise, PLAIN].concat(), 999), Err(Mp3Error::Damaged(PLAIN.len() as u64)));
    assert_eq!(scan(&[PLAIN, VBR].concat(), 999), Err(Mp3Error::RateChanged(8_000, 44_100)));
    for silent in [&noise, &b"ID3\x04\0\0\x7f\x7f\x7f\x7f"[..], &VBR[..100], b""] {
        assert_eq!(scan(silent, 999), Err(Mp3Error::NoAudio));
    }
}

#[test]
fn a_file_with_any_changed_byte_is_refused_or_decodes_to_its_counted_length() {
    let mut decoded = 0;
    for at in (0..PLAIN.len()).step_by(13) {
        let mut file = PLAIN.to_vec();
        file[at] ^= 0xc5;
        if scan(&file, 500).is_ok() {
            decoded += usize::from(!decode(&file, 500).is_empty());
        }
    }
    assert!(decoded > 100, "{decoded}");
}

#[test]
fn frames_of_random_content_decode_in_every_format() {
    let mut state = 1_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    for kind in [0xfa, 0xfb, 0xf2, 0xf3, 0xe2, 0xe3] {
        for rate in 0..3 {
            let mut file = Vec::new();
            for _frame in 0..100 {
                let header = [0xff, kind, ((1 + random() % 14) << 4) | (rate << 2), random()];
                let len = FrameHeader::parse(header).unwrap().bytes;
                // Side information with few set bits is valid more often.
                file.extend(header);
                file.extend((4..len).map(|at| random() & if at < 38 { random() } else { 0xff }));
            }
            assert!(decode(&file, 999).iter().any(|sample| sample.abs() > 0.0));
        }
    }
}

#[test]
fn mutated_tags_and_headers_give_the_same_length_in_any_chunks() {
    let ape = b"APETAGEX\xd0\x07\0\0\x04\0\0\0\x01\0\0\0\0\0\0\xa0\0\0\0\0\0\0\0\0item";
    let tagged = [&b"ID3\x04\0\0\0\0\0\x02ab"[..], &PLAIN[..3 * 144], &ape[..]].concat();
    fuzzing::check(&[tagged, VBR[..1_500].to_vec()], |file| {
        let info = scan(file, usize::MAX).ok();
        assert_eq!(scan(file, 100).ok(), info);
        assert!(info.is_none() || !decode(file, 100).is_empty());
    });
}
