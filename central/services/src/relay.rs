//! Relays calls to providers: decrypts the credentials in the state and passes them to `egress`, which serves the
//! calls.

mod delivery;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Role};
use central_consensus::Consensus;
use central_core::{CredentialId, SealedSecret};
use egress::Egress;
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity, PeerLinks};
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::watch;
use wire::catalog::Provider;

use crate::identities::issuer_key_id;
use crate::seal::SealKeys;
use delivery::RegionCredentials;

/// Interval between checks for new and removed members.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Relays calls to providers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProviderRelay {
    shared: Arc<RelayInner>,
}

/// State that all clones of the relay share.
#[derive(Debug)]
struct RelayInner {
    consensus: Consensus,
    egress: Egress,
    keys: Option<Arc<SealKeys>>,
    /// The credentials that are sent to edges.
    issued: watch::Sender<RegionCredentials>,
    /// The credentials that this node cannot decrypt.
    unreadable: Lock<BTreeSet<CredentialId>>,
}

impl ProviderRelay {
    /// Creates a relay for the providers in the state. `keys` decrypt their credentials.
    pub fn new(consensus: &Consensus, egress: &Egress, keys: Option<Arc<SealKeys>>) -> Self {
        let issued = watch::Sender::default();
        Self {
            shared: Arc::new(RelayInner {
                consensus: consensus.clone(),
                egress: egress.clone(),
                keys,
                issued,
                unreadable: Lock::default(),
            }),
        }
    }

    /// Reloads providers, models and credentials from the state.
    pub fn refresh(&self) {
        let (stamp, (catalog, sealed, regions)) = self
            .shared
            .consensus
            .read_stamped(|state| (state.shared_catalog(), state.credentials().clone(), state.regions()));
        let unreadable = RefCell::new(BTreeSet::new());
        let open = |of: &CredentialId| {
            let secret = self.decrypt(of, sealed.get(of)?);
            if secret.is_none() {
                unreadable.borrow_mut().insert(of.clone());
            }
            secret
        };
        let upstreams = |provider: &Provider| {
            let mut upstreams = egress::provider_upstreams(&catalog, provider, |key| {
                open(&CredentialId::of_provider(provider.name.clone(), key.clone()))
            });
            // An upstream without keys would be called without a credential. Edges try another relay instead.
            if unreadable.borrow().iter().any(|of| of.provider == provider.name) {
                upstreams.retain(|upstream| !upstream.keys.is_empty());
            }
            upstreams
        };
        self.shared.egress.install(catalog.providers.values().flat_map(upstreams).collect());
        let with_gpus: Vec<_> = regions.placement.goals.keys().cloned().collect();
        let mut issued = RegionCredentials::new(stamp, &catalog, &with_gpus, &sealed, open);
        let masks_reversibly = catalog.guardrails.values().any(|guardrail| guardrail.options.reversible);
        let secrets = self.shared.keys.as_deref().map_or(&[][..], SealKeys::mcp_secrets);
        self.shared.egress.set_salt_secret(secrets.first().map(String::as_str));
        let may_salt =
            catalog.models.values().any(|model| {
                !model.replicas.is_empty()
                    || model.serving.placement.is_some()
                    || model.serving.cache_salt == Some(true)
                    || model.profile.traits.engine().is_some()
            }) || catalog.providers.values().any(|provider| provider.profile.traits.engine().is_some());
        // An edge encrypts the requests of the background responses that it suspends.
        let may_suspend = !catalog.providers.is_empty();
        if may_salt
            || may_suspend
            || masks_reversibly
            || catalog.models.values().any(|model| model.policy.mcp.is_some())
        {
            issued.add_mcp_secrets(secrets);
        }
        self.shared.issued.send_replace(issued);
        *self.shared.unreadable.lock() = unreadable.into_inner();
    }

    /// Names a secret that this node cannot decrypt, if there is one.
    pub fn unreadable_secret(&self) -> Option<String> {
        if let Some(of) = self.shared.unreadable.lock().first() {
            return Some(format!("the credential of {of}"));
        }
        let (_terms, sealed) = self.shared.consensus.read(|state| state.identities().issuer.clone())?;
        let is_readable =
            self.shared.keys.as_ref().is_some_and(|keys| keys.open(&issuer_key_id(), &sealed).is_ok());
        (!is_readable).then(|| "the CA key".to_owned())
    }

    pub fn egress(&self) -> &Egress {
        &self.shared.egress
    }

    fn decrypt(&self, of: &CredentialId, sealed: &SealedSecret) -> Option<String> {
        let Some(keys) = &self.shared.keys else {
            tracing::warn!(%of, "this node has no sealing keys, so it cannot use this credential");
            return None;
        };
        match keys.open(of, sealed) {
            Ok(secret) => Some(secret),
            Err(error) => {
                tracing::error!(%error, "this node cannot use a credential");
                None
            }
        }
    }

    /// Keeps an exchange of provider key pauses open with each member whose name sorts after this node's. The others open
    /// theirs. Never returns.
    pub async fn share_pauses(self, host: Host, links: PeerLinks) {
        let own = links.endpoint().identity().node;
        let mut exchanges: BTreeMap<Name, AbortOnDrop<()>> = BTreeMap::new();
        loop {
            let members = self.shared.consensus.status().members;
            exchanges.retain(|name, _| members.iter().any(|member| member.node.name == *name));
            for name in members.into_iter().map(|member| member.node.name).filter(|name| *name > own) {
                exchanges.entry(name).or_insert_with_key(|name| {
                    let exchange = self.egress().clone().share_pauses(links.clone(), name.clone());
                    host.spawn("key-pauses", exchange).abort_on_drop()
                });
            }
            host.sleep(MEMBER_CHECK_INTERVAL).await;
        }
    }

    /// Serves the exchange that `peer` opened. An edge takes part only for the providers that its region calls directly.
    ///
    /// # Errors
    /// [`MeshError`] if the peer violated the protocol or disconnected.
    pub async fn exchange_pauses(
        &self,
        peer: &NodeIdentity,
        stream: (FrameSender, FrameReceiver),
    ) -> Result<(), MeshError> {
        let is_shared = |provider: &Name| {
            let catalog = self.shared.consensus.read(central_core::ReplicatedState::shared_catalog);
            let is_direct =
                catalog.providers.get(provider).is_some_and(|of| of.direct.contains(&peer.region));
            peer.role == Role::Central || is_direct
        };
        self.egress().exchange_pauses(Role::Central, peer, stream, is_shared).await
    }
}
