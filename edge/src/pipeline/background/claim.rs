//! Decides which process follows a saved background response. That process charges it, so at most one may.
//!
//! On a disk it is the only process there is. In a bucket it is the one that has written the *claim* beside the request.
//! It keeps rewriting the claim, and charges nothing once it has failed to for [`VALIDITY`]. Another edge replaces a
//! claim that it has seen unchanged for [`TAKEOVER`], so no clocks are compared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Mono, TenantId};
use bytes::Bytes;
use runtime::{Lock, StopToken};
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::pipeline::store::ResponseStore;
use crate::pipeline::store::storage::{Precondition, Storage};

/// A claim's key is that of its request, and this.
pub(crate) const CLAIM_SUFFIX: &str = "@claim";
pub(crate) const TAKEOVER: Duration = Duration::from_secs(20);
const VALIDITY: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A permit that makes a drain wait.
pub(crate) type DrainPermit = Arc<Option<OwnedSemaphorePermit>>;

/// The saved background responses, and this process's claims.
#[derive(Debug)]
pub(crate) struct SavedJobs {
    store: Arc<ResponseStore>,
    pub(crate) storage: Storage,
    /// Signalled when the drain is over.
    interrupted: StopToken,
    /// By the key of the request. An entry outlasts its claim until the keys are removed.
    held: Lock<BTreeMap<String, Weak<Claim>>>,
}

/// The right to follow one response. When it is dropped, the saved request is removed if the response has ended, and is
/// otherwise left to the next claim.
pub(crate) struct Claim {
    lease: watch::Receiver<Lease>,
    has_ended: watch::Sender<bool>,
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
    tenant: TenantId,
    key: String,
    lease: watch::Sender<Lease>,
}

impl SavedJobs {
    pub(super) fn new(store: &Arc<ResponseStore>, storage: Storage, interrupted: StopToken) -> Self {
        Self { store: Arc::clone(store), storage, interrupted, held: Lock::default() }
    }

    pub(crate) fn is_held(&self, key: &str) -> bool {
        self.held.lock().contains_key(key)
    }

    pub(super) fn get(&self, key: &str) -> Option<Arc<Claim>> {
        self.held.lock().get(key)?.upgrade()
    }

    /// Whether a claim was written by this edge, perhaps by an earlier process.
    pub(crate) fn is_own(&self, claim: &[u8]) -> bool {
        claim.starts_with(format!("{} ", self.store.node.name).as_bytes())
    }

    /// Claims the request `key`, in place of the claim of this `version` if one is given.
    pub(crate) async fn claim(
        self: &Arc<Self>,
        (tenant, key): (&TenantId, &str),
        version: Option<String>,
        awaited: DrainPermit,
    ) -> Option<Arc<Claim>> {
        let host = &self.store.node.host;
        let (lease, mut granted) =
            watch::channel(if self.storage.bucket().is_some() { Lease::Requested } else { Lease::Unlimited });
        let (has_ended, released) = watch::channel(false);
        let claim = Arc::new(Claim { lease: granted.clone(), has_ended });
        self.held.lock().insert(key.to_owned(), Arc::downgrade(&claim));
        let keeper = Keeper { jobs: Arc::clone(self), tenant: tenant.clone(), key: key.to_owned(), lease };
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

    pub(crate) fn set_ended(&self, has_ended: bool) {
        self.has_ended.send_replace(has_ended);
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
    async fn run(self, version: Option<String>, mut released: watch::Receiver<bool>) {
        let SavedJobs { store, storage, held, .. } = &*self.jobs;
        let releasing = async {
            while released.changed().await.is_ok() {}
            let has_ended = *released.borrow();
            has_ended && self.remove_request().await
        };
        let is_removed = tokio::select! {
            biased;
            is_removed = releasing => is_removed,
            () = self.renew(version) => false,
        };
        if is_removed || self.lease.borrow().is_valid(store.node.host.now()) {
            drop(storage.delete(&[format!("{}{CLAIM_SUFFIX}", self.key)]).await);
        }
        held.lock().remove(&self.key);
    }

    /// The request stays until the result is durable.
    async fn remove_request(&self) -> bool {
        let SavedJobs { store, storage, interrupted, .. } = &*self.jobs;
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
        let SavedJobs { store, storage, .. } = &*self.jobs;
        let host = &store.node.host;
        let key = format!("{}{CLAIM_SUFFIX}", self.key);
        let token = format!("{} {:x} ", store.node.name, host.random_u64());
        while !matches!(*self.lease.borrow(), Lease::Unlimited | Lease::Lost) {
            let began = host.now();
            let body = Bytes::from(format!("{token}{}", began.as_nanos()));
            let only_if = version.as_deref().map_or(Precondition::Absent, Precondition::Version);
            drop(storage.put(&self.tenant, &key, &body, only_if).await);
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
