//! Edge metrics, with handles created at first use: a model, tenant or budget without traffic has no series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Amount, BudgetId, Code, ModelName, Mono, SharedMap, TenantName, Tokens};
use edge_core::bound::Bound;
use edge_core::deviation::Deviation;
use edge_core::plan::Path;
use egress::Failed;
use runtime::Lock;
use telemetry::metrics::{EdgeMetrics, ModelMetrics, Path as Route, TenantMetrics};
use wire::catalog::{Budget, Catalog, Operation};
use wire::ledger::{Outcome, Receipt};

use crate::budget::Refusal;
use crate::identity::Caller;
use crate::pipeline::admission::{Denied, Permit};
use crate::pipeline::observe::Known;
use crate::pipeline::services::Edge;
use crate::pipeline::settle::Closed;

/// An edge's counters.
#[derive(Debug)]
pub(crate) struct Counters {
    edge: EdgeMetrics,
    /// Only configured names become labels; callers can make up others.
    catalog: ArcSwap<Catalog>,
    /// By model and operation; without a model for calls that came to none.
    models: Handles<(Option<ModelName>, Operation), ModelMetrics>,
    tenants: Handles<TenantName, TenantMetrics>,
    /// The budgets that have gauges.
    budgets: Lock<BTreeSet<BudgetId>>,
    /// How far what is thought of models' input is from what they bill; of models that are configured.
    deviations: Lock<BTreeMap<ModelName, Deviation>>,
}

/// Handles that are read without a lock and created at first use.
#[derive(Debug)]
struct Handles<K, V>(ArcSwap<SharedMap<K, Arc<V>>>);

impl<K: Ord + Clone, V> Handles<K, V> {
    /// The handle for `key`. Racing calls of `create` give handles to the same series.
    fn get_or_create(&self, key: &K, create: impl FnOnce() -> Option<V>) -> Option<Arc<V>> {
        if let Some(handle) = self.0.load().get(key) {
            return Some(Arc::clone(handle));
        }
        let handle = Arc::new(create()?);
        self.0.rcu(|known| {
            let mut next = SharedMap::clone(known);
            next.insert(key.clone(), Arc::clone(&handle));
            next
        });
        Some(handle)
    }
}

impl Counters {
    pub(crate) fn new(edge: EdgeMetrics) -> Self {
        Self {
            edge,
            catalog: ArcSwap::default(),
            models: Handles(ArcSwap::default()),
            tenants: Handles(ArcSwap::default()),
            budgets: Lock::default(),
            deviations: Lock::default(),
        }
    }

    /// The metrics themselves.
    pub(crate) const fn edge(&self) -> &EdgeMetrics {
        &self.edge
    }

    /// Takes note of the names that may become labels.
    pub(crate) fn configure(&self, catalog: &Catalog) {
        let old = self.catalog.swap(Arc::new(catalog.clone()));
        if old.models != catalog.models {
            self.deviations.lock().retain(|name, _| catalog.models.contains_key(name));
        }
    }

    fn model(&self, name: &ModelName, operation: Operation) -> Option<Arc<ModelMetrics>> {
        self.models.get_or_create(&(Some(name.clone()), operation), || {
            let is_offered = self.catalog.load().models.get(name)?.operations.contains(&operation);
            is_offered.then(|| self.edge.model(name, operation))
        })
    }

    fn tenant(&self, name: &TenantName) -> Option<Arc<TenantMetrics>> {
        self.tenants.get_or_create(name, || Some(self.edge.tenant(name)))
    }

    /// A call came to no attempt.
    fn unattempted(&self, asked: Option<&ModelName>, operation: Operation, outcome: Outcome) {
        let nowhere =
            || self.models.get_or_create(&(None, operation), || Some(self.edge.no_model(operation)));
        if let Some(model) = asked.and_then(|model| self.model(model, operation)).or_else(nowhere) {
            model.refused(outcome);
        }
    }

    /// Sets what is only looked at when somebody asks.
    pub(crate) fn look(&self, edge: &Edge) {
        let (calls, streams) = edge.gate.lock().in_progress();
        self.edge.in_flight.set(i64::from(calls));
        self.edge.streams.set(i64::from(streams));
        let snapshot = edge.snapshots.load();
        self.edge.epoch.set(signed(snapshot.epoch().0));
        self.edge.config_age.set(signed(edge.snapshots.age(edge.host.now()).as_secs()));
        for (node, rtt) in edge.dispatcher.rtts() {
            self.edge.link(&node, rtt);
        }
        self.edge.instances_out.set(signed(edge.dispatcher.instances_out()));
        let (budgets, receipts) = edge.purse.standing();
        self.edge.spool_pending.set(signed(receipts as u64));
        let (recalls, mut shown) = (edge.purse.take_recalls(), self.budgets.lock());
        shown.extend(
            budgets.iter().filter(|(_id, amounts)| *amounts != [Amount::ZERO; 3]).map(|(id, _amounts)| *id),
        );
        let standing: BTreeMap<_, _> =
            budgets.into_iter().filter(|(id, _amounts)| shown.contains(id)).collect();
        let is_wanted = |budget: &&Budget| shown.contains(&budget.id) || recalls.contains_key(&budget.id);
        for budget in snapshot.budgets().values().filter(is_wanted) {
            let [granted, spent, held] = standing.get(&budget.id).copied().unwrap_or_default();
            self.edge.budget(&budget.name).set(granted, spent, held);
            if let Some(recalls) = recalls.get(&budget.id) {
                let of = (budget.scope.level(), budget.unit);
                self.edge.recalls.recalled(of, recalls.times, recalls.credit);
            }
        }
    }

    /// A call was admitted or not, perhaps after waiting for credit.
    pub(crate) fn admitted(&self, admitted: &Result<Permit, Denied>) {
        match admitted {
            Ok(permit) if permit.waited() => self.edge.waited_for_credit(true),
            Err(Denied::Budget(Refusal::Exceeded { waited: true, .. } | Refusal::Busy { .. }, _)) => {
                self.edge.waited_for_credit(false);
            }
            Ok(_) | Err(_) => {}
        }
        if let Err(denied) = admitted {
            self.denied(denied);
        }
    }

    /// A limit or a budget refused a call.
    pub(crate) fn denied(&self, denied: &Denied) {
        let (level, what) = denied.level_and_want();
        self.edge.refused(level, what);
    }

    /// A call got an error of ours.
    pub(crate) fn rejected(&self, code: Code) {
        self.edge.rejected(code);
    }

    /// An attempt was answered.
    pub(crate) fn answered(&self, path: &Path) {
        self.edge.attempted(route(path), Ok(()));
    }

    /// An attempt failed.
    pub(crate) fn failed(&self, path: &Path, failed: &Failed) {
        self.edge.attempted(route(path), Err(failed.failure.code));
        if failed.tail.reached_upstream {
            self.edge.overhead(route(path));
        }
    }

    /// A call was not admitted, or its caller left before.
    pub(crate) fn refused(
        &self,
        operation: Operation,
        caller: Option<&Caller>,
        known: &Known,
        outcome: Outcome,
    ) {
        self.unattempted(known.asked.as_ref(), operation, outcome);
        if let Some(tenant) = caller.and_then(|caller| self.tenant(&caller.principal().tenant)) {
            tenant.refused(outcome);
        }
    }

    /// A call's account was closed.
    pub(crate) fn closed(&self, closed: &Closed<'_>) {
        let (open, receipt) = (closed.open, closed.receipt);
        if let Some(tenant) = self.tenant(&receipt.tenant) {
            tenant.ended(receipt.outcome, receipt.usage, receipt.cost);
        }
        let attempted = open.attempt.as_ref().map(|(attempt, _)| &attempt.candidate.model.name);
        let operation = open.arrival.operation;
        let Some(model) = attempted.and_then(|model| self.model(model, operation)) else {
            self.unattempted(open.asked.as_ref(), operation, receipt.outcome);
            return;
        };
        let started = open.arrival.started;
        let first_byte = open.times.first_byte.map(|at| at.since(started));
        model.ended(receipt.outcome, closed.ended.since(started), first_byte, open.times.longest_gap);
        model.settled(receipt.usage, receipt.cost);
        if let Some((attempt, bound)) = &open.attempt {
            self.billed(&attempt.candidate.model.name, &model, bound, receipt, closed.ended);
        }
    }

    /// Compares what a call was thought to say with what its upstream reported.
    fn billed(&self, name: &ModelName, model: &ModelMetrics, bound: &Bound, receipt: &Receipt, now: Mono) {
        let (likely, billed) = (bound.likely, receipt.usage.input);
        if receipt.estimated || !bound.likely_is_whole || billed == Tokens(0) {
            return;
        }
        let standing = self.deviations.lock().entry(name.clone()).or_default().billed(likely, billed, now);
        model.billed(likely, billed, standing.deviates);
        if let Some(per_mille) = standing.per_mille.filter(|_| standing.tell) {
            tracing::warn!(model = %name, per_mille, "a model bills other input tokens than its calls are thought to have");
        }
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

const fn route(path: &Path) -> Route {
    match path {
        Path::Local => Route::Local,
        Path::Peer(_) => Route::Peer,
        Path::Central(_) => Route::Relay,
        Path::Direct => Route::Direct,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixtures;

    #[test]
    fn a_series_appears_with_its_first_use_and_made_up_names_become_no_label() {
        let counters = Counters::new(EdgeMetrics::new());
        let page = || counters.edge().exposition().render(None).unwrap().text;
        counters.configure(&fixtures::catalog());
        assert!(!page().contains("model=") && !page().contains("tenant="), "{}", page());
        for asked in ["tiny", "tiny", "made-up"] {
            counters.unattempted(asked.parse().ok().as_ref(), Operation::Chat, Outcome::Failed);
        }
        let page = page();
        assert!(page.contains(r#"calls_total{model="tiny",operation="chat",outcome="failed"} 2"#), "{page}");
        assert!(
            page.contains(r#"calls_total{model="(none)",operation="chat",outcome="failed"} 1"#),
            "{page}"
        );
        assert!(!page.contains("made-up") && !page.contains(r#"operation="embeddings""#), "{page}");
    }
}
