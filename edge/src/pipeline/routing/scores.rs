//! What this edge has seen of the models of groups that score them, and the order that follows for a call. The scoring is
//! `edge_core::score`'s. Other models are not watched, and their calls take no lock here.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Elsewhere, ModelName, Mono, NanoUsd, TenantName, Tokens, Usage};
use edge_core::bound::Bound;
use edge_core::plan::Candidate;
use edge_core::score::{self, Ending, Entrant, Seen, USUAL_OUTPUT};
use egress::Failed;
use runtime::{Host, Lock};
use upstream::{Affinity, Witnesses};
use wire::catalog::{Emphasis, Scoring};

use crate::pipeline::dispatch::{Begun, Rest};
use crate::rng::Dice;

/// Conversations whose model is remembered.
const SESSIONS: usize = 4_096;
/// How long a call is taken to last where its time has a price, in milliseconds.
const USUAL_MS: u32 = 1_000;

#[derive(Debug)]
pub(crate) struct Scores {
    host: Host,
    dice: Dice,
    seen: Lock<BTreeMap<ModelName, (Seen, Witnesses)>>,
    /// Models by a hash of their names, which outlasts a configuration.
    sessions: Lock<Affinity<u32>>,
}

/// What of a call its models' scores depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asking {
    pub(crate) stream: bool,
    pub(crate) session: Option<u64>,
}

/// An attempt that waits for its first byte, until this is dropped.
#[derive(Debug)]
pub(crate) struct Waiting<'a> {
    scores: &'a Scores,
    model: ModelName,
    tenant: TenantName,
    asking: Asking,
    began: Mono,
    ending: Ending,
}

impl Scores {
    pub(crate) fn new(host: &Host) -> Self {
        let sessions = Lock::new(Affinity::new(SESSIONS));
        Self { host: host.clone(), dice: Dice::new(host), seen: Lock::default(), sessions }
    }

    /// The models of a group that a call may use, each with its bound there, in the order to try them.
    pub(crate) fn rank(
        &self,
        models: &[(&Arc<Candidate>, &Bound)],
        scoring: &Scoring,
        own: Option<&Emphasis>,
        asking: Asking,
    ) -> Vec<Arc<Candidate>> {
        let now = self.host.now();
        let warm = asking.session.and_then(|key| self.sessions.lock().get(key, now));
        let entrant = |(candidate, bound): &(&Arc<Candidate>, &Bound)| {
            let name = &candidate.model.name;
            Entrant {
                rating: scoring.ratings.get(name).copied().unwrap_or_default(),
                seen: self.seen.lock().get(name).map(|(seen, _)| *seen).unwrap_or_default(),
                cost: expected(candidate, bound),
                is_warm: warm.is_some_and(|(model, _)| model == hash(name)),
            }
        };
        let entrants: Vec<_> = models.iter().map(entrant).collect();
        let (emphasis, drawn) = (own.unwrap_or(&scoring.emphasis), (self.dice.draw() >> 32) as u32);
        let ranked = score::rank(&entrants, emphasis, asking.stream, now, drawn);
        ranked.into_iter().filter_map(|position| Some(Arc::clone(models.get(position)?.0))).collect()
    }

    /// An attempt is sent; `None` where no score depends on it.
    pub(crate) fn begin(
        &self,
        candidate: &Candidate,
        tenant: &TenantName,
        asking: Asking,
    ) -> Option<Waiting<'_>> {
        let model = candidate.is_scored.then(|| candidate.model.name.clone())?;
        let (began, mut seen) = (self.host.now(), self.seen.lock());
        if !seen.contains_key(&model) {
            // So models that are configured no more go.
            seen.retain(|_, (seen, _)| !seen.is_forgotten(began));
        }
        seen.entry(model.clone()).or_default().0.begin(asking.stream, began);
        Some(Waiting { scores: self, model, tenant: tenant.clone(), asking, began, ending: Ending::Unjudged })
    }

    /// An answer that had begun broke off.
    pub(crate) fn broke(&self, candidate: &Candidate, tenant: &TenantName) {
        let now = self.host.now();
        if candidate.is_scored
            && let Some((seen, witnesses)) = self.seen.lock().get_mut(&candidate.model.name)
            && witnesses.accuses(0, tenant, now)
        {
            seen.broke(now);
        }
    }
}

impl Waiting<'_> {
    /// It has come to this.
    pub(crate) fn end(mut self, begun: &Result<Begun, Box<Failed>>) {
        self.ending = match begun {
            Ok(Begun { rest: Rest::Ended(tail), .. }) => {
                Ending::Answered(tail.usage.map(|usage| usage.output))
            }
            Ok(_flowing) => Ending::Answered(None),
            Err(failed) if failed.failure.code.elsewhere() == Elsewhere::Yes => Ending::Failed,
            Err(_of_the_call) => Ending::Unjudged,
        };
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self { scores, model, tenant, asking, began, ending } = &*self;
        let (now, is_answered) = (scores.host.now(), matches!(ending, Ending::Answered(_)));
        if let Some((seen, witnesses)) = scores.seen.lock().get_mut(model) {
            if is_answered {
                witnesses.answered(tenant, now);
            }
            let is_excused = *ending == Ending::Failed && !witnesses.accuses(0, tenant, now);
            seen.end(asking.stream, if is_excused { Ending::Unjudged } else { *ending }, *began, now);
        }
        if let Some(key) = asking.session.filter(|_| is_answered) {
            scores.sessions.lock().insert(key, hash(model), Tokens(0), now);
        }
    }
}

fn expected(candidate: &Candidate, bound: &Bound) -> Option<NanoUsd> {
    let output = bound.output.map_or(USUAL_OUTPUT, |most| most.min(USUAL_OUTPUT));
    let usage = Usage { images: bound.images, busy_ms: USUAL_MS, ..Usage::of_text(bound.likely, output) };
    Some(bound.price(&candidate.model)?.cost(&usage))
}

fn hash(model: &ModelName) -> u32 {
    crc32c::crc32c(model.as_str().as_bytes())
}
