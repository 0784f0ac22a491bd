//! Assigns users to arms by a hash, so that all edges agree without sharing state.

use base::TenantName;
use wire::catalog::rollout::{CanaryRollout, FULL_SHARE};
use wire::rollout::Arm;

/// The unit that stays in one arm. It is called a user, whichever of these identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The hash of an end user.
    EndUser(u64),
    /// The hash of a conversation's id or first messages.
    Conversation(u64),
    /// A number that identifies a request that belongs to no conversation.
    Request(u64),
}

/// A user's place in one rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The assigned arm.
    pub arm: Arm,
    /// The hash of the rollout, the tenant and the user.
    pub user: u64,
    /// Whether the hash chose the arm. The users of a listed tenant are no random sample.
    pub is_random: bool,
}

impl Assignment {
    /// Assigns a user. A larger share only adds users to the canary. Edges of different releases must agree, so the hash
    /// never changes.
    pub fn of(rollout: &CanaryRollout, tenant: &TenantName, subject: Subject) -> Self {
        let start = mix_text(rollout.seed, tenant.as_str());
        let user = match subject {
            Subject::EndUser(hash) => mix(mix(start ^ 1) ^ hash),
            Subject::Conversation(hash) => mix(mix(start ^ 2) ^ hash),
            Subject::Request(id) => mix(mix(start ^ 3) ^ id),
        };
        let is_listed = rollout.tenants.binary_search(tenant).is_ok();
        let is_member =
            rollout.is_promoted || is_listed || user % u64::from(FULL_SHARE) < rollout.share.into();
        Self { arm: if is_member { Arm::Canary } else { Arm::Baseline }, user, is_random: !is_listed }
    }
}

fn mix_text(start: u64, text: &str) -> u64 {
    text.bytes().fold(mix(start), |hash, byte| mix(hash ^ u64::from(byte)))
}

/// One step of SplitMix64.
pub(crate) const fn mix(value: u64) -> u64 {
    let a = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let b = (a ^ (a >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let c = (b ^ (b >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    c ^ (c >> 31)
}
