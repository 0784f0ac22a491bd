//! Fields and enum variants that exist only from a format level on.
//!
//! Stored data and mesh messages are positional, so a reader needs the payload's level to know which fields it has.
//! serde passes no context, so the codec keeps that level in a thread-local for the duration of one call. Outside such
//! a call, and for human-readable formats, the fields are plain.

use std::cell::Cell;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// The level of the first release. Payloads at this level carry no level prefix.
pub const FIRST_LEVEL: u16 = 1;

/// The lowest level at which a mesh runs: that of release 0.4. A leader raises older data to it before anything else.
pub const MIN_LEVEL: u16 = 4;

/// The newest level that this build supports.
pub const NEWEST_LEVEL: u16 = 5;

/// `#[serde(with = "Since::<L>")]` marks a field added at level `L`. It takes no bytes in a payload below that level, and
/// reads as its type's default there.
#[derive(Debug)]
pub struct Since<const L: u16>;

/// `#[serde(with = "Only::<L>")]` marks the content of an enum variant added at level `L`. A payload below that level cannot
/// hold it.
#[derive(Debug)]
pub struct Only<const L: u16>;

/// The levels of one encoding or decoding pass.
#[derive(Clone, Copy, Debug)]
struct CodecPass {
    /// Level of the payload.
    level: u16,
    /// Highest level that the encoder may move to. `Since` fields above it are left out.
    ceiling: u16,
    /// The higher level that a value required, which aborted the pass.
    required: Option<u16>,
}

thread_local! {
    static PASS: Cell<Option<CodecPass>> = const { Cell::new(None) };
}

/// Restores the enclosing pass, also when the work panics.
struct RestoreOnDrop(Option<CodecPass>);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        PASS.set(self.0);
    }
}

/// Runs one pass of the codec over a payload of `level`. Also returns the higher level that a value required, if one
/// aborted the pass; a `Since` field never requires more than `ceiling`.
pub fn with_level<R>(level: u16, ceiling: u16, work: impl FnOnce() -> R) -> (R, Option<u16>) {
    let _restore = RestoreOnDrop(PASS.replace(Some(CodecPass { level, ceiling, required: None })));
    let result = work();
    (result, PASS.get().and_then(|pass| pass.required))
}

/// The current pass, if its payload is below `level`.
#[inline]
fn pass_below(level: u16, human_readable: bool) -> Option<CodecPass> {
    PASS.get().filter(|pass| pass.level < level && !human_readable)
}

fn require<E: ser::Error>(pass: CodecPass, level: u16) -> E {
    PASS.set(Some(CodecPass { required: Some(level), ..pass }));
    E::custom("the value requires a higher format level")
}

/// A field of level `L`, borrowed from its struct.
struct SinceField<'a, const L: u16, T>(&'a T);

impl<const L: u16, T: Serialize + Default + PartialEq> Serialize for SinceField<'_, L, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Since::<L>::serialize(self.0, serializer)
    }
}

impl<const L: u16> Since<L> {
    /// A marked field for a tuple or a handwritten `Serialize`, where its attribute has no effect.
    pub fn field<T: Serialize + Default + PartialEq>(value: &T) -> impl Serialize {
        SinceField::<L, T>(value)
    }

    pub fn serialize<T: Serialize + Default + PartialEq, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match pass_below(L, serializer.is_human_readable()) {
            None => value.serialize(serializer),
            Some(pass) if L <= pass.ceiling && *value != T::default() => Err(require(pass, L)),
            Some(_pass) => serializer.serialize_unit(),
        }
    }

    pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        match pass_below(L, deserializer.is_human_readable()) {
            None => T::deserialize(deserializer),
            Some(_pass) => Ok(T::default()),
        }
    }
}

impl<const L: u16> Only<L> {
    pub fn serialize<T: Serialize + ?Sized, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match pass_below(L, serializer.is_human_readable()) {
            None => value.serialize(serializer),
            Some(pass) => Err(require(pass, L)),
        }
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        match pass_below(L, deserializer.is_human_readable()) {
            None => T::deserialize(deserializer),
            Some(pass) => {
                Err(de::Error::custom(format_args!("a level {L} variant in a level {} payload", pass.level)))
            }
        }
    }
}

/// The content of a variant that has none of its own.
impl<const L: u16> Serialize for Only<L> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(&(), serializer)
    }
}
