//! The outside services in effect at this node: those of its file, and otherwise the integrations of the mesh.
//!
//! A service's task is dropped and started again when its settings change. All progress is in the replicated state, so
//! that is no different from a change of leader.

mod objects;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use central_consensus::Consensus;
use central_monitor::webhooks::WebhookConfig;
use central_services::acme::config::AcmeConfig;
use central_services::config_health::ConfigHealth;
use central_services::seal::SealKeys;
use central_services::usage::{ClickHouseConfig, KafkaConfig};
use central_services::vault::{NodeLogin, VaultClient, VaultConfig};
use egress::UpstreamTls;
use futures_util::future::BoxFuture;
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::watch;

use objects::ObjectReader;

/// Interval between attempts to reach a leader.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of all services.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceSettings {
    pub webhooks: Vec<WebhookConfig>,
    pub acme: Option<Service<AcmeConfig>>,
    pub vault: Option<Service<VaultConfig>>,
    pub kafka: Option<Service<KafkaConfig>>,
    pub clickhouse: Option<Service<ClickHouseConfig>>,
    /// The integrations that this node cannot use, each with the reason.
    pub problems: Vec<String>,
}

/// The settings of one service, with the TLS configuration for it.
#[derive(Clone, Debug)]
pub struct Service<T> {
    pub config: T,
    pub tls: UpstreamTls,
    /// The CAs that an integration added to `tls`.
    authorities: Vec<Bytes>,
}

impl<T: PartialEq> PartialEq for Service<T> {
    fn eq(&self, other: &Self) -> bool {
        self.config == other.config && self.authorities == other.authorities
    }
}

impl<T: Clone + Sync> Service<T> {
    pub async fn load(
        host: &Host,
        config: Option<&T>,
        authorities: fn(&T) -> Option<&Path>,
    ) -> Result<Option<Self>, String> {
        let Some(config) = config else { return Ok(None) };
        let tls = UpstreamTls::load(host, authorities(config)).await?;
        Ok(Some(Self { config: config.clone(), tls, authorities: Vec::new() }))
    }
}

/// Combines the node's file with the configuration of the mesh.
#[derive(Debug)]
pub struct Integrations {
    host: Host,
    consensus: Consensus,
    keys: Option<Arc<SealKeys>>,
    health: ConfigHealth,
    of_file: ServiceSettings,
    vault_login: Option<NodeLogin>,
    effective: watch::Sender<ServiceSettings>,
    webhooks: watch::Sender<Vec<WebhookConfig>>,
    /// Shared, because a secret ID may allow only one login.
    vault: Lock<Option<Arc<VaultClient>>>,
}

impl Integrations {
    pub fn start(
        host: &Host,
        of_file: ServiceSettings,
        vault_login: Option<NodeLogin>,
        consensus: &Consensus,
        keys: Option<Arc<SealKeys>>,
        health: ConfigHealth,
    ) -> Arc<Self> {
        let integrations = Arc::new(Self {
            host: host.clone(),
            consensus: consensus.clone(),
            keys,
            health,
            of_file,
            vault_login,
            effective: watch::Sender::default(),
            webhooks: watch::Sender::default(),
            vault: Lock::default(),
        });
        integrations.refresh();
        integrations
    }

    /// Brings the settings in line with the replicated state.
    pub fn refresh(&self) {
        // The state is read under the channel's lock, so that an older reading never replaces a newer one.
        self.effective.send_if_modified(|current| {
            let next = ObjectReader::new(self).settings(current);
            for problem in next.problems.iter().filter(|problem| !current.problems.contains(*problem)) {
                tracing::warn!(%problem, "this node cannot use an integration");
            }
            self.health.set_integrations(&next.problems);
            if next.webhooks != current.webhooks {
                self.webhooks.send_replace(next.webhooks.clone());
            }
            if next.vault != current.vault {
                let client =
                    next.vault.clone().map(|one| VaultClient::new(&self.host, one.config, Some(one.tls)));
                *self.vault.lock() = client.map(Arc::new);
            }
            let previous = std::mem::replace(current, next);
            previous != *current
        });
    }

    /// The webhooks as of the last refresh.
    pub fn webhooks(&self) -> watch::Receiver<Vec<WebhookConfig>> {
        self.webhooks.subscribe()
    }

    /// The Vault client as of the last refresh.
    pub fn vault(&self) -> Option<Arc<VaultClient>> {
        self.vault.lock().clone()
    }

    /// Runs the work that `start` returns for the selected settings, and replaces it whenever they change.
    pub fn supervise<T: Clone + PartialEq + Send + Sync + 'static>(
        &self,
        name: &'static str,
        select: fn(&ServiceSettings) -> &T,
        start: impl Fn(T) -> Option<BoxFuture<'static, ()>> + Send + 'static,
    ) -> AbortOnDrop<()> {
        let mut changes = self.effective.subscribe();
        let supervising = async move {
            loop {
                let current = select(&changes.borrow_and_update()).clone();
                let work = start(current.clone());
                let working = async {
                    if let Some(work) = work {
                        work.await;
                    }
                    std::future::pending::<!>().await
                };
                let changed = async { changes.wait_for(|next| *select(next) != current).await.is_ok() };
                let is_changed = tokio::select! {
                    biased;
                    is_changed = changed => is_changed,
                    never = working => match never {},
                };
                if !is_changed {
                    return;
                }
            }
        };
        self.host.spawn(name, supervising).abort_on_drop()
    }

    /// Waits until this node has every committed change. Supervised work is dropped here if its settings are outdated,
    /// as they can be while a node replays its log.
    pub async fn confirm_settings(&self) {
        while self.consensus.read_index().await.is_err() {
            self.host.sleep(RETRY_INTERVAL).await;
        }
        self.refresh();
        tokio::task::yield_now().await;
    }
}
