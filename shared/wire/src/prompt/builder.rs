//! Hashes a prompt's content block by block, and selects the prefixes that describe it.
//!
//! Two prompts match at a prefix only if both select it. Lengths that grow geometrically find any shared start to within a
//! fifth. The ends of the first and the last turns find a system prompt or a conversation's previous call exactly, and
//! the prompt's length rounded down to powers of two finds the previous call of a plain text that grows.

use super::{PrefixHash, PromptChain, chain_hash};

const BLOCK_BYTES: usize = 512;
/// The prefill of a shorter prefix is too fast for a cache to matter.
const MIN_PREFIX_BYTES: u32 = 1_024;
/// The number of turns at each end of a prompt whose ends are selected.
const OUTER_TURNS: usize = 4;

/// The author of a part of a prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speaker {
    /// Tools and instructions.
    System,
    /// A user, or a tool's result.
    User,
    Model,
}

/// Builds a [`PromptChain`] from content in the order in which the model reads it.
#[derive(Clone, Debug)]
pub struct ChainBuilder {
    hash: u64,
    bytes: usize,
    speaker: Speaker,
    opening: Option<PrefixHash>,
    previous: Option<u64>,
    blocks: Vec<PrefixHash>,
    turns: Vec<PrefixHash>,
    /// Cloned for each block, which saves detecting the processor's features.
    checksum: crc32fast::Hasher,
}

impl ChainBuilder {
    /// Chains with different seeds share no hash.
    pub fn new(seed: u64) -> Self {
        let (blocks, turns, checksum) = Default::default();
        Self {
            hash: seed,
            bytes: 0,
            speaker: Speaker::System,
            opening: None,
            previous: None,
            blocks,
            turns,
            checksum,
        }
    }

    /// Appends content. A change of speaker ends a turn.
    pub fn push(&mut self, speaker: Speaker, mut content: &[u8]) {
        if speaker != self.speaker {
            if self.turns.len() == 2 * OUTER_TURNS {
                self.turns.remove(OUTER_TURNS);
            }
            self.turns.push(self.prefix());
            // A greeting before the user's first turn is the same in every conversation.
            if (self.speaker, speaker) == (Speaker::User, Speaker::Model) {
                self.opening = self.opening.or_else(|| Some(self.prefix()));
                self.previous = Some(self.hash);
            }
            (self.speaker, self.hash) = (speaker, chain_hash(self.hash, speaker as u64));
        }
        while !content.is_empty() {
            let (piece, rest) = content.split_at(content.len().min(BLOCK_BYTES - self.bytes % BLOCK_BYTES));
            let mut checksum = self.checksum.clone();
            checksum.update(piece);
            self.hash = chain_hash(self.hash, checksum.finalize().into());
            self.bytes += piece.len();
            if self.bytes.is_multiple_of(BLOCK_BYTES) {
                self.blocks.push(self.prefix());
            }
            content = rest;
        }
    }

    /// The chain, without a session.
    pub fn finish(self) -> PromptChain {
        let whole = self.prefix();
        let count = self.blocks.len();
        let is_selected = |number: usize| {
            let zeros = number.trailing_zeros();
            number >> zeros < 8 || number >> zeros == count >> zeros
        };
        let blocks = self.blocks.into_iter().zip(1..).filter(|(_, number)| is_selected(*number));
        let all = blocks.map(|(block, _)| block).chain(self.turns).chain(self.opening).chain([whole]);
        let mut prefixes: Vec<_> = all.filter(|prefix| prefix.bytes >= MIN_PREFIX_BYTES).collect();
        prefixes.sort_by_key(|prefix| prefix.bytes);
        prefixes.dedup();
        prefixes.drain(..prefixes.len().saturating_sub(PromptChain::MAX_PREFIXES));
        PromptChain {
            prefixes,
            session: None,
            opening: (whole.bytes > 0).then(|| self.opening.unwrap_or(whole).hash),
            has_history: self.opening.is_some(),
            whole: whole.hash,
            previous: self.previous,
            is_cache_key: false,
        }
    }

    fn prefix(&self) -> PrefixHash {
        PrefixHash { hash: self.hash, bytes: u32::try_from(self.bytes).unwrap_or(u32::MAX) }
    }
}
