//! Enforces limits across nodes, by running [`LimitSharing`] over the mesh.
//!
//! A call first passes its node's own limiter, which counts the whole limit. It then [reserves](SharedLimits::reserve)
//! its part of the shared limit and [confirms](SharePermit::confirm) that, which waits only if the node's share is too
//! small. A refusal is remembered, so that [`SharedLimits::check`] keeps further calls in their queue.

mod daily;
mod peers;
mod permit;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use base::{Mono, Priority};
use runtime::{Host, Lock};
use telemetry::metrics::SharedLimitMetrics;
use tokio::sync::{Notify, oneshot};
use upstream::sharing::{Claim, Decision, Effect, LOCAL_PREFIX, LimitSharing, LimitStatus};
use wire::catalog::Limits;
use wire::limits::{LimitId, LimitKind, LimitScope, Member};

use peers::PeerStream;
pub use permit::SharePermit;

/// A node's access to shared limits. It admits everything until it is started. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SharedLimits(Arc<OnceLock<Arc<SharingNode>>>);

/// The kind of object that has a limit, which decides the nodes that share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitTier {
    /// A tenant, app, key or model.
    Admission,
    Replica,
    ProviderKey,
}

/// A call's demand on one subject's limits.
#[derive(Clone, Copy, Debug)]
pub struct ShareRequest<'a> {
    pub tier: LimitTier,
    /// The subject's name, which is the same at every node.
    pub subject: &'a Arc<str>,
    /// The limits that apply to the call.
    pub limits: Limits,
    /// 1, or 0 to take nothing.
    pub calls: u64,
    pub stream: bool,
    pub tokens: u64,
    /// The priority with which the call queues if it gets no slot; `None` if it does not queue.
    pub queues_as: Option<Priority>,
}

/// The shared limit that refused a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRefusal {
    pub kind: LimitKind,
    /// When a rate admits the call.
    pub until: Option<Mono>,
}

#[derive(Debug)]
struct SharingNode {
    host: Host,
    me: Member,
    /// Whether limits without a scope are shared.
    shares_by_default: AtomicBool,
    /// A copy of [`LimitSharing::has_leased`] that needs no lock.
    has_leased: AtomicBool,
    /// No other lock is taken under this one.
    state: Lock<SharingState>,
    daily_file: tokio::sync::Mutex<Option<daily::DailyFile>>,
    offered: Notify,
    metrics: SharedLimitMetrics,
}

#[derive(Debug)]
struct SharingState {
    sharing: LimitSharing,
    streams: BTreeMap<Member, PeerStream>,
    /// The calls that wait for a decision, by ticket.
    asking: BTreeMap<u64, (Claim, oneshot::Sender<Decision>)>,
    offers: Vec<LimitId>,
    /// Until this time, some other node has shares.
    in_use_until: Mono,
}

impl SharedLimits {
    /// The scope in force for `limits`.
    pub fn scope(&self, tier: LimitTier, limits: &Limits) -> LimitScope {
        let Some(node) = self.0.get() else { return LimitScope::Edge };
        let default = match tier {
            _ if !node.shares_by_default.load(Ordering::Relaxed) => LimitScope::Edge,
            LimitTier::Admission => LimitScope::Region,
            LimitTier::Replica | LimitTier::ProviderKey => LimitScope::Mesh,
        };
        limits.scope.unwrap_or(default)
    }

    /// Checks whether a call is known to be refused, without taking anything.
    ///
    /// # Errors
    /// The [`ShareRefusal`] that lasts longest.
    pub fn check(&self, request: &ShareRequest<'_>, now: Mono) -> Result<(), ShareRefusal> {
        let Some((node, claims)) = self.leased_claims(request) else { return Ok(()) };
        let mut state = node.state.lock();
        let refusal = |claim: Claim| {
            state.sharing.check(&claim, now).err().map(|until| ShareRefusal { kind: claim.id.kind, until })
        };
        let Some(longest) = claims.filter_map(refusal).max_by_key(|refusal| refusal.until) else {
            return Ok(());
        };
        node.run_effects(&mut state, now);
        Err(longest)
    }

    /// Takes what this node's shares cover. Returns `None` if no limit of the request is shared.
    #[must_use]
    pub fn reserve(&self, request: &ShareRequest<'_>) -> Option<Box<SharePermit>> {
        self.claims(request).map(|(node, claims)| Box::new(SharePermit::reserve(node, claims)))
    }

    /// The use of the request's limits by all nodes, where this node knows it.
    pub fn statuses(&self, request: &ShareRequest<'_>, now: Mono) -> Vec<(LimitKind, LimitStatus)> {
        let Some((node, claims)) = self.leased_claims(request) else { return Vec::new() };
        let state = node.state.lock();
        claims.filter_map(|claim| Some((claim.id.kind, state.sharing.status(&claim.id, now)?))).collect()
    }

    /// The request's claims, if other nodes can have a part in them.
    fn leased_claims<'a>(
        &'a self,
        request: &ShareRequest<'a>,
    ) -> Option<(&'a Arc<SharingNode>, impl Iterator<Item = Claim> + use<'a>)> {
        self.0.get().filter(|node| node.has_leased.load(Ordering::Relaxed))?;
        self.claims(request)
    }

    fn claims<'a>(
        &'a self,
        request: &ShareRequest<'a>,
    ) -> Option<(&'a Arc<SharingNode>, impl Iterator<Item = Claim> + use<'a>)> {
        let ShareRequest { tier, subject, mut limits, calls, stream, tokens, queues_as } = *request;
        let node = self.0.get().filter(|_node| !limits.is_unlimited())?;
        let mut local = None::<Arc<str>>;
        let region = match self.scope(tier, &limits) {
            // A daily limit is counted here in every scope, so that its use is saved.
            LimitScope::Edge => {
                limits = Limits { tokens_per_day: Some(limits.tokens_per_day?), ..Limits::default() };
                local = Some(format!("{LOCAL_PREFIX}{subject}").into());
                None
            }
            // Only the edges of a replica's region call it.
            LimitScope::Mesh if tier != LimitTier::Replica => None,
            LimitScope::Region | LimitScope::Mesh => Some(&node.me.region),
        };
        let includes_central = tier == LimitTier::ProviderKey;
        let applying =
            limits.configured().filter(move |(kind, _limit)| stream || *kind != LimitKind::Streams);
        let claims = applying.map(move |(kind, limit)| Claim {
            id: LimitId {
                subject: Arc::clone(local.as_ref().unwrap_or(subject)),
                kind,
                region: region.cloned(),
                includes_central,
            },
            limit,
            amount: if kind.counts_tokens() { tokens } else { calls },
            queues_as,
        });
        Some((node, claims))
    }
}

impl SharingNode {
    /// Changes the state, and carries out the effects.
    fn update<T>(&self, change: impl FnOnce(&mut SharingState, Mono) -> T) -> T {
        let mut state = self.state.lock();
        let now = self.host.now();
        let result = change(&mut state, now);
        self.run_effects(&mut state, now);
        self.has_leased.store(state.sharing.has_leased(), Ordering::Relaxed);
        result
    }

    fn run_effects(&self, state: &mut SharingState, now: Mono) {
        while let Some(effect) = state.sharing.next_effect(now) {
            match effect {
                Effect::Send(to, message) => state.send(&to, message),
                Effect::Decide(ticket, decision) => {
                    if let Some((claim, call)) = state.asking.remove(&ticket)
                        && let Err(Decision::Admitted(refilled_at)) = call.send(decision)
                    {
                        state.sharing.settle(&claim, 0, refilled_at, now);
                    }
                }
                Effect::Offer(id) => {
                    state.offers.push(id);
                    self.offered.notify_one();
                }
            }
        }
    }
}
