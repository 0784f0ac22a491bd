//! Decides what stays in one arm of a rollout: the end user, else the conversation, else only the request.
//!
//! A conversation is identified by its session id or its opening, which needs no state. But separate requests can look
//! like one conversation: they follow the same example turns, or have their application's `prompt_cache_key`. The
//! prefix index counts such a shared start. Its requests are then assigned one by one, and the index keeps their arms
//! for their next turns.

use canary::{Assignment, Subject};
use upstream::AffinityId;
use wire::catalog::rollout::{CanaryRollout, FULL_SHARE};
use wire::prompt::{PromptChain, chain_hash, chain_name};
use wire::rollout::Arm;

use crate::routing::{Router, RoutingContext};

/// A start is shared once this many calls have it that continue no known call.
const SHARED_AFTER: u32 = 8;

/// The entries for the prefix index once a call is sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ArmNotes {
    /// The call's start, unless it continues or repeats a known call.
    start: Option<u64>,
    /// The hash of the call's prompt and session.
    prompt: Option<u64>,
}

/// The call's place in `rollout`.
pub(super) fn assign(
    rollout: &CanaryRollout,
    RoutingContext { router, arrival, caller, call, .. }: &RoutingContext<'_>,
) -> (Subject, Assignment, ArmNotes) {
    let by = |subject| Assignment::of(rollout, &caller.principal().tenant, subject);
    let stateless = |subject| (subject, by(subject), ArmNotes::default());
    let user = arrival.attribution.named_user().map(|user| Subject::EndUser(user.0));
    if let Some(subject) = user.or_else(|| arrival.attribution.session.map(Subject::Conversation)) {
        return stateless(subject);
    }
    let chain = call.prompt_chain(arrival, caller);
    let Some(conversation) = chain.conversation().map(Subject::Conversation) else {
        return stateless(Subject::Request(chain_name(0, &arrival.request.0.to_le_bytes())));
    };
    if rollout.is_promoted || (chain.session.is_some() && !chain.is_cache_key) {
        return stateless(conversation);
    }
    let in_session = |hash| chain_hash(hash, chain.session.unwrap_or_default());
    let notes = ArmNotes { start: None, prompt: Some(in_session(chain.whole)) };
    let Some(start) = chain.previous.or(chain.session).map(in_session) else {
        return (conversation, by(conversation), notes);
    };
    let look_up = |kind, hash| router.look_up(scope(kind, rollout), &PromptChain::of_session(Some(hash)));
    let arm_of = |prompt| {
        let found = look_up("arms", in_session(prompt));
        [Arm::Baseline, Arm::Canary].into_iter().find(|arm| found.holds(arm_id(*arm)))
    };
    let repeated = arm_of(chain.whole);
    let earlier = repeated.or_else(|| arm_of(chain.previous?));
    let is_shared = look_up("starts", start).session_uses() >= SHARED_AFTER;
    let subject = if is_shared { Subject::Request(chain.whole) } else { conversation };
    let mut assignment = by(subject);
    if assignment.is_random && (1..FULL_SHARE).contains(&rollout.share) {
        assignment.arm = earlier.unwrap_or(assignment.arm);
    }
    (subject, assignment, ArmNotes { start: earlier.is_none().then_some(start), ..notes })
}

impl ArmNotes {
    pub(super) fn record(self, router: &Router, rollout: &CanaryRollout, arm: Arm) {
        router.record(scope("starts", rollout), AffinityId::default(), &PromptChain::of_session(self.start));
        router.record(scope("arms", rollout), arm_id(arm), &PromptChain::of_session(self.prompt));
    }
}

fn scope(kind: &str, rollout: &CanaryRollout) -> AffinityId {
    AffinityId(chain_name(rollout.seed, kind.as_bytes()))
}

fn arm_id(arm: Arm) -> AffinityId {
    AffinityId::of(&[arm.as_str()])
}
