//! Fields and enum variants that exist only from a format level on.
//!
//! Stored data and mesh messages are positional, so a reader needs the payload's level to know which fields it has.
//! serde passes no context, so the codec keeps that level in a thread-local for the duration of one call. Outside such
//! a call, and for human-readable formats, the wrappers are transparent.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

/// The level of the first release. Payloads at this level carry no level prefix.
pub const FIRST_LEVEL: u16 = 1;

/// The lowest level at which a mesh runs: that of release 0.4. A leader raises older data to it before anything else.
pub const MIN_LEVEL: u16 = 4;

/// The newest level that this build supports.
pub const NEWEST_LEVEL: u16 = 5;

/// A field added at level `L`. It takes no bytes in a payload below that level, and reads as `T::default()` there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Since<const L: u16, T>(pub T);

/// The content of an enum variant added at level `L`. A payload below that level cannot hold it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Only<const L: u16, T>(pub T);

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

impl<const L: u16, T: Serialize + Default + PartialEq> Serialize for Since<L, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match pass_below(L, serializer.is_human_readable()) {
            None => self.0.serialize(serializer),
            Some(pass) if L <= pass.ceiling && self.0 != T::default() => Err(require(pass, L)),
            Some(_pass) => serializer.serialize_unit(),
        }
    }
}

impl<'de, const L: u16, T: Deserialize<'de> + Default> Deserialize<'de> for Since<L, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match pass_below(L, deserializer.is_human_readable()) {
            None => T::deserialize(deserializer).map(Self),
            Some(_pass) => Ok(Self(T::default())),
        }
    }
}

impl<const L: u16, T: Serialize> Serialize for Only<L, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match pass_below(L, serializer.is_human_readable()) {
            None => self.0.serialize(serializer),
            Some(pass) => Err(require(pass, L)),
        }
    }
}

impl<'de, const L: u16, T: Deserialize<'de>> Deserialize<'de> for Only<L, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match pass_below(L, deserializer.is_human_readable()) {
            None => T::deserialize(deserializer).map(Self),
            Some(pass) => {
                Err(de::Error::custom(format_args!("a level {L} variant in a level {} payload", pass.level)))
            }
        }
    }
}

macro_rules! transparent {
    ($wrapper:ident) => {
        impl<const L: u16, T> Deref for $wrapper<L, T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<const L: u16, T> DerefMut for $wrapper<L, T> {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.0
            }
        }

        impl<const L: u16, T> From<T> for $wrapper<L, T> {
            fn from(value: T) -> Self {
                Self(value)
            }
        }
    };
}

transparent!(Since);
transparent!(Only);
