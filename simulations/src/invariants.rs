//! The invariants that must hold in every run, one per file. Each depends only on the evidence, so it can be checked
//! again after it changes, and each has a test that violates it deliberately.

mod acknowledged;
mod adjusted;
mod audited;
mod balanced;
mod baseline;
mod batched;
mod billed;
mod budget;
mod cached;
mod canary;
mod cancelled;
mod charged;
mod continued;
mod crashed;
mod crowded;
mod current;
mod ended;
mod epochs;
mod era;
mod expect;
mod features;
mod fresh;
mod funded;
mod guarded;
mod healed;
mod held;
mod idempotent;
mod invoiced;
mod left;
mod levels;
mod linear;
mod metered;
mod minted;
mod notified;
mod operated;
mod outcomes;
mod overrun;
mod paid;
mod permitted;
mod places;
mod priced;
mod purged;
mod receipts;
mod recorded;
mod registered;
mod resident;
mod rested;
mod shadowed;
mod shares;
mod stale;
mod standing;
mod steered;
mod terms;
mod timed;
mod tokens;
mod tools;
mod upstream;
mod verified;
mod waited;
mod yields;

pub(crate) use billed::ledger_error;
pub(crate) use held::is_standing;
pub(crate) use steered::said_after;

use base::Mono;
use serde::Serialize;

use crate::evidence::Evidence;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The invariant's name, which is its file's.
    pub invariant: &'static str,
    /// When it was seen, in milliseconds since the run began; absent: at the end.
    pub at_ms: Option<u64>,
    /// What was seen.
    pub what: String,
}

/// All invariants by name.
pub const ALL: &[(&str, InvariantCheck)] = &[
    ("budget", budget::judge),
    ("acknowledged", acknowledged::judge),
    ("adjusted", adjusted::judge),
    ("linear", linear::judge),
    ("outcomes", outcomes::judge),
    ("receipts", receipts::judge),
    ("billed", billed::judge),
    ("invoiced", invoiced::judge),
    ("metered", metered::judge),
    ("continued", continued::judge),
    ("shadowed", shadowed::judge),
    ("crashed", crashed::judge),
    ("funded", funded::judge),
    ("standing", standing::judge),
    ("upstream", upstream::judge),
    ("epochs", epochs::judge),
    ("era", era::judge),
    ("healed", healed::judge),
    ("fresh", fresh::judge),
    ("balanced", balanced::judge),
    ("baseline", baseline::judge),
    ("cancelled", cancelled::judge),
    ("charged", charged::judge),
    ("current", current::judge),
    ("held", held::judge),
    ("overrun", overrun::judge),
    ("priced", priced::judge),
    ("stale", stale::judge),
    ("operated", operated::judge),
    ("terms", terms::judge),
    ("levels", levels::judge),
    ("audited", audited::judge),
    ("rested", rested::judge),
    ("features", features::judge),
    ("places", places::judge),
    ("waited", waited::judge),
    ("crowded", crowded::judge),
    ("left", left::judge),
    ("yields", yields::judge),
    ("shares", shares::judge),
    ("idempotent", idempotent::judge),
    ("ended", ended::judge),
    ("resident", resident::judge),
    ("permitted", permitted::judge),
    ("timed", timed::judge),
    ("batched", batched::judge),
    ("tools", tools::judge),
    ("cached", cached::judge),
    ("purged", purged::judge),
    ("guarded", guarded::judge),
    ("paid", paid::judge),
    ("recorded", recorded::judge),
    ("registered", registered::judge),
    ("minted", minted::judge),
    ("tokens", tokens::judge),
    ("canary", canary::judge),
    ("verified", verified::judge),
    ("notified", notified::judge),
    ("steered", steered::judge),
    ("expect", expect::judge),
];

/// Checks one invariant and returns its violations.
pub type InvariantCheck = fn(&Evidence) -> Vec<Violation>;

/// What all invariants find wrong.
#[must_use]
pub fn judge(evidence: &Evidence) -> Vec<Violation> {
    ALL.iter().flat_map(|(_name, judge)| judge(evidence)).collect()
}

fn violation(invariant: &'static str, at: Option<Mono>, what: impl Into<String>) -> Violation {
    let at_ms = at.map(|at| at.as_nanos() / 1_000_000);
    Violation { invariant, at_ms, what: what.into() }
}

/// One violation for any number of findings: the first of them, and their count.
fn summary(
    invariant: &'static str,
    mut findings: impl Iterator<Item = (Option<Mono>, String)>,
) -> Vec<Violation> {
    let Some((at, first)) = findings.next() else { return Vec::new() };
    let what = match findings.count() {
        0 => first,
        more => format!("{} times, the first: {first}", more + 1),
    };
    vec![violation(invariant, at, what)]
}

#[cfg(test)]
pub(crate) mod samples;
