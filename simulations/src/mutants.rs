//! Mutation testing: lists the scenarios that must detect each bug that can be enabled in the product (`base::mutant`),
//! and searches for the first seed that does.
//!
//! A mutant counts as caught only if the unmodified product passes with the same seed.

mod client_credentials;
mod deleted_tenants;
mod distant_links;
mod duplicate_identity;
mod start_window;
mod statements;
mod stored_objects;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::mutant::Mutant;
use runtime::Lock;

use crate::deployment::chain;
use crate::engine::{EngineOptions, World, run};
use crate::invariants::Violation;
use crate::play::{PlayOptions, play};
use crate::scenario::Scenario;
use crate::schedule::Schedule;
use stored_objects::drill::StepResult;

/// The name under which the world with two edges of one identity appears; it is no file.
pub const TWINS: &str = "(twins)";
/// The same for the world in which tenants are deleted and central is restored.
const DELETIONS: &str = "(deletions)";
/// The same for the worlds in which stored objects outlive their edges.
const OBJECTS: &str = "(objects)";
/// The same for the world in which conversations cross distant links.
const LINKS: &str = "(links)";
/// The same for the world in which an edge's windows of unstarted calls fill.
const WINDOWS: &str = "(windows)";
/// The same for the world in which clients send their own credentials.
const CREDENTIALS: &str = "(credentials)";
/// The same for the world in which spending is repriced and corrected.
const STATEMENTS: &str = "(statements)";

/// The scenarios that are to find a mutant, the likeliest first.
pub const fn scenarios(mutant: Mutant) -> &'static [&'static str] {
    match mutant {
        Mutant::LostSync | Mutant::VoteLost | Mutant::EntryNotDurable => &["central-power-fails"],
        Mutant::ReadUnconfirmed | Mutant::CutOffKeepsEdges => &["central-cut-from-majority"],
        Mutant::GrantBeforeCommit
        | Mutant::LapsedCreditGranted
        | Mutant::ReturnsSummed
        | Mutant::GrantsSummed
        | Mutant::NewLifeNotNoted => &["last-cent-partition"],
        Mutant::ExpiredCreditGranted => &["edge-expires-and-returns"],
        Mutant::WindowReopened | Mutant::SlowClocksBelieved => &["clock-goes-back"],
        Mutant::ReceiptsTwice | Mutant::ReceiptsForgotten => &["central-power-fails", "last-cent-partition"],
        Mutant::PublishedTwice | Mutant::StagedWithoutInsert => &["clickhouse-outages"],
        Mutant::UnwrittenReceiptsDropped => &["central-disks-full"],
        Mutant::RevocationLost => &["edge-cut-from-central", "central-cut-from-majority"],
        Mutant::CeilingIgnored => &["edge-slow-disk"],
        Mutant::CrashForgotten | Mutant::ReturnTooEarly => &["edge-dies-returning"],
        Mutant::HoldLeaked | Mutant::ChargeDropped | Mutant::CancelNotForwarded | Mutant::BreakerStuck => {
            &["callers-leave"]
        }
        Mutant::ResidencyForgotten => &["region-residency-down"],
        Mutant::SuspectLinkAbandoned => &["relay-pauses"],
        Mutant::SharedSlotsUncounted => &["shared-limits"],
        Mutant::SilenceUnheard => &["region-black-hole"],
        Mutant::ReturnUnramped => &["region-returns-cold"],
        Mutant::SupersededGoesOn => &[TWINS],
        Mutant::BlockUnverified => &[LINKS],
        Mutant::RepricedTwice => &[STATEMENTS],
        Mutant::StartWindowLeaked => &[WINDOWS],
        Mutant::ClientCallCharged | Mutant::ClientCredentialShared => &[CREDENTIALS],
        Mutant::DeletedTenantKept | Mutant::LostTenantErased => &[DELETIONS],
        Mutant::BatchUnfenced | Mutant::ResponseSavedLate => &[OBJECTS],
        Mutant::HandoverSkipped
        | Mutant::NewTenantErased
        | Mutant::BackgroundNotAwaited
        | Mutant::SuspendedResponseCharged => &[OBJECTS],
        Mutant::AskedBehindAnswer | Mutant::CutAsFinished => &["model-instance-dies"],
        Mutant::AgeForgotten => &["edge-out-of-date"],
        Mutant::FirstModelHeld | Mutant::FirstModelBilled => &["dear-substitute"],
        Mutant::ReturnUntold => &["drain-and-return"],
        Mutant::TakeNotUndone | Mutant::SecondChargeDropped => &["several-budgets"],
        Mutant::OverheadUnpaid => &["budgets-provider-dies"],
        Mutant::PaceIgnored => &["provider-keys"],
        Mutant::UnreachableEdgeIgnored | Mutant::MissedHeartbeatsIgnored => &["servers-register"],
        Mutant::MintedChangesLost | Mutant::ExpiryIgnored | Mutant::PauseIgnored => &["minted-keys"],
        Mutant::CachedTokenNeverExpires | Mutant::IssuerChangeIgnored => &["client-tokens"],
        Mutant::ChargedKeyFreed => &["repeated-calls"],
        Mutant::ReportedCostIgnored => &["reported-cost"],
        Mutant::UsageNotAwaited => &["tenants-close-early"],
        Mutant::CalibrationUnbounded => &["tenants-prompts-truncated"],
        Mutant::GrantNotAwaited => &["tenants-each-leader"],
        Mutant::NoStandingCredit => &["tenants-without-central"],
        Mutant::StandingNotRenewed => &["tenants-restart-then-outage"],
        Mutant::ResentTextBilled => &["stream-continues"],
        Mutant::ShadowPaidByTenant => &["shadow-traffic"],
        Mutant::TenantChangeNotAudited => &["audit-leader-lost"],
        Mutant::FailedWebhookSkipped | Mutant::WebhookProgressNotCommitted => &["webhooks-leader-lost"],
        Mutant::CanaryOutsideBudget => &["rollout-under-model-budget"],
        Mutant::SessionKeepsPayers => &["session-meets-new-budget"],
        Mutant::CanaryWithoutFailover => &["rollout-bad-canary"],
        Mutant::AbortNotPublished => &["rollout-aborted-after-promotion"],
        Mutant::IntentsIgnored => &["tenants-edge-killed"],
        Mutant::BatchBilledWhole | Mutant::BatchResultsReversed => &["batched-embeddings"],
        Mutant::CacheKeyLacksTenant
        | Mutant::PurgeIgnored
        | Mutant::ResponseUnguarded
        | Mutant::ReusedScanLacksValues => &["cache-and-guardrails"],
        Mutant::ToolCallRetried | Mutant::FailedToolCallFree => &["mcp-tools"],
        Mutant::ListIgnored | Mutant::UpstreamKept => &["catalog-at-work"],
        Mutant::OverloadIgnored => &["overload"],
        Mutant::WaiterKept | Mutant::WeightIgnored | Mutant::BatchUnyielding => {
            &["queues-under-load", "streams-at-the-door"]
        }
    }
}

/// The result of the search for one mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MutantResult {
    /// Which.
    pub mutant: Mutant,
    /// Runs played with it.
    pub runs: u64,
    /// Who found it; `None`: it survived.
    pub caught: Option<MutantDetection>,
}

/// The run that detected a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MutantDetection {
    /// Its scenario.
    pub scenario: String,
    /// Its seed.
    pub seed: u64,
    /// What it violated first.
    pub violation: Violation,
}

/// Scenarios by name, and the cached results of the unmodified product for the seeds run so far.
#[derive(Debug)]
pub struct MutantSearch {
    scenarios: BTreeMap<String, Arc<Scenario>>,
    clean: Lock<BTreeMap<(String, u64), Vec<Violation>>>,
}

impl MutantSearch {
    /// Hunts in these scenarios.
    pub fn new(scenarios: BTreeMap<String, Arc<Scenario>>) -> Self {
        Self { scenarios, clean: Lock::default() }
    }

    /// Searches for a mutant with seeds below `seeds`.
    pub fn hunt(&self, mutant: Mutant, seeds: u64) -> MutantResult {
        let mut runs = 0;
        for seed in 0..seeds {
            for name in scenarios(mutant) {
                runs += 1;
                let found = self.play(name, seed, Some(mutant)).into_iter().next();
                if let Some(violation) = found
                    && self.is_clean(name, seed)
                {
                    let caught = MutantDetection { scenario: (*name).to_owned(), seed, violation };
                    return MutantResult { mutant, runs, caught: Some(caught) };
                }
            }
        }
        MutantResult { mutant, runs, caught: None }
    }

    /// Whether the product as it ships does nothing wrong with a seed.
    pub fn is_clean(&self, name: &str, seed: u64) -> bool {
        let key = (name.to_owned(), seed);
        let known = self.clean.lock().get(&key).map(Vec::is_empty);
        known.unwrap_or_else(|| {
            let found = self.play(name, seed, None);
            let clean = found.is_empty();
            self.clean.lock().insert(key, found);
            clean
        })
    }

    /// What the product as it ships did wrong, by scenario and seed.
    pub fn unclean(&self) -> Vec<(String, u64, Violation)> {
        let clean = self.clean.lock();
        let first = clean
            .iter()
            .filter_map(|((name, seed), found)| Some((name.clone(), *seed, found.first()?.clone())));
        first.collect()
    }

    fn play(&self, name: &str, seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
        if name == OBJECTS {
            return stored_objects::play_all(seed, mutant);
        }
        if name == DELETIONS {
            return deleted_tenants::play(seed, mutant);
        }
        if name == LINKS {
            return distant_links::play(seed, mutant);
        }
        if name == WINDOWS {
            return start_window::play(seed, mutant);
        }
        if name == CREDENTIALS {
            return client_credentials::play(seed, mutant);
        }
        if name == STATEMENTS {
            return statements::play(seed, mutant);
        }
        if name == TWINS {
            return duplicate_identity::play(seed, mutant);
        }
        let Some(scenario) = self.scenarios.get(name) else {
            let what = format!("there is no scenario called {name}");
            return vec![Violation { invariant: "setup", at_ms: None, what }];
        };
        let schedule = Arc::new(Schedule::draw(scenario, seed));
        play(scenario, &schedule, &PlayOptions { mutant, ..PlayOptions::default() }).violations
    }
}

/// Plays one seed of a world that is no scenario file, and returns the violations.
fn play_drill<F>(seed: u64, mutant: Option<Mutant>, perform: fn(World) -> F) -> Vec<Violation>
where
    F: Future<Output = StepResult<Vec<Violation>>> + 'static,
{
    #[cfg(not(feature = "mutants"))]
    let _cannot_be_planted = mutant;
    let act = move |world: World| async move {
        #[cfg(feature = "mutants")]
        let _planted = mutant.map(base::mutant::plant);
        Box::pin(perform(world)).await.map_err(|error| chain(&*error))
    };
    let played = run(&EngineOptions::seed(seed), act).map_err(|failure| failure.to_string());
    played
        .and_then(|report| report.value)
        .unwrap_or_else(|what| vec![Violation { invariant: "setup", at_ms: None, what }])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn every_mutant_is_hunted_in_scenarios_that_exist() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        for mutant in Mutant::ALL {
            for name in scenarios(*mutant).iter().filter(|name| {
                ![TWINS, OBJECTS, DELETIONS, LINKS, WINDOWS, CREDENTIALS, STATEMENTS].contains(name)
            }) {
                Scenario::load(&directory.join(format!("{name}.toml"))).unwrap();
            }
        }
    }
}
