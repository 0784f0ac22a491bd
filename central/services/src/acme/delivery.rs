//! Sends challenges and certificates to the edges that subscribe, and tracks which challenges each one answers.
//!
//! An edge gets a key only if one of its listeners names the certificate, and the certificate allows the region in the
//! edge's node certificate. Keys leave central only inside that mutually authenticated connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Name, RegionName};
use central_consensus::Consensus;
use central_core::ReplicatedState;
use central_core::acme::{AcmeState, ManagedCertificate};
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity};
use runtime::{Host, Lock};
use telemetry::metrics::AcmeMetrics;
use tokio::sync::watch;
use wire::acme::{AcmeAck, AcmeSubscription, AcmeUpdate, ChallengeLocation, ListenerKeyPair};
use wire::frame::FrameKind;

use super::keys::certificate_owner;
use crate::seal::SealKeys;

/// Interval between checks for a quorum, and for confirmations.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time that edges have to confirm a challenge.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for a registered edge without a subscription to reconnect, or to get the challenge from another central node.
const UNSUBSCRIBED_GRACE: Duration = Duration::from_secs(5);

/// The subscriptions at this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AcmeDelivery {
    host: Host,
    pub(super) consensus: Consensus,
    pub(super) keys: Option<Arc<SealKeys>>,
    metrics: AcmeMetrics,
    state: watch::Sender<Arc<AcmeState>>,
    subscribers: Arc<Lock<BTreeMap<Name, Subscriber>>>,
}

/// The newest subscription of an edge.
#[derive(Debug)]
struct Subscriber {
    /// The edge's subscription. The `Arc`'s address also identifies the stream.
    subscription: Arc<AcmeSubscription>,
    /// The newest version whose challenges the edge answers.
    confirmed: u64,
}

impl AcmeDelivery {
    pub fn new(
        host: &Host,
        consensus: &Consensus,
        keys: Option<Arc<SealKeys>>,
        metrics: AcmeMetrics,
    ) -> Self {
        let state = watch::Sender::default();
        let subscribers = Arc::default();
        Self { host: host.clone(), consensus: consensus.clone(), keys, metrics, state, subscribers }
    }

    pub const fn host(&self) -> &Host {
        &self.host
    }

    /// Publishes the replicated state to the subscribers and the metrics.
    pub fn refresh(&self) {
        let state = self.consensus.read(ReplicatedState::acme);
        for (name, certificate) in &state.certificates {
            self.metrics.set_expiry(name, certificate.issued.as_ref().map(|issued| issued.expires));
            self.metrics.set_failing(name, certificate.error.is_some());
        }
        let earlier = self.state.send_replace(Arc::clone(&state));
        let removed = earlier.certificates.keys().filter(|name| !state.certificates.contains_key(*name));
        removed.for_each(|name| self.metrics.remove(name));
    }

    /// Serves an edge's subscription until its stream ends. Nothing is sent while `is_current` is false, because a
    /// node without a quorum may not know that a region was excluded.
    ///
    /// # Errors
    /// [`MeshError`] if the edge has disconnected.
    pub async fn serve(
        &self,
        is_current: impl Fn() -> bool,
        edge: &NodeIdentity,
        (mut sender, mut receiver): (FrameSender, FrameReceiver),
    ) -> Result<(), MeshError> {
        let subscription: Arc<AcmeSubscription> = Arc::new(receiver.expect(FrameKind::RPC_REQUEST).await?);
        let is_mine = |subscriber: &Subscriber| Arc::ptr_eq(&subscriber.subscription, &subscription);
        let subscriber = Subscriber { subscription: Arc::clone(&subscription), confirmed: 0 };
        self.subscribers.lock().insert(edge.node.clone(), subscriber);
        let mut changes = self.state.subscribe();
        let sending = async {
            loop {
                while !is_current() {
                    self.host.sleep(POLL_INTERVAL).await;
                }
                // The effects of the newest entries may not have been published yet.
                changes.mark_unchanged();
                let state = self.consensus.read(ReplicatedState::acme);
                sender.send(FrameKind::RPC_REPLY, &self.update(&state, &subscription, &edge.region)).await?;
                if changes.changed().await.is_err() {
                    return Ok(());
                }
            }
        };
        let receiving = async {
            loop {
                let ack: AcmeAck = receiver.expect(FrameKind::RPC_REQUEST).await?;
                if let Some(subscriber) = self.subscribers.lock().get_mut(&edge.node)
                    && is_mine(subscriber)
                {
                    subscriber.confirmed = ack.version;
                }
            }
        };
        let ended = tokio::select! {
            biased;
            ended = receiving => ended,
            ended = sending => ended,
        };
        self.subscribers.lock().retain(|_edge, subscriber| !is_mine(subscriber));
        ended
    }

    fn update(&self, state: &AcmeState, subscription: &AcmeSubscription, region: &RegionName) -> AcmeUpdate {
        let orders = state.certificates.values().filter_map(|certificate| certificate.order.as_ref());
        let challenges = orders.flat_map(|order| &order.challenges);
        let allowed = state.certificates.iter().filter(|(name, certificate)| {
            subscription.certificates.contains(*name)
                && certificate.spec.regions.as_ref().is_none_or(|regions| regions.contains(region))
        });
        AcmeUpdate {
            version: state.version,
            challenges: challenges.filter(|one| subscription.answers(&one.location)).cloned().collect(),
            certificates: allowed
                .filter_map(|(name, certificate)| Some((name.clone(), self.open(name, certificate)?)))
                .collect(),
        }
    }

    fn open(&self, name: &Name, certificate: &ManagedCertificate) -> Option<ListenerKeyPair> {
        let issued = certificate.issued.as_ref()?;
        let Some(key) =
            self.keys.as_ref().and_then(|keys| keys.open(&certificate_owner(name), &issued.key).ok())
        else {
            tracing::warn!(certificate = %name, "this node lacks the sealing key of a listener certificate");
            return None;
        };
        let obtained = issued.obtained;
        let expires = issued.expires;
        Some(ListenerKeyPair { obtained, expires, chain: issued.chain.clone(), key })
    }

    /// Checks that some edge answers at each location, and that all which do have confirmed `version`.
    ///
    /// # Errors
    /// The first location or edge for which that is not so, and the fix.
    pub(super) fn check(&self, locations: &BTreeSet<ChallengeLocation>, version: u64) -> Result<(), String> {
        check(&self.subscribers.lock(), locations, version)
    }

    /// Waits until the edges answer the challenges that `version` has at `locations`.
    ///
    /// # Errors
    /// As [`AcmeDelivery::check`], after a timeout.
    pub(super) async fn wait_until_answered(
        &self,
        locations: &BTreeSet<ChallengeLocation>,
        version: u64,
    ) -> Result<(), String> {
        let started = self.host.now();
        loop {
            let waited = self.host.now().since(started);
            match self.check(locations, version) {
                Ok(()) if waited >= UNSUBSCRIBED_GRACE || self.is_every_edge_subscribed() => return Ok(()),
                Err(why) if waited >= CONFIRM_TIMEOUT => return Err(why),
                Ok(()) | Err(_) => self.host.sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn is_every_edge_subscribed(&self) -> bool {
        let subscribed: BTreeSet<Name> = self.subscribers.lock().keys().cloned().collect();
        self.consensus.read(|state| {
            state.registry().edges.iter().all(|(name, edge)| edge.left || subscribed.contains(name))
        })
    }
}

fn check(
    subscribers: &BTreeMap<Name, Subscriber>,
    locations: &BTreeSet<ChallengeLocation>,
    version: u64,
) -> Result<(), String> {
    for location in locations {
        let answering = || subscribers.iter().filter(|(_, edge)| edge.subscription.answers(location));
        if let Some((late, _)) = answering().find(|(_, edge)| edge.confirmed < version) {
            return Err(format!("edge {late} has not confirmed that it answers the challenge"));
        }
        if answering().next().is_none() {
            return Err(match location {
                ChallengeLocation::Dns(name) => format!(
                    "no connected edge is a name server for {name}; check `dns.zone` at the edges, or set \
                     `dns_alias` or `challenge = \"http-01\"`"
                ),
                ChallengeLocation::Http => {
                    "no connected edge answers HTTP-01; give each a listener on port 80 \
                                            with `challenges_only = true`"
                        .to_owned()
                }
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_challenge_needs_one_edge_that_answers_and_the_confirmation_of_all_that_do() {
        let edge = |name: &str, zone: &str, confirmed| {
            let subscription =
                AcmeSubscription { zone: Some(zone.to_owned()), ..AcmeSubscription::default() };
            (name.parse().unwrap(), Subscriber { subscription: Arc::new(subscription), confirmed })
        };
        let edges = [edge("ns1", "a.test", 5), edge("ns2", "a.test", 4), edge("other", "b.test", 0)].into();
        let at = |name: &str| BTreeSet::from([ChallengeLocation::Dns(format!("_acme-challenge.{name}"))]);
        assert_eq!(check(&edges, &at("a.test"), 4), Ok(()));
        assert!(check(&edges, &at("a.test"), 5).unwrap_err().starts_with("edge ns2 has not confirmed"));
        assert!(check(&edges, &at("c.test"), 0).unwrap_err().contains("for _acme-challenge.c.test"));
        assert!(check(&edges, &[ChallengeLocation::Http].into(), 0).unwrap_err().contains("challenges_only"));
    }
}
