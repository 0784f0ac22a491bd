//! Edge metrics, with handles created at first use: a model, tenant or budget without traffic has no series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use base::{Amount, Code, ModelName, Mono, Name, SharedMap, TenantName, Tokens};
use edge_core::bound::CostBound;
use edge_core::deviation::DeviationTracker;
use edge_core::plan::UpstreamPath;
use edge_route::context::NodeContext;
use egress::CallError;
use runtime::Lock;
use telemetry::metrics::{
    AttemptPath, EdgeMetrics, ModelMetrics, ProviderMetrics, SeriesExpiry, TenantMetrics,
};
use wire::catalog::{Catalog, Operation};
use wire::ledger::{Outcome, Receipt};

use crate::admission::Admission;
use crate::observe::summary::{CallEnd, CallSummary, SettledCall};

/// Records the metrics of an edge's calls.
#[derive(Debug)]
pub struct CallMetrics {
    edge: EdgeMetrics,
    /// Only configured names become labels, since clients can send arbitrary ones.
    catalog: ArcSwap<Catalog>,
    /// By model and operation; the model is `None` for calls that resolved to none.
    models: HandleCache<(Option<ModelName>, Operation), ModelMetrics>,
    tenants: HandleCache<TenantName, TenantMetrics>,
    providers: HandleCache<Name, ProviderMetrics>,
    expiry: Lock<SeriesExpiry>,
    /// The budgets that have gauges.
    budgets: Lock<BTreeSet<Name>>,
    /// Deviation of the input estimates from billed input, per configured model.
    deviations: Lock<BTreeMap<ModelName, DeviationTracker>>,
}

/// Handles that are read without a lock and created at first use.
#[derive(Debug)]
struct HandleCache<K, V>(ArcSwap<SharedMap<K, Arc<V>>>);

impl<K: Ord + Clone, V> HandleCache<K, V> {
    /// The handle for `key`. Racing calls of `create` give handles to the same series.
    fn get_or_create(&self, key: &K, create: impl FnOnce() -> Option<V>) -> Option<Arc<V>> {
        if let Some(handle) = self.0.load().get(key) {
            return Some(Arc::clone(handle));
        }
        let handle = Arc::new(create()?);
        self.0.rcu(|details| {
            let mut next = SharedMap::clone(details);
            next.insert(key.clone(), Arc::clone(&handle));
            next
        });
        Some(handle)
    }
}

impl CallMetrics {
    pub fn new(edge: EdgeMetrics) -> Self {
        Self {
            edge,
            catalog: ArcSwap::default(),
            models: HandleCache(ArcSwap::default()),
            tenants: HandleCache(ArcSwap::default()),
            providers: HandleCache(ArcSwap::default()),
            expiry: Lock::default(),
            budgets: Lock::default(),
            deviations: Lock::default(),
        }
    }

    /// Updates the names that may become labels.
    pub fn configure(&self, catalog: &Catalog, now: Mono) {
        let old = self.catalog.swap(Arc::new(catalog.clone()));
        if old.models != catalog.models {
            self.deviations.lock().retain(|name, _| catalog.models.contains_key(name));
        }
        self.expire_series(now);
    }

    /// Removes the series of deleted objects. Other objects get new handles to their series at the next use.
    fn expire_series(&self, now: Mono) {
        let mut expiry = self.expiry.lock();
        if expiry.update(&self.catalog.load(), self.edge.exporter(), now) {
            self.models.0.store(Arc::default());
            self.tenants.0.store(Arc::default());
            self.providers.0.store(Arc::default());
            self.edge.guardrails.drop_expired();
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

    /// The handles of a configured provider.
    pub fn provider(&self, name: &Name) -> Option<Arc<ProviderMetrics>> {
        self.providers.get_or_create(name, || Some(self.edge.providers.provider(name)))
    }

    /// Adds a receipt to the tokens and the cost of its provider, if it has one.
    pub(crate) fn charged_at_provider(&self, receipt: &Receipt) {
        if let Some(provider) = receipt.provider.as_ref().and_then(|name| self.provider(name)) {
            provider.record_receipt(receipt);
        }
    }

    /// Counts the unknown `counters` in the usage of one response of `model`.
    pub(crate) fn record_unknown_usage(&self, model: &ModelName, counters: &[String], now: Mono) {
        counters.iter().for_each(|counter| self.edge.unknown_usage.record(model, counter, now));
    }

    /// Counts a call that made no attempt.
    fn record_unattempted(
        &self,
        asked: Option<&ModelName>,
        operation: Operation,
        outcome: Outcome,
        code: Option<Code>,
    ) {
        let nowhere =
            || self.models.get_or_create(&(None, operation), || Some(self.edge.no_model(operation)));
        if let Some(model) = asked.and_then(|model| self.model(model, operation)).or_else(nowhere) {
            model.record_refusal(outcome);
            model.quality.record_error(outcome, code);
        }
    }

    /// Updates the gauges that are computed at scrape time.
    pub fn update_gauges(&self, node: &NodeContext, admission: &Admission) {
        self.expire_series(node.host.now());
        let (calls, streams) = admission.limiter.lock().in_progress();
        self.edge.in_flight.set(i64::from(calls));
        self.edge.streams.set(i64::from(streams));
        let snapshot = node.snapshots.load();
        self.edge.epoch.set(signed(snapshot.epoch().0));
        self.edge.config_age.set(signed(node.snapshots.age(node.host.now()).as_secs()));

        let (budgets, receipts) = admission.budgets.balances();
        self.edge.disk.set(admission.budgets.disk(), node.host.oldest_write_age());
        self.edge.spool_pending.set(signed(receipts as u64));
        let recalls = admission.budgets.take_recalls();
        let mut shown = self.budgets.lock();
        shown.retain(|name| {
            let exists = snapshot.budgets().contains_key(name);
            if !exists {
                self.edge.remove_budget(name);
            }
            exists
        });
        let balances: BTreeMap<_, _> =
            budgets.into_iter().filter(|(_id, amounts)| *amounts != [Amount::ZERO; 3]).collect();
        for budget in snapshot.budgets().values() {
            if let Some(recalls) = recalls.get(&budget.id) {
                let of = (budget.scope.level(), budget.unit);
                self.edge.recalls.record_recalls(of, recalls.times, recalls.credit);
            }
            if balances.contains_key(&budget.id) {
                shown.insert(budget.name.clone());
            } else if !shown.contains(&budget.name) {
                continue;
            }
            let [granted, spent, held] = balances.get(&budget.id).copied().unwrap_or_default();
            self.edge.budget(&budget.name).set(granted, spent, held);
        }
    }

    /// Counts an attempt that got a response.
    pub fn answered(&self, path: &UpstreamPath) {
        self.edge.record_attempt(route(path), Ok(()));
    }

    /// Counts a failed attempt.
    pub fn failed(&self, path: &UpstreamPath, failed: &CallError) {
        self.edge.record_attempt(route(path), Err(failed.failure.code));
        if failed.tail.reached_upstream {
            self.edge.overhead(route(path));
        }
    }

    /// Counts an ended request. A shadow copy counts only at its provider.
    pub(super) fn record(&self, summary: &CallSummary<'_>) {
        let tenant = || self.tenant(&summary.caller?.principal().tenant);
        match summary.end {
            CallEnd::Replayed => self.edge.idempotency("replayed"),
            CallEnd::Rejected(_) => {
                self.record_at_model(summary);
                tenant().iter().for_each(|tenant| tenant.record_refusal(summary.outcome()));
            }
            CallEnd::Settled(SettledCall { receipt, .. }) => {
                self.charged_at_provider(receipt);
                if !summary.arrival.is_internal() {
                    self.record_at_model(summary);
                    tenant()
                        .iter()
                        .for_each(|tenant| tenant.record_end(receipt.outcome, receipt.usage, receipt.cost));
                }
            }
        }
    }

    fn record_at_model(&self, summary: &CallSummary<'_>) {
        let CallSummary { arrival, details, ended, .. } = *summary;
        let model = summary.target().and_then(|target| {
            let name = &target.candidate.model.name;
            self.models.get_or_create(&(Some(name.clone()), arrival.operation), || {
                Some(self.edge.model(name, arrival.operation))
            })
        });
        let Some((model, SettledCall { receipt, attempts, times, .. })) = model.zip(summary.settled()) else {
            let requested = details.requested_model.as_ref();
            return self.record_unattempted(requested, arrival.operation, summary.outcome(), summary.code());
        };
        model.record_end(
            receipt.outcome,
            summary.duration(),
            summary.time_to_first_byte(),
            times.longest_gap,
        );
        model.record_settlement(receipt.usage, receipt.cost);
        if let Some(target) = summary.target() {
            self.edge.prompt_cache.record(&target.candidate.model.name, receipt);
        }
        model.quality.record_error(receipt.outcome, receipt.code);
        model.quality.record_receipt(receipt);
        // Each response of a realtime session has a receipt with an id of its own, and only the session was retried.
        if !summary.is_instalment() && (attempts.count > 1 || attempts.hops.len() > 1) {
            model.quality.record_retried(receipt.outcome);
        }
        // Verification's artificial prompts would distort the comparison.
        if let Some((attempt, bound)) = attempts.last.as_ref().filter(|_| arrival.tap().is_none()) {
            self.compare_input_estimate(&attempt.candidate.model.name, &model, bound, receipt, ended);
        }
    }

    /// Compares a call's estimated input with the usage that its upstream reported.
    fn compare_input_estimate(
        &self,
        name: &ModelName,
        model: &ModelMetrics,
        bound: &CostBound,
        receipt: &Receipt,
        now: Mono,
    ) {
        let likely = bound.likely;
        let billed = receipt.usage.input;
        if receipt.estimated || !bound.predicts_input() || billed == Tokens(0) {
            return;
        }
        let status = self.deviations.lock().entry(name.clone()).or_default().billed(likely, billed, now);
        model.record_input_estimate(likely, billed, status.deviates);
        if let Some(per_mille) = status.per_mille.filter(|_| status.should_alert) {
            tracing::warn!(model = %name, per_mille, "a model's billed input tokens deviate from the gateway's estimates");
        }
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

const fn route(path: &UpstreamPath) -> AttemptPath {
    match path {
        UpstreamPath::Local => AttemptPath::Local,
        UpstreamPath::Peer(_) => AttemptPath::Peer,
        UpstreamPath::Central(_) => AttemptPath::Relay,
        UpstreamPath::Direct => AttemptPath::Direct,
    }
}

#[cfg(test)]
mod tests {
    use test_kit::fixtures;

    use super::*;

    #[test]
    fn the_series_of_deleted_objects_end_after_an_hour_unless_the_names_return() {
        let counters = CallMetrics::new(EdgeMetrics::new());
        let full = fixtures::catalog();
        let empty = Catalog::default();
        let configure = |catalog: &Catalog, minute: u64| {
            counters.configure(catalog, Mono::ZERO + std::time::Duration::from_secs(60 * minute));
        };
        let call = || {
            counters.record_unattempted("tiny".parse().ok().as_ref(), Operation::Chat, Outcome::Failed, None);
            counters.tenant(full.tenants.keys().next().unwrap()).unwrap().record_refusal(Outcome::Failed);
        };
        let shown = || {
            let page = counters.edge.exporter().render(None).unwrap().text;
            ["model=", "tenant="].map(|label| page.contains(label))
        };
        configure(&full, 0);
        call();
        for (catalog, minute) in [(&empty, 1), (&full, 2), (&full, 70), (&empty, 80), (&empty, 139)] {
            configure(catalog, minute);
            assert_eq!(shown(), [true; 2], "minute {minute}");
        }
        configure(&empty, 140);
        assert_eq!(shown(), [false; 2]);
        configure(&full, 141);
        call();
        assert_eq!(shown(), [true; 2]);
    }

    #[test]
    fn a_series_appears_with_its_first_use_and_made_up_names_become_no_label() {
        let counters = CallMetrics::new(EdgeMetrics::new());
        let page = || counters.edge.exporter().render(None).unwrap().text;
        counters.configure(&fixtures::catalog(), Mono::ZERO);
        assert!(!page().contains("model=") && !page().contains("tenant="), "{}", page());
        for asked in ["tiny", "tiny", "made-up"] {
            counters.record_unattempted(asked.parse().ok().as_ref(), Operation::Chat, Outcome::Failed, None);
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
