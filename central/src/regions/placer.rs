//! The leader's part of placement. It adds replicas that drivers report ready to the catalog, starts a rollout's next
//! wave once every edge knows of the previous one, and in automatic mode computes and applies placements.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, RegionName};
use central_core::regions::{PlacementGoal, RegionsState, Rollout, RolloutMove, SteerCommand};
use central_core::{Command, ReplicatedState};
use runtime::{Host, JoinError};
use scheduler::placement::{self, PlacementProblem, PlacementSearch, ReplicaAction};
use wire::catalog::Catalog;
use wire::regions::{Fleet, ReplicaStage};

use super::observations::MeshObservations;
use super::trend::DemandTrend;
use super::{PLAN_INTERVAL, RegionScheduler};
use crate::api;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between automatic placements: normally, and while a model lacks capacity or the inputs have changed.
const NORMAL_INTERVAL: Duration = Duration::from_secs(300);
const URGENT_INTERVAL: Duration = Duration::from_secs(10);
/// A search ends after this long, or after this many steps per (model, region) pair.
const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(2);
const STEPS_PER_PAIR: usize = 500;

impl RegionScheduler {
    pub(super) async fn placement_loop(self: Arc<Self>) {
        let mut listed = Epoch(0);
        let mut solved = None;
        self.host.sleep(PLAN_INTERVAL).await;
        loop {
            self.host.sleep(POLL_INTERVAL).await;
            let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
            if !self.consensus.is_leader() {
                listed = catalog.epoch;
                continue;
            }
            let commands = self.observations.lock().due_commands(&catalog, &agreed, listed);
            if !commands.is_empty() {
                for command in commands {
                    self.propose(command).await;
                }
                listed = self.consensus.read(ReplicatedState::epoch);
                continue;
            }
            let now = self.host.now();
            let inputs = (catalog.epoch, agreed.plan.down, agreed.orders.clone());
            let is_short = || {
                self.observations.lock().trends.values().any(DemandTrend::is_queueing)
                    || agreed.ids.pools().any(|(model, pool)| {
                        catalog.is_placed(model)
                            && agreed.plan.headroom.get(&pool).is_some_and(|spare| spare.now < 0)
                    })
            };
            let is_due = solved.as_ref().is_none_or(|(at, then)| {
                now >= *at + if *then != inputs || is_short() { URGENT_INTERVAL } else { NORMAL_INTERVAL }
            });
            if agreed.placement.auto
                && is_due
                && !self.observations.lock().is_rollout_progressing(&catalog, &agreed)
            {
                solved = Some((now, inputs));
                if let Ok(proposal) = self.propose_placement().await
                    && proposal.worthwhile
                {
                    tracing::info!(
                        moves = proposal.rollout.waves.iter().flatten().count(),
                        "a placement is applied automatically"
                    );
                    self.propose(Command::Steer(SteerCommand::Place(proposal.rollout))).await;
                }
            }
        }
    }

    /// Returns the best placement found within [`SEARCH_TIME_LIMIT`], and the moves that reach it.
    pub(crate) async fn propose_placement(&self) -> Result<api::ProposalResponse, JoinError> {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let (problem, from) =
            self.observations.lock().problem(&catalog, &agreed, self.host.now(), self.consensus.wall());
        let host = self.host.clone();
        let found = self.host.compute(move || solve(&problem, &host)).await?;
        let is_unplaced = |pool| !found.replicas.keys().any(|(other, _)| *other == pool);
        let unplaced: Vec<_> = agreed
            .ids
            .pools()
            .filter(|(model, pool)| catalog.is_placed(model) && is_unplaced(*pool))
            .map(|(model, _)| model.clone())
            .collect();
        // A model that fits nowhere stays where it is.
        let named = |one: &placement::ReplicaMove| {
            Some(RolloutMove {
                starts: one.change == ReplicaAction::Start,
                model: agreed
                    .ids
                    .pools()
                    .find(|(_, pool)| *pool == one.pool && !is_unplaced(*pool))?
                    .0
                    .clone(),
                region: agreed.ids.regions().find(|(_, site)| *site == one.site)?.0.clone(),
            })
        };
        let waves: Vec<Vec<_>> = found
            .waves
            .iter()
            .map(|wave| wave.iter().filter_map(named).collect::<Vec<_>>())
            .filter(|wave| !wave.is_empty())
            .collect();
        let worthwhile = found.is_worthwhile() && !waves.is_empty();
        Ok(api::ProposalResponse {
            rollout: Rollout { base: agreed.placement.revision, from, waves },
            before: found.before,
            after: found.after,
            worthwhile,
            unplaced,
        })
    }
}

fn solve(problem: &PlacementProblem, host: &Host) -> placement::PlacementProposal {
    let started = host.now();
    let steps = STEPS_PER_PAIR * problem.models.len() * problem.regions.len();
    let mut search = PlacementSearch::new(problem);
    let mut random = fastrand::Rng::with_seed(0);
    for step in 0..steps {
        let progress =
            host.now().since(started).div_duration_f64(SEARCH_TIME_LIMIT).max(step as f64 / steps as f64);
        if progress >= 1.0 {
            break;
        }
        search.step(progress, &mut || random.u64(..));
    }
    search.finish()
}

impl MeshObservations {
    /// The commands that are due. `listed` is the epoch in which replicas were last added to the catalog.
    fn due_commands(&self, catalog: &Catalog, agreed: &RegionsState, listed: Epoch) -> Vec<Command> {
        let fleets = self.fleets(agreed);
        let charged = fleets.iter().filter(|(region, (edge, _))| {
            agreed.placement.goals.get(**region).is_some_and(|goal| goal.edge == **edge)
        });
        let mut commands: Vec<_> =
            charged.filter_map(|(region, (_, fleet))| catalog_update(catalog, region, fleet)).collect();
        if !agreed.placement.waves.is_empty()
            && self.lagging(catalog, agreed).is_empty()
            && self.edges.values().all(|observed| observed.digest.epoch >= listed)
        {
            commands.push(Command::Steer(SteerCommand::NextWave(agreed.placement.revision)));
        }
        commands
    }

    /// The regions of the last rollout that have not reached their goal or are not reporting.
    pub(super) fn lagging<'a>(&self, catalog: &Catalog, agreed: &'a RegionsState) -> Vec<&'a RegionName> {
        let fleets = self.fleets(agreed);
        let is_met = |region, goal| {
            fleets.get(region).is_some_and(|(_, fleet)| {
                meets_goal(fleet, goal, catalog) && catalog_update(catalog, region, fleet).is_none()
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

    /// Whether a rollout is making progress and should not be disturbed.
    fn is_rollout_progressing(&self, catalog: &Catalog, agreed: &RegionsState) -> bool {
        let fleets = self.fleets(agreed);
        let lagging = self.lagging(catalog, agreed);
        let works = |region| {
            fleets.get(region).is_some_and(|(_, fleet)| {
                fleet.problems.iter().all(|why| why.contains(wire::regions::POD_IN_PREPARATION))
            })
        };
        if lagging.is_empty() { !agreed.placement.waves.is_empty() } else { lagging.iter().all(works) }
    }
}

fn meets_goal(fleet: &Fleet, goal: &PlacementGoal, catalog: &Catalog) -> bool {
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
            .all(|one| one.stage == ReplicaStage::Ready && version(&one.model) == Some(&one.version))
}

/// The command that updates the catalog to a region's ready replicas; `None` if it already matches.
fn catalog_update(catalog: &Catalog, region: &RegionName, fleet: &Fleet) -> Option<Command> {
    let ready = || {
        fleet.replicas.iter().filter(|one| one.stage == ReplicaStage::Ready && catalog.is_placed(&one.model))
    };
    let listed = catalog
        .models
        .values()
        .flat_map(|model| &model.replicas)
        .filter(|replica| replica.is_placed() && replica.region == *region);
    let differs = listed.map(|replica| &replica.name).collect::<BTreeSet<_>>()
        != ready().map(|one| &one.name).collect();
    differs.then(|| {
        Command::SetPlacedReplicas(
            region.clone(),
            ready().map(|one| (one.model.clone(), one.replica(region))).collect(),
        )
    })
}

#[cfg(test)]
mod tests {
    use base::{Mono, WallMs};
    use central_core::yaml::{self, SourceFile};
    use wire::catalog::SpeedProfile;
    use wire::regions::{ClassId, EdgeObservations, EdgeReport, PoolId, PoolObservations, Site};

    use super::*;

    /// REQ PLC-5
    #[tokio::test]
    async fn replicas_are_proposed_before_a_daily_peak_that_edges_have_reported() {
        let text = "models: [{name: m, serving: {placement: {weights_gb: 1}, speed: {first_token_ms: 1, prefill_tokens_per_s: 1000, decode_tokens_per_s: 100, slots: 9}}}]";
        let (catalog, agreed, edge) = one_region(text);
        let mut survey = MeshObservations::new(Mono::ZERO);
        let mut proposed = Vec::new();
        for minutes in (0..5 * 1_440).step_by(10) {
            let now = Mono::ZERO + Duration::from_secs(minutes * 60);
            let at = WallMs::from_millis(minutes * 60_000);
            let rate = if (9..12).contains(&(minutes / 60 % 24)) { 9_000 } else { 500 };
            let report = EdgeReport {
                span_ms: 600_000,
                work: [(ClassId(0), rate * 600)].into(),
                ..EdgeReport::default()
            };
            let fleet = Some(Fleet { nodes: vec![8], gpu_gb: 80, cost_percent: 100, ..Fleet::default() });
            let digest = EdgeObservations {
                pools: [(PoolId(0), PoolObservations { report, ..PoolObservations::default() })].into(),
                rtts_us: [(Site::default(), 0)].into(),
                fleet,
                ..EdgeObservations::default()
            };
            survey.tick(&catalog, &agreed, now, at);
            survey.record_digest(&edge, digest, &agreed.ids, now);
            survey.update_forecasts(at);
            if [4 * 1_440 + 180, 4 * 1_440 + 500].contains(&minutes) {
                proposed.push(solve(&survey.problem(&catalog, &agreed, now, at).0, &Host::real()).after.gpus);
            }
        }
        assert!(matches!(proposed[..], [1, 4..=6]), "at 3:00 and at 8:20: {proposed:?}");
    }

    #[tokio::test]
    async fn headroom_and_placement_follow_the_learned_speed_also_after_its_edge_restarts() {
        let (catalog, agreed, edge) = one_region(
            "models: [{name: m, serving: {placement: {weights_gb: 1}}, replicas: [{name: a, region: eu, url: 'http://a'}]}]",
        );
        // Ten calls a second fill a replica, and each is 1,000 tokens of work.
        let learned = SpeedProfile {
            first_token_ms: 20,
            input_tokens: 800,
            output_tokens: 20,
            ..SpeedProfile::ASSUMED
        };
        let mut survey = MeshObservations::new(Mono::ZERO);
        let at = WallMs::default();
        let mut seen = Vec::new();
        for (second, speed) in (0..).zip([None, Some(learned), None]) {
            let now = Mono::ZERO + Duration::from_secs(second);
            let report =
                EdgeReport { span_ms: 1_000, work: [(ClassId(0), 20_000)].into(), ..EdgeReport::default() };
            let digest = EdgeObservations {
                pools: [(
                    PoolId(0),
                    PoolObservations { report, speed: speed.into(), ..PoolObservations::default() },
                )]
                .into(),
                rtts_us: [(Site::default(), 0)].into(),
                fleet: Some(Fleet { nodes: vec![8], gpu_gb: 80, cost_percent: 100, ..Fleet::default() }),
                ..EdgeObservations::default()
            };
            survey.record_digest(&edge, digest, &agreed.ids, now);
            survey.tick(&catalog, &agreed, now, at);
            let pool = survey.conditions(now).pools.remove(&PoolId(0));
            let headroom = pool.map(|pool| pool.headroom(agreed.plan.down, &agreed.orders, at));
            let gpus = solve(&survey.problem(&catalog, &agreed, now, at).0, &Host::real()).after.gpus;
            seen.push((headroom.map(|spare| (spare.now, spare.worst)), gpus));
        }
        assert_eq!(seen, [(None, 1), (Some((-11_000, None)), 3), (Some((-11_000, None)), 3)]);
    }

    /// A mesh with one edge, and the model of `text`.
    fn one_region(text: &str) -> (Catalog, RegionsState, mesh::NodeIdentity) {
        let mut catalog = Catalog::default();
        let mut agreed = RegionsState::default();
        let read = yaml::read(
            &[SourceFile { name: String::new(), text: text.to_owned() }],
            &catalog,
            &BTreeSet::new(),
            &|_| base::KeyHash([0; 32]),
        );
        catalog.apply(wire::catalog::Change::Put(read.unwrap().objects.remove(0)));
        let edge = mesh::NodeIdentity {
            mesh: base::Name::mesh(),
            role: base::Role::Edge,
            region: "eu".parse().unwrap(),
            node: base::Name::mesh(),
        };
        agreed.ids.reassign(&catalog, [&edge.region].into_iter(), wire::LEVEL);
        (catalog, agreed, edge)
    }
}
