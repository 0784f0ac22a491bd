//! Explains for each placed model what is wanted, what runs, and why they differ.

use std::collections::BTreeMap;

use base::{ModelName, Mono, WallMs};
use central_api::{PlacedModelRow, PlacementReason, PlacementReasonKind as Kind};
use central_core::regions::RegionsState;
use scheduler::placement::{self, ModelState, Shortage, ShortageCause};
use wire::catalog::Catalog;
use wire::regions::ReplicaStage;

use super::observations::MeshObservations;

const NOT_APPLIED: &str = "Automatic placement is off; run `portolan models placement auto on`, or `portolan models placement apply`.";

impl MeshObservations {
    pub(super) fn placed_models(
        &self,
        catalog: &Catalog,
        agreed: &RegionsState,
        now: Mono,
        at: WallMs,
    ) -> BTreeMap<ModelName, PlacedModelRow> {
        let problem = self.problem(catalog, agreed, now, at);
        let plans = placement::plan(&problem).into_iter().zip(problem.goals());
        let rows = problem.models.iter().zip(plans).map(|(model, (plan, goals))| {
            let mut row = self.count_replicas(model.name, agreed);
            let planned: u32 = plan.settled.iter().copied().map(u32::from).sum();
            row.wanted = planned.saturating_add(plan.shortage.map_or(0, |shortage| shortage.replicas));
            let has_no_goal = goals.iter().all(|count| *count == 0);
            let is_unapplied = !agreed.placement.auto && (has_no_goal || plan.counts != goals);
            let unapplied = is_unapplied.then(|| reason(Kind::NotApplied, NOT_APPLIED, has_no_goal));
            let shortage =
                plan.shortage.filter(|shortage| !is_unapplied || shortage.cause != ShortageCause::NoRoom);
            row.reason = self
                .start_failure(model, &row)
                .or_else(|| self.obstacle(model.name, &row))
                .or_else(|| shortage.map(shortage_reason))
                .or(unapplied)
                .or_else(|| self.progress(model, &row));
            if row.reason.as_ref().is_some_and(|reason| reason.kind == Kind::Idle)
                && let Some(cause) = problem.lasting_obstacle(model)
            {
                row.reason = Some(shortage_reason(Shortage { replicas: 0, cause, is_needed: false }));
            }
            (model.name.clone(), row)
        });
        rows.collect()
    }

    fn count_replicas(&self, model: &ModelName, agreed: &RegionsState) -> PlacedModelRow {
        let mut row = PlacedModelRow::default();
        for (region, goal) in &agreed.placement.goals {
            if let Some(count) = goal.replicas.get(model) {
                row.regions.entry(region.clone()).or_default().wanted = (*count).into();
            }
        }
        for (region, known) in &self.known_fleets {
            if agreed.ids.region(region).is_some_and(|site| agreed.plan.down.contains(site)) {
                continue;
            }
            for replica in known.fleet.replicas.iter().filter(|replica| replica.model == *model) {
                let counts = row.regions.entry(region.clone()).or_default();
                match replica.stage {
                    ReplicaStage::Starting => counts.starting += 1,
                    ReplicaStage::Ready => counts.ready += 1,
                    ReplicaStage::Draining => counts.draining += 1,
                }
            }
        }
        row.ready = row.regions.values().map(|counts| counts.ready).sum();
        row.starting = row.regions.values().map(|counts| counts.starting).sum();
        let pool = agreed.ids.pool(model);
        let demands = self.edges.values().filter_map(|edge| edge.digest.pools.get(&pool?)?.demand.as_ref());
        row.waiting = demands
            .flat_map(|demand| demand.without_replica.values().copied().chain([demand.queued]))
            .fold(0, u32::saturating_add);
        row
    }

    /// The error of a failed start, unless the model has since got its replicas elsewhere.
    fn start_failure(&self, model: &ModelState<'_>, row: &PlacedModelRow) -> Option<PlacementReason> {
        let mut fleets = self
            .known_fleets
            .iter()
            .filter(|(region, _)| row.starting == 0 || row.regions.contains_key(*region));
        let (region, failure) = fleets.find_map(|(region, known)| {
            Some((region, known.fleet.models.get(model.name)?.failure.as_ref()?))
        })?;
        let message = format!("In {region}, {}.", failure.trim_end_matches('.'));
        (row.ready < row.wanted || self.has_old_version(model))
            .then(|| reason(Kind::StartFailed, &message, true))
    }

    /// A driver's report of what delays a start or a stop, such as a pod that cannot be scheduled.
    fn obstacle(&self, model: &ModelName, row: &PlacedModelRow) -> Option<PlacementReason> {
        let prefix = format!("{model}: ");
        row.regions.iter().filter(|(_, counts)| counts.starting > 0 || counts.draining > 0).find_map(
            |(region, counts)| {
                let why = self
                    .known_fleets
                    .get(region)?
                    .fleet
                    .problems
                    .iter()
                    .find_map(|problem| problem.strip_prefix(&prefix))?;
                let kind = if counts.starting > 0 { Kind::Starting } else { Kind::Stopping };
                let message = format!("In {region}, {}.", why.trim_end_matches('.'));
                Some(reason(kind, &message, !why.contains(wire::regions::POD_IN_PREPARATION)))
            },
        )
    }

    fn progress(&self, model: &ModelState<'_>, row: &PlacedModelRow) -> Option<PlacementReason> {
        let mut starts = self.known_fleets.values().filter_map(|known| known.fleet.models.get(model.name));
        if starts.any(|starts| starts.lacks_room) {
            Some(shortage_reason(Shortage { replicas: 1, cause: ShortageCause::NoRoom, is_needed: true }))
        } else if self.has_old_version(model) {
            Some(reason(
                Kind::Updating,
                &format!("Version {} is replacing the replicas one by one.", model.profile.version),
                false,
            ))
        } else if row.starting > 0 || row.ready < row.wanted {
            Some(reason(Kind::Starting, "Replicas are loading.", false))
        } else if row.regions.values().any(|counts| counts.draining > 0) {
            Some(reason(Kind::Stopping, "Replicas stop when their last requests have ended.", false))
        } else {
            (row.ready == 0)
                .then(|| reason(Kind::Idle, "No recent requests; the next one starts a replica.", false))
        }
    }

    fn has_old_version(&self, model: &ModelState<'_>) -> bool {
        let mut replicas = self.known_fleets.values().flat_map(|known| &known.fleet.replicas);
        replicas.any(|replica| replica.model == *model.name && replica.version != model.profile.version)
    }
}

fn shortage_reason(shortage: Shortage) -> PlacementReason {
    match shortage.cause {
        ShortageCause::NoRegion => reason(
            Kind::NoRegion,
            "No region that its settings and its requests allow has a placement driver in service; see `portolan regions list`, and check `regions`, \
             `per_region`, the tenants' residency and the edges' [placement] tables.",
            true,
        ),
        ShortageCause::NoSuitableNode => reason(
            Kind::NoSuitableNode,
            "No node has suitable GPUs; check `weights_gb`, `cache_gb`, `gpus` and `gpu_types`.",
            true,
        ),
        ShortageCause::AtMaximum => {
            reason(Kind::AtMaximum, "`max_replicas` allows no further replica.", false)
        }
        ShortageCause::StartFailed => {
            reason(Kind::StartFailed, "Starts have failed, and will be retried.", true)
        }
        ShortageCause::NoRoom if shortage.is_needed => reason(
            Kind::NoRoom,
            "All suitable GPUs serve requests or minimums; add GPUs, or lower other models' `min_replicas` or `max_replicas`.",
            true,
        ),
        ShortageCause::NoRoom => reason(
            Kind::NoRoom,
            "No GPUs are free for a spare replica; requests that need one displace an idle model.",
            false,
        ),
    }
}

fn reason(kind: Kind, message: &str, problem: bool) -> PlacementReason {
    PlacementReason { kind, message: message.to_owned(), problem }
}
