//! The leader's poll for new versions of the credentials that came from Vault. Whatever fails, the sealed version stays
//! in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use central_consensus::Consensus;
use central_core::{Command, CommandReply, CredentialId, CredentialRefresh, SealedSecret};
use runtime::Host;
use settings::VaultField;
use telemetry::metrics::VaultMetrics;
use wire::catalog::Catalog;

use super::VaultClient;
use crate::seal::SealKeys;

/// Interval at which a node checks whether it leads and a poll is due.
const TICK: Duration = Duration::from_secs(1);

/// Polls Vault while this node leads.
pub struct CredentialRefresher {
    pub host: Host,
    pub consensus: Consensus,
    /// `None` on a node without Vault, which only reports the credentials that it cannot refresh.
    pub vault: Option<Arc<VaultClient>>,
    pub keys: Option<Arc<SealKeys>>,
    pub metrics: VaultMetrics,
    pub health: crate::config_health::ConfigHealth,
}

impl CredentialRefresher {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let interval = self.vault.as_ref().map_or(Duration::from_secs(60), |vault| vault.refresh_interval());
        let mut due = self.host.now();
        let mut failing = BTreeMap::new();
        loop {
            self.host.sleep(TICK).await;
            // A follower keeps its token too, since its secret ID may allow no second login.
            if let Some(vault) = &self.vault {
                vault.renew_if_due().await;
            }
            if !self.consensus.is_leader() {
                due = self.host.now();
                failing.clear();
            } else if self.host.now() >= due {
                due = self.host.now() + interval;
                let now_failing = self.poll().await;
                for (of, why) in now_failing.iter().filter(|(of, why)| failing.get(*of) != Some(*why)) {
                    tracing::warn!(%of, why, "cannot refresh a credential from Vault; the last version stays in use");
                }
                failing = now_failing;
            }
            let lines: Vec<_> = failing.iter().map(|(of, why)| format!("{of}: {why}")).collect();
            self.health.set_vault((!lines.is_empty()).then(|| lines.join("\n")).as_deref());
            self.metrics.failing.set(i64::try_from(failing.len()).unwrap_or(i64::MAX));
        }
    }

    /// Refreshes every credential that is in use, and returns the failures.
    async fn poll(&self) -> BTreeMap<CredentialId, String> {
        let (catalog, mut sourced) = self.consensus.read(|state| {
            let sourced = state.credentials().iter().filter_map(|(of, sealed)| {
                let field: VaultField = sealed.vault.as_ref()?.parse().ok()?;
                Some((of.clone(), sealed.clone(), field))
            });
            (state.shared_catalog(), sourced.collect::<Vec<_>>())
        });
        sourced.retain(|(of, _sealed, _field)| of.is_used_in(&catalog));
        let (Some(vault), Some(keys)) = (&self.vault, &self.keys) else {
            let why = "this node's central.toml lacks [vault], a matching [vault_login], or `seal_keys`";
            return sourced.into_iter().map(|(of, _sealed, _field)| (of, why.to_owned())).collect();
        };
        let values = vault.read(sourced.iter().map(|(_of, _sealed, field)| field.clone()).collect()).await;
        let mut failing = BTreeMap::new();
        for (of, sealed, field) in sourced {
            let refreshed = match values.get(&field) {
                Some(Ok(secret)) => self.replace(keys, &catalog, &of, sealed, secret).await,
                Some(Err(error)) => Err(error.to_string()),
                None => continue,
            };
            failing.extend(refreshed.err().map(|why| (of, why)));
        }
        failing
    }

    async fn replace(
        &self,
        keys: &SealKeys,
        catalog: &Catalog,
        of: &CredentialId,
        old: SealedSecret,
        secret: &str,
    ) -> Result<(), String> {
        if keys.is_newest(&old) && keys.open(of, &old).is_ok_and(|opened| opened == secret) {
            return Ok(());
        }
        of.check_format(catalog, secret).map_err(|why| format!("the new version {why}"))?;
        let sealed = keys.seal(&self.host, of, secret).map_err(|error| error.to_string())?;
        let sealed = SealedSecret { vault: old.vault, ..sealed };
        let refresh = CredentialRefresh { of: of.clone(), replaces: old.nonce, sealed };
        let reply = self.consensus.propose(Command::RefreshCredential(Box::new(refresh))).await;
        if reply.map_err(|error| error.to_string())? == CommandReply::Done {
            self.metrics.rotations.inc();
            tracing::info!(target: "audit", by = "vault", action = "replace credential", what = %of, "done");
        }
        Ok(())
    }
}
