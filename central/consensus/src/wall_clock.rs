//! Keeps the mesh's time: reads the clocks of members and edges for [`super::cluster_clock`], gives the result to the host
//! and the edges, and sets the ledger back after a fast clock was corrected.

use std::time::Duration;

use base::{Name, WallMs};
use central_core::Command;
use futures_util::future::join_all;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::clock::ClockReport;
use wire::frame::FrameKind;
use wire::ledger::Receipt;

use super::cluster_clock::{TOLERANCE_MS, offset};
use super::protocol::{MemberRequest, MemberResponse};
use super::{Consensus, ProposeError};

/// The file in a member's data directory that has its steady time, in Unix milliseconds.
const FILE: &str = "time";
const TICK: Duration = Duration::from_secs(1);
/// Interval between samples of the other members, unless this machine's clock is off.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest and longest interval until the time is known. Proposals wait for that.
const STARTUP_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// A member that responds later is left out of the sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(30);

/// The clock errors that one member has detected.
#[derive(Debug)]
pub struct ClockStatus {
    /// The milliseconds by which the clocks of this node and its edges are ahead of the mesh's time.
    pub skews_ms: Vec<(Name, i64)>,
    /// A jump of the mesh's time that was neither undone nor accepted.
    pub jump_ms: Option<i64>,
    pub ledger_ahead: Option<Duration>,
}

impl Consensus {
    /// Keeps the time until this member stops.
    pub(super) async fn sync_cluster_clock(self) {
        let bytes = self.host().disk().read(&self.shared.options.dir.join(FILE)).await.unwrap_or_default();
        let saved = String::from_utf8_lossy(&bytes).trim().parse::<u64>().ok().map(WallMs::from_millis);
        self.shared.cluster_clock.lock().saved = saved.map(|saved| offset(saved, self.host().now()));
        tokio::select! {
            biased;
            _why = self.stopped() => {}
            () = self.follow_clocks() => {}
            () = self.save_steady_time() => {}
        }
    }

    /// Waits until a majority has confirmed the time.
    pub(super) async fn wait_for_time(&self) {
        // The sender lives as long as `self`.
        let _is_known = self.shared.has_time.subscribe().wait_for(|known| *known).await.is_ok();
    }

    /// Answers an edge's reports of its clock.
    pub async fn serve_clock(
        &self,
        edge: &Name,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        sender.set_priority(1);
        loop {
            let report: ClockReport = receiver.expect(FrameKind::RPC_REQUEST).await?;
            let is_news = self.shared.cluster_clock.lock().record_edge(edge, report, self.host().now());
            if is_news {
                self.decide_time();
            }
            let time = self.shared.cluster_clock.lock().time(self.host().now());
            let Some(time) = time else { return Ok(()) };
            sender.send(FrameKind::RPC_REPLY, &time).await?;
        }
    }

    /// Corrects the receipts that an edge dated by a wrong clock, before it knew the mesh's time.
    pub fn correct_times(&self, edge: &Name, receipts: &mut [Receipt]) {
        let now = self.host().now();
        let clock = self.shared.cluster_clock.lock();
        clock.correct(edge, receipts.iter_mut().map(|receipt| &mut receipt.at), now);
    }

    pub fn clock_status(&self) -> ClockStatus {
        let own = (self.calls().endpoint().identity().node, self.own_skew_ms());
        let ledger_ahead = self.ledger_ahead();
        let clock = self.shared.cluster_clock.lock();
        ClockStatus {
            skews_ms: [own].into_iter().chain(clock.edge_skews()).collect(),
            jump_ms: clock.open_jump_ms(),
            ledger_ahead,
        }
    }

    /// Declares the present time right: sets the ledger back to it, and ends its probation at the members that respond.
    pub async fn accept_time(&self) -> Result<(), ProposeError> {
        self.propose(Command::RewindLedger(())).await?;
        self.shared.cluster_clock.lock().accept();
        for (id, node) in self.other_members() {
            drop(self.call_member(id, &node, MemberRequest::AcceptTime(()), SAMPLE_TIMEOUT).await);
        }
        Ok(())
    }

    async fn follow_clocks(&self) {
        let mut due = self.host().now();
        let mut retry = STARTUP_INTERVALS.0;
        loop {
            if self.host().now() >= due || self.own_skew_ms().unsigned_abs() > TOLERANCE_MS {
                self.sample_members().await;
            }
            self.decide_time();
            if !*self.shared.has_time.borrow() {
                self.host().sleep(retry).await;
                retry = STARTUP_INTERVALS.1.min(retry * 5 / 4);
                continue;
            }
            if self.host().now() >= due {
                due = self.host().now() + SAMPLE_INTERVAL;
            }
            self.rewind_ledger().await;
            self.host().sleep(TICK).await;
        }
    }

    async fn sample_members(&self) {
        let mut status = self.status();
        status.members.retain(|member| member.is_voter);
        let mut clocks = self.member_clocks().await;
        let now = self.host().now();
        clocks.retain(|(name, _wall)| status.members.iter().any(|voter| voter.node.name == *name));
        let mut clock = self.shared.cluster_clock.lock();
        clock.voters = (status.members.len(), status.members.iter().any(|voter| voter.id == status.id));
        clock.others = clocks.into_iter().map(|(_name, wall)| offset(wall, now)).collect();
    }

    fn decide_time(&self) {
        let host = self.host();
        let mut clock = self.shared.cluster_clock.lock();
        let now = host.now();
        let Some((jump_ms, time)) = clock.update(host.system_wall(), now).zip(clock.time(now)) else {
            return;
        };
        host.set_mesh_time(time.now, time.retention);
        self.shared.has_time.send_if_modified(|known| !std::mem::replace(known, true));
        if jump_ms != 0 {
            tracing::warn!(
                by_s = jump_ms / 1_000,
                "the mesh's time jumped; check the clocks with `portolan doctor`"
            );
        }
    }

    fn own_skew_ms(&self) -> i64 {
        self.host().system_wall().as_millis().wrapping_sub(self.wall().as_millis()).cast_signed()
    }

    fn ledger_ahead(&self) -> Option<Duration> {
        let now = self.wall();
        self.read(|state| state.ledger().ahead_of(now))
    }

    /// Clocks that are behind would open windows again that have really ended.
    async fn rewind_ledger(&self) {
        let Some(ahead) = self.ledger_ahead().filter(|_ahead| self.is_leader()) else { return };
        let is_behind = self.shared.cluster_clock.lock().is_behind() && !base::mutant!(SlowClocksBelieved);
        if !is_behind && self.propose_here(Command::RewindLedger(()), TICK).await.is_ok() {
            tracing::warn!(by_s = ahead.as_secs(), "the ledger was ahead of the clocks and is set back");
        }
    }

    async fn save_steady_time(&self) {
        self.wait_for_time().await;
        let path = self.shared.options.dir.join(FILE);
        loop {
            let steady = self.shared.cluster_clock.lock().steady(self.host().now()).unwrap_or_default();
            let text = bytes::Bytes::from(format!("{}\n", steady.as_millis()));
            if let Err(error) = runtime::write_atomic(self.host().disk().as_ref(), &path, text).await {
                tracing::debug!(%error, "failed to save the time");
            }
            self.host().sleep(SAVE_INTERVAL).await;
        }
    }

    /// The wall clocks of the other members that respond, as of the moment that this returns.
    pub async fn member_clocks(&self) -> Vec<(Name, WallMs)> {
        let requests = self.other_members().into_iter().map(|(id, node)| async move {
            let started = self.host().now();
            match self.call_member(id, &node, MemberRequest::WallClock, SAMPLE_TIMEOUT).await {
                // Assume that the clock was read halfway through the round trip.
                Ok(MemberResponse::WallClock(wall)) => {
                    Some((node.name, wall, started + self.host().now().since(started) / 2))
                }
                Ok(_other) => None,
                Err(_silent) => None,
            }
        });
        let responses = join_all(requests).await;
        let now = self.host().now();
        responses.into_iter().flatten().map(|(name, wall, at)| (name, wall.plus(now.since(at)))).collect()
    }
}
