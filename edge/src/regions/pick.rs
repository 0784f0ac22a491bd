//! Which of a model's paths a call takes.
//!
//! Orders and latches always hold. A silent edge, and a region that says it has no replica left, are the last resort. Among the rest the
//! router decides; where it trusts none, the nearest is tried, which fails fast if it fails.

use std::sync::Arc;
use std::time::Duration;

use base::{Priority, Tokens};
use edge_core::bound::Bound;
use edge_core::plan::{Attempt, Candidate, Path};
use steering::{Call, Decision, Preferences, Refusal};
use wire::call::CallHead;
use wire::catalog::{Operation, Residency};
use wire::regions::{Legend, Site, Sites};

use super::Regions;
use super::routers::Pool;
use crate::identity::Caller;

/// What steers one call, whichever model it comes to.
#[derive(Debug)]
pub(crate) struct Course {
    pub(crate) residency: Residency,
    /// A hash of its tenant and its conversation.
    pub(crate) session: Option<u64>,
    /// Why it was kept from a place that has its model, in words for its caller.
    pub(crate) held_back: Option<&'static str>,
    priority: Priority,
    preferences: Preferences,
    /// Models whose demand it was counted in.
    counted: Vec<usize>,
}

/// An attempt, and how it was decided.
#[derive(Clone, Debug)]
pub(crate) struct Leg {
    pub(crate) attempt: Attempt,
    pub(super) steered: Option<Box<Steered>>,
}

#[derive(Clone, Debug)]
pub(super) struct Steered {
    pub(super) pool: Arc<Pool>,
    pub(super) call: Call,
    pub(super) decision: Decision,
    /// What it was chosen from, nearest first.
    paths: Vec<(Option<Site>, Path)>,
}

impl Course {
    pub(crate) fn new(caller: &Caller, priority: Priority, session: Option<u64>) -> Self {
        let (principal, usual) = (caller.principal(), Preferences::default());
        Self {
            residency: caller.residency().clone(),
            session: session.map(|hash| {
                hash ^ (u64::from(crc32c::crc32c(principal.tenant.as_str().as_bytes())) * 0x1_0000_0001)
            }),
            held_back: None,
            priority: principal.priority.max(priority),
            preferences: Preferences {
                money: principal.steering.second_worth.unwrap_or(usual.money),
                ..usual
            },
            counted: Vec::new(),
        }
    }

    fn call(&self, pool: &Pool, legend: &Legend, bound: &Bound, offered: Sites) -> Call {
        let within: Sites = legend
            .regions()
            .filter(|(region, _)| self.residency.allows(*region))
            .map(|(_, site)| site)
            .collect();
        let usual = Tokens(pool.serving.speed.map_or(0, |speed| speed.output_tokens.into()));
        Call {
            class: legend.class(pool.id, &self.residency),
            allowed: within | offered,
            tried: within - offered,
            input: bound.likely,
            output: bound.output.map_or(usual, |most| most.min(usual)),
            session: self.session,
            // Without a speed nobody knows whether what is left is too little.
            priority: pool.serving.speed.map_or(Priority::Interactive, |_| self.priority),
            preferences: self.preferences,
        }
    }
}

impl Regions {
    /// One of `paths`, which are nearest first; `None`: the next model is to be tried.
    pub(crate) fn pick(
        &self,
        course: &mut Course,
        candidate: &Arc<Candidate>,
        bound: &Bound,
        paths: Vec<Path>,
        last_resort: bool,
    ) -> Option<Leg> {
        let (chart, now, model) = (self.chart.load(), self.host.now(), &candidate.model);
        let (legend, latched) =
            (&chart.notice.legend, chart.latched.get(&model.name).copied().unwrap_or_default());
        let site = |path: &Path| match path {
            Path::Local => legend.region(&self.home),
            Path::Peer(link) => legend.region(&link.region),
            Path::Central(_) | Path::Direct => legend.provider(model.provider.as_ref()?),
        };
        let mut paths: Vec<_> = paths.into_iter().map(|path| (site(&path), path)).collect();
        let is_barred = |site| latched.contains(site) || chart.schedule.share(site, now) <= 0.0;
        if paths.extract_if(.., |(site, _)| site.is_some_and(is_barred)).count() > 0 {
            course.held_back = Some(
                "The model's servers are held out of service, which an operator can end. Send the call again later.",
            );
        }
        paths.retain(|(_, path)| {
            last_resort || path.node().is_none_or(|link| !self.silent.borrow().contains(link.first_hop()))
        });

        if let Some(pool) = chart.pools.get(&model.name) {
            let mut router = pool.router.lock();
            paths.retain(|(site, _)| last_resort || site.is_none_or(|site| router.is_accepting(site)));
            let sites = || paths.iter().filter_map(|(site, _)| *site);
            let call = course.call(pool, legend, bound, sites().collect());
            let decided = if pool.serving.speed.is_some() {
                if !course.counted.contains(&candidate.index) {
                    course.counted.push(candidate.index);
                    router.arrive(&call);
                }
                Some(router.decide(&call, &chart.schedule, now, self.dice.draw_wide()))
            } else {
                let has_choice = candidate.regions.len() + usize::from(candidate.local) > 1;
                has_choice
                    .then(|| router.first_of(sites(), &call, &chart.schedule, now, self.dice.draw_wide()))
            };
            match decided {
                Some(Ok(decision)) => {
                    return Steered { pool: Arc::clone(pool), call, decision, paths }.leg(candidate);
                }
                Some(Err(Refusal::Shed)) => {
                    course.held_back = Some(
                        "Most of the model's servers are down, and batch calls yield. Send the call again later.",
                    );
                    return None;
                }
                Some(Err(_)) | None => {}
            }
        }
        let (_, path) = paths.into_iter().next()?;
        Some(Leg { attempt: Attempt { candidate: Arc::clone(candidate), path }, steered: None })
    }

    /// Where a hedge of `first` goes, if its budget allows one.
    pub(crate) fn hedge(&self, first: &Leg) -> Option<Leg> {
        first.second(|pool, call| {
            pool.router.lock().hedge(
                call,
                &self.chart.load().schedule,
                self.host.now(),
                self.dice.draw_wide(),
            )
        })
    }

    /// Another region that promises a first byte in less time than `first` has `waited`.
    pub(crate) fn sooner(&self, first: &Leg, waited: Duration) -> Option<Leg> {
        first.second(|pool, call| {
            let decided = pool.router.lock().decide(
                call,
                &self.chart.load().schedule,
                self.host.now(),
                self.dice.draw_wide(),
            );
            decided.ok().filter(|decision| decision.first_byte < waited)
        })
    }
}

impl Steered {
    fn leg(self, candidate: &Arc<Candidate>) -> Option<Leg> {
        let (_, path) = self.paths.iter().find(|(site, _)| *site == Some(self.decision.site))?;
        Some(Leg {
            attempt: Attempt { candidate: Arc::clone(candidate), path: path.clone() },
            steered: Some(Box::new(self)),
        })
    }
}

impl Leg {
    /// Whether anything but its own end can make the call go elsewhere.
    pub(crate) fn may_move(&self) -> bool {
        self.attempt.path.node().is_some() || self.is_hedged()
    }

    /// Whether its lateness shows, and making it twice harms nothing.
    pub(crate) fn may_be_copied(&self, head: &CallHead) -> bool {
        self.is_hedged()
            && head.is_prompt()
            && head.place_ms == 0
            && !matches!(head.operation, Operation::Realtime | Operation::Infer)
    }

    /// After how long it may be hedged, and after how long it is overdue.
    pub(crate) fn delays(&self) -> Option<(Option<Duration>, Duration)> {
        let Steered { pool, call, decision, .. } = self.steered.as_deref()?;
        Some((pool.router.lock().hedge_after(call, decision), decision.patience()))
    }

    fn is_hedged(&self) -> bool {
        let serving = &self.attempt.candidate.model.serving;
        serving.hedge && serving.speed.is_some() && !self.attempt.path.is_provider()
    }

    fn second(&self, decide: impl FnOnce(&Pool, &Call) -> Option<Decision>) -> Option<Self> {
        let first = self.steered.as_deref()?;
        let regions: Sites = first
            .paths
            .iter()
            .filter(|(_, path)| !path.is_provider())
            .filter_map(|(site, _)| *site)
            .collect();
        let call = Call { tried: (Sites::ALL - regions) | Sites::only(first.decision.site), ..first.call };
        Steered { decision: decide(&first.pool, &call)?, ..first.clone() }.leg(&self.attempt.candidate)
    }
}
