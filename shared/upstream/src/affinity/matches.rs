//! The result of a lookup in the prefix index, and the order of targets that follows from it.

use std::time::Duration;

use base::Tokens;
use wire::prompt::chain_hash;

use super::AffinityId;

/// A popular prefix spreads to this many times its share of the targets. More copies would displace other prefixes.
const SPREAD_MARGIN: f64 = 1.25;
/// A target that has not received a prefix for this long no longer counts as using it.
const IN_USE: Duration = Duration::from_secs(300);

/// What the targets of one scope have of one prompt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixMatches {
    /// The length of the prompt.
    pub(super) bytes: u32,
    /// The length of the longest prefix that a large share of all calls has.
    pub(super) popular_bytes: u32,
    /// The recent calls with that prefix, and all recent calls.
    pub(super) popularity: (u32, u32),
    pub(super) has_history: bool,
    /// Longest first, then latest first.
    pub(super) targets: Vec<TargetMatch>,
    /// The targets that have this session, conversation or document, best first.
    pub(super) holders: Vec<u32>,
    /// The key of rendezvous hashing; `None` if the call goes to a random target.
    pub(super) key: Option<u64>,
    /// Whether that key is the client's session id.
    pub(super) has_session: bool,
    pub(super) session_uses: u32,
}

/// The longest prefix that one target has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TargetMatch {
    pub(super) target: u32,
    pub(super) bytes: u32,
    pub(super) age: Duration,
}

/// A target's place in the order of preference. The lowest is best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AffinityRank {
    holder: usize,
    draw: u64,
}

impl PrefixMatches {
    /// The part of the prompt's `input` that `target` has received.
    pub fn cached(&self, target: AffinityId, input: Tokens) -> Tokens {
        self.share(self.of(target).map_or(0, |found| found.bytes), input)
    }

    /// The largest part of `input` that any target has received.
    pub fn longest(&self, input: Tokens) -> Tokens {
        self.share(self.targets.first().map_or(0, |found| found.bytes), input)
    }

    /// The part of `input` that a large share of all calls has.
    pub fn popular(&self, input: Tokens) -> Tokens {
        self.share(self.popular_bytes, input)
    }

    /// All of `input` if the prompt has prefixes that later calls can follow, and otherwise none.
    pub(crate) fn cacheable(&self, input: Tokens) -> Tokens {
        self.share(self.bytes, input)
    }

    /// The popular prefix of `input`, if fewer of `targets` targets use it than its share of calls needs.
    pub(crate) fn spreading(&self, input: Tokens, targets: usize) -> Tokens {
        let uses_it = |found: &&TargetMatch| found.bytes >= self.popular_bytes && found.age < IN_USE;
        let using = self.targets.iter().filter(uses_it).count();
        let (uses, calls) = self.popularity;
        let needed = SPREAD_MARGIN * targets as f64 * f64::from(uses) / f64::from(calls.max(1));
        self.share(if (using as f64) < needed && using > 0 { self.popular_bytes } else { 0 }, input)
    }

    /// The time since `target` last received its longest prefix.
    pub fn age(&self, target: AffinityId) -> Option<Duration> {
        self.of(target).map(|found| found.age)
    }

    /// Whether `target` last served this session, conversation or document. A popular prefix does not count.
    pub fn holds(&self, target: AffinityId) -> bool {
        self.holders.first() == Some(&target.short())
    }

    /// The hash that divides conversations among targets; `None` if the call should go to a random one.
    pub const fn key(&self) -> Option<u64> {
        self.key
    }

    /// The recent calls with this session id, at all targets.
    pub const fn session_uses(&self) -> u32 {
        self.session_uses
    }

    /// Orders targets: those that have the conversation, then the others by weighted rendezvous hashing. `random` is any
    /// random number, the same for all targets.
    pub fn rank(&self, target: AffinityId, weight: u32, random: u64) -> AffinityRank {
        let holder = self.holders.iter().position(|holder| *holder == target.short());
        AffinityRank {
            holder: holder.filter(|_| weight > 0).unwrap_or(usize::MAX),
            draw: weighted_draw(self.key.unwrap_or(random), target.0, weight),
        }
    }

    /// Whether [`Self::rank`] is the same for every random number.
    pub(crate) const fn has_preference(&self) -> bool {
        self.key.is_some() || self.has_holder()
    }

    pub(crate) const fn has_holder(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Whether the call continues a conversation whose earlier turns this index has not recorded.
    pub(crate) const fn began_elsewhere(&self) -> bool {
        self.has_history && self.key.is_some() && !self.has_holder()
    }

    pub(crate) const fn has_session(&self) -> bool {
        self.has_session
    }

    fn of(&self, target: AffinityId) -> Option<&TargetMatch> {
        self.targets.iter().find(|found| found.target == target.short())
    }

    fn share(&self, bytes: u32, input: Tokens) -> Tokens {
        Tokens(input.0.saturating_mul(bytes.min(self.bytes).into()) / u64::from(self.bytes.max(1)))
    }
}

/// An exponentially distributed number whose rate is the weight. Among any targets, each has the lowest for a share of
/// keys that is proportional to its weight.
pub(crate) fn weighted_draw(key: u64, target: u64, weight: u32) -> u64 {
    let uniform = ((chain_hash(key, target) >> 32) as f64 + 0.5) / 2_f64.powi(32);
    // Positive floating-point numbers have the same order as their bits.
    (-uniform.ln() / f64::from(weight)).to_bits()
}
