//! Tests of a sender and a receiver together.

use std::time::Duration;

use base::{Mono, Name, TenantId, TenantName};
use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::block::{Block, MAX_BLOCK_BYTES};

const MIB: usize = 1 << 20;

struct Link {
    index: ChunkIndex,
    store: ChunkStore,
    now: Mono,
}

/// The cost of one body.
#[derive(Debug, Default)]
struct Transfer {
    bytes: usize,
    referenced: usize,
    resent_blocks: usize,
    ids: Vec<ChunkId>,
}

impl Link {
    fn new(max_bytes: usize) -> Self {
        Self { index: ChunkIndex::new(MIB), store: ChunkStore::new(max_bytes, Mono::ZERO), now: Mono::ZERO }
    }

    fn send(&mut self, name: &str, body: &[u8]) -> Transfer {
        self.send_with((&tenant(name).into(), "key"), &[Bytes::copy_from_slice(body)], |_block| {})
    }

    /// Asserts that the body arrives unchanged, with no block sent more than twice.
    fn send_with(
        &mut self,
        (owner, key): (&TenantId, &str),
        parts: &[Bytes],
        damage: impl Fn(&mut Block<'_>),
    ) -> Transfer {
        self.now = self.now + Duration::from_secs(1);
        let body = parts.concat();
        let receiver: Name = "far".parse().unwrap();
        let now = self.now;
        let encoder = BodyEncoder::new(parts, Some(ChunkScope::new(owner, &key.parse().unwrap())));
        let mut decoder = BodyDecoder::new(body.len());
        let mut cost = Transfer::default();
        let mut offset = 0;
        let mut deliver = |decoder: &mut BodyDecoder, block: &[u8]| {
            cost.bytes += block.len();
            let new = decoder.push(block, |ids| self.store.lookup(&owner.name, ids, now)).unwrap();
            self.store.insert(&owner.name, new, now);
        };
        while let Some(mut planned) = encoder.block_at(offset) {
            offset = planned.end();
            cost.ids.extend(planned.ids());
            cost.referenced += planned.refer_to(self.index.known_at(&receiver, &owner.name, now));
            let encoded = planned.encode();
            let mut block = Block::parse(&encoded).unwrap();
            damage(&mut block);
            deliver(&mut decoder, &block.to_bytes());
        }
        for offset in decoder.failed_offsets() {
            cost.resent_blocks += 1;
            deliver(&mut decoder, &encoder.block_at(offset).unwrap().encode());
        }
        assert!(decoder.finish() == Some(body), "the body changed");
        self.index.record(
            &receiver,
            &owner.name,
            &mut cost.ids.clone(),
            self.store.horizon(&owner.name, now),
            now,
        );
        cost
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.store.expire(self.now);
        self.index.expire(self.now);
    }
}

fn tenant(name: &str) -> TenantName {
    name.parse().unwrap()
}

/// Bytes that do not compress.
fn noise(seed: usize, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(&(seed as u64).to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

#[test]
fn a_turn_costs_what_is_new_although_a_cache_mark_moves_and_tools_follow_the_messages() {
    let mut link = Link::new(MIB);
    let mut messages = noise(0, 300_000);
    let tools = noise(1, 60_000);
    for turn in 2..12 {
        messages.extend(noise(turn, 3_000));
        let cost =
            link.send("acme", &[&messages[..], br#","cache_control":{"type":"ephemeral"}"#, &tools].concat());
        assert!(cost.resent_blocks == 0 && (turn == 2 || cost.bytes < 20_000), "turn {turn}: {}", cost.bytes);
    }
}

#[test]
fn text_shrinks_and_noise_grows_by_less_than_one_percent() {
    assert!(Link::new(MIB).send("acme", &b"fn main() {}\n".repeat(20_000)).bytes < 2_000);
    assert!(Link::new(MIB).send("acme", &noise(0, 300_000)).bytes < 303_000);
}

#[test]
fn nothing_is_shared_between_tenants_their_successors_or_keys() {
    let mut link = Link::new(MIB);
    let body = [Bytes::from(noise(0, 50_000))];
    let first = link.send("acme", &body[0]);
    let successor = TenantId { name: tenant("acme"), generation: 1 };
    for owner in [(&tenant("globex").into(), "key"), (&successor, "key"), (&tenant("acme").into(), "other")] {
        assert_eq!(link.send_with(owner, &body, |_block| {}).referenced, 0, "{owner:?}");
    }
    assert!(link.store.lookup(&tenant("globex"), &first.ids[..1], link.now).is_none());
    assert_eq!(link.send("acme", &body[0]).referenced, 50_000);
}

#[test]
fn a_body_without_a_scope_leaves_no_chunks() {
    let body = [Bytes::from(noise(0, 50_000))];
    let mut decoder = BodyDecoder::new(50_000);
    let block = BodyEncoder::new(&body, None).block_at(0).unwrap().encode();
    assert_eq!(decoder.push(&block, |_ids| None), Ok(Vec::new()));
    assert!(decoder.finish().unwrap() == body[0]);
}

#[test]
fn a_tenant_that_overfills_the_store_evicts_only_itself_and_pays_no_round_trips() {
    let mut link = Link::new(300_000);
    let quiet = noise(99, 50_000);
    link.send("quiet", &quiet);
    for conversation in (0..8).cycle().take(24) {
        assert_eq!(link.send("busy", &noise(conversation, 60_000)).resent_blocks, 0);
        assert!(link.store.bytes() <= 300_000);
    }
    assert!(link.send("quiet", &quiet).bytes < 500);
}

#[test]
fn only_the_first_conversation_pays_a_round_trip_for_a_restart() {
    let mut link = Link::new(MIB);
    let round = |link: &mut Link| [0, 1, 2].map(|seed| link.send("acme", &noise(seed, 20_000)).resent_blocks);
    round(&mut link);
    link.wait(Duration::from_secs(1));
    link.store = ChunkStore::new(MIB, link.now);
    assert_eq!(round(&mut link), [1, 0, 0]);
    assert!(link.send("acme", &noise(1, 20_000)).bytes < 500);
}

#[test]
fn chunks_stay_while_they_are_used_and_go_on_expiry_or_erasure() {
    let mut link = Link::new(MIB);
    let body = noise(0, 20_000);
    link.send("acme", &body);
    for _turn in 0..4 {
        link.wait(RETENTION / 2);
        assert!(link.send("acme", &body).bytes < 500);
    }
    link.wait(RETENTION);
    assert_eq!(link.store.bytes(), 0);
    assert_eq!(link.send("acme", &body).referenced, 0);
    link.store.erase(&tenant("acme"), link.now);
    assert_eq!(link.store.bytes(), 0);
}

/// Other cuts or ids would still be correct, but edges of two releases could not use each other's chunks.
#[test]
fn a_block_keeps_its_format_cuts_and_ids() {
    let body = [Bytes::from(noise(0, 50_000))];
    let scope = ChunkScope::new(&tenant("acme").into(), &"key".parse().unwrap());
    let mut block = BodyEncoder::new(&body, Some(scope)).block_at(0).unwrap();
    block.refer_to(|_id| true);
    assert_eq!(&blake3::hash(&block.encode()).to_hex()[..16], "0059b6baab3ef1e1");
}

#[test]
fn expansion_is_limited_to_the_announced_lengths() {
    let bomb = compress(&vec![0; MIB]).unwrap();
    assert_eq!(decompress(&bomb, MIB - 1), None);
    let block =
        |len| Block { offset: 0, len, digest: [0; 32], chunks: Vec::new(), compressed: &bomb }.to_bytes();
    for (body_len, block_len) in [(MIB, MAX_BLOCK_BYTES + 1), (100, 101), (MIB, 100)] {
        assert_eq!(
            BodyDecoder::new(body_len).push(&block(block_len), |_ids| None),
            Err(DecodeError::Malformed)
        );
    }
    let mut decoder = BodyDecoder::new(100);
    assert_eq!(
        [(); 2].map(|()| decoder.push(&block(100), |_ids| None).err()),
        [None, Some(DecodeError::Mismatch)]
    );
    assert_eq!(decoder.finish(), None);
}

#[test]
fn fuzz_a_damaged_block_yields_the_original_body_or_none() {
    let body = [Bytes::from([noise(0, 9_000), b"some text ".repeat(900)].concat())];
    let mut link = Link::new(MIB);
    let owner = tenant("acme");
    let last = link.send("acme", &body[0]).ids.pop();
    let scope = ChunkScope::new(&owner.clone().into(), &"key".parse().unwrap());
    let samples = [(None, None), (Some(scope), None), (Some(scope), last)].map(|(scope, unknown)| {
        let mut block = BodyEncoder::new(&body, scope).block_at(0).unwrap();
        block.refer_to(|id| Some(id) != unknown);
        block.encode()
    });
    let store = std::cell::RefCell::new(link.store);
    fuzzing::check(&samples, |block| {
        let mut decoder = BodyDecoder::new(body[0].len());
        let new = decoder.push(block, |ids| store.borrow_mut().lookup(&owner, ids, link.now));
        assert!(new.iter().flatten().map(|(_id, chunk)| chunk.len()).sum::<usize>() <= body[0].len());
        assert!(decoder.finish().is_none_or(|decoded| decoded == body[0]));
    });
}

/// An event before a turn.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    ReceiverRestart,
    SenderRestart,
    Eviction,
    Pause,
    DamagedChunk,
    WrongReference,
    WrongLength,
}

const FAULTS: &[Fault] = &[
    Fault::None,
    Fault::ReceiverRestart,
    Fault::SenderRestart,
    Fault::Eviction,
    Fault::Pause,
    Fault::DamagedChunk,
    Fault::WrongReference,
    Fault::WrongLength,
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn bodies_arrive_unchanged_under_eviction_restarts_and_corrupt_references(
        max_bytes in 0..600_000usize,
        first_len in 1..280_000usize,
        turns in prop::collection::vec((prop::sample::select(FAULTS), 0..MIB, 0..9_000usize), 1..8),
    ) {
        let mut link = Link::new(max_bytes);
        let mut body = noise(0, first_len);
        let owner = tenant("acme");
        let mut ids = link.send("acme", &body).ids;
        for (fault, place, added) in turns {
            let id = ids[place % ids.len()];
            match fault {
                Fault::ReceiverRestart => link.store = ChunkStore::new(max_bytes, link.now),
                Fault::SenderRestart => link.index = ChunkIndex::new(place % 9_000),
                Fault::Eviction => drop(link.send("globex", &noise(place, max_bytes / 2))),
                Fault::Pause => link.wait(Duration::from_millis(place as u64)),
                Fault::DamagedChunk => {
                    for chunk in link.store.lookup(&owner, &[id], link.now).unwrap_or_default() {
                        link.store.insert(&owner, vec![(id, noise(place, chunk.len()).into())], link.now);
                    }
                }
                Fault::None | Fault::WrongReference | Fault::WrongLength => {}
            }
            let (before, after) = body.split_at(place % body.len());
            let parts = [before, &noise(place, added), after].map(Bytes::copy_from_slice);
            body = parts.concat();
            let damage = |block: &mut Block<'_>| {
                let damaged = place % block.chunks.len();
                match fault {
                    Fault::WrongReference => block.chunks[damaged].id = id,
                    Fault::WrongLength => block.chunks[damaged].len = added,
                    _other => {}
                }
            };
            ids = link.send_with((&owner.clone().into(), "key"), &parts, damage).ids;
            prop_assert!(link.store.bytes() <= max_bytes);
        }
        prop_assert_eq!(Link::new(0).send("acme", &body).ids, ids, "the division into parts changed the chunks");
    }
}
