//! Golden bytes of the types that reach the codec, in `tests/compat/level-N/types`.
//!
//! A file has samples that together set every field and take every variant of its type. A line has one sample in hex,
//! the number of its fields and variants, and `POSITION:NAME` for each of them that no earlier line has. These reveal the
//! changes that leave the bytes valid, such as another order among fields of one type.
//!
//! At a release, raise [`RELEASED_LEVEL`], and `RECORD_GOLDEN=1` writes the missing files. No type may have a member of a higher level yet.

#![expect(clippy::disallowed_methods, reason = "tests read and add to the project's own files")]
#![expect(clippy::unwrap_in_result, reason = "a failure here is the failure of the test that called")]

mod members;
mod sampler;

use std::collections::BTreeSet;
use std::path::Path;
use std::{env, fs};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use wire::codec;

/// The newest format level of the last release.
pub const RELEASED_LEVEL: u16 = 4;

/// Asserts that `T` still has the format of the file `name`, at each released level from `first_level` on.
pub fn check<T: Serialize + DeserializeOwned>(first_level: u16, name: &str) {
    for level in first_level..=RELEASED_LEVEL {
        verify::<T>(level, &samples::<T>(level, name))
            .unwrap_or_else(|error| panic!("{name}.hex of level {level}: {error}"));
    }
}

/// The lines of the file `name` of `level`.
pub fn samples<T: Serialize + DeserializeOwned>(level: u16, name: &str) -> String {
    read(level, &format!("{name}.hex"), &|| record::<T>(level))
}

/// As [`check`], for a type that nodes exchange as JSON. Each sample is read, and written with at least its fields.
pub fn check_json<T: Serialize + DeserializeOwned>(first_level: u16, name: &str) {
    (first_level..=RELEASED_LEVEL).for_each(|level| check_json_at::<T>(level, name));
}

fn check_json_at<T: Serialize + DeserializeOwned>(level: u16, name: &str) {
    let line = |sample: &T| serde_json::to_string(sample).unwrap() + "\n";
    let record = || sampler::samples::<T>(level).iter().map(line).collect::<String>();
    for recorded in read(level, &format!("{name}.jsonl"), &record).lines() {
        let sample: T =
            serde_json::from_str(recorded).unwrap_or_else(|error| panic!("{name}.jsonl: {error}"));
        let [found, expected] =
            [line(&sample).as_str(), recorded].map(|json| serde_json::from_str::<Value>(json).unwrap());
        assert!(contains(&found, &expected), "{name}.jsonl: found {found}\nexpected {expected}");
    }
}

/// Whether `found` has all of `expected`. It may have more fields and rows.
pub fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            expected.iter().all(|(name, value)| found.get(name).is_some_and(|found| contains(found, value)))
        }
        (Value::Array(found), Value::Array(expected)) => {
            expected.iter().all(|value| found.iter().any(|found| contains(found, value)))
        }
        (found, expected) => found == expected,
    }
}

/// The lines of a golden file for `T` at `level`.
pub fn record<T: Serialize + DeserializeOwned>(level: u16) -> String {
    let mut named = BTreeSet::new();
    let mut lines = String::new();
    for sample in sampler::samples::<T>(level) {
        lines.extend(codec::encode_at(&sample, level).unwrap().iter().map(|byte| format!("{byte:02x}")));
        let members = members::list(&sample, level);
        lines += &format!(" {}", members.len());
        for (position, member) in members.into_iter().enumerate() {
            if named.insert(member) {
                lines += &format!(" {position}:{}", member.name);
            }
        }
        lines.push('\n');
    }
    lines
}

/// Checks that each sample decodes, encodes to the same bytes, and has its members in the recorded order. Members may
/// be renamed, and those of a higher level may be added.
///
/// # Errors
/// The first line that fails, and why.
pub fn verify<T: Serialize + DeserializeOwned>(level: u16, lines: &str) -> Result<(), String> {
    let mut renamed = BTreeSet::new();
    for (index, line) in lines.lines().enumerate() {
        let fail = |why: String| format!("line {}: {why}", index + 1);
        let mut words = line.split(' ');
        let bytes = from_hex(words.next().unwrap());
        let sample: T = codec::decode(&bytes).map_err(|error| fail(error.to_string()))?;
        for encoded in [codec::encode(&sample), codec::encode_at(&sample, level)] {
            if encoded.map_err(|error| fail(error.to_string()))? != bytes {
                return Err(fail("it encodes to other bytes".to_owned()));
            }
        }
        let members = members::list(&sample, level);
        if words.next() != Some(members.len().to_string().as_str()) {
            return Err(fail(format!("it has another number of fields at level {level}")));
        }
        for (position, recorded) in words.map(|word| word.split_once(':').unwrap()) {
            let found = members[position.parse::<usize>().unwrap()];
            if found.name != recorded {
                renamed.insert((found.container, recorded, found.name));
            }
        }
    }
    // A name that has left one position and taken another was moved, not renamed.
    let has_left = |container: &str, name: &str| {
        renamed.iter().any(|(other, old, _new)| (*other, *old) == (container, name))
    };
    match renamed.iter().find(|(container, _old, new)| has_left(container, new)) {
        Some((container, old, new)) => {
            Err(format!("in `{container}`, `{new}` has moved to the position of `{old}`"))
        }
        None => Ok(()),
    }
}

/// Reads a golden file. With `RECORD_GOLDEN=1`, a missing one is written first.
fn read(level: u16, file: &str, record: &dyn Fn() -> String) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../compat/level-{level}/types/{file}"));
    if !path.exists() && env::var("RECORD_GOLDEN").is_ok_and(|value| value == "1") {
        fs::write(&path, record()).unwrap();
    }
    let lines = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(!lines.is_empty(), "{file} is empty");
    lines
}

/// The bytes that `hex` spells.
pub fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}
