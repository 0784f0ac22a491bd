//! Compares what a reader of JSON makes of samples, and of fixed mutations of them, with a golden file of digests.
//!
//! The inputs depend on nothing but this file: no variable of the environment and no library. A change to the mutations
//! invalidates every golden file.

use std::collections::BTreeSet;

/// Inputs per sample, including the sample itself.
const INPUTS: usize = 160;

/// The parameters of the 64-bit FNV-1a hash.
const FNV_OFFSET: u64 = 0xCBF2_9CE4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01B3;

/// Values, of which the last three are invalid.
const VALUES: [&str; 14] = [
    "null",
    "true",
    "0",
    "-1.50e+2",
    "1e999",
    "[]",
    "{ }",
    r#"[{"a":[1]}]"#,
    r#""""#,
    r#"" ""#,
    r#""user""#,
    "01",
    "1.",
    "[1,]",
];

/// Pieces of strings, of which the last three are invalid.
const PIECES: [&[u8]; 9] =
    [br#"\""#, br"\\", br"\/", br"\ud83d", br"\ud83d\ude00", b"\xc3\xa9", br"\x", b"\n", b"\xff"];

/// One line per subject: its name, the number of distinct outputs, and the digest of all outputs.
#[derive(Debug, Default)]
pub struct FrozenOutputs(Vec<String>);

impl FrozenOutputs {
    /// Records the `output` for `sample` and for each of its mutations.
    pub fn record(&mut self, name: &str, sample: &str, output: impl Fn(&[u8]) -> String) {
        let mut random = SplitMix(hash(sample.bytes()));
        let digests: Vec<_> = (0..INPUTS)
            .map(|nth| {
                let mut input = sample.as_bytes().to_vec();
                (0..nth.min(1 + nth % 2)).for_each(|_round| mutate(&mut input, &mut random));
                hash(output(&input).bytes())
            })
            .collect();
        let distinct = BTreeSet::from_iter(&digests).len();
        let digest = hash(digests.iter().flat_map(|digest| digest.to_le_bytes()));
        self.0.push(format!("{name} {distinct} {digest:016x}"));
    }

    /// Compares the lines with those of `golden`.
    ///
    /// # Panics
    /// If they differ. The message has the lines that `golden` lacks.
    pub fn assert_matches(&self, golden: &str) {
        let changed = self.0.iter().filter(|line| golden.lines().all(|known| known != *line));
        let changed: Vec<_> = changed.map(|line| format!("+ {line}")).collect();
        assert!(golden.lines().eq(&self.0), "outputs differ from the golden file:\n{}", changed.join("\n"));
    }
}

/// The SplitMix64 generator.
struct SplitMix(u64);

impl SplitMix {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) % bound.max(1) as u64).unwrap_or_default()
    }

    fn choose<T: Copy + Default>(&mut self, items: &[T]) -> T {
        items.get(self.below(items.len())).copied().unwrap_or_default()
    }
}

/// Most mutations change one member and leave valid JSON, in a spelling on which readers may disagree.
fn mutate(json: &mut Vec<u8>, random: &mut SplitMix) {
    let colons: Vec<_> = (1..json.len()).filter(|at| json.get(at - 1..=*at) == Some(b"\":")).collect();
    let colon = random.choose(&colons);
    let key = json.iter().take(colon.saturating_sub(1)).rposition(|byte| *byte == b'"').unwrap_or_default();
    let next = |bytes: &[u8]| {
        json.iter().skip(colon).position(|byte| bytes.contains(byte)).map_or(json.len(), |at| colon + at)
    };
    let end = next(b",}");
    let in_string = next(b"\"") + 1;
    let anywhere = random.below(json.len());
    let name = json.get(key..=colon).unwrap_or_default();
    let letter = json.get(key + 1).copied().unwrap_or(0);
    let value = random.choose(&VALUES).as_bytes();
    let (old, new) = match random.below(12) {
        0 => (key + 1..key + 2, format!("\\u{letter:04x}").into_bytes()),
        1 => (key + 1..key + 2, vec![letter.to_ascii_uppercase()]),
        2 => (key..key, [name, value, b","].concat()),
        3 => (end..end, [b",", name, value].concat()),
        4 => (colon + 1..colon + 1, [value, b",\"other\":"].concat()),
        5 => (key..colon + 1, [b"\t ", json.get(key..colon).unwrap_or_default(), b" : "].concat()),
        6 => (end..end, b"  ".to_vec()),
        7 => (in_string..in_string, random.choose(&PIECES).to_vec()),
        8 => (in_string..in_string, br"a long line\n".repeat(400)),
        9 => (key + 1..key + 1, random.choose(&PIECES).to_vec()),
        10 => {
            let depth = 120 + random.below(12);
            (key..key, format!("\"deep\":{}{},", "[".repeat(depth), "]".repeat(depth)).into_bytes())
        }
        _ => (anywhere..anywhere + 1, vec![random.choose(b"{}[]\",: ")]),
    };
    if old.end <= json.len() {
        drop(json.splice(old, new));
    }
}

fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME))
}
