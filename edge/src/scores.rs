//! What this edge has seen of the models of groups that score them, and the order that follows for a call. The scoring is
//! `edge_core::score`'s. Other models are not watched, and their calls take no lock here.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Elsewhere, ModelName, Mono, NanoUsd, Tokens, Usage};
use edge_core::bound::Bound;
use edge_core::plan::Candidate;
use edge_core::score::{self, Ending, Entrant, Seen};
use egress::Failed;
use seam::{Host, Lock};
use upstream::Affinity;
use wire::catalog::{Emphasis, Scoring};

use crate::dice::Dice;

/// Conversations whose model is remembered.
const SESSIONS: usize = 4_096;
/// The answer that prices are compared by, unless a call's cap is less: its tokens, and the milliseconds it takes.
const USUAL: (Tokens, u32) = (Tokens(200), 1_000);

#[derive(Debug)]
pub(crate) struct Scores {
    host: Host,
    dice: Dice,
    seen: Lock<BTreeMap<ModelName, Seen>>,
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
        (scoring, own): (&Scoring, Option<&Emphasis>),
        asking: Asking,
    ) -> Vec<Arc<Candidate>> {
        let now = self.host.now();
        let warm = asking.session.and_then(|key| self.sessions.lock().get(key, now));
        let entrant = |(candidate, bound): &(&Arc<Candidate>, &Bound)| {
            let name = &candidate.model.name;
            Entrant {
                rating: scoring.ratings.get(name).copied().unwrap_or_default(),
                seen: self.seen.lock().get(name).copied().unwrap_or_default(),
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
    pub(crate) fn begin(&self, candidate: &Candidate, asking: Asking) -> Option<Waiting<'_>> {
        let model = candidate.is_scored.then(|| candidate.model.name.clone())?;
        let (began, mut seen) = (self.host.now(), self.seen.lock());
        if !seen.contains_key(&model) {
            // So models that are configured no more go.
            seen.retain(|_, seen| !seen.is_forgotten(began));
        }
        seen.entry(model.clone()).or_default().begin(asking.stream, began);
        Some(Waiting { scores: self, model, asking, began, ending: Ending::Unjudged })
    }
}

impl Waiting<'_> {
    /// Its answer has begun, or it has `failed`.
    pub(crate) fn end(mut self, failed: Option<&Failed>) {
        self.ending = match failed.map(|failed| failed.failure.code.elsewhere()) {
            None => Ending::Answered,
            Some(Elsewhere::Yes) => Ending::Failed,
            Some(Elsewhere::No) => Ending::Unjudged,
        };
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Self { scores, model, asking, began, ending } = &*self;
        let now = scores.host.now();
        if let Some(seen) = scores.seen.lock().get_mut(model) {
            seen.end(asking.stream, *ending, *began, now);
        }
        if let Some(key) = asking.session.filter(|_| *ending == Ending::Answered) {
            scores.sessions.lock().insert(key, hash(model), Tokens(0), now);
        }
    }
}

fn expected(candidate: &Candidate, bound: &Bound) -> Option<NanoUsd> {
    let output = bound.output.map_or(USUAL.0, |most| most.min(USUAL.0));
    let usage = Usage { images: bound.images, busy_ms: USUAL.1, ..Usage::of_text(bound.likely, output) };
    Some(bound.price(&candidate.model)?.cost(&usage))
}

fn hash(model: &ModelName) -> u32 {
    crc32c::crc32c(model.as_str().as_bytes())
}
