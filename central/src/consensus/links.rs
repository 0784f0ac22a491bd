//! Keeps connections between members open, so that an election never waits for a handshake, and measures their
//! round-trip times.

use std::time::Duration;

use base::Name;
use wire::control::NodeAddr;

use super::contact::quorum_rtt;
use super::rtt::{self, RttSamples};
use super::{Consensus, RttFit};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Maintains a connection to each other member and persists the measured round-trip time, until this member stops.
    pub(super) async fn maintain_links(self) {
        let mut measured = RttSamples::default();
        let mut written = self.shared.measured;
        let mut last_logged = None;
        loop {
            tokio::select! {
                biased;
                _why = self.stopped() => return,
                () = self.host().sleep(CHECK_INTERVAL) => {}
            }
            let others = self.other_members();
            // A leader's heartbeats open connections by themselves.
            for (_id, node) in others.iter().filter(|_other| !self.is_leader()) {
                self.shared.consensus.prepare(node);
            }
            let round_trips = self.shared.consensus.rtts();
            self.check_quorum_rtt(&round_trips).await;
            // A distant member without a vote must not slow elections.
            let members = self.status().members;
            let is_member =
                |name: &Name| members.iter().any(|member| member.is_voter && member.node.name == *name);
            measured.add(round_trips, is_member);
            let Some((node, longest)) = measured.longest() else { continue };
            self.log_rtt_fit(node, longest, &mut last_logged);
            if rtt::differs(written, longest) {
                match rtt::write(self.host(), &self.shared.options.dir, longest).await {
                    Ok(()) => written = Some(longest),
                    Err(error) => tracing::debug!(%error, "failed to save the measured round-trip time"),
                }
            }
        }
    }

    /// Steps down if this node leads and its quorum cannot respond to heartbeats in time.
    async fn check_quorum_rtt(&self, round_trips: &[(Name, Duration)]) {
        let to = |node: &NodeAddr| {
            round_trips.iter().find(|(name, _)| *name == node.name).map(|(_, round_trip)| *round_trip)
        };
        let status = self.status();
        let voters = status.members.iter().filter(|member| member.is_voter && member.id != status.id);
        let majority = quorum_rtt(voters.map(|member| to(&member.node)).collect());
        let too_far = majority
            .is_some_and(|round_trip| self.shared.timing.classify_rtt(round_trip) == RttFit::Unworkable);
        let steps_down =
            self.shared.contact.lock().on_rtt_check(too_far && self.is_leader(), self.host().now());
        if steps_down {
            self.step_down("the quorum's round-trip time is too long for the heartbeat interval").await;
        }
    }

    fn log_rtt_fit(&self, node: &Name, longest: Duration, last_logged: &mut Option<RttFit>) {
        let verdict = self.shared.timing.classify_rtt(longest);
        if last_logged.replace(verdict) == Some(verdict) {
            return;
        }
        let rtt_ms = longest.as_millis();
        let heartbeat_ms = self.shared.timing.heartbeat.as_millis();
        match verdict {
            RttFit::Good => {
                tracing::info!(%node, rtt_ms, heartbeat_ms, "round-trip times between members suit the heartbeat interval");
            }
            RttFit::Tight => {
                tracing::warn!(
                    %node,
                    rtt_ms,
                    heartbeat_ms,
                    "round-trip times are close to the heartbeat interval; restart this member to adapt"
                );
            }
            RttFit::Unworkable => {
                tracing::error!(
                    %node,
                    rtt_ms,
                    heartbeat_ms,
                    "a round trip exceeds the heartbeat interval, so an idle leader rejects requests; restart this member to adapt"
                );
            }
        }
    }
}
