//! How many datagrams a second a /24 or /56 is answered, so that forged queries flood nobody.
//!
//! The table has a fixed size and forgets nothing: networks that meet in a slot share its rate, and a secret decides
//! which do. Every second query beyond the rate is sent to TCP, where a real resolver still gets its answer.

use std::net::IpAddr;
use std::time::Duration;

use base::Mono;
use geo::AddressBlock;

use crate::mix;

/// A mebibyte of them.
const SLOTS: usize = 1 << 16;

/// A network may have so much of its rate at once.
const BURST: Duration = Duration::from_secs(1);

/// What becomes of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RateLimitAction {
    /// It is answered.
    Answer,
    /// It is told to come over TCP.
    Slip,
    /// It gets nothing.
    Drop,
}

/// The rates of all networks.
#[derive(Debug)]
pub struct ResponseRateLimiter {
    /// Of one answer.
    cost: Duration,
    secret: u64,
    slots: Vec<RateSlot>,
}

#[derive(Clone, Debug, Default)]
struct RateSlot {
    spent_until: Mono,
    slipped: bool,
}

impl ResponseRateLimiter {
    /// Allows each network `per_s` answers a second, or any number for 0. `secret` is a random number.
    #[must_use]
    pub fn new(per_s: u32, secret: u64) -> Self {
        let cost = Duration::from_secs(1).checked_div(per_s).unwrap_or_default();
        Self { cost, secret, slots: vec![RateSlot::default(); SLOTS] }
    }

    /// Counts a datagram.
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
