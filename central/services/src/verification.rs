//! Verifies a model at an edge, and records the result in the log. Operators and the leader's [`schedule`] both use it.

pub(crate) mod schedule;

use std::time::Duration;

use base::{ModelName, Name, NanoUsd, Role};
use central_api as api;
use central_consensus::{Consensus, ProposeError};
use central_core::verification::{ModelFingerprint, VerificationRun};
use central_core::{Command, CommandRejection, CommandReply};
use mesh::PeerLinks;
use runtime::Host;
use telemetry::metrics::VerificationMetrics;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::DEFAULT_MAX_COST;
use wire::catalog::{Catalog, Model};
use wire::control::NodeAddr;
use wire::exchange;
use wire::verification::{CheckStatus, VerificationReport, VerificationRequest};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// An edge starts its last call after four minutes, and a call takes at most one.
const REPORT_TIMEOUT: Duration = Duration::from_secs(330);
/// Edges that are asked before giving up.
const MAX_EDGES: usize = 3;
/// Proposals of one result, while other changes share its log entry.
const MAX_PROPOSALS: usize = 5;

/// The reason why a verification has no recorded result.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("{0}")]
    NotFound(String),
    /// The request does not fit the state of the mesh. No call was made.
    #[error("{0}")]
    Refused(String),
    /// Calls may have been made.
    #[error("{0}")]
    Interrupted(String),
}

/// Runs verifications. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Verifier {
    pub host: Host,
    pub consensus: Consensus,
    pub links: PeerLinks,
    pub metrics: VerificationMetrics,
}

impl Verifier {
    /// Verifies a model with the configuration that this node has applied.
    pub async fn verify(&self, wanted: &api::VerifyRequest) -> Result<api::VerifyResponse, VerifyError> {
        let (catalog, nodes) = self.consensus.read(|state| (state.shared_catalog(), state.nodes()));
        let prefixed = with_prefix(&catalog, &wanted.model);
        let (model, name) = resolve(&catalog, prefixed.as_ref().unwrap_or(&wanted.model))?;
        let max_cost = wanted.max_cost.or(model.policy.verification.max_cost).unwrap_or(DEFAULT_MAX_COST);
        let request = VerificationRequest { model: name, epoch: catalog.epoch, max_cost };
        let report = self.ask(&self.edges(nodes, model, wanted.edge.as_ref())?, &request).await?;
        let run = VerificationRun::new(model.name.clone(), ModelFingerprint::of(model, &catalog), &report);
        // A mistyped name must not suspend a wildcard model, and an arbitrary one must not make it live.
        if model
            .policy
            .verification
            .sample_model
            .as_deref()
            .is_none_or(|sample| sample == request.model.as_str())
        {
            self.record(&run).await?;
        }
        let now = self.consensus.read(|state| state.catalog().models.get(&model.name).map(Model::not_live));
        let not_live = now.flatten().map(|why| why.describe().to_owned());
        Ok(response(run, report, max_cost, not_live))
    }

    /// The edges to ask: those in a region that has a replica first, and among equals those that are connected.
    fn edges(
        &self,
        mut nodes: Vec<NodeAddr>,
        model: &Model,
        only: Option<&Name>,
    ) -> Result<Vec<NodeAddr>, VerifyError> {
        nodes.retain(|node| node.role == Role::Edge && only.is_none_or(|only| node.name == *only));
        nodes.sort_by_cached_key(|edge| {
            let is_far = model.replicas.iter().all(|replica| replica.region != edge.region);
            (is_far, self.links.live(&edge.name).is_none())
        });
        nodes.truncate(MAX_EDGES);
        match only {
            _ if !nodes.is_empty() => Ok(nodes),
            Some(edge) => {
                Err(VerifyError::NotFound(format!("no edge {edge}; `portolan status` lists the edges")))
            }
            None => Err(VerifyError::Refused("the mesh has no edge to make the calls; start one".to_owned())),
        }
    }

    /// Returns the report of the first edge that accepts the request.
    async fn ask(
        &self,
        edges: &[NodeAddr],
        request: &VerificationRequest,
    ) -> Result<VerificationReport, VerifyError> {
        let mut refusals = Vec::new();
        for edge in edges {
            let Ok(Ok(connection)) = self.host.timeout(CONNECT_TIMEOUT, self.links.connect(edge)).await
            else {
                refusals.push(format!("{}: cannot be reached", edge.name));
                continue;
            };
            let exchanging = connection.send_request(&exchange::VERIFICATION, request);
            let lost = |why: &dyn std::fmt::Display| {
                VerifyError::Interrupted(format!("{} sent no report: {why}", edge.name))
            };
            let reply =
                self.host.timeout(REPORT_TIMEOUT, exchanging).await.map_err(|_late| lost(&"timed out"))?;
            match reply.map_err(|error| lost(&error))?.0 {
                Ok(report) => return Ok(report),
                Err(why) => refusals.push(format!("{}: {why}", edge.name)),
            }
        }
        Err(VerifyError::Refused(format!("no edge can verify {}: {}", request.model, refusals.join("; "))))
    }

    async fn record(&self, run: &VerificationRun) -> Result<(), VerifyError> {
        let model = &run.model;
        let result = api::status_name(run.status);
        let cost = run.cost;
        self.metrics.record_run(result);
        match run.problems.first() {
            None => tracing::info!(%model, %cost, "a model passed verification"),
            Some(first) => {
                tracing::warn!(%model, result, check = first.check.as_str(), "a model did not pass verification");
            }
        }
        let unrecorded = |why: &dyn std::fmt::Display| {
            VerifyError::Interrupted(format!(
                "the result ({result}) was not recorded: {why}; verify the model again"
            ))
        };
        for _try in 0..MAX_PROPOSALS {
            let reply = self.consensus.propose(Command::Verified(Box::new(run.clone()))).await;
            match reply.map_err(|error: ProposeError| unrecorded(&error))? {
                CommandReply::Refused(CommandRejection::Conflict { .. }) => {}
                CommandReply::Superseded => return Err(unrecorded(&"the model was changed meanwhile")),
                // A follower may not have applied the entry yet.
                _recorded => {
                    return self.consensus.read_index().await.map(drop).map_err(|error| unrecorded(&error));
                }
            }
        }
        Err(unrecorded(&"other changes kept intervening"))
    }
}

/// The full name of the model that serves requests for `name`, if that is a wildcard's short name.
fn with_prefix(catalog: &Catalog, name: &ModelName) -> Option<ModelName> {
    let is_route = catalog.routes.values().any(|route| route.name == *name || route.aliases.contains(name));
    if is_route || name.is_pattern() || catalog.models.contains_key(name) || catalog.groups.contains_key(name)
    {
        return None;
    }
    let names = ModelNames::of(catalog);
    let wildcard = catalog.models.get(names.pattern_for(name.as_str(), |_any| true)?)?;
    wildcard
        .full_name(&wildcard.upstream_for(name.as_str())?)
        .filter(|_full| !wildcard.name.covers(name.as_str()))
}

/// The configured model that `name` selects, and the name to request from it.
fn resolve<'a>(catalog: &'a Catalog, name: &ModelName) -> Result<(&'a Model, ModelName), VerifyError> {
    let serving = |name: &ModelName| {
        let matching = || catalog.models.values().filter(|model| model.name.covers(name.as_str()));
        catalog.models.get(name).or_else(|| matching().max_by_key(|model| model.name.as_str().len()))
    };
    let Some(model) = serving(name) else {
        let is_route = catalog.routes.contains_key(name) || catalog.groups.contains_key(name);
        let hint = if is_route {
            "it is a route or a group; verify each of its models"
        } else {
            "`portolan config show models` lists them"
        };
        return Err(VerifyError::NotFound(format!("no model {name}; {hint}")));
    };
    if model.policy.passthrough.is_some() {
        return Err(VerifyError::Refused(format!(
            "{name} is a passthrough route; check it with a request of your own"
        )));
    }
    if model.policy.mcp.is_some() {
        return Err(VerifyError::Refused(format!(
            "{name} is an MCP server; check it with `portolan mcp tools {name}`"
        )));
    }
    if !name.is_pattern() {
        return Ok((model, name.clone()));
    }
    let sample = model.policy.verification.sample_model.as_ref().and_then(|sample| sample.parse().ok());
    let sample = sample.filter(|sample| serving(sample).is_some_and(|other| other.name == model.name));
    let why = || {
        format!(
            "{name} is a wildcard; give a name that only it matches, here or in its `verify.sample_model`"
        )
    };
    Ok((model, sample.ok_or_else(|| VerifyError::Refused(why()))?))
}

fn response(
    run: VerificationRun,
    report: VerificationReport,
    max_cost: NanoUsd,
    not_live: Option<String>,
) -> api::VerifyResponse {
    api::VerifyResponse {
        model: run.model,
        status: run.status,
        passed: run.status == CheckStatus::Pass,
        not_live,
        edge: report.edge,
        calls: report.calls,
        cost: report.cost,
        max_cost,
        checks: report.checks.into_iter().map(api::CheckRow::from).collect(),
    }
}
