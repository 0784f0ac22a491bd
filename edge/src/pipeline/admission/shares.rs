//! Counts an authenticated caller's connections, calls and slow request bodies against its tenant's share and limits.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::Code;
use dialect::Api;
use edge_core::limits::Ask;
use egress::Gathering;

use crate::identity::Caller;
use crate::ingress::Via;
use crate::limits::{Level, Passes, Wish};
use crate::pipeline::admission::Denied;
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;

/// A request counts under its caller's limits once its body has taken this long. Until then it does not, so that a
/// stream whose body comes promptly can queue for a limit instead of being refused.
const SLOW_BODY: Duration = Duration::from_secs(1);

impl Via {
    /// Counts the connection for the caller's tenant, unless it is counted already.
    ///
    /// # Errors
    /// `overloaded` when the tenant has its share of connections.
    pub(crate) fn count_connection(&self, caller: &Caller) -> Result<(), Rejection> {
        let share = self.share.as_ref().filter(|share| share.held.get().is_none() && has_neighbours(caller));
        let Some(share) = share else { return Ok(()) };
        let taken = share.shares.connections.share(&caller.principal().tenant).take(1);
        share.refused.store(taken.is_err(), Ordering::Relaxed);
        // Another stream of the connection may have been first; this place is then given back.
        drop(share.held.set(taken.map_err(|_full| over_share("connections"))?));
        Ok(())
    }

    /// Counts a call for the caller's tenant until the result is dropped, and its connection too.
    ///
    /// # Errors
    /// `overloaded` when the tenant has its share of either.
    pub(crate) fn count_call(&self, caller: &Caller) -> Result<Option<Gathering>, Rejection> {
        self.count_connection(caller)?;
        let calls = self.share.as_ref().and_then(|share| share.shares.calls.as_ref());
        let calls = calls.filter(|_| has_neighbours(caller));
        let taken = calls.map(|calls| calls.share(&caller.principal().tenant).take(1));
        taken.transpose().map_err(|_full| over_share("calls in progress"))
    }
}

/// Awaits a request's body. One that is slow holds a place under the limits of its tenant, application and key until it
/// is complete.
///
/// # Errors
/// The error of `reading`, or the refusal of a limit.
pub(crate) async fn read_under_limits<T>(
    edge: &Edge,
    caller: &Caller,
    api: Api,
    mut reading: Pin<&mut impl Future<Output = Result<T, Rejection>>>,
) -> Result<T, Rejection> {
    if let Ok(read) = edge.host.timeout(SLOW_BODY, reading.as_mut()).await {
        return read;
    }
    // Never settled, so that the request counts towards a rate only once, when it is admitted.
    let _passes = enter(edge, caller).map_err(|denied| {
        edge.metrics.denied(&denied);
        denied.told(edge.host.now(), edge.host.wall(), api)
    })?;
    reading.await
}

fn enter(edge: &Edge, caller: &Caller) -> Result<Passes, Denied> {
    let principal = caller.principal();
    let gates = [
        (Level::Tenant, &principal.tenant_gate),
        (Level::App, &principal.app_gate),
        (Level::Key, &principal.key_gate),
    ];
    let ask = Ask { enters: true, ..Ask::default() };
    let wishes = gates.map(|(level, gate)| Wish { level, gate: Arc::clone(gate), ask });
    let (passes, _allowance) = Passes::take(&edge.hall, &wishes, edge.host.now()).map_err(Denied::Limit)?;
    Ok(passes)
}

fn has_neighbours(caller: &Caller) -> bool {
    caller.snapshot().catalog().tenants.len() > 1
}

fn over_share(of: &str) -> Rejection {
    let why = format!("Your tenant has its share of this node's {of}. Send the call again in a moment.");
    Rejection::new(Code::Overloaded, why).retry_after(Duration::from_secs(1))
}
