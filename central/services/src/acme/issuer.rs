//! The leader's loop: it brings the replicated state in line with the configuration, and starts or continues the
//! orders that are due, one at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, WallMs};
use central_consensus::Consensus;
use central_core::acme::{AcmeAccount, AcmeChange, AcmeCommand, AcmeState, IssuedChain, ManagedCertificate};
use central_core::{Command, CommandReply, CredentialId, ReplicatedState, SealedSecret};
use egress::UpstreamTls;
use futures_util::future::BoxFuture;
use runtime::Host;

use super::client::{CaClient, OrderError};
use super::config::AcmeConfig;
use super::keys::{LeafCertificate, account_owner, certificate_owner};
use super::{AcmeDelivery, Lifetime, delegation_delay, renewal_query_delay, retry_delay};
use crate::seal::SealKeys;

/// Interval between checks of the leadership and of the certificates.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Time that edges have to subscribe at a new leader before their absence is reported.
const SUBSCRIBE_GRACE: Duration = Duration::from_secs(5);

/// An attempt that takes longer is continued later, so that the other certificates get their turn.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);

/// Longest error that is replicated, in characters.
const MAX_ERROR_CHARS: usize = 600;

/// Orders and renews certificates while this node leads.
#[derive(Debug)]
pub struct CertificateIssuer {
    pub(super) host: Host,
    pub(super) consensus: Consensus,
    pub(super) config: AcmeConfig,
    pub(super) client: CaClient,
    pub(super) keys: Arc<SealKeys>,
    pub(super) delivery: AcmeDelivery,
    /// The replicated state as of this node's last change. Any other change makes the next commit fail.
    pub(super) state: AcmeState,
    /// The time of each certificate's next query for renewal information.
    queries: BTreeMap<Name, Mono>,
}

impl CertificateIssuer {
    /// Returns `None` on a node without sealing keys, which the configuration reader refuses.
    pub fn new(config: AcmeConfig, tls: UpstreamTls, delivery: AcmeDelivery) -> Option<Self> {
        Some(Self {
            host: delivery.host().clone(),
            consensus: delivery.consensus.clone(),
            client: CaClient::new(delivery.host(), tls, &config.directory),
            config,
            keys: delivery.keys.clone()?,
            delivery,
            state: AcmeState::default(),
            queries: BTreeMap::new(),
        })
    }

    /// Runs until it is dropped. `confirm` waits until this node has every committed change, and the settings are current.
    pub async fn run(mut self, confirm: Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>) {
        let host = self.host.clone();
        let consensus = self.consensus.clone();
        let mut failures = 0_u32;
        loop {
            while !consensus.is_leader() {
                failures = 0;
                host.sleep(CHECK_INTERVAL).await;
            }
            let deposed = async {
                while consensus.is_leader() {
                    host.sleep(CHECK_INTERVAL).await;
                }
            };
            let leading = async {
                confirm().await;
                let Err(error) = Box::pin(self.lead()).await;
                tracing::warn!(%error, "cannot replicate the state of listener certificates");
                // The replicated backoff may be what failed to commit.
                failures = failures.saturating_add(1);
                host.sleep(retry_delay(failures, false, None)).await;
            };
            tokio::select! {
                biased;
                () = deposed => {}
                () = leading => {}
            }
        }
    }

    async fn lead(&mut self) -> Result<!, OrderError> {
        self.state = AcmeState::clone(&self.consensus.read(ReplicatedState::acme));
        self.reconcile().await?;
        let reports_from = self.host.now() + SUBSCRIBE_GRACE;
        let names: Vec<Name> = self.config.certificates.keys().cloned().collect();
        loop {
            for name in &names {
                let Some(certificate) = self.state.certificates.get(name) else { continue };
                if certificate.due_at() > self.consensus.wall() {
                    self.follow_renewal_information(name).await?;
                } else if let Err(why) = self.check_responders(certificate) {
                    if self.host.now() >= reports_from && certificate.error.as_ref() != Some(&why) {
                        tracing::warn!(certificate = %name, %why, "cannot order a listener certificate");
                        self.update(name, |certificate| certificate.error = Some(why)).await?;
                    }
                } else {
                    self.attempt(name).await?;
                }
            }
            self.host.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Stores this node's settings, and seals all keys under its newest sealing key. A key that this node cannot open
    /// is replaced by a new order or account.
    async fn reconcile(&mut self) -> Result<(), OrderError> {
        let earlier = self.state.clone();
        let account = earlier.account.clone().and_then(|account| {
            Some(AcmeAccount { credentials: self.reseal(&account_owner(), &account.credentials)?, ..account })
        });
        if account != earlier.account {
            self.commit(AcmeChange::Account(account)).await?;
        }
        for name in earlier.certificates.keys() {
            if !self.config.certificates.contains_key(name) {
                tracing::info!(certificate = %name, "removing a listener certificate that is no longer configured");
                self.commit(AcmeChange::Certificate(name.clone(), None)).await?;
            }
        }
        for (name, spec) in self.config.certificates.clone() {
            let owner = certificate_owner(&name);
            let stored = earlier.certificates.get(&name);
            let mut next = ManagedCertificate::configured(&spec, stored);
            if let Some(issued) = &mut next.issued {
                match self.reseal(&owner, &issued.key) {
                    Some(key) => issued.key = key,
                    None => issued.renew_at = WallMs::default(),
                }
            }
            next.order = next.order.take().and_then(|mut order| {
                order.key = self.reseal(&owner, &order.key)?;
                Some(order)
            });
            if stored != Some(&next) {
                self.commit(AcmeChange::Certificate(name, Some(Box::new(next)))).await?;
            }
        }
        Ok(())
    }

    fn reseal(&self, owner: &CredentialId, sealed: &SealedSecret) -> Option<SealedSecret> {
        let secret = self.keys.open(owner, sealed).ok()?;
        if self.keys.is_newest(sealed) { Some(sealed.clone()) } else { self.seal(owner, &secret).ok() }
    }

    /// No order is opened that no edge could validate.
    fn check_responders(&self, certificate: &ManagedCertificate) -> Result<(), String> {
        if certificate.order.is_some() {
            return Ok(());
        }
        let domains = &certificate.spec.request.domains;
        let validation = &certificate.spec.validation;
        self.delivery.check(&domains.iter().map(|domain| validation.location(domain)).collect(), 0)
    }

    /// Orders a certificate. A failure is recorded together with the time of the next attempt.
    async fn attempt(&mut self, name: &Name) -> Result<(), OrderError> {
        let host = self.host.clone();
        self.queries.remove(name);
        let error = match host.timeout(ATTEMPT_TIMEOUT, Box::pin(self.order(name))).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error @ OrderError::NotCommitted(_))) => return Err(error),
            Ok(Err(error)) => error,
            Err(runtime::Elapsed) => OrderError::Temporary("the CA has not finished the order".to_owned()),
        };
        if matches!(error, OrderError::UnknownAccount(_)) {
            self.commit(AcmeChange::Account(None)).await?;
        }
        let failures = self.state.certificates.get(name).map_or(0, |known| known.failures).saturating_add(1);
        let is_refusal = matches!(error, OrderError::Rejected(_));
        let asked = self.client.take_retry_after();
        let delay = if is_refusal && self.awaits_delegation(name) {
            delegation_delay(failures, asked)
        } else {
            retry_delay(failures, is_refusal, asked)
        };
        let text = error.to_string().replace(char::is_control, " ");
        let why: String = text.chars().take(MAX_ERROR_CHARS).collect();
        tracing::warn!(certificate = %name, %why, failures, retry_in_s = delay.as_secs(), "ordering a listener certificate failed");
        let retry_at = self.consensus.wall().plus(delay);
        self.update(name, |certificate| {
            certificate.order.take_if(|_order| !matches!(error, OrderError::Temporary(_)));
            (certificate.failures, certificate.error, certificate.retry_at) = (failures, Some(why), retry_at);
        })
        .await
    }

    /// Whether this is the first certificate for a DNS zone's names, which fails until the zone is delegated.
    fn awaits_delegation(&self, name: &Name) -> bool {
        let is_first = self.state.certificates.get(name).is_some_and(|certificate| {
            certificate.issued.as_ref().is_none_or(|issued| issued.request != certificate.spec.request)
        });
        is_first && self.consensus.read(|state| state.catalog().dns_zones.contains_key(name))
    }

    /// Asks the CA when to renew, if it is time to ask, and draws a new renewal time if the window has changed.
    async fn follow_renewal_information(&mut self, name: &Name) -> Result<(), OrderError> {
        if self.queries.get(name).is_some_and(|at| self.host.now() < *at) {
            return Ok(());
        }
        // A certificate whose renewal has failed is already due, and the CA may have asked for a pause.
        let certificate = self.state.certificates.get(name).filter(|certificate| certificate.failures == 0);
        let Some(issued) = certificate.and_then(|certificate| certificate.issued.clone()) else {
            return Ok(());
        };
        let leaf = LeafCertificate::parse(&issued.chain);
        let window = match leaf.as_ref().and_then(|leaf| leaf.id.as_ref()) {
            Some(id) => self.client.renewal_window(id).await,
            None => Ok(None),
        };
        let delay = renewal_query_delay(window.is_ok(), self.client.take_retry_after());
        self.queries.insert(name.clone(), self.host.now() + delay);
        match (window, leaf) {
            (Ok(window @ Some(_)), Some(leaf)) if window != issued.window => {
                let lifetime =
                    Lifetime { begins: leaf.begins, obtained: issued.obtained, expires: leaf.expires };
                let renew_at = lifetime.renewal(window, self.host.random_u64());
                let issued = Some(IssuedChain { renew_at, window, ..issued });
                return self.update(name, |certificate| certificate.issued = issued).await;
            }
            (Ok(_unchanged), _) => {}
            (Err(why), _) => tracing::warn!(certificate = %name, ?why, "cannot get renewal information"),
        }
        Ok(())
    }

    pub(super) fn seal(&self, owner: &CredentialId, secret: &str) -> Result<SealedSecret, OrderError> {
        self.keys.seal(&self.host, owner, secret).map_err(|error| OrderError::Temporary(error.to_string()))
    }

    /// Commits an edit of a certificate's record.
    pub(super) async fn update(
        &mut self,
        name: &Name,
        edit: impl FnOnce(&mut ManagedCertificate),
    ) -> Result<(), OrderError> {
        let Some(mut certificate) = self.state.certificates.get(name).cloned() else { return Ok(()) };
        edit(&mut certificate);
        self.commit(AcmeChange::Certificate(name.clone(), Some(Box::new(certificate)))).await
    }

    pub(super) async fn commit(&mut self, change: AcmeChange) -> Result<(), OrderError> {
        let command = AcmeCommand { base: self.state.version, change };
        match self.consensus.propose(Command::Acme(Box::new(command.clone()))).await {
            Ok(CommandReply::Done) => {
                self.state.apply(&command);
                Ok(())
            }
            Ok(_superseded) => Err(OrderError::NotCommitted("another leader has changed it".to_owned())),
            Err(error) => Err(OrderError::NotCommitted(error.to_string())),
        }
    }
}
