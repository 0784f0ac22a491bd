use fastrand::Rng;
use proptest::collection::vec;
use proptest::prelude::*;
use wire::regions::{ClassId, Sites};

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
            problem.models.iter().map(|model| cost::Costs::new(&problem, model)).collect();
        let all = (0..5u16.pow(6)).filter_map(|code| {
            let rows = [0, 2, 4].map(|digit| [digit, digit + 1].map(|digit| code / 5u16.pow(digit) % 5));
            let gpus = |region: usize| {
                (0..3).map(|at| u32::from(rows[at][region]) * problem.models[at].weights_gb).sum::<u32>()
            };
            (gpus(0) <= 8 && gpus(1) <= 8)
                .then(|| costs.iter_mut().zip(rows).map(|(costs, row)| costs.of(&row)).sum())
        });
        assert!(solve(&problem, 300).after.cost <= all.fold(f64::MAX, f64::min), "{seed}");
    }
}

#[test]
fn a_replica_follows_demand_once_it_is_old_enough_and_its_successor_starts_first() {
    let moves = |age| {
        let model = Model { running: [(site(1), vec![age])].into(), ..model(0, 1, [500, 0]) };
        let proposal = solve(&problem(&[8], vec![model]), 20);
        assert!(proposal.is_worthwhile());
        proposal.waves.iter().map(|wave| (wave[0].change, wave[0].site)).collect::<Vec<_>>()
    };
    assert_eq!(moves(RESIDENCE), [(Change::Start, site(0)), (Change::Stop, site(1))]);
    assert_eq!(moves(RESIDENCE / 2), [(Change::Start, site(0))]);
}

#[test]
fn a_critical_model_survives_the_loss_of_either_region() {
    let proposal = solve(&problem(&[8], vec![Model { critical: true, ..model(0, 1, [1_300, 0]) }]), 20);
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
                ages.resize(if step.change == Change::Start { ages.len() + 1 } else { ages.len() - 1 }, RESIDENCE);
                let sizes = |model: &Model| vec![model.gpus(&problem.regions[0]).unwrap_or(u8::MAX); model.running.get(&step.site).map_or(0, Vec::len)];
                prop_assert!(pack(&nodes, &problem.models.iter().flat_map(sizes).collect::<Vec<_>>()).is_some());
            }
            let reached = problem.running(|_| true).concat().into_iter().filter(|count| *count > 0);
            prop_assert!(reached.eq(proposal.replicas.into_values()));
            problem.models.iter_mut().zip(&models).for_each(|(old, (.., later))| old.demands = model(0, 0, *later).demands);
        }
    }
}

fn solve(problem: &Problem, steps: u32) -> Proposal {
    let (mut search, mut rng) = (Search::new(problem), Rng::with_seed(1));
    (0..steps).for_each(|step| search.step(f64::from(step) / f64::from(steps), &mut || rng.u64(..)));
    search.finish()
}

fn model(pool: u16, weights_gb: u32, rates: [u32; 2]) -> Model {
    let demand =
        |index| Demand { origin: site(index), class: ClassId(pool), allowed: Sites::ALL, rate: rates[index] };
    Model {
        pool: PoolId(pool),
        weights_gb,
        peak: 1_000,
        demands: vec![demand(0), demand(1)],
        ..Model::default()
    }
}

/// Two regions whose GPUs have one GB.
fn problem(nodes: &[u8], models: Vec<Model>) -> Problem {
    let region = |index| Region {
        site: site(index),
        nodes: nodes.into(),
        gpu_gb: 1,
        gpu_cost: 2_000_000,
        fetch_cost: 1_000,
    };
    Problem { regions: vec![region(0), region(1)], models, rtts: rtts() }
}
