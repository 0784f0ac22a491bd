//! The keys that calls at this edge took last. They answer a repeat here without asking central, and are all that an edge has
//! to go by while central is away.

use std::collections::{BTreeMap, BTreeSet};

use base::{Mono, Name};
use wire::idempotency::{Claim, Conclusion, Holder, KEY_LIFETIME, Key};

/// Keys kept; the oldest goes first. One takes some 300 bytes.
const KEPT: usize = 65_536;

/// Keys with their holders, and since when they have them.
#[derive(Debug, Default)]
pub(super) struct Keys {
    taken: BTreeMap<Key, (Mono, Holder)>,
    by_age: BTreeSet<(Mono, Key)>,
}

impl Keys {
    /// The call at this edge that has a key.
    pub(super) fn holder(&self, key: &Key, now: Mono) -> Option<Holder> {
        let (since, holder) = self.taken.get(key)?;
        (now.since(*since) < KEY_LIFETIME).then(|| holder.clone())
    }

    /// Gives a key to a call at `edge`, which is this one.
    ///
    /// # Errors
    /// The call that has it already.
    pub(super) fn take(&mut self, claim: &Claim, edge: &Name, now: Mono) -> Result<(), Holder> {
        let Claim { key, fingerprint, request } = claim.clone();
        if let Some(first) = self.holder(&key, now) {
            return Err(first);
        }
        self.remove(&key);
        if self.taken.len() >= KEPT
            && let Some((_since, oldest)) = self.by_age.pop_first()
        {
            self.taken.remove(&oldest);
        }
        self.by_age.insert((now, key.clone()));
        self.taken.insert(key, (now, Holder { request, fingerprint, edge: edge.clone(), outcome: None }));
        Ok(())
    }

    /// A call is over. Nothing changes unless it has its key.
    pub(super) fn conclude(&mut self, claim: &Claim, conclusion: Conclusion) {
        let own = self.taken.get_mut(&claim.key).filter(|(_since, holder)| holder.request == claim.request);
        let Some((_since, holder)) = own else { return };
        match conclusion {
            Conclusion::Keep(outcome) => holder.outcome = Some(outcome),
            Conclusion::Release => self.remove(&claim.key),
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some((since, _holder)) = self.taken.remove(key) {
            self.by_age.remove(&(since, key.clone()));
        }
    }
}
