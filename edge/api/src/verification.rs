//! Model verification: at central's request, calls one model through the whole pipeline and judges the responses.
//!
//! The checklist runs once for the model's replicas and once for its provider, so that neither can stand in for the
//! other. Calls are sequential, and each is admitted only if its maximum cost fits the rest of the spending cap.

mod billing;
mod caller;
mod chat;
mod context;
mod failure;
mod rate_limits;
mod requests;
mod responses;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use base::{Epoch, ModelName, NanoUsd, RequestId};
use edge_front::snapshot::ConfigSnapshot;
use edge_front::snapshot::isolated::UpstreamKind;
use edge_pipeline::services::Edge;
use mesh::{FrameReceiver, FrameSender, MeshError};
use wire::catalog::names::ModelNames;
use wire::catalog::{Catalog, Model, Operation};
use wire::exchange;
use wire::verification::{
    CheckKind, CheckResult, CheckStatus, VerificationReply, VerificationReport, VerificationRequest,
};

use caller::{Answer, ModelCaller, Spending};

/// The longest wait for the requested configuration to arrive.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(5);
/// No call starts later than this after the first.
const TIME_LIMIT: Duration = Duration::from_secs(240);

/// Serves central's request on a mesh stream.
pub async fn serve(edge: Arc<Edge>, sender: FrameSender, receiver: FrameReceiver) -> Result<(), MeshError> {
    mesh::serve(&exchange::VERIFICATION, sender, receiver, |request| async move {
        tokio::select! {
            biased;
            () = edge.node.draining.requested() => Some(Err("the edge is shutting down".to_owned())),
            reply = Box::pin(verify(&edge, &request)) => Some(reply),
        }
    })
    .await
}

/// Runs every check that applies to the requested model.
pub async fn verify(edge: &Arc<Edge>, request: &VerificationRequest) -> VerificationReply {
    let snapshot = edge.host.timeout(EPOCH_TIMEOUT, snapshot_at(edge, request.epoch)).await;
    let snapshot = snapshot.map_err(|_late| format!("the edge has not received epoch {}", request.epoch))?;
    let model = find(snapshot.catalog(), &request.model).ok_or("the edge does not know the model")?;
    let has_replicas = !model.replicas.is_empty() || model.policy.lora.is_some();
    let replicas = has_replicas.then(|| (UpstreamKind::Replicas, "replicas".to_owned()));
    let provider = model.provider.as_ref().map(|name| (UpstreamKind::Provider, format!("provider {name}")));
    if replicas.is_none() && provider.is_none() {
        if model.serving.placement.is_some() {
            edge.router.regions.cold_starts.record_miss(&model.name, &wire::catalog::Residency::default());
            return Err(
                "the model has no replica yet; placement is asked for one, so repeat this when it runs"
                    .to_owned(),
            );
        }
        return Err("the model has no replica and no provider yet".to_owned());
    }
    let mut checklist =
        Checklist { waived: &model.policy.verification.skip, target: String::new(), results: Vec::new() };
    let served = as_served(snapshot.catalog(), model, &request.model);
    checklist.add(CheckKind::Price, settings::price(&served, edge.host.wall()));
    let deadline = edge.host.now() + TIME_LIMIT;
    let mut spending = Spending { cap: request.max_cost, spent: NanoUsd(0), calls: 0, deadline };
    for (upstreams, name) in replicas.into_iter().chain(provider) {
        let store = snapshot.isolate(model, upstreams, &edge.node.region, edge.host.now());
        for &operation in model.operations.iter().filter(|one| served.operations.contains(one)) {
            let mut caller =
                ModelCaller::new(edge, store.clone(), (&served, &request.model), operation, spending);
            let first = checklist.results.len();
            checklist.target = format!("{name}, {}", operation.as_str());
            Box::pin(check_operation(&mut caller, &mut checklist)).await;
            checklist.results.get_mut(first..).unwrap_or_default().sort_by_key(|result| result.check);
            spending = caller.spending;
        }
    }
    if spending.calls == 0 && checklist.results.iter().all(|result| result.status <= CheckStatus::Pass) {
        let fix = "test the model by hand, and add `response` to its `verify.skip`";
        checklist.target = String::new();
        checklist.add(CheckKind::Response, Ok(Verdict::inconclusive("no call could be made", fix)));
    }
    Ok(VerificationReport {
        edge: edge.node.name.clone(),
        checks: checklist.results,
        calls: spending.calls,
        cost: spending.spent,
    })
}

async fn snapshot_at(edge: &Edge, epoch: Epoch) -> Arc<ConfigSnapshot> {
    let mut changes = edge.snapshots.watch();
    loop {
        let snapshot = edge.snapshots.load();
        if snapshot.epoch() >= epoch {
            edge.dispatcher.pool_sync().wait().await;
            return snapshot;
        }
        changes.next().await;
    }
}

/// The model of this name, or else the longest wildcard model that matches it.
fn find<'a>(catalog: &'a Catalog, name: &ModelName) -> Option<&'a Model> {
    let matching = || catalog.models.values().filter(|model| model.name.covers(name.as_str()));
    catalog.models.get(name).or_else(|| matching().max_by_key(|model| model.name.as_str().len()))
}

/// The model that answers to `name` in place of `model`, with the catalogue's facts and its provider's pricing.
fn as_served(catalog: &Catalog, model: &Model, name: &ModelName) -> Model {
    let names = ModelNames::of(catalog);
    let mut served = match model.upstream_for(name.as_str()) {
        Some(upstream) => {
            let configured = names.refinements(model, &upstream).min_by_key(|one| one.not_live().is_some());
            configured.cloned().unwrap_or_else(|| names.instance(model, &upstream))
        }
        None => model.clone(),
    };
    if let Some(provider) = model.provider.as_ref().and_then(|name| catalog.providers.get(name)) {
        served.inherit_pricing(provider);
    }
    served
}

/// The results so far.
#[derive(Debug)]
struct Checklist<'a> {
    waived: &'a [CheckKind],
    /// The upstreams and the operation that are being checked.
    target: String,
    results: Vec<CheckResult>,
}

impl Checklist<'_> {
    fn add(&mut self, check: CheckKind, checked: Checked) {
        let Verdict { status, detail, fix, request } = match checked {
            _ if self.waived.contains(&check) => Verdict::skipped("waived by `verify.skip`"),
            Ok(verdict) | Err(verdict) => verdict,
        };
        self.results.push(CheckResult { check, target: self.target.clone(), status, detail, fix, request });
    }

    /// Runs a check that makes calls of its own, unless it is waived.
    async fn run(&mut self, check: CheckKind, checking: impl Future<Output = Checked>) {
        let checked =
            if self.waived.contains(&check) { Ok(Verdict::skipped("")) } else { Box::pin(checking).await };
        self.add(check, checked);
    }
}

/// Runs the checks of one operation at one kind of upstream.
async fn check_operation(caller: &mut ModelCaller<'_>, checklist: &mut Checklist<'_>) {
    if let Some(why) = requests::obstacle(caller) {
        return checklist.add(CheckKind::Response, Ok(Verdict::skipped(why)));
    }
    let first = caller.send(&serde_json::json!({})).await;
    checklist.add(CheckKind::Caps, settings::caps(caller, first.as_ref().err()));
    match &first {
        Ok(answer) => {
            checklist.add(CheckKind::Response, responses::check(caller, answer));
            check_working_model(caller, answer, checklist).await;
        }
        Err(failure) => {
            checklist.add(CheckKind::Response, Ok(failure.first_verdict()));
            for check in later_checks(caller.operation) {
                checklist.add(*check, Ok(Verdict::skipped("the first call failed")));
            }
        }
    }
    checklist.add(CheckKind::Authentication, failure::authentication(caller));
    checklist.add(CheckKind::Billing, billing::check(caller));
}

/// The checks of an operation that need a model that responds.
const fn later_checks(operation: Operation) -> &'static [CheckKind] {
    use CheckKind::{Context, Errors, OutputCap, RateLimits, Streaming, Tokenizer, Tools};
    match operation {
        // The context comes last, because its long prompts cost the most.
        Operation::Chat => &[Streaming, OutputCap, Tools, Tokenizer, RateLimits, Errors, Context],
        Operation::Completions => &[Streaming, OutputCap, Tokenizer, RateLimits, Errors, Context],
        Operation::Embeddings => &[Tokenizer, RateLimits, Errors, Context],
        _others => &[RateLimits, Errors],
    }
}

async fn check_working_model(caller: &mut ModelCaller<'_>, first: &Answer, checklist: &mut Checklist<'_>) {
    for &check in later_checks(caller.operation) {
        match check {
            CheckKind::Streaming => checklist.run(check, chat::streaming(caller)).await,
            CheckKind::OutputCap => checklist.run(check, chat::output_cap_holds(caller)).await,
            CheckKind::Tools => checklist.run(check, chat::tools(caller)).await,
            CheckKind::Tokenizer => checklist.run(check, context::tokenizer(caller)).await,
            CheckKind::Context => checklist.run(check, context::check(caller)).await,
            CheckKind::RateLimits => checklist.run(check, rate_limits::check(caller, first)).await,
            CheckKind::Errors => checklist.run(check, failure::errors(caller)).await,
            CheckKind::Price
            | CheckKind::Caps
            | CheckKind::Authentication
            | CheckKind::Response
            | CheckKind::Billing => {}
        }
    }
}

/// A check's verdict. `Err` ends the check early, and may have any status.
type Checked = Result<Verdict, Verdict>;

/// A status with its evidence.
#[derive(Clone, Debug)]
struct Verdict {
    status: CheckStatus,
    detail: String,
    fix: Option<String>,
    request: Option<RequestId>,
}

impl Verdict {
    fn pass(detail: impl Into<String>) -> Self {
        Self { status: CheckStatus::Pass, detail: detail.into(), fix: None, request: None }
    }

    fn skipped(reason: impl Into<String>) -> Self {
        Self { status: CheckStatus::Skipped, ..Self::pass(reason) }
    }

    fn fail(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { status: CheckStatus::Fail, fix: Some(fix.into()), ..Self::pass(detail) }
    }

    fn inconclusive(detail: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { status: CheckStatus::Inconclusive, ..Self::fail(detail, fix) }
    }

    /// Names the call that the verdict rests on.
    fn of(self, request: RequestId) -> Self {
        Self { request: Some(request), ..self }
    }
}
