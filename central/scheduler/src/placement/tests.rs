use fastrand::Rng;
use proptest::collection::vec;
use proptest::prelude::*;
use wire::regions::{ClassId, SiteSet};

use super::*;
use crate::tests::{rtts, site};

/// REQ PLC-3
#[test]
fn the_search_finds_what_trying_every_placement_finds() {
    for seed in 0..8 {
        let mut rng = Rng::with_seed(seed);
        let models = (0..3).map(|pool| model(pool, 2 << rng.u8(..3), [rng.u32(..1_500), rng.u32(..1_500)]));
        let problem = problem(&[8], models.collect());
        let mut costs: Vec<_> =
            problem.models.iter().map(|model| cost::ModelCosts::new(&problem, model)).collect();
        let all = (0..5u16.pow(6)).filter_map(|code| {
            let rows = [0, 2, 4].map(|digit| [digit, digit + 1].map(|digit| code / 5u16.pow(digit) % 5));
            let gpus = |region: usize| {
                (0..3).map(|at| u32::from(rows[at][region]) * problem.models[at].weights_gb).sum::<u32>()
            };
            (gpus(0) <= 8 && gpus(1) <= 8)
                .then(|| costs.iter_mut().zip(rows).map(|(costs, row)| costs.cost(&row)).sum())
        });
        assert!(solve(&problem, 300).after.cost <= all.fold(f64::MAX, f64::min), "{seed}");
    }
}

#[test]
fn a_replica_follows_demand_once_it_is_old_enough_and_its_successor_starts_first() {
    let moves = |age| {
        let model = ModelProfile { running: [(site(1), vec![age])].into(), ..model(0, 1, [500, 0]) };
        let proposal = solve(&problem(&[8], vec![model]), 20);
        assert!(proposal.is_worthwhile());
        proposal.waves.iter().map(|wave| (wave[0].change, wave[0].site)).collect::<Vec<_>>()
    };
    assert_eq!(moves(MIN_REPLICA_AGE), [(ReplicaAction::Start, site(0)), (ReplicaAction::Stop, site(1))]);
    assert_eq!(moves(MIN_REPLICA_AGE / 2), [(ReplicaAction::Start, site(0))]);
}

#[test]
fn a_critical_model_survives_the_loss_of_either_region() {
    let proposal =
        solve(&problem(&[8], vec![ModelProfile { critical: true, ..model(0, 1, [1_300, 0]) }]), 20);
    assert_eq!((proposal.replicas.into_values().collect(), proposal.after.at_risk), (vec![2, 2], 0));
}

proptest! {
    #[test]
    fn every_wave_fits_the_nodes_and_the_last_reaches_the_goal(
        nodes in vec(0..10u8, 0..4),
        models in vec((0..12u32, [0..3_000u32, 0..3_000], [0..3_000u32, 0..3_000]), 0..4),
    ) {
        let mut problem = problem(&nodes, (0..).zip(&models).map(|(pool, (gb, rates, _))| model(pool, *gb, *rates)).collect());
        for _ in 0..2 {
            let proposal = solve(&problem, 5);
            prop_assert!(proposal.after.cost <= proposal.before.cost);
            for (wave, step) in proposal.waves.iter().flat_map(|wave| wave.iter().map(move |step| (wave, step))) {
                prop_assert!(wave.iter().filter(|other| other.site == step.site).count() <= 2);
                let ages = problem.models[usize::from(step.pool.0)].running.entry(step.site).or_default();
                ages.resize(if step.change == ReplicaAction::Start { ages.len() + 1 } else { ages.len() - 1 }, MIN_REPLICA_AGE);
                let sizes = |model: &ModelProfile| vec![model.gpus(&problem.regions[0]).unwrap_or(u8::MAX); model.running.get(&step.site).map_or(0, Vec::len)];
                prop_assert!(pack(&nodes, &problem.models.iter().flat_map(sizes).collect::<Vec<_>>()).is_some());
            }
            let reached = problem.running(|_| true).concat().into_iter().filter(|count| *count > 0);
            prop_assert!(reached.eq(proposal.replicas.into_values()));
            problem.models.iter_mut().zip(&models).for_each(|(old, (.., later))| old.demands = model(0, 0, *later).demands);
        }
    }
}

fn solve(problem: &PlacementProblem, steps: u32) -> PlacementProposal {
    let mut search = PlacementSearch::new(problem);
    let mut rng = Rng::with_seed(1);
    (0..steps).for_each(|step| search.step(f64::from(step) / f64::from(steps), &mut || rng.u64(..)));
    search.finish()
}

fn model(pool: u16, weights_gb: u32, rates: [u32; 2]) -> ModelProfile {
    let demand = |index| ClassDemand {
        origin: site(index),
        class: ClassId(pool),
        allowed: SiteSet::ALL,
        rate: rates[index],
    };
    ModelProfile {
        pool: PoolId(pool),
        weights_gb,
        peak: 1_000,
        demands: vec![demand(0), demand(1)],
        ..ModelProfile::default()
    }
}

/// Two regions with 1 GB GPUs.
fn problem(nodes: &[u8], models: Vec<ModelProfile>) -> PlacementProblem {
    let region = |index| RegionResources {
        site: site(index),
        nodes: nodes.into(),
        gpu_gb: 1,
        gpu_cost: 2_000_000,
        fetch_cost: 1_000,
    };
    PlacementProblem { regions: vec![region(0), region(1)], models, rtts: rtts() }
}
