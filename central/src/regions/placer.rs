//! The leader's part in placement: it lists replicas that drivers call ready, begins the next wave of a rollout when every edge knows
//! of the last, and in automatic mode solves and applies by itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, RegionName};
use central_core::regions::{Goal, Move, Regions as Agreed, Rollout, Steer};
use central_core::{Command, State};
use runtime::{Gone, Host};
use scheduler::placement::{self, Change, Problem, Search};
use wire::catalog::Catalog;
use wire::regions::{Fleet, Stage};

use super::survey::Survey;
use super::{ROUND, Regions};
use crate::api;

const LOOK: Duration = Duration::from_secs(1);
/// Between automatic placements: usually, and while a model lacks capacity or what placement rests on has changed.
const USUALLY: Duration = Duration::from_secs(300);
const URGENTLY: Duration = Duration::from_secs(10);
/// A search ends after this long, or after so many steps for each pair of model and region.
const BUDGET: Duration = Duration::from_secs(2);
const STEPS: usize = 500;

impl Regions {
    pub(super) async fn keep_placing(self: Arc<Self>) {
        let (mut listed, mut solved) = (Epoch(0), None);
        self.host.sleep(ROUND).await;
        loop {
            self.host.sleep(LOOK).await;
            let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
            if !self.consensus.leads() {
                listed = catalog.epoch;
                continue;
            }
            let commands = self.survey.lock().due(&catalog, &agreed, listed);
            if !commands.is_empty() {
                for command in commands {
                    self.propose(command).await;
                }
                listed = self.consensus.read(State::epoch);
                continue;
            }
            let (now, grounds) = (self.host.now(), (catalog.epoch, agreed.plan.down, agreed.orders.clone()));
            let is_short = || {
                agreed.legend.pools().any(|(model, pool)| {
                    catalog.is_placed(model)
                        && agreed.plan.headroom.get(&pool).is_some_and(|spare| spare.now < 0)
                })
            };
            let is_due = solved.as_ref().is_none_or(|(at, then)| {
                now >= *at + if *then != grounds || is_short() { URGENTLY } else { USUALLY }
            });
            if agreed.placement.auto && is_due && !self.survey.lock().is_under_way(&catalog, &agreed) {
                solved = Some((now, grounds));
                if let Ok(proposal) = self.propose_placement().await
                    && proposal.worthwhile
                {
                    tracing::info!(
                        moves = proposal.rollout.waves.iter().flatten().count(),
                        "a placement is applied automatically"
                    );
                    self.propose(Command::Steer(Steer::Place(proposal.rollout))).await;
                }
            }
        }
    }

    /// The best placement that is found in [`BUDGET`], and the way there.
    pub(crate) async fn propose_placement(&self) -> Result<api::Proposal, Gone> {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let (problem, from) =
            self.survey.lock().problem(&catalog, &agreed, self.host.now(), self.consensus.wall());
        let host = self.host.clone();
        let found = self.host.compute(move || solve(&problem, &host)).await?;
        let is_homeless = |pool| !found.replicas.keys().any(|(other, _)| *other == pool);
        let unplaced: Vec<_> = agreed
            .legend
            .pools()
            .filter(|(model, pool)| catalog.is_placed(model) && is_homeless(*pool))
            .map(|(model, _)| model.clone())
            .collect();
        // A model with nowhere to go stays where it is.
        let named = |one: &placement::Move| {
            Some(Move {
                starts: one.change == Change::Start,
                model: agreed
                    .legend
                    .pools()
                    .find(|(_, pool)| *pool == one.pool && !is_homeless(*pool))?
                    .0
                    .clone(),
                region: agreed.legend.regions().find(|(_, site)| *site == one.site)?.0.clone(),
            })
        };
        let waves: Vec<Vec<_>> = found
            .waves
            .iter()
            .map(|wave| wave.iter().filter_map(named).collect::<Vec<_>>())
            .filter(|wave| !wave.is_empty())
            .collect();
        let worthwhile = found.is_worthwhile() && !waves.is_empty();
        Ok(api::Proposal {
            rollout: Rollout { base: agreed.placement.revision, from, waves },
            before: found.before,
            after: found.after,
            worthwhile,
            unplaced,
        })
    }
}

fn solve(problem: &Problem, host: &Host) -> placement::Proposal {
    let (began, steps) = (host.now(), STEPS * problem.models.len() * problem.regions.len());
    let (mut search, mut random) = (Search::new(problem), fastrand::Rng::with_seed(0));
    for step in 0..steps {
        let progress = host.now().since(began).div_duration_f64(BUDGET).max(step as f64 / steps as f64);
        if progress >= 1.0 {
            break;
        }
        search.step(progress, &mut || random.u64(..));
    }
    search.finish()
}

impl Survey {
    /// What the log lacks. Replicas were last listed in the epoch `listed`.
    fn due(&self, catalog: &Catalog, agreed: &Agreed, listed: Epoch) -> Vec<Command> {
        let fleets = self.fleets(agreed);
        let charged = fleets.iter().filter(|(region, (edge, _))| {
            agreed.placement.goals.get(**region).is_some_and(|goal| goal.edge == **edge)
        });
        let mut commands: Vec<_> =
            charged.filter_map(|(region, (_, fleet))| listing(catalog, region, fleet)).collect();
        if !agreed.placement.waves.is_empty()
            && self.lagging(catalog, agreed).is_empty()
            && self.edges.values().all(|heard| heard.digest.epoch >= listed)
        {
            commands.push(Command::Steer(Steer::NextWave(agreed.placement.revision)));
        }
        commands
    }

    /// Regions of the last rollout that do not run what they are to, or are not heard.
    pub(super) fn lagging<'a>(&self, catalog: &Catalog, agreed: &'a Agreed) -> Vec<&'a RegionName> {
        let fleets = self.fleets(agreed);
        let is_met = |region, goal| {
            fleets.get(region).is_some_and(|(_, fleet)| {
                meets(fleet, goal, catalog) && listing(catalog, region, fleet).is_none()
            })
        };
        agreed
            .placement
            .goals
            .iter()
            .filter(|(region, goal)| agreed.placement.regions.contains(*region) && !is_met(region, goal))
            .map(|(region, _)| region)
            .collect()
    }

    /// Whether a rollout makes headway, and is best left alone.
    fn is_under_way(&self, catalog: &Catalog, agreed: &Agreed) -> bool {
        let (fleets, lagging) = (self.fleets(agreed), self.lagging(catalog, agreed));
        let works = |region| fleets.get(region).is_some_and(|(_, fleet)| fleet.troubles.is_empty());
        if lagging.is_empty() { !agreed.placement.waves.is_empty() } else { lagging.iter().all(works) }
    }
}

fn meets(fleet: &Fleet, goal: &Goal, catalog: &Catalog) -> bool {
    let version = |model| Some(&catalog.models.get(model)?.serving.placement.as_ref()?.version);
    let mut running: Vec<_> = fleet.replicas.iter().map(|one| &one.model).collect();
    running.sort_unstable();
    let wanted = goal
        .replicas
        .iter()
        .filter(|(model, _)| catalog.is_placed(model))
        .flat_map(|(model, count)| std::iter::repeat_n(model, (*count).into()));
    wanted.eq(running)
        && fleet
            .replicas
            .iter()
            .all(|one| one.stage == Stage::Ready && version(&one.model) == Some(&one.version))
}

/// What makes the catalog list a region's ready replicas, unless it does.
fn listing(catalog: &Catalog, region: &RegionName, fleet: &Fleet) -> Option<Command> {
    let ready =
        || fleet.replicas.iter().filter(|one| one.stage == Stage::Ready && catalog.is_placed(&one.model));
    let listed = catalog
        .models
        .values()
        .flat_map(|model| &model.replicas)
        .filter(|replica| replica.is_placed() && replica.region == *region);
    let differs = listed.map(|replica| &replica.name).collect::<BTreeSet<_>>()
        != ready().map(|one| &one.name).collect();
    differs.then(|| {
        Command::Placed(region.clone(), ready().map(|one| (one.model.clone(), one.replica(region))).collect())
    })
}

#[cfg(test)]
mod tests {
    use base::{Mono, WallMs};
    use central_core::yaml::{self, Source};
    use wire::regions::{ClassId, Digest, EdgeReport, PoolDigest, PoolId, Site};

    use super::*;

    /// REQ PLC-5
    #[tokio::test]
    async fn replicas_are_proposed_before_a_daily_peak_that_edges_have_reported() {
        let text = "models: [{name: m, serving: {placement: {weights_gb: 1}, speed: {first_token_ms: 1, prefill_tokens_per_s: 1000, decode_tokens_per_s: 100, slots: 9}}}]";
        let (mut catalog, mut agreed) = (Catalog::default(), Agreed::default());
        let read = yaml::read(
            &[Source { name: String::new(), text: text.to_owned() }],
            &catalog,
            &BTreeSet::new(),
            &|_| base::KeyHash([0; 32]),
        );
        catalog.apply(wire::catalog::Change::Put(read.unwrap().objects.remove(0)));
        let edge = mesh::Identity {
            mesh: base::Name::mesh(),
            role: base::Role::Edge,
            region: "eu".parse().unwrap(),
            node: base::Name::mesh(),
        };
        agreed.legend.renew(&catalog, [&edge.region].into_iter());
        let (mut survey, mut proposed) = (Survey::new(Mono::ZERO), Vec::new());
        for minutes in (0..5 * 1_440).step_by(10) {
            let (now, at) =
                (Mono::ZERO + Duration::from_secs(minutes * 60), WallMs::from_millis(minutes * 60_000));
            let rate = if (9..12).contains(&(minutes / 60 % 24)) { 9_000 } else { 500 };
            let report = EdgeReport {
                span_ms: 600_000,
                work: [(ClassId(0), rate * 600)].into(),
                ..EdgeReport::default()
            };
            let fleet = Some(Fleet { nodes: vec![8], gpu_gb: 80, cost_percent: 100, ..Fleet::default() });
            let digest = Digest {
                pools: [(PoolId(0), PoolDigest { report, ..PoolDigest::default() })].into(),
                rtts_us: [(Site::default(), 0)].into(),
                fleet,
                ..Digest::default()
            };
            survey.look(&catalog, &agreed, now, at);
            survey.hear(&edge, digest, &agreed.legend, now);
            survey.learn(at);
            if [4 * 1_440 + 180, 4 * 1_440 + 500].contains(&minutes) {
                proposed.push(solve(&survey.problem(&catalog, &agreed, now, at).0, &Host::real()).after.gpus);
            }
        }
        assert!(matches!(proposed[..], [1, 4..=6]), "at 3:00 and at 8:20: {proposed:?}");
    }
}
