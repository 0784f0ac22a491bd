//! Response rate limiting per /24 or /56, so that spoofed queries cannot flood a victim.
//!
//! The table has a fixed size and never evicts: networks that hash to the same slot share its rate, and the hash is
//! keyed with a secret. Every second query above the rate is redirected to TCP, where a real resolver still gets its
//! answer.

use std::net::IpAddr;
use std::time::Duration;

use base::Mono;
use geo::AddressBlock;

use crate::mix;

/// One mebibyte in total.
const SLOTS: usize = 1 << 16;

/// A network may use this much of its rate in a burst.
const BURST: Duration = Duration::from_secs(1);

/// The action for a UDP query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateLimitAction {
    /// Answer it.
    Answer,
    /// Send a truncated response, so that the client retries over TCP.
    Slip,
    /// Drop it.
    Drop,
}

/// Limits the rate of UDP responses per client network.
#[derive(Debug)]
pub struct ResponseRateLimiter {
    /// The time that one response uses up.
    cost: Duration,
    secret: u64,
    slots: Vec<RateSlot>,
}

/// Rate limit state of the networks that hash to one slot.
#[derive(Clone, Debug, Default)]
struct RateSlot {
    spent_until: Mono,
    slipped: bool,
}

impl ResponseRateLimiter {
    /// Allows each network `per_s` responses per second; 0 is unlimited. `secret` must be random.
    pub fn new(per_s: u32, secret: u64) -> Self {
        let cost = Duration::from_secs(1).checked_div(per_s).unwrap_or_default();
        Self { cost, secret, slots: vec![RateSlot::default(); SLOTS] }
    }

    /// Counts a query and decides on the action.
    pub fn check(&mut self, from: IpAddr, now: Mono) -> RateLimitAction {
        let block = AddressBlock::of(from.to_canonical());
        let at = usize::try_from(mix(block.prefix(block.bits()) ^ self.secret) % SLOTS as u64).ok();
        let Some(slot) = at.and_then(|at| self.slots.get_mut(at)) else { return RateLimitAction::Answer };
        let until = slot.spent_until.max(now) + self.cost;
        if until.since(now) <= BURST {
            slot.spent_until = until;
            return RateLimitAction::Answer;
        }
        slot.slipped = !slot.slipped;
        if slot.slipped { RateLimitAction::Slip } else { RateLimitAction::Drop }
    }
}

#[cfg(test)]
mod tests {
    use super::RateLimitAction::{Answer, Drop, Slip};
    use super::*;

    #[test]
    fn a_network_beyond_its_rate_slips_every_second_time_and_harms_no_other() {
        let mut limiter = ResponseRateLimiter::new(2, 7);
        let mut ask =
            |from: &str, ms: u64| limiter.check(from.parse().unwrap(), Mono::from_nanos(ms * 1_000_000));
        let flood =
            ["11.0.0.1", "11.0.0.2", "::ffff:11.0.0.3", "11.0.0.4", "11.0.1.1"].map(|from| ask(from, 0));
        assert_eq!(flood, [Answer, Answer, Slip, Drop, Answer]);
        assert_eq!([499, 500, 500].map(|ms| ask("11.0.0.1", ms)), [Slip, Answer, Drop]);
    }
}
