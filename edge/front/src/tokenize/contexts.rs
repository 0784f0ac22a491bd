//! The contexts that model servers list. An edge reads those of its region, and central passes on the others'.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{ModelName, Mono, Name, Tokens};
use edge_core::plan::ModelCandidate;
use egress::Egress;
use wire::catalog::{Catalog, Model};

/// A context that nobody reports any more stays this long, which covers a change of central's leader.
const RETENTION: Duration = Duration::from_secs(60);

/// Admits a call to a placed model that has never listed its context. The call's cost is bounded again before it is sent.
const PROVISIONAL_CONTEXT: Tokens = Tokens(4_096);

type Contexts = BTreeMap<ModelName, Tokens>;

#[derive(Debug, Default)]
pub struct ServerContexts {
    egress: OnceLock<Egress>,
    known: ArcSwap<BTreeMap<ModelName, KnownContext>>,
}

#[derive(Clone, Debug)]
struct KnownContext {
    tokens: Tokens,
    /// The time of the last report.
    at: Mono,
    /// The version of a placed model, which keeps its context while it has no replica.
    version: Option<Name>,
}

impl ServerContexts {
    pub fn connect(&self, egress: &Egress) {
        self.egress.get_or_init(|| egress.clone());
    }

    /// The client for this region's replicas, once it exists.
    pub fn egress(&self) -> Option<&Egress> {
        self.egress.get()
    }

    pub fn of(&self, candidate: &ModelCandidate) -> Option<Tokens> {
        let pool = needs_context(&candidate.model).then(|| candidate.pool_name())?;
        self.known
            .load()
            .get(pool)
            .map(|known| known.tokens)
            .or_else(|| self.egress.get()?.context_of(pool))
            .or_else(|| {
                (is_stopped(&candidate.model) && candidate.model.context.is_none())
                    .then_some(PROVISIONAL_CONTEXT)
            })
    }

    /// Takes the mesh's figures, and returns this region's.
    pub fn update(&self, catalog: &Catalog, of_mesh: &Contexts, now: Mono) -> Contexts {
        let old = self.known.load();
        let mut own = Contexts::new();
        let mut known = BTreeMap::new();
        for model @ Model { name, .. } in catalog.models.values().filter(|model| needs_context(model)) {
            let local = self.egress.get().and_then(|egress| egress.context_of(name));
            own.extend(local.map(|context| (name.clone(), context)));
            let version = model.serving.placement.as_ref().map(|profile| profile.version.clone());
            let recent =
                old.get(name).filter(|known| now.since(known.at) < RETENTION && known.version == version);
            let kept = recent.filter(|_known| is_stopped(model)).map(|known| known.tokens);
            let tokens = local.max(of_mesh.get(name).copied()).or(kept);
            let largest =
                tokens.map(|tokens| KnownContext { tokens, at: now, version }).or_else(|| recent.cloned());
            known.extend(largest.map(|context| (name.clone(), context)));
        }
        self.known.store(Arc::new(known));
        own
    }
}

fn is_stopped(model: &Model) -> bool {
    model.serving.placement.is_some() && model.replicas.is_empty()
}

/// Whether only its servers' context may bound the model's output.
fn needs_context(model: &Model) -> bool {
    model.provider.is_none()
        && model.output_cap.zip(model.context).is_none_or(|(cap, context)| cap.0 > context.0 / 2)
}
