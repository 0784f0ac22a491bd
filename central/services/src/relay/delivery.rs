//! Sends each edge the credentials of its own region: those of providers that name the region in `direct`, of its replicas, and
//! of the models that may be placed there.
//!
//! The region is the one in the edge's certificate. Secrets travel only inside the mutually authenticated mesh connection.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Name, RegionName, Stamp};
use central_core::{CredentialId, SealedSecret};
use mesh::{FrameSender, MeshError, NodeIdentity};
use runtime::Host;
use wire::catalog::{Auth, Catalog, DEFAULT_KEY, Model, Provider};
use wire::credentials::{CredentialSet, KeySecret, UpstreamCredentials, UpstreamId};
use wire::frame::FrameKind;

use super::ProviderRelay;

/// Interval at which a node without a quorum checks whether it has one again.
const QUORUM_RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The credentials of every region at one log position.
#[derive(Debug, Default)]
pub(super) struct RegionCredentials {
    stamp: Stamp,
    regions: BTreeMap<RegionName, BTreeMap<UpstreamId, UpstreamCredentials>>,
    /// The same for every region.
    mcp_sessions: Option<UpstreamCredentials>,
}

impl RegionCredentials {
    /// Collects the credentials from central's state. `with_gpus` are the regions that have a placement goal, and
    /// `open` decrypts a credential.
    pub(super) fn new(
        stamp: Stamp,
        catalog: &Catalog,
        with_gpus: &[RegionName],
        sealed: &BTreeMap<CredentialId, SealedSecret>,
        open: impl Fn(&CredentialId) -> Option<String>,
    ) -> Self {
        let secret = |of: CredentialId| {
            let secret = KeySecret { version: sealed.get(&of)?.nonce, secret: open(&of) };
            Some((of.key, secret))
        };
        let mut all = Self { stamp, ..Self::default() };
        for provider in catalog.providers.values().filter(|provider| !provider.direct.is_empty()) {
            let keys = key_names(provider).map(|key| CredentialId::of_provider(provider.name.clone(), key));
            let issued = UpstreamCredentials {
                url: provider.base_url.clone(),
                auth: provider.auth.clone(),
                keys: keys.filter_map(secret).collect(),
            };
            for region in provider.direct.iter() {
                all.insert(region, UpstreamId::Provider(provider.name.clone()), issued.clone());
            }
        }
        let issue = |of: CredentialId, url: &str| {
            let key = DEFAULT_KEY.parse::<Name>().ok().zip(secret(of));
            let keys = key.into_iter().map(|(name, (_replica, secret))| (name, secret)).collect();
            UpstreamCredentials { url: url.to_owned(), auth: Auth::Dialect, keys }
        };
        for model in catalog.models.values() {
            if let Some(of) = CredentialId::used_by_placement(model) {
                let issued = issue(of, "");
                for region in with_gpus.iter().filter(|region| may_have_placed_replica(model, region)) {
                    all.insert(region, UpstreamId::Placement(model.name.clone()), issued.clone());
                }
            }
            for replica in
                model.replicas.iter().filter(|replica| replica.authenticated && !replica.is_placed())
            {
                let issued = issue(CredentialId::of_replica(&model.name, replica), &replica.url);
                all.insert(
                    &replica.region,
                    UpstreamId::Replica(model.name.clone(), replica.name.clone()),
                    issued,
                );
            }
        }
        all
    }

    /// Adds the secrets of MCP sessions. An edge keeps an earlier secret in the place of each that this node lacks.
    pub(super) fn add_mcp_secrets(&mut self, secrets: &[String]) {
        let [newest, previous] = [secrets.first(), secrets.last()]
            .map(|secret| KeySecret { version: [0; 12], secret: secret.cloned() });
        let named = [("newest", newest), ("previous", previous)];
        let keys = named.into_iter().filter_map(|(name, key)| Some((name.parse().ok()?, key))).collect();
        self.mcp_sessions = Some(UpstreamCredentials { url: String::new(), auth: Auth::Dialect, keys });
    }

    fn insert(&mut self, region: &RegionName, id: UpstreamId, issued: UpstreamCredentials) {
        self.regions.entry(region.clone()).or_default().insert(id, issued);
    }

    fn of_region(&self, region: &RegionName) -> CredentialSet {
        let mut upstreams = self.regions.get(region).cloned().unwrap_or_default();
        upstreams.extend(self.mcp_sessions.clone().map(|secrets| (UpstreamId::McpSessions, secrets)));
        CredentialSet { stamp: self.stamp, upstreams }
    }
}

impl ProviderRelay {
    /// Sends an edge its region's credentials, and again after each change, until the edge closes the stream.
    /// Nothing is sent while `is_current` is false, that is, while this node has no contact with a majority.
    ///
    /// # Errors
    /// [`MeshError`] if the edge has disconnected.
    pub async fn deliver(
        &self,
        host: &Host,
        is_current: impl Fn() -> bool,
        edge: &NodeIdentity,
        mut sender: FrameSender,
    ) -> Result<(), MeshError> {
        let stopped = sender.stopped();
        let mut issued = self.shared.issued.subscribe();
        let sending = async {
            loop {
                // A node without a quorum may still hold credentials that have been withdrawn.
                while !is_current() {
                    host.sleep(QUORUM_RECHECK_INTERVAL).await;
                }
                let set = issued.borrow_and_update().of_region(&edge.region);
                sender.send(FrameKind::RPC_REPLY, &set).await?;
                if issued.changed().await.is_err() {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            biased;
            () = stopped => Ok(()),
            ended = sending => ended,
        }
    }
}

/// A replica in a region that is no longer allowed serves until its successor is ready.
fn may_have_placed_replica(model: &Model, region: &RegionName) -> bool {
    model.serving.placement.as_ref().is_some_and(|profile| profile.may_run_in(region))
        || model.replicas.iter().any(|replica| replica.is_placed() && replica.region == *region)
}

fn key_names(provider: &Provider) -> impl Iterator<Item = Name> {
    let unnamed = DEFAULT_KEY.parse().ok().filter(|_| provider.keys.is_empty());
    provider.keys.iter().map(|key| key.name.clone()).chain(unnamed)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use central_core::yaml::{self, SourceFile};
    use wire::catalog::Change;

    use super::*;

    #[test]
    fn a_placed_models_credential_goes_only_where_it_may_run_and_before_it_has_a_replica() {
        let text = "models: [{name: m, serving: {placement: {weights_gb: 1, credential: secret, \
                    regions: [eu, us, sa], per_region: {us: {max_replicas: 0}}}}}]";
        let file = SourceFile { name: "mesh.yaml".into(), text: text.into() };
        let mut catalog = Catalog::default();
        let parsed = yaml::read(&[file], &catalog, &BTreeSet::new(), &|_| base::KeyHash([0; 32])).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        let secret = SealedSecret { key: 1, nonce: [0; 12], ciphertext: vec![1], vault: None };
        let sealed = BTreeMap::from([(CredentialId::of_placement(&"m".parse().unwrap()), secret)]);
        let with_gpus: [RegionName; 3] = ["eu", "us", "ap"].map(|name| name.parse().unwrap());

        let all = RegionCredentials::new(Stamp::default(), &catalog, &with_gpus, &sealed, |_| {
            Some("secret".to_owned())
        });

        let has_secret = |region: &str| {
            let set = all.of_region(&region.parse().unwrap());
            set.upstreams.values().any(|issued| issued.secret(DEFAULT_KEY) == Some("secret"))
        };
        assert_eq!(["eu", "us", "ap", "sa"].map(has_secret), [true, false, false, false]);
    }
}
