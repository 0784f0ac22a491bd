//! Decides which process follows a saved background response, and which call pays for it.
//!
//! On a disk it is the only process there is. In a bucket it is the one that has written the *claim* beside the request.
//! It keeps rewriting the claim, and charges nothing once it has failed to for [`VALIDITY`]. Another edge replaces a
//! claim that it has seen unchanged for [`TAKEOVER`], so no clocks are compared.
//!
//! A receipt and a stored object cannot be written together, so they take a two-phase commit. The call prepares its receipt
//! in the intent log, names itself as the *payer* beside the request unless another has, and is then billed. After a crash,
//! the next process spools each prepared receipt whose call is the payer.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Mono, RequestId};
use bytes::Bytes;
use runtime::{Lock, StopToken};
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::store::storage::Precondition;
use crate::store::{CLAIM_SUFFIX, PAYER, ResponseStore};

pub const TAKEOVER: Duration = Duration::from_secs(20);
const VALIDITY: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A permit that makes a drain wait.
pub type DrainPermit = Arc<Option<OwnedSemaphorePermit>>;

/// The saved background responses, and this process's claims.
#[derive(Debug)]
pub struct SavedJobs {
    store: Arc<ResponseStore>,
    /// Signalled when the drain is over.
    interrupted: StopToken,
    /// By the key of the request. An entry outlasts its claim until the keys are removed.
    held: Lock<BTreeMap<String, Weak<Claim>>>,
}

/// The right to follow one response. When it is dropped, the saved request is removed if the response has ended, and is
/// otherwise left to the next claim.
pub struct Claim {
    store: Arc<ResponseStore>,
    /// The key of the response's payer.
    pub(super) payer_key: String,
    lease: watch::Receiver<Lease>,
    ending: watch::Sender<Ending>,
}

/// What the release of a claim removes.
#[derive(Clone, Copy, Debug, Default)]
struct Ending {
    has_ended: bool,
    /// A crashed edge may still have to read another payer, which therefore only expires.
    is_payer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lease {
    Requested,
    Until(Mono),
    Unlimited,
    Lost,
}

/// The task that renews and releases one claim.
struct Keeper {
    jobs: Arc<SavedJobs>,
    key: String,
    lease: watch::Sender<Lease>,
}

impl SavedJobs {
    pub(super) fn new(store: &Arc<ResponseStore>, interrupted: StopToken) -> Self {
        Self { store: Arc::clone(store), interrupted, held: Lock::default() }
    }

    pub fn is_held(&self, key: &str) -> bool {
        self.held.lock().contains_key(key)
    }

    pub(super) fn get(&self, key: &str) -> Option<Arc<Claim>> {
        self.held.lock().get(key)?.upgrade()
    }

    /// Whether a claim was written by this edge, perhaps by an earlier process.
    pub fn is_own(&self, claim: &[u8]) -> bool {
        claim.starts_with(format!("{} ", self.store.node.name).as_bytes())
    }

    /// Claims the request `key`, in place of the claim of this `version` if one is given.
    pub async fn claim(
        self: &Arc<Self>,
        key: &str,
        version: Option<String>,
        awaited: DrainPermit,
    ) -> Option<Arc<Claim>> {
        let host = &self.store.node.host;
        let (lease, mut granted) =
            watch::channel(if self.store.bucket.is_some() { Lease::Requested } else { Lease::Unlimited });
        let (ending, released) = watch::channel(Ending::default());
        let store = Arc::clone(&self.store);
        let claim =
            Arc::new(Claim { store, payer_key: format!("{key}{PAYER}"), lease: granted.clone(), ending });
        self.held.lock().insert(key.to_owned(), Arc::downgrade(&claim));
        let keeper = Keeper { jobs: Arc::clone(self), key: key.to_owned(), lease };
        drop(host.spawn("background-claim", async move {
            Box::pin(keeper.run(version, released)).await;
            drop(awaited);
        }));
        drop(granted.wait_for(|lease| *lease != Lease::Requested).await);
        claim.is_valid(host.now()).then_some(claim)
    }
}

impl Claim {
    /// Whether no other process can have the response.
    pub(super) fn is_valid(&self, now: Mono) -> bool {
        self.lease.borrow().is_valid(now)
    }

    pub fn set_ended(&self, has_ended: bool) {
        self.ending.send_modify(|ending| ending.has_ended = has_ended);
    }

    /// Whether the call `request` is the payer, which it becomes if there is none. `None` if the claim lapses first. A write
    /// that seems to have failed may have taken effect, so this waits until the storage can be read.
    pub(super) async fn become_payer(&self, request: RequestId) -> Option<bool> {
        let ResponseStore { node, storage, .. } = &*self.store;
        let own = Bytes::from(request.to_string());
        loop {
            let is_valid = self.is_valid(node.host.now());
            if is_valid {
                drop(storage.write(&self.payer_key, &own, Precondition::Absent).await);
            }
            match storage.get(&self.payer_key).await {
                Ok(Some(payer)) => {
                    self.ending.send_modify(|ending| ending.is_payer = payer.body == own);
                    return Some(payer.body == own);
                }
                Ok(None) if !is_valid => return None,
                Ok(None) | Err(_) => node.host.sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Claim({:?})", *self.lease.borrow())
    }
}

impl Lease {
    fn is_valid(self, now: Mono) -> bool {
        self == Self::Unlimited || matches!(self, Self::Until(end) if now < end)
    }
}

impl Keeper {
    async fn run(self, version: Option<String>, mut released: watch::Receiver<Ending>) {
        let SavedJobs { store, held, .. } = &*self.jobs;
        let releasing = async {
            while released.changed().await.is_ok() {}
            let has_ended = released.borrow().has_ended;
            has_ended && self.remove_request().await
        };
        let is_removed = tokio::select! {
            biased;
            is_removed = releasing => is_removed,
            () = self.renew(version) => false,
        };
        if is_removed || self.lease.borrow().is_valid(store.node.host.now()) {
            let payer = (is_removed && released.borrow().is_payer).then_some(PAYER);
            let keys: Vec<_> =
                payer.into_iter().chain([CLAIM_SUFFIX]).map(|end| format!("{}{end}", self.key)).collect();
            drop(store.storage.delete(&keys).await);
        }
        held.lock().remove(&self.key);
    }

    /// The request stays until the result is durable.
    async fn remove_request(&self) -> bool {
        let SavedJobs { store, interrupted, .. } = &*self.jobs;
        let storage = &store.storage;
        while store.commit().await.is_err() || storage.delete(std::slice::from_ref(&self.key)).await.is_err()
        {
            if store.node.host.timeout(RETRY_INTERVAL, interrupted.requested()).await.is_ok() {
                return false;
            }
        }
        true
    }

    /// Never returns. A write that seems to have failed may have taken effect, so only what is read back decides.
    async fn renew(&self, mut version: Option<String>) {
        let store = &self.jobs.store;
        let storage = &store.storage;
        let host = &store.node.host;
        let key = format!("{}{CLAIM_SUFFIX}", self.key);
        let token = format!("{} {:x} ", store.node.name, host.random_u64());
        while !matches!(*self.lease.borrow(), Lease::Unlimited | Lease::Lost) {
            let began = host.now();
            let body = Bytes::from(format!("{token}{}", began.as_nanos()));
            let only_if = version.as_deref().map_or(Precondition::Absent, Precondition::Version);
            drop(storage.write(&key, &body, only_if).await);
            let previous = *self.lease.borrow();
            let unchanged = if previous == Lease::Requested { Lease::Until(Mono::ZERO) } else { previous };
            self.lease.send_replace(match storage.get(&key).await {
                Ok(Some(claim)) if claim.body.starts_with(token.as_bytes()) => {
                    version = Some(claim.etag);
                    if claim.body == body { Lease::Until(began + VALIDITY) } else { unchanged }
                }
                Ok(_other) => Lease::Lost,
                Err(_unavailable) => unchanged,
            });
            host.sleep(RENEWAL_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    }
}
