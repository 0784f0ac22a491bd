//! Performance model of an inference server: one prefill at a time, in order and only with a free slot; decoding that
//! slows as the batch grows; and a prefix cache. The parameters match Splitwise's measurements of Llama 2 70B on eight
//! H100s within about 25 %.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{ModelSpeed, ReplicaTicket};

use crate::inputs::TraceEntry;

pub(crate) const SLOTS: usize = 64;

pub(crate) const SPEED: ModelSpeed = ModelSpeed {
    prefill_us: 35_000,
    token_ns: 55_000,
    square_ps: 5_500,
    decode_us: 30_000,
    slots: SLOTS as u32,
    call_ms: 0,
};

/// What each call of the batch adds between two tokens.
const CROWDING_US: u64 = 330;

/// Tokens of a block, and blocks of the cache: 335 GB.
pub(crate) const BLOCK: u32 = 512;
const BLOCKS: usize = 2_000;

pub(crate) fn decode(call: &TraceEntry, batch: usize) -> Duration {
    Duration::from_micros(u64::from(SPEED.decode_us) + CROWDING_US * batch as u64) * call.output_length
}

/// A call queued or running on a server.
#[derive(Debug)]
pub(crate) struct InferenceJob<'a> {
    /// `None`: the region's own probe.
    pub(crate) flight: Option<u64>,
    pub(crate) call: &'a TraceEntry,
    pub(crate) seat: ReplicaTicket,
    pub(crate) arrived: Mono,
}

#[derive(Debug, Default)]
pub(crate) struct InferenceServer<'a> {
    pub(crate) queue: VecDeque<InferenceJob<'a>>,
    /// With the instants at which they are done, the earliest first.
    pub(crate) prefilling: Option<(Mono, InferenceJob<'a>)>,
    pub(crate) decoding: VecDeque<(Mono, InferenceJob<'a>)>,
    pub(crate) cache: PrefixCache,
}

impl<'a> InferenceServer<'a> {
    /// Begins the next prefill if it can: when that ends, its input, and how much of it was cached.
    pub(crate) fn begin(&mut self, slowdown: u32, now: Mono) -> Option<(Mono, u32, u32)> {
        if self.prefilling.is_some() || self.decoding.len() >= SLOTS {
            return None;
        }
        let job = self.queue.pop_front()?;
        let begun =
            (now + self.prefill(job.call) * slowdown, job.call.input_length, self.cache.tokens(job.call));
        self.cache.insert(job.call);
        self.prefilling = Some((begun.0, job));
        Some(begun)
    }

    /// Decodes at the pace of the batch that it joins; says until when.
    pub(crate) fn decode(&mut self, job: InferenceJob<'a>, slowdown: u32, now: Mono) -> Mono {
        let until = now + decode(job.call, self.decoding.len() + 1) * slowdown;
        self.decoding.insert(self.decoding.partition_point(|(other, _)| *other <= until), (until, job));
        until
    }

    /// Takes a call out, unless its prefill runs: that work is spent.
    pub(crate) fn cancel(&mut self, flight: u64) -> Option<InferenceJob<'a>> {
        if let Some(index) = self.queue.iter().position(|job| job.flight == Some(flight)) {
            return self.queue.remove(index);
        }
        let index = self.decoding.iter().position(|(_, job)| job.flight == Some(flight))?;
        self.decoding.remove(index).map(|(_, job)| job)
    }

    pub(crate) fn into_jobs(self) -> impl Iterator<Item = InferenceJob<'a>> {
        self.prefilling.into_iter().chain(self.decoding).map(|(_, job)| job).chain(self.queue)
    }

    /// When the last of the calls that are `coming` would have its first byte: what only the oracle knows.
    pub(crate) fn foresee(
        &self,
        coming: impl Iterator<Item = (Mono, &'a TraceEntry)>,
        slowdown: u32,
        now: Mono,
    ) -> Mono {
        let taken = self.decoding.len() + usize::from(self.prefilling.is_some());
        let calls = self.queue.iter().map(|job| (now, job.call)).chain(coming);
        (taken..).zip(calls).fold(
            self.prefilling.as_ref().map_or(now, |(until, _)| *until),
            |free, (ahead, (at, call))| {
                let leaver = ahead.checked_sub(SLOTS).and_then(|index| self.decoding.get(index));
                free.max(at).max(leaver.map_or(now, |(until, _)| *until)) + self.prefill(call) * slowdown
            },
        )
    }

    fn prefill(&self, call: &TraceEntry) -> Duration {
        SPEED.prefill(Tokens(call.input_length.into()), Tokens(self.cache.tokens(call).into()))
    }
}

/// LRU cache of prefix blocks.
#[derive(Debug, Default)]
pub(crate) struct PrefixCache {
    used: BTreeMap<u32, u64>,
    by_use: BTreeMap<u64, u32>,
    uses: u64,
}

impl PrefixCache {
    fn tokens(&self, call: &TraceEntry) -> u32 {
        let blocks = call.hash_ids.iter().take_while(|block| self.used.contains_key(block)).count();
        (blocks as u32).saturating_mul(BLOCK).min(call.input_length)
    }

    fn insert(&mut self, call: &TraceEntry) {
        for block in call.hash_ids.iter().rev() {
            self.uses += 1;
            self.by_use.insert(self.uses, *block);
            if let Some(before) = self.used.insert(*block, self.uses) {
                self.by_use.remove(&before);
            } else if self.used.len() > BLOCKS
                && let Some((_, oldest)) = self.by_use.pop_first()
            {
                self.used.remove(&oldest);
            }
        }
    }
}
