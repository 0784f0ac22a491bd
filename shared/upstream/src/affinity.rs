//! Affinity by longest prefix: an index of the targets that each prefix and session was sent to.
//!
//! One index serves every choice of a node: among replicas, regions, provider keys and a group's models. It is a
//! set-associative cache of fixed size. A prompt has many entries, so the loss of one only shortens its match.

mod matches;

use std::time::Duration;

use base::{ModelName, Mono};
use wire::prompt::{PrefixNote, PromptChain, chain_hash, chain_name};

use matches::TargetMatch;
pub(crate) use matches::weighted_draw;
pub use matches::{AffinityRank, PrefixMatches};

/// Entries per set, and so the most targets that are known for one prefix.
const WAYS: usize = 8;
/// With entries of 16 bytes, the index has 16 MiB.
const SET_BITS: u32 = 17;
/// The longest cache lifetime that is common among providers.
const ENTRY_TTL_S: u32 = 3_600;
/// Counts of uses are halved at this interval.
const HALF_LIFE_S: u32 = 600;
/// A prefix is popular if more than one in this many of a scope's calls have it, within [`POPULAR_USES`].
const POPULAR_ONE_IN: u32 = 16;
const POPULAR_USES: (u32, u32) = (12, 256);
/// A session id with more uses may be shared by many conversations, as an application's `prompt_cache_key` is.
const BUSY_SESSION_USES: u32 = 32;

/// Identifies a choice (a scope), or one of its targets, equally on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AffinityId(pub u64);

impl AffinityId {
    /// The id of a list of names.
    pub fn of(names: &[&str]) -> Self {
        Self(names.iter().fold(0, |hash, name| chain_name(hash, name.as_bytes())))
    }

    /// The scope of the choice among a model's replicas.
    pub fn replicas(model: &ModelName) -> Self {
        Self::of(&["replicas", model.as_str()])
    }

    /// The scope for the calls to one LoRA adapter, which has a cache of its own.
    #[must_use]
    pub fn with_adapter(self, adapter: Option<&str>) -> Self {
        adapter.map_or(self, |name| Self(chain_name(self.0, name.as_bytes())))
    }

    const fn short(self) -> u32 {
        (chain_hash(self.0, 0) >> 32) as u32
    }

    const fn key(self, hash: u64) -> u64 {
        chain_hash(self.0, hash)
    }
}

/// A key's tag, a target, the second of their last use, and the key's uses at all targets until then. An array, so that
/// the index is allocated as zeroed pages, which take no memory until they are written.
type Entry = [u32; 4];

/// Remembers where prompts were sent. It allocates at the first record.
#[derive(Clone, Default)]
pub struct PrefixIndex {
    /// In each set, the most recently used entry is first.
    entries: Vec<Entry>,
}

impl std::fmt::Debug for PrefixIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PrefixIndex").finish_non_exhaustive()
    }
}

/// The last use of a key at one target.
#[derive(Clone, Copy)]
struct KeyUse {
    target: u32,
    age: Duration,
    uses: u32,
}

impl PrefixIndex {
    /// Finds the longest prefix of `chain` that each target of `scope` has received.
    pub fn lookup(&self, scope: AffinityId, chain: &PromptChain, now: Mono) -> PrefixMatches {
        if chain.is_empty() {
            return PrefixMatches::default();
        }
        let find = |hash| self.find(scope.key(hash), seconds(now));
        let calls = find(0).next().map_or(0, |all| all.uses);
        let popular_uses = (calls / POPULAR_ONE_IN).clamp(POPULAR_USES.0, POPULAR_USES.1);
        let bytes = chain.prefixes.last().map_or(0, |whole| whole.bytes);
        let opening = chain.prefixes.iter().find(|prefix| Some(prefix.hash) == chain.opening);
        // An opening without a hash of its own is shorter than every prefix.
        let opening_bytes =
            opening.map_or(if chain.has_history { 0 } else { bytes }, |opening| opening.bytes);
        // Many prompts can share so short an opening, and the index does not count its uses.
        let first_prefix = chain.prefixes.first().filter(|_| opening_bytes == 0);
        let mut matches = PrefixMatches {
            bytes,
            key: first_prefix.map(|prefix| prefix.hash).or(chain.opening),
            has_history: chain.has_history,
            ..PrefixMatches::default()
        };
        for prefix in chain.prefixes.iter().rev().take(PromptChain::MAX_PREFIXES) {
            for KeyUse { target, age, uses } in find(prefix.hash) {
                if uses > popular_uses && matches.popular_bytes == 0 {
                    (matches.popular_bytes, matches.popularity) = (prefix.bytes, (uses, calls));
                }
                if matches.targets.iter().all(|known| known.target != target) {
                    matches.targets.push(TargetMatch { target, bytes: prefix.bytes, age });
                    if matches.popular_bytes == 0 && prefix.bytes >= opening_bytes.min(bytes / 2) {
                        matches.holders.push(target);
                    }
                }
            }
        }
        // Hashing would send all conversations with this opening to one target.
        if matches.popular_bytes >= opening_bytes.max(1) {
            matches.key = None;
        }
        if let Some(session) = chain.session {
            let last = find(session).next();
            matches.session_uses = last.map_or(0, |last| last.uses);
            let prompt_decides = bytes > 0 && !(chain.has_history && matches.holders.is_empty());
            if !(prompt_decides && last.is_some_and(|last| last.uses > BUSY_SESSION_USES)) {
                (matches.key, matches.has_session) = (Some(session), true);
                last.into_iter().for_each(|last| matches.holders.insert(0, last.target));
            }
        }
        matches
    }

    /// Records that `chain` was sent to `target`. Returns the note for other edges, unless the chain is empty.
    pub fn record(
        &mut self,
        scope: AffinityId,
        target: AffinityId,
        chain: &PromptChain,
        now: Mono,
    ) -> Option<PrefixNote> {
        if chain.is_empty() {
            return None;
        }
        let note = Self::note(scope, target, chain);
        self.apply(&note, now);
        Some(note)
    }

    /// The note that `chain` was sent to `target`.
    pub fn note(scope: AffinityId, target: AffinityId, chain: &PromptChain) -> PrefixNote {
        let prefixes = chain.prefixes.iter().rev().take(PromptChain::MAX_PREFIXES).map(|prefix| prefix.hash);
        // Hash 0 stands for the empty prefix, whose uses are all calls of the scope.
        let keys = prefixes.chain(chain.session).chain([0]).map(|hash| scope.key(hash)).collect();
        PrefixNote { target: target.short(), keys }
    }

    /// Records what another edge sent.
    pub fn apply(&mut self, note: &PrefixNote, now: Mono) {
        if self.entries.is_empty() {
            self.entries = vec![[0; 4]; WAYS << SET_BITS];
        }
        let now = seconds(now);
        for key in &note.keys {
            let uses = self.find(*key, now).next().map_or(0, |last| last.uses);
            let (set, tag) = locate(*key);
            let mut moved = [tag, note.target, now, uses.saturating_add(1)];
            for entry in self.entries.get_mut(set).unwrap_or_default() {
                moved = std::mem::replace(entry, moved);
                if moved[0] == 0 || (moved[0], moved[1]) == (tag, note.target) {
                    break;
                }
            }
        }
    }

    /// The uses of a key, latest first.
    fn find(&self, key: u64, now: u32) -> impl Iterator<Item = KeyUse> {
        let (set, wanted) = locate(key);
        let entries = self.entries.get(set).unwrap_or_default().iter();
        entries.filter(move |[tag, _, at, _]| *tag == wanted && now.saturating_sub(*at) < ENTRY_TTL_S).map(
            move |&[_, target, at, uses]| KeyUse {
                target,
                age: Duration::from_secs(now.saturating_sub(at).into()),
                uses: uses >> (now / HALF_LIFE_S).saturating_sub(at / HALF_LIFE_S),
            },
        )
    }
}

/// A key's set, and its tag, which is never the 0 of an unused entry.
fn locate(key: u64) -> (std::ops::Range<usize>, u32) {
    let start = usize::try_from(key % (1 << SET_BITS)).unwrap_or(0) * WAYS;
    (start..start + WAYS, (key >> 32) as u32 | 1)
}

fn seconds(now: Mono) -> u32 {
    u32::try_from(now.as_nanos() / 1_000_000_000).unwrap_or(u32::MAX)
}
