//! The batches that are being filled, and the number of upstream requests in progress, for each model.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Mono};
use runtime::Lock;
use wire::call::{CallHead, ServeAt};
use wire::catalog::policy::inference::Batching;

use super::backlog::Backlog;
use super::{BatchMember, BatchReply, send};
use crate::Egress;

/// Maximum bytes of a batch's bodies. gRPC servers accept messages of 4 MiB by default.
const MAX_BATCH_BYTES: usize = 3 << 20;

/// Maximum unsent batches of a model. A call that fits none of them is sent alone.
const MAX_OPEN_BATCHES: usize = 64;

/// The batching state of a node.
#[derive(Debug, Default)]
pub(crate) struct BatchLanes(Lock<LaneTable>);

/// A model has a lane only while it has batchable calls.
#[derive(Debug, Default)]
struct LaneTable {
    lanes: BTreeMap<ModelName, Lane>,
    last_id: u64,
}

/// The batchable calls of one model.
#[derive(Debug, Default)]
struct Lane {
    /// The number of [`LaneSlot`]s.
    in_progress: usize,
    /// The servers in service, as of the latest call. At least 1.
    servers: usize,
    /// Oldest first; none is empty.
    open: Vec<OpenBatch>,
    backlog: Backlog,
}

/// A batch that calls may still join.
#[derive(Debug)]
struct OpenBatch {
    due: Mono,
    /// Whether `due` may still be postponed, which happens at most once. A provider's durations vary too much to show a
    /// queue.
    may_postpone: bool,
    /// The calls, each with the id of its [`Joined`].
    members: Vec<(u64, BatchMember)>,
}

/// A call's place in a batch.
#[derive(Debug)]
pub(super) struct Joined {
    model: ModelName,
    id: u64,
    /// The time at which the call asks for its batch to be sent.
    pub(super) due: Mono,
}

/// Counts an upstream request as in progress. Dropping it sends the model's oldest batch, if a server is then idle.
#[derive(Debug)]
pub(crate) struct LaneSlot {
    egress: Egress,
    model: ModelName,
    started: Mono,
    /// The other requests per server that were in progress at `started`.
    ahead: u32,
}

/// A batch that counts as in progress, and the requests per server that are ahead of it.
type ClosedBatch = (OpenBatch, u32);

impl BatchLanes {
    /// Returns a slot if fewer than `servers` requests are in progress, so that a call need not wait.
    pub(super) fn take_idle_slot(
        &self,
        egress: &Egress,
        model: &ModelName,
        servers: usize,
    ) -> Option<LaneSlot> {
        let mut table = self.0.lock();
        let lane = table.lanes.entry(model.clone()).or_default();
        lane.servers = servers;
        (lane.in_progress < servers).then(|| {
            lane.in_progress += 1;
            LaneSlot::new(egress, model, 0)
        })
    }

    /// Adds a call to a batch, and sends the batches that are full. Returns `None` if the model has too many.
    pub(super) fn join(
        &self,
        egress: &Egress,
        member: BatchMember,
        limits: Batching,
        servers: usize,
    ) -> Option<Joined> {
        let model = member.call.model.clone();
        let mut due = egress.shared.host.now() + Duration::from_millis(limits.max_wait_ms.into());
        let mut table = self.0.lock();
        let mut ready = Vec::new();
        table.last_id += 1;
        let id = table.last_id;
        let lane = table.lanes.entry(model.clone()).or_default();
        let found = lane.open.iter().position(|batch| batch.is_for(&member));
        if found.is_none() && lane.open.len() >= MAX_OPEN_BATCHES {
            return None;
        }
        let has_room = |at: &usize| lane.open.get(*at).is_some_and(|batch| batch.has_room(&member, limits));
        let at = found.filter(has_room).unwrap_or_else(|| {
            ready.extend(found.map(|full| lane.close(full)));
            let may_postpone = member.call.serve_at == ServeAt::Replicas;
            lane.open.push(OpenBatch { due, may_postpone, members: Vec::new() });
            lane.open.len() - 1
        });
        // The requests in progress may have ended while the call's body was read.
        lane.servers = servers;
        let is_idle = lane.in_progress < servers;
        if let Some(batch) = lane.open.get_mut(at) {
            batch.members.push((id, member));
            due = batch.due;
            if is_idle || batch.is_full(limits) {
                ready.push(lane.close(at));
            }
        }
        drop(table);
        for batch in ready {
            start(egress, &model, batch);
        }
        Some(Joined { model, id, due })
    }

    /// Sends the batch of a call that has waited until `joined.due`, unless it has been sent. If it would only join a
    /// queue at the servers, it stays open instead, and its new due time is returned.
    pub(super) fn send_due(&self, egress: &Egress, joined: &Joined) -> Option<Mono> {
        let mut table = self.0.lock();
        let lane = table.lanes.get_mut(&joined.model)?;
        let slack = lane.backlog.slack(lane.per_server());
        let has_call = |batch: &OpenBatch| batch.members.iter().any(|(id, _member)| *id == joined.id);
        let at = lane.open.iter().position(has_call)?;
        let batch = lane.open.get_mut(at)?;
        if let Some(slack) = slack.filter(|_slack| batch.may_postpone) {
            (batch.due, batch.may_postpone) = (batch.due + slack, false);
        }
        if batch.due > joined.due {
            return Some(batch.due);
        }
        let batch = lane.close(at);
        drop(table);
        start(egress, &joined.model, batch);
        None
    }

    /// Takes a call out of its batch. Returns `false` if that has been sent.
    pub(super) fn leave(&self, joined: &Joined) -> bool {
        let mut table = self.0.lock();
        let Some(lane) = table.lanes.get_mut(&joined.model) else { return false };
        let left = lane.open.iter_mut().find_map(|batch| {
            let at = batch.members.iter().position(|(id, _member)| *id == joined.id)?;
            Some(batch.members.remove(at))
        });
        lane.open.retain(|batch| !batch.members.is_empty());
        left.is_some()
    }
}

impl Lane {
    /// Removes an open batch and counts it as in progress. The caller must [`start`] it.
    fn close(&mut self, at: usize) -> ClosedBatch {
        let ahead = self.per_server();
        self.in_progress += 1;
        (self.open.remove(at), ahead)
    }

    /// The requests in progress per server, rounded down.
    fn per_server(&self) -> u32 {
        u32::try_from(self.in_progress / self.servers.max(1)).unwrap_or(u32::MAX)
    }
}

impl OpenBatch {
    fn is_for(&self, member: &BatchMember) -> bool {
        self.members.first().is_some_and(|(_id, first)| {
            first.item.kind() == member.item.kind() && are_compatible(&first.call, &member.call)
        })
    }

    fn inputs(&self) -> usize {
        self.members.iter().map(|(_id, member)| member.item.inputs()).sum()
    }

    fn has_room(&self, member: &BatchMember, limits: Batching) -> bool {
        let bytes: usize = self.members.iter().map(|(_id, member)| member.bytes).sum();
        self.inputs().saturating_add(member.item.inputs()) <= limits.max_inputs as usize
            && bytes + member.bytes <= MAX_BATCH_BYTES
    }

    fn is_full(&self, limits: Batching) -> bool {
        self.members.len() >= limits.max_requests as usize || self.inputs() >= limits.max_inputs as usize
    }
}

impl LaneSlot {
    fn new(egress: &Egress, model: &ModelName, ahead: u32) -> Self {
        Self { egress: egress.clone(), model: model.clone(), started: egress.shared.host.now(), ahead }
    }

    /// Ends the request. The duration of a failed one says nothing about the servers' cost per request.
    pub(super) fn finish(self, succeeded: bool) {
        let took = self.egress.shared.host.now().since(self.started);
        let mut table = self.egress.shared.batches.0.lock();
        if let Some(lane) = table.lanes.get_mut(&self.model).filter(|_lane| succeeded) {
            lane.backlog.record(self.ahead, took);
        }
        // Dropping the slot locks the table again.
        drop(table);
    }
}

impl Drop for LaneSlot {
    fn drop(&mut self) {
        let mut table = self.egress.shared.batches.0.lock();
        let Some(lane) = table.lanes.get_mut(&self.model) else { return };
        lane.in_progress = lane.in_progress.saturating_sub(1);
        let next = (lane.in_progress < lane.servers && !lane.open.is_empty()).then(|| lane.close(0));
        if lane.in_progress == 0 {
            table.lanes.remove(&self.model);
        }
        drop(table);
        if let Some(next) = next {
            start(&self.egress, &self.model, next);
        }
    }
}

/// Sends a batch that has been closed. The table must not be locked, because a dropped slot locks it.
fn start(egress: &Egress, model: &ModelName, (batch, ahead): ClosedBatch) {
    let slot = LaneSlot::new(egress, model, ahead);
    let mut members: Vec<_> = batch.members.into_iter().map(|(_id, member)| member).collect();
    if members.len() > 1 {
        drop(egress.shared.host.spawn("egress-batch", send::send(egress.clone(), members, slot)));
    } else if let Some(only) = members.pop() {
        drop(only.reply.send(BatchReply::Alone(slot)));
    }
}

/// Whether two calls differ only in the fields that identify their client or measure them. Every other field, also one
/// that is added later, must be equal in a batch.
fn are_compatible(first: &CallHead, other: &CallHead) -> bool {
    let as_first = CallHead {
        request: first.request,
        attempt: first.attempt,
        tenant: first.tenant.clone(),
        key: first.key.clone(),
        timeouts: first.timeouts,
        traceparent: first.traceparent.clone(),
        tokens: first.tokens,
        weight: first.weight,
        input: first.input,
        session: first.session,
        prompt: first.prompt.clone(),
        may_retain: first.may_retain,
        ..other.clone()
    };
    *first == as_first
}
