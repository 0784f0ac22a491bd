//! The edge's part in ACME: it answers challenges, and serves the listener certificates that central obtains.
//!
//! The edge subscribes at every central node, so a change of leader interrupts nothing. It answers the challenges of
//! all of them, serves the newest certificate of any, and stores it encrypted for a restart without central.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, Role};
use edge_front::ingress::AcmeSlots;
use edge_pipeline::services::Edge;
use geodns::LiveZone;
use mesh::{MeshConnection, MeshError, NodeCredentials, PeerLinks};
use runtime::{AbortOnDrop, Host, Lock, StopToken};
use telemetry::metrics::AcmeMetrics;
use tokio::sync::watch;
use wire::acme::{AcmeAck, AcmeSubscription, AcmeUpdate, ChallengeResponse, ListenerKeyPair};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

use super::sealed_file::{SealedContent, SealedFile};

/// Interval between attempts to subscribe at a central node.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_millis(250);
/// A certificate that is still missing this long after startup causes a warning.
const MISSING_WARNING_DELAY: Duration = Duration::from_secs(30);

type Certificates = BTreeMap<Name, ListenerKeyPair>;

/// The version and the challenges of each central node's last update.
type Challenges = BTreeMap<Name, (u64, Vec<ChallengeResponse>)>;

impl SealedContent for Certificates {
    const PURPOSE: &'static [u8] = b"portolan listener certificates 1";

    fn is_same(&self, other: &Self) -> bool {
        self == other
    }
}

/// The listeners and the name server of this edge, with what central has sent for them.
#[derive(Debug)]
pub(super) struct AcmeResponder {
    listeners: AcmeSlots,
    zone: Lock<Option<LiveZone>>,
    subscription: watch::Sender<AcmeSubscription>,
    certificates: watch::Sender<Arc<Certificates>>,
    /// A node's challenges outlast its stream, which may fail during a validation.
    challenges: Lock<Challenges>,
}

impl AcmeResponder {
    pub(super) fn new(listeners: AcmeSlots) -> Self {
        let subscription = AcmeSubscription {
            certificates: listeners.names(),
            zone: None,
            answers_http: listeners.answers_http(),
        };
        Self {
            listeners,
            zone: Lock::default(),
            subscription: watch::Sender::new(subscription),
            certificates: watch::Sender::default(),
            challenges: Lock::default(),
        }
    }

    /// Sets the zone in which challenges are answered.
    pub(super) fn set_zone(&self, zone: Option<LiveZone>) {
        let apex = zone.as_ref().map(LiveZone::apex);
        let challenges = self.challenges.lock();
        if let Some(zone) = &zone {
            zone.set_challenges(challenges.values().flat_map(|(_version, some)| some));
        }
        *self.zone.lock() = zone;
        drop(challenges);
        self.subscription.send_modify(|subscription| subscription.zone = apex);
    }

    /// Sets the certificate of the managed zone. The key of an earlier one is forgotten.
    pub(super) fn set_managed(&self, certificate: Option<&Name>) {
        self.listeners.set_managed(certificate);
        let names = self.listeners.names();
        if self.subscription.borrow().certificates != names {
            self.certificates.send_modify(|held| Arc::make_mut(held).retain(|name, _| names.contains(name)));
            self.subscription.send_modify(|subscription| subscription.certificates = names);
        }
    }

    /// Whether every listener has its certificate.
    pub(super) fn is_complete(&self) -> bool {
        self.listeners.missing().next().is_none()
    }

    /// Installs the certificates stored in `data`, and follows central until `stop`. The edge does not subscribe
    /// while it needs no certificate and can answer no challenge.
    pub(super) async fn start(
        self: &Arc<Self>,
        edge: &Edge,
        node: NodeCredentials,
        data: &Path,
        stop: StopToken,
    ) {
        let mut file = SealedFile::new(&edge.host, node, data.join("certificates.sealed"));
        if !self.listeners.names().is_empty() {
            self.offer(file.load().await);
        }
        file.start_saving(self.certificates.subscribe(), &stop);
        let host = edge.host.clone();
        let links = edge.dispatcher.mesh().clone();
        let snapshots = edge.snapshots.clone();
        let metrics = edge.node.metrics.acme.clone();
        let responder = Arc::clone(self);
        drop(edge.host.spawn("acme", async move {
            let mut changes = snapshots.watch();
            let mut held = responder.certificates.subscribe();
            let mut needs = responder.subscription.subscribe();
            let mut subscriptions: BTreeMap<Name, AbortOnDrop<()>> = BTreeMap::new();
            let mut reported = BTreeSet::new();
            let mut warn_at = Some(host.now() + MISSING_WARNING_DELAY);
            loop {
                let is_needed = *needs.borrow() != AcmeSubscription::default();
                let nodes = snapshots.nodes();
                let centrals: BTreeSet<&Name> = nodes
                    .iter()
                    .filter(|node| is_needed && node.role == Role::Central)
                    .map(|node| &node.name)
                    .collect();
                subscriptions.retain(|name, _task| centrals.contains(name));
                responder.edit_challenges(|all| all.retain(|name, _| centrals.contains(name)));
                for central in centrals {
                    subscriptions.entry(central.clone()).or_insert_with(|| {
                        let updates =
                            Arc::clone(&responder).subscribe(host.clone(), links.clone(), central.clone());
                        host.spawn("acme-updates", updates).abort_on_drop()
                    });
                }
                let certificates = Arc::clone(&held.borrow_and_update());
                let earlier = std::mem::replace(&mut reported, responder.listeners.names());
                earlier.difference(&reported).for_each(|name| metrics.remove(name));
                responder.report(&certificates, &metrics, warn_at.take_if(|at| *at <= host.now()).is_some());
                tokio::select! {
                    biased;
                    () = stop.requested() => return,
                    Ok(()) = needs.changed() => subscriptions.clear(),
                    Ok(()) = held.changed() => {}
                    () = changes.next() => {}
                    () = host.sleep_until(warn_at.unwrap_or(Mono::ZERO)), if warn_at.is_some() => {}
                }
            }
        }));
    }

    fn report(&self, certificates: &Certificates, metrics: &AcmeMetrics, warns: bool) {
        for name in &self.listeners.names() {
            metrics.set_expiry(name, certificates.get(name).map(|pair| pair.expires));
        }
        for name in self.listeners.missing().filter(|_name| warns) {
            tracing::warn!(
                certificate = %name,
                "a listener has no certificate yet and fails TLS handshakes; check that `portolan status` lists it as valid, and that its `regions` include this edge's"
            );
        }
    }

    async fn subscribe(self: Arc<Self>, host: Host, links: PeerLinks, central: Name) {
        loop {
            if let Some(connection) = links.live(&central)
                && let Err(error) = self.receive(&connection).await
            {
                tracing::debug!(%central, %error, "an ACME subscription ended");
            }
            host.sleep(RESUBSCRIBE_INTERVAL).await;
        }
    }

    /// Central ends the stream before any update if ACME is off there, which lasts as long as the connection.
    async fn receive(&self, connection: &MeshConnection) -> Result<(), MeshError> {
        let (mut sender, mut receiver) = connection.open(StreamPurpose::Acme(())).await?;
        let subscription = self.subscription.borrow().clone();
        sender.send(FrameKind::RPC_REQUEST, &subscription).await?;
        let mut update = match receiver.expect(FrameKind::RPC_REPLY).await {
            Err(MeshError::Unexpected { found: None, .. }) => {
                drop((sender, receiver));
                return Err(connection.closed().await);
            }
            first => first?,
        };
        loop {
            let AcmeUpdate { version, challenges, certificates } = update;
            self.accept_challenges(&connection.peer().node, version, challenges);
            self.offer(certificates);
            sender.send(FrameKind::RPC_REQUEST, &AcmeAck { version }).await?;
            update = receiver.expect(FrameKind::RPC_REPLY).await?;
        }
    }

    /// Drops the challenges of older versions too, because a node that has failed cannot withdraw its own.
    fn accept_challenges(&self, central: &Name, version: u64, challenges: Vec<ChallengeResponse>) {
        self.edit_challenges(|all| {
            all.retain(|_central, (known, _challenges)| *known >= version);
            all.insert(central.clone(), (version, challenges));
        });
    }

    /// When this returns, the edited challenges are being answered.
    fn edit_challenges(&self, edit: impl FnOnce(&mut Challenges)) {
        let mut all = self.challenges.lock();
        let before: BTreeSet<_> = all.values().flat_map(|(_version, some)| some).cloned().collect();
        edit(&mut all);
        let after: BTreeSet<_> = all.values().flat_map(|(_version, some)| some).cloned().collect();
        if after != before {
            self.listeners.set_challenges(&after);
            if let Some(zone) = &*self.zone.lock() {
                zone.set_challenges(&after);
            }
        }
    }

    /// Installs those of `offered` that a listener names and that are newer than the ones in use.
    fn offer(&self, offered: Certificates) {
        self.certificates.send_if_modified(|held| {
            let mut changed = false;
            for (name, pair) in offered {
                let is_newer = held.get(&name).is_none_or(|held| held.obtained < pair.obtained);
                if is_newer && self.listeners.install(&name, &pair) {
                    tracing::info!(certificate = %name, "the listeners use a new certificate");
                    Arc::make_mut(held).insert(name, pair);
                    changed = true;
                }
            }
            changed
        });
    }
}

#[cfg(test)]
mod tests {
    use base::WallMs;
    use edge_front::config::{IngressConfig, TlsSource};
    use mesh::pki;

    use super::*;

    #[test]
    fn a_newer_update_withdraws_the_challenges_of_a_failed_node_and_an_older_one_does_not() {
        let responder = AcmeResponder::new(AcmeSlots::new(&[]));
        let location = wire::acme::ChallengeLocation::Http;
        let challenge = ChallengeResponse { location, token: "t".to_owned(), value: "v".to_owned() };
        let answered_after = |central: &str, version, challenges| {
            responder.accept_challenges(&central.parse().unwrap(), version, challenges);
            responder.challenges.lock().values().map(|(_version, some)| some.len()).sum::<usize>()
        };
        assert_eq!(answered_after("c1", 5, vec![challenge]), 1);
        assert_eq!(answered_after("c2", 4, Vec::new()), 1);
        assert_eq!(answered_after("c2", 6, Vec::new()), 0);
    }

    #[test]
    fn a_certificate_is_replaced_only_by_a_newer_usable_one() {
        let host = Host::real();
        let hour = Duration::from_secs(3_600);
        let authority = pki::create_listener_authority(&host, &"ca".parse().unwrap(), hour).unwrap();
        let pair = |obtained| {
            let issued = pki::issue_listener(&host, &authority, &["a.test".to_owned()], hour).unwrap();
            let obtained = WallMs::from_millis(obtained);
            ListenerKeyPair { obtained, expires: host.wall(), chain: issued.certificate, key: issued.key }
        };
        let named =
            |name: &str, pair: &ListenerKeyPair| Certificates::from([(name.parse().unwrap(), pair.clone())]);
        let listener = IngressConfig {
            listen: ([127, 0, 0, 1], 0).into(),
            tls: Some(TlsSource::Acme("api".parse().unwrap())),
            http3: true,
            public_port: None,
            metrics: edge_front::config::MetricsAccess::Off,
            challenges_only: false,
            clients: edge_front::config::ClientSettings::default(),
        };
        let responder = AcmeResponder::new(AcmeSlots::new(&[listener]));
        let old = pair(1);
        let current = pair(2);
        let renewed = pair(3);

        responder.offer(named("other", &current));
        assert!(!responder.is_complete());
        responder.offer(named("api", &current));
        assert!(responder.is_complete());
        let covers = |domain| responder.listeners.covers(&"api".parse().unwrap(), domain);
        assert!(covers("a.test") && !covers("b.test"));

        let mismatched = ListenerKeyPair { key: old.key.clone(), ..renewed.clone() };
        for ignored in [named("api", &old), named("api", &mismatched), Certificates::new()] {
            responder.offer(ignored);
            assert_eq!(**responder.certificates.borrow(), named("api", &current));
        }
        responder.offer(named("api", &renewed));
        assert_eq!(**responder.certificates.borrow(), named("api", &renewed));
    }
}
