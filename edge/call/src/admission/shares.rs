//! Counts an authenticated caller's connections, calls and slow request bodies against its tenant's share and limits.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use base::Code;
use dialect::ClientApi;
use edge_core::limits::Cost;
use edge_front::identity::Caller;
use edge_front::ingress::ConnectionInfo;
use edge_front::limits::{LimitLevel, LimitPermits, LimitRequest};
use edge_front::rejection::Rejection;
use egress::BodyBuffer;

use crate::admission::{Admission, AdmissionError};

/// A request counts against its client's limits once its body has taken this long. Until then it does not, so that a
/// stream whose body arrives promptly can queue for a limit instead of being rejected.
const SLOW_BODY: Duration = Duration::from_secs(1);

/// Counts the connection for the caller's tenant, unless it is counted already.
///
/// # Errors
/// `overloaded` when the tenant has its share of connections.
pub fn count_connection(connection: &ConnectionInfo, caller: &Caller) -> Result<(), Rejection> {
    let share =
        connection.share.as_ref().filter(|share| share.held.get().is_none() && caller.has_other_tenants());
    let Some(share) = share else { return Ok(()) };
    let taken = share.shares.connections.for_tenant(&caller.principal().tenant).reserve(1);
    share.refused.store(taken.is_err(), Ordering::Relaxed);
    // Another stream of the connection may have been first; this slot is then released.
    drop(share.held.set(taken.map_err(|_full| over_share("connections"))?));
    Ok(())
}

/// Counts a call for the caller's tenant until the result is dropped, and its connection too.
///
/// # Errors
/// `overloaded` when the tenant has its share of either.
pub fn count_call(connection: &ConnectionInfo, caller: &Caller) -> Result<Option<BodyBuffer>, Rejection> {
    count_connection(connection, caller)?;
    // A guard's call runs within the share of the call that it checks.
    let is_for_guard = caller.principal().guard_model.is_some();
    let calls = connection.share.as_ref().and_then(|share| share.shares.calls.as_ref());
    let calls = calls.filter(|_| caller.has_other_tenants() && !is_for_guard);
    let taken = calls.map(|calls| calls.for_tenant(&caller.principal().tenant).reserve(1));
    taken.transpose().map_err(|_full| over_share("calls in progress"))
}

impl Admission {
    /// Awaits a request's body. A slow one holds a slot in the tenant, app and key limiters until it is complete.
    ///
    /// # Errors
    /// The error of `reading`, or the refusal of a limit.
    pub async fn read_under_limits<T>(
        &self,
        caller: &Caller,
        api: ClientApi,
        mut reading: Pin<&mut impl Future<Output = Result<T, Rejection>>>,
    ) -> Result<T, Rejection> {
        // Most bodies arrive with their head, and need no timer.
        if let Poll::Ready(read) = poll_fn(|cx| Poll::Ready(reading.as_mut().poll(cx))).await {
            return read;
        }
        if let Ok(read) = self.node.host.timeout(SLOW_BODY, reading.as_mut()).await {
            return read;
        }
        // Never settled, so that the request counts towards a rate only once, when it is admitted.
        let _permits = acquire_caller_limits(self, caller).map_err(|denied| self.reject(denied, api))?;
        reading.await
    }

    /// Checks the caller's rate limits without using them. Concurrency is left to admission, where a stream can queue.
    pub fn check_rates(&self, caller: &Caller) -> Result<(), AdmissionError> {
        match acquire_caller_limits(self, caller) {
            Err(AdmissionError::Limit(refusal)) if refusal.refused.until().is_none() => Ok(()),
            acquired => acquired.map(drop),
        }
    }
}

fn acquire_caller_limits(admission: &Admission, caller: &Caller) -> Result<LimitPermits, AdmissionError> {
    let principal = caller.principal();
    let limiters = [
        (LimitLevel::Tenant, &principal.tenant_limiter),
        (LimitLevel::App, &principal.app_limiter),
        (LimitLevel::Key, &principal.key_limiter),
    ];
    let cost = Cost { is_new_call: true, ..Cost::default() };
    let limit_requests =
        limiters.map(|(level, limiter)| LimitRequest { level, limiter: Arc::clone(limiter), cost });
    let (permits, _allowance) =
        LimitPermits::acquire(&admission.limit_queue, &limit_requests, admission.node.host.now())
            .map_err(AdmissionError::Limit)?;
    Ok(permits)
}

fn over_share(of: &str) -> Rejection {
    let why = format!("Your tenant is using its full share of this node's {of}. Retry shortly.");
    Rejection::new(Code::Overloaded, why).retry_after(Duration::from_secs(1))
}
