//! Time-limited captures of one tenant's raw upstream exchanges.
//!
//! A capture lives only in the memory of the node that calls the upstream, and ends by that node's own clock, so a lost
//! command cannot prolong it. An exchange is given only to a central node in a region that its residency allows.

mod recorder;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Mono, Name, RegionName, Role, TenantId};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::{AbortOnDrop, Host, Lock};
use wire::call::CallHead;
use wire::capture::{
    CaptureCommand, CaptureProgress, CaptureReply, CaptureSpec, CapturedExchange, MAX_DURATION_S,
    MAX_EXCHANGES,
};
use wire::catalog::Residency;
use wire::exchange;

use crate::Egress;
pub(crate) use recorder::ExchangeRecorder;
use recorder::MAX_EXCHANGE_BYTES;

/// The most captures that a node keeps, recording or not.
const MAX_CAPTURES: usize = 8;
/// The memory of one capture at one node, in bytes. An exchange in progress counts with its largest size.
const MAX_CAPTURE_BYTES: usize = 32 << 20;
/// The time for which exchanges are kept after the capture's planned end.
const RETENTION: Duration = Duration::from_secs(3_600);
/// The most exchanges of one request in a reply, which must fit into one frame.
const MAX_READ_EXCHANGES: usize = 10;

/// A node's captures. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CaptureStore(Arc<StoreState>);

#[derive(Debug, Default)]
struct StoreState {
    /// False if no capture records, so that requests take no lock.
    may_record: AtomicBool,
    captures: Lock<BTreeMap<Name, Capture>>,
}

struct Capture {
    spec: CaptureSpec,
    records_until: Mono,
    expires: Mono,
    exchanges: Vec<(Residency, CapturedExchange)>,
    /// Exchanges that were begun, including those in progress.
    begun: u32,
    skipped: u64,
    bytes: usize,
    /// Deletes the capture when it expires.
    _expiry: AbortOnDrop<()>,
}

/// Shows no exchange, because they hold prompts.
impl std::fmt::Debug for Capture {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Capture({})", self.spec.id)
    }
}

impl Capture {
    fn selects(&self, call: &CallHead, now: Mono) -> bool {
        let CaptureSpec { tenant, key, model, .. } = &self.spec;
        let is_matched = |name: &str| {
            let parts = call.model.wildcard_prefix().zip(call.wildcard_match.as_deref());
            parts.is_some_and(|(prefix, part)| name.strip_prefix(prefix) == Some(part))
        };
        now < self.records_until
            && *tenant == call.tenant
            && key.as_ref().is_none_or(|key| *key == call.key)
            && model.as_ref().is_none_or(|model| *model == call.model || is_matched(model.as_str()))
    }

    fn has_room(&self) -> bool {
        self.begun < self.spec.max_exchanges.min(MAX_EXCHANGES)
            && self.bytes + MAX_EXCHANGE_BYTES <= MAX_CAPTURE_BYTES
    }

    fn report(&self, now: Mono) -> (CaptureSpec, CaptureProgress) {
        let progress = CaptureProgress {
            recording: now < self.records_until,
            exchanges: u32::try_from(self.exchanges.len()).unwrap_or(u32::MAX),
            skipped: self.skipped,
            expires_in_s: self.expires.since(now).as_secs(),
        };
        (self.spec.clone(), progress)
    }

    /// The exchanges of `request`, or all, that `reader`'s region may get; and the number of the others.
    fn readable(&self, request: Option<&str>, reader: &RegionName) -> (Vec<&CapturedExchange>, u64) {
        let mut allowed = Vec::new();
        let mut withheld = 0;
        for (residency, exchange) in &self.exchanges {
            match request.is_none_or(|request| exchange.summary.request == request) {
                true if residency.allows(reader) => allowed.push(exchange),
                true => withheld += 1,
                false => {}
            }
        }
        (allowed, withheld)
    }
}

impl CaptureStore {
    /// Whether a capture would record an attempt of `call`.
    pub(crate) fn wants(&self, call: &CallHead, host: &Host) -> bool {
        self.0.may_record.load(Ordering::Relaxed)
            && self.0.captures.lock().values().any(|one| one.selects(call, host.now()) && one.has_room())
    }

    /// Reserves room for an attempt of `call`. If several captures select it, the first with room gets it.
    fn reserve(&self, call: &CallHead, now: Mono) -> Option<Name> {
        if !self.0.may_record.load(Ordering::Relaxed) {
            return None;
        }
        let mut captures = self.0.captures.lock();
        self.0.may_record.store(captures.values().any(|one| now < one.records_until), Ordering::Relaxed);
        for capture in captures.values_mut().filter(|one| one.selects(call, now)) {
            if capture.has_room() {
                capture.begun += 1;
                capture.bytes += MAX_EXCHANGE_BYTES;
                return Some(capture.spec.id.clone());
            }
            capture.skipped += 1;
        }
        None
    }

    /// Stores an exchange of `bytes` in place of its reservation, unless the capture was deleted.
    fn complete(&self, id: &Name, residency: Residency, exchange: CapturedExchange, bytes: usize) {
        if let Some(capture) = self.0.captures.lock().get_mut(id) {
            capture.bytes = capture.bytes.saturating_sub(MAX_EXCHANGE_BYTES) + bytes;
            capture.exchanges.push((residency, exchange));
        }
    }

    /// Starts a capture, unless the node has too many. A repeated command changes nothing.
    fn start(&self, host: &Host, spec: CaptureSpec) {
        let mut captures = self.0.captures.lock();
        if captures.len() >= MAX_CAPTURES || captures.contains_key(&spec.id) {
            return;
        }
        let records_until = host.now() + Duration::from_secs(spec.duration_s.min(MAX_DURATION_S).into());
        let expires = records_until + RETENTION;
        let deleting = delete_at(host.clone(), Arc::downgrade(&self.0), spec.id.clone(), expires);
        let capture = Capture {
            spec,
            records_until,
            expires,
            exchanges: Vec::new(),
            begun: 0,
            skipped: 0,
            bytes: 0,
            _expiry: host.spawn("capture-expiry", deleting).abort_on_drop(),
        };
        captures.insert(capture.spec.id.clone(), capture);
        self.0.may_record.store(true, Ordering::Relaxed);
    }

    fn execute(&self, host: &Host, command: &CaptureCommand, reader: &RegionName) -> CaptureReply {
        let now = host.now();
        let mut reply = CaptureReply::default();
        let id = match command {
            CaptureCommand::List => {
                reply.captures = self.0.captures.lock().values().map(|one| one.report(now)).collect();
                return reply;
            }
            CaptureCommand::Start(spec) => {
                self.start(host, spec.clone());
                &spec.id
            }
            CaptureCommand::Stop(id)
            | CaptureCommand::Delete(id)
            | CaptureCommand::Show(id)
            | CaptureCommand::Read(id, _) => id,
        };
        let mut captures = self.0.captures.lock();
        let Some(capture) = captures.get_mut(id) else { return reply };
        match command {
            CaptureCommand::Start(_) | CaptureCommand::List => {}
            CaptureCommand::Stop(_) => capture.records_until = Mono::ZERO,
            CaptureCommand::Delete(_) => {
                (capture.records_until, capture.expires) = (Mono::ZERO, now);
                capture.exchanges.clear();
            }
            CaptureCommand::Show(_) => {
                let (exchanges, withheld) = capture.readable(None, reader);
                reply.summaries = exchanges.into_iter().map(|one| one.summary.clone()).collect();
                reply.withheld = withheld;
            }
            CaptureCommand::Read(_, request) => {
                let (exchanges, withheld) = capture.readable(Some(&request.to_string()), reader);
                reply.exchanges = exchanges.into_iter().take(MAX_READ_EXCHANGES).cloned().collect();
                reply.withheld = withheld;
            }
        }
        reply.captures.push(capture.report(now));
        if matches!(command, CaptureCommand::Delete(_)) {
            captures.remove(id);
        }
        reply
    }
}

async fn delete_at(host: Host, store: Weak<StoreState>, id: Name, expires: Mono) {
    host.sleep_until(expires).await;
    if let Some(store) = store.upgrade() {
        store.captures.lock().remove(&id);
    }
}

impl Egress {
    /// Ends the captures of deleted tenants, and deletes their exchanges.
    pub fn erase_captures(&self, deleted: &[TenantId]) {
        let mut captures = self.shared.options.captures.0.captures.lock();
        captures.retain(|_id, capture| deleted.iter().all(|tenant| tenant.name != capture.spec.tenant));
    }

    /// Runs a capture command of a central node in `reader`'s region.
    pub fn run_capture_command(&self, command: &CaptureCommand, reader: &RegionName) -> CaptureReply {
        self.shared.options.captures.execute(&self.shared.host, command, reader)
    }

    /// Serves one capture command from the mesh. Only central nodes may send one.
    ///
    /// # Errors
    /// [`MeshError`] if the stream fails.
    pub async fn serve_capture_command(
        &self,
        connection: &MeshConnection,
        (sender, receiver): (FrameSender, FrameReceiver),
    ) -> Result<(), MeshError> {
        let peer = connection.peer();
        if peer.role != Role::Central {
            tracing::warn!(%peer, "rejected a capture command from a node that is not central");
            return Ok(());
        }
        mesh::serve(&exchange::CAPTURE, sender, receiver, |json| async move {
            let command: CaptureCommand = serde_json::from_str(&json).ok()?;
            Some(serde_json::to_string(&self.run_capture_command(&command, &peer.region)).unwrap_or_default())
        })
        .await
    }
}
