//! Remembers which site has each prompt, and tells other regions, because a conversation's next turn may enter there.
//!
//! A prompt is announced when it is new, has moved or has doubled, and only to regions within its residency whose round
//! trip is shorter than its prefill. A lost or dropped announcement costs one cache miss.

use std::time::Duration;

use base::{Mono, Tokens};
use steering::CachedInput;
use upstream::{AffinityId, ModelSpeed, PrefixIndex};
use wire::prompt::{PrefixNote, PromptChain};
use wire::regions::{Site, SiteSet};

use super::RegionSteering;
use super::pick::RouterDecision;

/// The most announcements that an edge sends with one load report, to all other edges together.
pub(super) const MAX_ANNOUNCEMENTS: usize = 256;

/// A prompt on its way to a site. It is recorded only if the site responds, so a refusal attracts no later turn.
#[derive(Debug)]
pub(super) struct SentPrompt {
    prompt: PromptChain,
    scope: AffinityId,
    site: Site,
    audience: Option<Audience>,
}

/// The regions that should learn where a prompt is cached.
#[derive(Clone, Copy, Debug)]
pub(super) struct Audience {
    allowed: SiteSet,
    prefill: Duration,
}

impl Audience {
    pub(super) fn includes(&self, region: Site, rtt: Duration) -> bool {
        self.allowed.contains(region) && rtt < self.prefill
    }
}

impl SentPrompt {
    /// `None` if the call has no affinity, or its model only one site.
    pub(super) fn new(chosen: &RouterDecision, prompt: &PromptChain) -> Option<Self> {
        let RouterDecision { pool, call, decision, speed, has_choice, .. } = chosen;
        let site = decision.site;
        let is_news = call.cached.holder() != Some(site)
            || call.cached.at(site).0.checked_ilog2() < call.input.0.checked_ilog2();
        let audience = || {
            let speed = ModelSpeed::from_measured(Some(*speed));
            Audience {
                allowed: call.allowed,
                prefill: steering::saved_prefill(&speed, Tokens(0), call.input),
            }
        };
        (*has_choice && !prompt.is_empty()).then(|| Self {
            prompt: prompt.clone(),
            scope: pool.scope,
            site,
            audience: is_news.then(audience),
        })
    }
}

impl RegionSteering {
    pub(super) fn record_prompt(&self, sent: &SentPrompt, now: Mono) {
        let target = CachedInput::target(sent.site);
        self.prefixes.record(sent.scope, target, &sent.prompt, now);
        let Some(audience) = sent.audience else { return };
        let mut unsent = self.announcements.lock();
        if unsent.len() < MAX_ANNOUNCEMENTS {
            unsent.push((audience, PrefixIndex::note(sent.scope, target, &sent.prompt)));
        }
    }

    /// Takes the announcements since the last call, the longest prompts first.
    pub(super) fn take_announcements(&self) -> Vec<(Audience, PrefixNote)> {
        let mut unsent = std::mem::take(&mut *self.announcements.lock());
        unsent.sort_by_key(|(audience, _)| std::cmp::Reverse(audience.prefill));
        unsent
    }
}
