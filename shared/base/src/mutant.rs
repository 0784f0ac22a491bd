//! Mutation testing: deliberate bugs in the product, each of which the simulator must detect.
//!
//! A mutant can be planted only with the feature `mutants`, which only the simulator enables, and only for the current
//! thread (each simulated world has its own). Without the feature, the check is a constant and costs nothing.

macro_rules! mutants {
    ($($(#[doc = $doc:literal])* $name:ident,)*) => {
        /// A bug that can be planted. The product checks for each with [`mutant!`](crate::mutant!).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant { $($(#[doc = $doc])* $name,)* }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The mutant's command-line name.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

mutants! {
    /// The write-ahead log acknowledges a write before it is synced.
    LostSync,
    /// A vote is given before it is durable.
    VoteLost,
    /// An entry counts as durable before it is written.
    EntryNotDurable,
    /// A deposed leader serves reads without confirming with a majority.
    ReadUnconfirmed,
    /// A central node that is cut off from the majority keeps its edges.
    CutOffKeepsEdges,
    /// Grants are sent before their entry commits.
    GrantBeforeCommit,
    /// Credit of an edge's earlier incarnations is granted again.
    LapsedCreditGranted,
    /// The credit of an expired edge is granted again.
    ExpiredCreditGranted,
    /// The cumulative `returned` counter is treated as an increment.
    ReturnsSummed,
    /// A clock that is behind takes the ledger back into a window that ended.
    WindowReopened,
    /// The ledger is set back when the clocks show a time that has passed.
    SlowClocksBelieved,
    /// Receipt positions are ignored, so a repeated batch is applied twice.
    ReceiptsTwice,
    /// A repeated step of publishing adds its receipts to ClickHouse's totals again.
    PublishedTwice,
    /// The totals of a batch are committed although its insert into ClickHouse failed.
    StagedWithoutInsert,
    /// Central acknowledges receipts that no usage store can write, and discards them.
    UnwrittenReceiptsDropped,
    /// A crashed edge's possible spending beyond its receipts is not charged.
    CrashForgotten,
    /// A repricing starts from the receipts' cost, although an earlier one has corrected it.
    RepricedTwice,
    /// A configuration change that an edge missed is treated as delivered when it reconnects.
    RevocationLost,
    /// The cumulative `granted` counter is treated as an increment.
    GrantsSummed,
    /// Calls spend beyond the ceiling recorded in the journal.
    CeilingIgnored,
    /// Returns are reported before they are durable.
    ReturnTooEarly,
    /// An edge's new incarnation is not written to its journal.
    NewLifeNotNoted,
    /// An edge keeps the content of a deleted tenant.
    DeletedTenantKept,
    /// An edge erases the content of a tenant that a restored backup lacks.
    LostTenantErased,
    /// An edge goes on with a batch that another has taken over.
    BatchUnfenced,
    /// A response reaches its client before it reaches the bucket.
    ResponseSavedLate,
    /// A stopping edge hands nothing over.
    HandoverSkipped,
    /// A stopping edge does not wait for its background responses.
    BackgroundNotAwaited,
    /// Both edges charge for a background response that moves between them.
    SuspendedResponseCharged,
    /// An edge with an old configuration erases a newer tenant from the bucket.
    NewTenantErased,
    /// An unused hold is never released.
    HoldLeaked,
    /// Receipts are deleted as soon as they are sent.
    ReceiptsForgotten,
    /// A call is not charged when its client disconnects.
    ChargeDropped,
    /// A superseded edge keeps running.
    SupersededGoesOn,
    /// A call is retried at another server after its response has begun.
    AskedBehindAnswer,
    /// A truncated stream ends as if it were complete.
    CutAsFinished,
    /// A client's disconnect does not cancel the upstream request.
    CancelNotForwarded,
    /// An inconclusive probe leaves an instance's circuit breaker open forever.
    BreakerStuck,
    /// An edge ignores a tenant's data residency.
    ResidencyForgotten,
    /// An edge does not notice that a peer has stopped sending.
    SilenceUnheard,
    /// The coordinator of a concurrency limit does not count calls in progress.
    SharedSlotsUncounted,
    /// A call that a silent node has received is sent elsewhere at once.
    SuspectLinkAbandoned,
    /// A batch of calls that ends while others wait keeps its room in the sender's window.
    StartWindowLeaked,
    /// A region that was down gets all its calls back at once.
    ReturnUnramped,
    /// The age of a saved snapshot is counted from when it was written, not from when it was last confirmed current.
    AgeForgotten,
    /// A hold covers the first model instead of the most expensive one that may serve.
    FirstModelHeld,
    /// A call is billed at the price of the first model tried.
    FirstModelBilled,
    /// A call is billed at the rates although its price says to charge the provider's reported cost.
    ReportedCostIgnored,
    /// Other nodes are not notified when an edge returns after a graceful shutdown.
    ReturnUntold,
    /// A key's list of allowed models is ignored.
    ListIgnored,
    /// A provider whose address changes is still called at the old one.
    UpstreamKept,
    /// A hold on one budget is not released when another budget rejects the call.
    TakeNotUndone,
    /// A call's second budget is not charged.
    SecondChargeDropped,
    /// A failed attempt that a provider may bill is not charged.
    OverheadUnpaid,
    /// A provider key is used again before the time that the provider requested.
    PaceIgnored,
    /// A call stays in the queue after its client disconnects.
    WaiterKept,
    /// An overloaded queue serves its oldest call first, and sheds nothing.
    OverloadIgnored,
    /// Queues ignore tenant weights.
    WeightIgnored,
    /// Batch calls have the same queue priority as interactive ones.
    BatchUnyielding,
    /// A charged call releases its idempotency key when its client disconnects.
    ChargedKeyFreed,
    /// A call whose client left is settled without waiting for its usage.
    UsageNotAwaited,
    /// A call stops waiting for its grant after one review.
    GrantNotAwaited,
    /// An idle edge keeps no standing credit.
    NoStandingCredit,
    /// A process crash is charged like a power loss.
    IntentsIgnored,
    /// A restarted edge requests standing credit only at an account's next call.
    StandingNotRenewed,
    /// A canary replaces its baseline, instead of having it as its failover.
    CanaryWithoutFailover,
    /// The budgets of a baseline do not pay for its canary.
    CanaryOutsideBudget,
    /// A realtime session keeps the budgets with which it opened.
    SessionKeepsPayers,
    /// An aborted rollout stays in the configuration of the edges.
    AbortNotPublished,
    /// Each request of a batch is billed the usage of the whole batch.
    BatchBilledWhole,
    /// The results of a batch are handed out in reverse order.
    BatchResultsReversed,
    /// A node does not compare a block that it rebuilt from references with its digest.
    BlockUnverified,
    /// A continued stream is billed the input that its last upstream reports, which includes the resent text.
    ResentTextBilled,
    /// The copy of a call is also held and charged under the caller's budgets.
    ShadowPaidByTenant,
    /// Budgets count a call that the client's own credential has served.
    ClientCallCharged,
    /// A client's credential goes to every provider of a route that takes one.
    ClientCredentialShared,
    /// A registered replica is removed while the edge that gets its heartbeats is cut off from central.
    UnreachableEdgeIgnored,
    /// A registered replica stays after its heartbeats have stopped.
    MissedHeartbeatsIgnored,
    /// An edge that reconnects is not sent the changes of minted keys that it missed.
    MintedChangesLost,
    /// An edge accepts a secret after its expiry or the end of its overlap.
    ExpiryIgnored,
    /// An edge accepts a paused key.
    PauseIgnored,
    /// An edge accepts a remembered JWT after its expiry, or after its issuer's keys have become stale.
    CachedTokenNeverExpires,
    /// An edge accepts a remembered JWT after its signing key was withdrawn.
    IssuerChangeIgnored,
    /// A change of a tenant's objects leaves no audit record.
    TenantChangeNotAudited,
    /// An event counts as delivered although its receiver refused it.
    FailedWebhookSkipped,
    /// Only the leader's memory holds which events were delivered.
    WebhookProgressNotCommitted,
    /// A cache key leaves out the tenant.
    CacheKeyLacksTenant,
    /// An edge serves cached responses after their purge.
    PurgeIgnored,
    /// A response is sent without the checks of its guardrails.
    ResponseUnguarded,
    /// A request that reuses the scan of a text does not learn the values of its placeholders.
    ReusedScanLacksValues,
    /// A tool call that reached a server is retried.
    ToolCallRetried,
    /// A tool call that reached a server is charged only if its result arrives.
    FailedToolCallFree,
    /// Usage reports can lower the estimates of a model without limit.
    CalibrationUnbounded,
}

/// Whether a mutant is planted: `if base::mutant!(LostSync) { … }`.
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutant::is_planted($crate::mutant::Mutant::$name)
    };
}

/// Whether `mutant` is planted in this thread; never without the feature `mutants`.
#[cfg(not(feature = "mutants"))]
pub const fn is_planted(_mutant: Mutant) -> bool {
    false
}

#[cfg(feature = "mutants")]
pub use planted::{Planted, is_planted, plant};

#[cfg(feature = "mutants")]
mod planted {
    use std::cell::Cell;
    use std::marker::PhantomData;

    use super::Mutant;

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Keeps a mutant planted until it is dropped.
    #[derive(Debug)]
    #[must_use = "the mutant is gone when this is dropped"]
    pub struct Planted {
        before: Option<Mutant>,
        /// The guard must stay on the thread that planted the mutant.
        _not_send: PhantomData<*const ()>,
    }

    /// Plants `mutant` in this thread, replacing any other.
    pub fn plant(mutant: Mutant) -> Planted {
        Planted { before: PLANTED.replace(Some(mutant)), _not_send: PhantomData }
    }

    /// Whether `mutant` is planted in this thread.
    pub fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }

    impl Drop for Planted {
        fn drop(&mut self) {
            PLANTED.set(self.before);
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_mutant_is_planted_until_its_guard_goes() {
            let planted = plant(Mutant::LostSync);
            assert!(crate::mutant!(LostSync) && !crate::mutant!(VoteLost));
            let other = plant(Mutant::VoteLost);
            assert!(crate::mutant!(VoteLost) && !crate::mutant!(LostSync));
            drop(other);
            assert!(crate::mutant!(LostSync));
            drop(planted);
            assert!(!crate::mutant!(LostSync));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_planted_unless_somebody_does() {
        assert!(Mutant::ALL.iter().all(|mutant| !is_planted(*mutant)));
    }
}
