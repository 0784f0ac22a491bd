//! The keys that calls at this edge took last. They answer a repeat here without asking central, and are all that an edge has
//! to go by while central is away.

use std::collections::{BTreeMap, BTreeSet};

use base::{Mono, Name};
use wire::idempotency::{ClaimConclusion, ClaimHolder, IdempotencyKey, KEY_LIFETIME, KeyClaim};

/// Keys kept; the oldest goes first. One takes some 300 bytes.
const MAX_KEYS: usize = 65_536;

/// Keys with their holders, and since when they have them.
#[derive(Debug, Default)]
pub(super) struct RecentKeys {
    by_key: BTreeMap<IdempotencyKey, (Mono, ClaimHolder)>,
    by_age: BTreeSet<(Mono, IdempotencyKey)>,
}

impl RecentKeys {
    /// The call at this edge that has a key.
    pub(super) fn holder(&self, key: &IdempotencyKey, now: Mono) -> Option<ClaimHolder> {
        let (since, holder) = self.by_key.get(key)?;
        (now.since(*since) < KEY_LIFETIME).then(|| holder.clone())
    }

    /// Gives a key to a call at `edge`, which is this one.
    ///
    /// # Errors
    /// The call that has it already.
    pub(super) fn claim(&mut self, claim: &KeyClaim, edge: &Name, now: Mono) -> Result<(), ClaimHolder> {
        let KeyClaim { key, fingerprint, request } = claim.clone();
        if let Some(first) = self.holder(&key, now) {
            return Err(first);
        }
        self.remove(&key);
        if self.by_key.len() >= MAX_KEYS
            && let Some((_since, oldest)) = self.by_age.pop_first()
        {
            self.by_key.remove(&oldest);
        }
        self.by_age.insert((now, key.clone()));
        self.by_key
            .insert(key, (now, ClaimHolder { request, fingerprint, edge: edge.clone(), outcome: None }));
        Ok(())
    }

    /// A call is over. Nothing changes unless it has its key.
    pub(super) fn conclude(&mut self, claim: &KeyClaim, conclusion: ClaimConclusion) {
        let own = self.by_key.get_mut(&claim.key).filter(|(_since, holder)| holder.request == claim.request);
        let Some((_since, holder)) = own else { return };
        match conclusion {
            ClaimConclusion::Keep(outcome) => holder.outcome = Some(outcome),
            ClaimConclusion::Release => self.remove(&claim.key),
        }
    }

    fn remove(&mut self, key: &IdempotencyKey) {
        if let Some((since, _holder)) = self.by_key.remove(key) {
            self.by_age.remove(&(since, key.clone()));
        }
    }
}
