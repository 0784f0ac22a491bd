//! The part of a call's input that each site has cached, according to the prefix index.

use std::time::Duration;

use base::Tokens;
use upstream::{AffinityId, PrefixMatches};
use wire::prompt::{PromptChain, chain_hash};
use wire::regions::{Site, SiteSet};

/// A call does not travel for a prefix that was last used longer ago.
const CACHE_LIFETIME: Duration = Duration::from_secs(600);

/// What the sites of a pool have of one call's prompt. The default is a call without affinity.
#[derive(Clone, Copy, Debug)]
pub struct CachedInput {
    tokens: [u32; Site::COUNT],
    holder: Option<Site>,
    shared: Tokens,
    /// A uniformly distributed number that all calls of a conversation share.
    conversation: Option<u32>,
}

impl Default for CachedInput {
    fn default() -> Self {
        Self { tokens: [0; Site::COUNT], holder: None, shared: Tokens(0), conversation: None }
    }
}

impl CachedInput {
    /// Reads the `matches` of a `prompt` of `input` tokens. A popular prefix counts as cached everywhere: a site reads it
    /// once for many calls, so it must not keep them from overflowing.
    pub fn new(prompt: &PromptChain, matches: &PrefixMatches, sites: SiteSet, input: Tokens) -> Self {
        let conversation = prompt.key().map(|key| (chain_hash(key, 0) >> 32) as u32);
        let mut cached = Self { conversation, shared: matches.popular(input), ..Self::default() };
        for site in sites.iter() {
            let target = Self::target(site);
            let mut tokens = cached.shared;
            if matches.age(target).is_none_or(|age| age < CACHE_LIFETIME) {
                tokens = tokens.max(matches.cached(target, input));
                if matches.holds(target) {
                    cached.holder = Some(site);
                    // A session without hashes is assumed to repeat its input.
                    tokens = if prompt.prefixes.is_empty() { input } else { tokens };
                }
            }
            if let Some(slot) = cached.tokens.get_mut(site.index()) {
                *slot = u32::try_from(tokens.0).unwrap_or(u32::MAX);
            }
        }
        cached
    }

    /// A site's id in the prefix index.
    pub const fn target(site: Site) -> AffinityId {
        AffinityId(site.index() as u64)
    }

    /// The tokens that `site` need not read.
    pub fn at(&self, site: Site) -> Tokens {
        Tokens(self.tokens.get(site.index()).copied().unwrap_or(0).into())
    }

    /// The site that last served this conversation or document.
    pub const fn holder(&self) -> Option<Site> {
        self.holder
    }

    /// The length of the popular prefix.
    pub(crate) const fn shared(&self) -> Tokens {
        self.shared
    }

    /// The call leaves a draining `site` once the site's share has fallen to this: a new conversation at once, and each
    /// of the site's own at a fixed point of the drain. `None` for a call without affinity.
    pub(crate) fn leaves_at(&self, site: Site) -> Option<f64> {
        let point = f64::from(self.conversation?) / 2_f64.powi(32);
        Some(if self.holder == Some(site) { point } else { 1.0 })
    }
}
