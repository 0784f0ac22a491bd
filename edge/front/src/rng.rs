//! Fast non-cryptographic random numbers for request ids, span ids and weighted choices. Seeded once from the host's
//! entropy, so each number costs one atomic addition instead of a system call.

use std::sync::atomic::{AtomicU64, Ordering};

use runtime::Host;

/// The odd constant of `splitmix64`: successive states differ in about half their bits.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A lock-free `splitmix64` generator. Not for secrets.
#[derive(Debug)]
pub struct Rng(AtomicU64);

impl Rng {
    pub fn new(host: &Host) -> Self {
        Self(AtomicU64::new(host.random_u64()))
    }

    pub fn next_u64(&self) -> u64 {
        let a = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        let b = (a ^ (a >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let c = (b ^ (b >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        c ^ (c >> 31)
    }

    pub fn next_u128(&self) -> u128 {
        (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64())
    }
}
