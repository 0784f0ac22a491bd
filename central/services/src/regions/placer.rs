//! The leader's part of placement. It adds replicas that drivers report ready to the catalog, and in automatic mode
//! publishes the planned counts whenever they change. In a plan that an operator applies, the stops that must wait for
//! starts form a second wave, which begins once every edge knows the new replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, RegionName};
use central_api as api;
use central_core::regions::{PlacementGoal, RegionsState, Rollout, RolloutMove, SteerCommand};
use central_core::{Command, ReplicatedState};
use scheduler::placement::{self, PlacementProblem, ShortageCause};
use wire::catalog::Catalog;
use wire::regions::{Fleet, ReplicaStage};

use super::RegionScheduler;
use super::observations::MeshObservations;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node that has just started does not know the demand before this time.
const STARTUP_DELAY: Duration = Duration::from_secs(3);

impl RegionScheduler {
    pub(super) async fn placement_loop(self: Arc<Self>) {
        let mut listed = Epoch(0);
        self.host.sleep(STARTUP_DELAY).await;
        loop {
            self.host.sleep(POLL_INTERVAL).await;
            let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
            if !self.consensus.is_leader() {
                listed = catalog.epoch;
                continue;
            }
            let commands = self.observations.lock().due_commands(&catalog, &agreed, listed);
            for command in commands {
                self.propose(command).await;
                listed = self.consensus.read(ReplicatedState::epoch);
            }
            if agreed.placement.auto
                && let Some(rollout) = self.automatic_rollout()
            {
                tracing::info!(
                    moves = rollout.waves.iter().flatten().count(),
                    "a placement is applied automatically"
                );
                self.propose(Command::Steer(SteerCommand::Place(rollout))).await;
            }
        }
    }

    /// The change from the published goals to the planned ones, if there is one.
    fn automatic_rollout(&self) -> Option<Rollout> {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let mut observations = self.observations.lock();
        let now = self.host.now();
        observations.update_fleets(&catalog, &agreed, now, self.consensus.wall());
        if !observations.knows_regions(&agreed, now) {
            return None;
        }
        let problem = observations.problem(&catalog, &agreed, now, self.consensus.wall());
        let counts = placement::plan(&problem).into_iter().map(|model| model.counts).collect();
        let rollout = observations.rollout(&problem, &agreed, &[problem.goals(), counts]);
        let has_new_manager = rollout.from.iter().any(|(region, goal)| {
            agreed.placement.goals.get(region).is_some_and(|old| old.edge != goal.edge)
        });
        (has_new_manager || !rollout.waves.is_empty()).then_some(rollout)
    }

    /// Returns the planned placement, its effect, and the moves that reach it.
    pub fn propose_placement(&self) -> api::ProposalResponse {
        let (catalog, agreed) = self.consensus.read(|state| (state.shared_catalog(), state.regions()));
        let mut observations = self.observations.lock();
        observations.update_fleets(&catalog, &agreed, self.host.now(), self.consensus.wall());
        let problem = observations.problem(&catalog, &agreed, self.host.now(), self.consensus.wall());
        let plans = placement::plan(&problem);
        let unplaced = problem.models.iter().zip(&plans).filter(|(model, plan)| {
            let mut counts = problem.regions.iter().zip(&plan.settled);
            plan.shortage.is_some_and(|shortage| shortage.cause != ShortageCause::AtMaximum)
                && counts.all(|(region, count)| *count == 0 || !model.profile.may_run_in(region.name))
        });
        let unplaced = unplaced.map(|(model, _)| model.name.clone()).collect();
        let goals = problem.goals();
        let (counts, settled): (Vec<_>, Vec<_>) =
            plans.into_iter().map(|plan| (plan.counts, plan.settled)).unzip();
        let before = problem.cost(&goals);
        let after = problem.cost(&settled);
        let rollout = observations.rollout(&problem, &agreed, &[goals, counts, settled]);
        api::ProposalResponse { worthwhile: !rollout.waves.is_empty(), rollout, before, after, unplaced }
    }
}

/// The starts and stops between two sets of counts.
fn moves(problem: &PlacementProblem<'_>, from: &[Vec<u16>], to: &[Vec<u16>]) -> Vec<RolloutMove> {
    let mut moves = Vec::new();
    for (model, (from, to)) in problem.models.iter().zip(from.iter().zip(to)) {
        for (region, (from, to)) in problem.regions.iter().zip(from.iter().zip(to)) {
            let one =
                || RolloutMove { starts: to > from, model: model.name.clone(), region: region.name.clone() };
            moves.extend(std::iter::repeat_with(one).take(from.abs_diff(*to).into()));
        }
    }
    moves
}

impl MeshObservations {
    /// The rollout through `stages` of counts, the first of which is the published one.
    fn rollout(
        &self,
        problem: &PlacementProblem<'_>,
        agreed: &RegionsState,
        stages: &[Vec<Vec<u16>>],
    ) -> Rollout {
        let from = problem.regions.iter().filter_map(|region| {
            let edge = self.known_fleets.get(region.name)?.edge.clone();
            Some((region.name.clone(), PlacementGoal { edge, replicas: region.goal.clone() }))
        });
        let mut waves: Vec<_> =
            stages.iter().zip(stages.iter().skip(1)).map(|(from, to)| moves(problem, from, to)).collect();
        // An empty first wave stays, so that the second waits for the starts in progress.
        while waves.last().is_some_and(Vec::is_empty) {
            waves.pop();
        }
        Rollout { base: agreed.placement.revision, from: from.collect(), waves }
    }

    /// The commands that are due. `listed` is the epoch in which replicas were last added to the catalog.
    fn due_commands(&self, catalog: &Catalog, agreed: &RegionsState, listed: Epoch) -> Vec<Command> {
        let fleets = self.fleets(catalog, agreed);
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
        let fleets = self.fleets(catalog, agreed);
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
    let replicas = ready().filter_map(|one| {
        let profile = catalog.models.get(&one.model)?.serving.placement.as_ref()?;
        Some((one.model.clone(), profile.replica(one, region)))
    });
    differs.then(|| Command::SetPlacedReplicas(region.clone(), replicas.collect()))
}

#[cfg(test)]
mod tests {
    use base::{Mono, WallMs};
    use central_core::yaml::{self, SourceFile};
    use wire::catalog::SpeedProfile;
    use wire::regions::{ClassId, EdgeObservations, EdgeReport, PoolId, PoolObservations, Site};

    use super::*;

    /// REQ PLC-5
    #[test]
    fn replicas_are_proposed_before_a_daily_peak_that_edges_have_reported() {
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
            let fleet = Some(eight_gpus());
            let digest = EdgeObservations {
                pools: [(PoolId(0), observations(report, SpeedProfile::ASSUMED))].into(),
                rtts_us: [(Site::default(), 0)].into(),
                fleet,
                ..EdgeObservations::default()
            };
            survey.tick(&catalog, &agreed, now, at);
            survey.record_digest(&edge, digest, &agreed.ids, now);
            survey.update_forecasts(at);
            survey.update_fleets(&catalog, &agreed, now, at);
            if [4 * 1_440 + 180, 4 * 1_440 + 500].contains(&minutes) {
                proposed.push(planned_gpus(&survey.problem(&catalog, &agreed, now, at)));
            }
        }
        assert!(matches!(proposed[..], [1, 4..=6]), "at 3:00 and at 8:20: {proposed:?}");
    }

    #[test]
    fn headroom_and_placement_follow_the_learned_speed_also_after_its_edge_restarts() {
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
        let speeds = [None, Some(learned), None].into_iter().flat_map(|speed| [speed; 60]);
        for (second, speed) in (0..).zip(speeds) {
            let now = Mono::ZERO + Duration::from_secs(second);
            let report =
                EdgeReport { span_ms: 1_000, work: [(ClassId(0), 20_000)].into(), ..EdgeReport::default() };
            let mean = if second < 60 { SpeedProfile::ASSUMED } else { learned };
            let digest = EdgeObservations {
                pools: [(PoolId(0), PoolObservations { speed, ..observations(report, mean) })].into(),
                rtts_us: [(Site::default(), 0)].into(),
                fleet: Some(eight_gpus()),
                ..EdgeObservations::default()
            };
            survey.record_digest(&edge, digest, &agreed.ids, now);
            survey.tick(&catalog, &agreed, now, at);
            let pool = survey.conditions(now).pools.remove(&PoolId(0));
            let headroom = pool.map(|pool| pool.headroom(agreed.plan.down, &agreed.orders, at));
            let gpus = planned_gpus(&survey.problem(&catalog, &agreed, now, at));
            seen.extend(
                (second % 60 == 59).then_some((headroom.map(|spare| (spare.now, spare.worst)), gpus)),
            );
        }
        assert_eq!(seen, [(None, 1), (Some((-11_000, None)), 3), (Some((-11_000, None)), 3)]);
    }

    #[test]
    fn a_second_driver_takes_over_only_when_the_replicas_of_the_first_are_gone() {
        let (mut catalog, mut agreed, edge) =
            one_region("models: [{name: m, serving: {placement: {weights_gb: 1}}}]");
        let model: base::ModelName = "m".parse().unwrap();
        let replica = wire::catalog::ReplicaTemplate::default().instantiate(
            &"placed-1".parse().unwrap(),
            &edge.region,
            "http://a",
        );
        let goal = PlacementGoal { edge: "first".parse().unwrap(), replicas: [(model.clone(), 1)].into() };
        agreed.placement.goals.insert(edge.region.clone(), goal);
        let mut survey = MeshObservations::new(Mono::ZERO);
        let fleet = Some(eight_gpus());
        let now = Mono::ZERO + Duration::from_secs(60);
        let at = WallMs::default();
        assert!(!survey.knows_regions(&agreed, Mono::ZERO));
        survey.record_digest(
            &edge,
            EdgeObservations { fleet, ..EdgeObservations::default() },
            &agreed.ids,
            now,
        );
        for (replicas, manager) in [(vec![replica], "first"), (Vec::new(), edge.node.as_str())] {
            catalog.models.get_mut(&model).unwrap().replicas = replicas;
            survey.update_fleets(&catalog, &agreed, now, at);
            assert_eq!(survey.known_fleets[&edge.region].edge.as_str(), manager);
            assert_eq!(placement::plan(&survey.problem(&catalog, &agreed, now, at))[0].counts, [1]);
        }
    }

    #[test]
    fn requests_wait_for_a_returning_region_only_if_their_model_may_run_there() {
        for (region, expected) in [("eu", None), ("us", Some(wire::regions::StartState::NoRegion))] {
            let placement = format!("{{weights_gb: 1, min_replicas: 1, regions: [{region}]}}");
            let (catalog, mut agreed, edge) =
                one_region(&format!("models: [{{name: m, serving: {{placement: {placement}}}}}]"));
            agreed.placement.auto = true;
            Arc::make_mut(&mut agreed.plan).down.insert(Site::default());
            let mut survey = MeshObservations::new(Mono::ZERO);
            let fleet = Some(eight_gpus());
            let at = WallMs::default();
            survey.record_digest(
                &edge,
                EdgeObservations { fleet, ..EdgeObservations::default() },
                &agreed.ids,
                Mono::ZERO,
            );
            survey.tick(&catalog, &agreed, Mono::ZERO, at);
            let (states, _rows) = survey.start_states(&catalog, &agreed, Mono::ZERO, at);
            assert_eq!(states.get("m").copied(), expected);
        }
    }

    fn eight_gpus() -> Fleet {
        let node = wire::regions::GpuNode { name: "0".to_owned(), gpus: 8, gpu_gb: 80, ..Default::default() };
        Fleet { nodes: vec![8], gpu_gb: 80, cost_percent: 100, inventory: vec![node], ..Fleet::default() }
    }

    /// A report with the arrivals that make its work, if each call is of the size `mean`.
    fn observations(report: EdgeReport, mean: SpeedProfile) -> PoolObservations {
        let each =
            u64::from(mean.input_tokens) + u64::from(mean.output_tokens) * wire::regions::OUTPUT_WEIGHT;
        let calls = |work: u64| u32::try_from((work + each / 2) / each).unwrap();
        let arrivals = report.work.iter().map(|(class, work)| (*class, calls(*work))).collect();
        let demand = Some(wire::regions::PoolDemand { arrivals, ..Default::default() });
        PoolObservations { report, demand, ..PoolObservations::default() }
    }

    fn planned_gpus(problem: &PlacementProblem<'_>) -> u64 {
        let counts: Vec<_> = placement::plan(problem).into_iter().map(|model| model.settled).collect();
        problem.cost(&counts).gpus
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
