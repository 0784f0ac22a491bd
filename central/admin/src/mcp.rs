//! Admin handlers for MCP servers: their tools as the edges list them, and approvals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::ModelName;
use central_api as api;
use central_api::{McpToolState, routes};
use central_core::Command;
use central_core::access::Permission::{Administer, ReadMesh};
use central_core::tool_approvals::ApprovalChange;
use data_encoding::HEXLOWER_PERMISSIVE;
use http::StatusCode;
use settings::redact;
use wire::catalog::Catalog;
use wire::catalog::policy::mcp::{McpApproval, McpServer};
use wire::control::NodeAddr;
use wire::edge_query::{EdgeQuery, McpServerStatus, McpStatus, McpStatusQuery};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams, QueryParams};
use super::http::paging::QueryReader;
use super::http::routes::RouteTable;
use super::members::audit;
use super::propose::ChangeStep;
use super::{ActorExtension, ApiResult, Json, SharedState};

const NO_SERVER: &str = "no MCP server has that name; `portolan mcp tools` lists them";

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::LIST_MCP_SERVERS, servers, ReadMesh)
        .query::<ModelName>("server", "Only this server, with the definitions of its tools.")
        .query::<bool>("refresh", "Whether the edges first fetch the lists again.")
        .status(StatusCode::NOT_FOUND)
        .status(StatusCode::CONFLICT);
    table.add(routes::CHANGE_TOOL_APPROVALS, change_approvals, Administer);
}

async fn servers(
    State(admin): SharedState,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::McpServersResponse> {
    let mut params = QueryReader::new(pairs)?;
    let server = params.take::<ModelName>("server")?;
    let refresh = params.take("refresh")?.unwrap_or(false);
    params.finish()?;
    let catalog = admin.changes.current().await?;
    let mut views = ServerView::configured(&catalog, server.as_ref());
    if server.is_some() && views.is_empty() {
        return Err(AdminError::not_found(NO_SERVER));
    }
    let _permit = admin.queries.begin()?;
    let query = EdgeQuery::Mcp(McpStatusQuery { server, epoch: catalog.epoch, refresh });
    let querying = admin.queries.query_edges(&query, |node, status: McpStatus| {
        for server in status.servers {
            if let Some(view) = views.get_mut(&server.name) {
                view.add(&node, server);
            }
        }
    });
    let unresponsive = querying.await;
    let servers = views.into_iter().map(|(name, view)| view.into_row(name)).collect();
    Ok(Json(api::McpServersResponse { servers, unresponsive }))
}

/// The edges' reports about one server.
#[derive(Default)]
struct ServerView {
    settings: Arc<McpServer>,
    edges: Vec<api::McpEdgeRow>,
    /// Definitions by name and digest.
    tools: BTreeMap<(String, [u8; 32]), String>,
}

impl ServerView {
    fn configured(catalog: &Catalog, only: Option<&ModelName>) -> BTreeMap<ModelName, Self> {
        let models = catalog.models.iter().filter(|(name, _model)| only.is_none_or(|only| only == *name));
        models
            .filter_map(|(name, model)| {
                Some((name.clone(), Self { settings: model.policy.mcp.clone()?, ..Self::default() }))
            })
            .collect()
    }

    fn add(&mut self, node: &NodeAddr, status: McpServerStatus) {
        let McpServerStatus { protocol, error, fetched_at, tools, prompts, resources, skipped, .. } = status;
        let edge = node.name.clone();
        let region = node.region.clone();
        self.edges.push(api::McpEdgeRow {
            edge,
            region,
            protocol,
            error,
            fetched_at,
            prompts,
            resources,
            skipped,
        });
        self.tools.extend(tools.into_iter().map(|tool| ((tool.name, tool.digest), tool.definition)));
    }

    fn into_row(mut self, name: ModelName) -> api::McpServerRow {
        let settings = &self.settings;
        let approval = self.settings.approval;
        let approved: BTreeMap<_, _> = settings.approved_digests().collect();
        let row = |name: &String, digest: &[u8; 32], state, definition: &str| api::McpToolRow {
            name: name.clone(),
            state,
            digest: HEXLOWER_PERMISSIVE.encode(digest),
            price: settings.price_of(name),
            definition: (!definition.is_empty()).then(|| definition.to_owned()),
        };
        let mut tools = Vec::new();
        let mut listed = BTreeSet::new();
        for ((name, digest), definition) in &self.tools {
            let state = match (approval, approved.get(name).map(|known| *known == digest)) {
                (McpApproval::Any, _) | (McpApproval::Pinned, Some(true)) => McpToolState::Approved,
                (McpApproval::Pinned, Some(false)) => McpToolState::Changed,
                (McpApproval::Pinned, None) => McpToolState::New,
            };
            tools.push(row(name, digest, state, definition));
            listed.insert(name);
        }
        let missing = approved.into_iter().filter(|(name, _digest)| !listed.contains(name));
        tools.extend(missing.map(|(name, digest)| row(name, digest, McpToolState::Missing, "")));
        tools.sort_by(|one, other| one.name.cmp(&other.name));
        self.edges.sort_by(|one, other| one.edge.cmp(&other.edge));
        api::McpServerRow { name, approval, edges: self.edges, tools }
    }
}

async fn change_approvals(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(server): PathParams<ModelName>,
    JsonBody(request): JsonBody<api::ToolApprovalsRequest>,
) -> ApiResult<api::ChangeResponse> {
    let mut tools: BTreeMap<_, _> = request.revoke.into_iter().map(|tool| (tool, None)).collect();
    for (tool, digits) in request.approve {
        let digest =
            HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
        let digest =
            digest.ok_or_else(|| AdminError::unprocessable("approve: a digest is 64 hexadecimal digits"))?;
        if tools.insert(tool, Some(digest)).is_some() {
            return Err(AdminError::unprocessable("a tool is in both `approve` and `revoke`; keep one"));
        }
    }
    let change = ApprovalChange { server, tools, by: by.name.clone() };
    let step = |current: Arc<Catalog>| std::future::ready(plan_approvals(&current, &change));
    let done = admin.changes.commit(&by, step).await;
    audit(&by, "change tool approvals", &redact(change.server.as_str()), &done);
    done.map(Json)
}

fn plan_approvals(current: &Catalog, change: &ApprovalChange) -> Result<ChangeStep, AdminError> {
    if current.models.get(&change.server).is_none_or(|model| model.policy.mcp.is_none()) {
        return Err(AdminError::not_found(NO_SERVER));
    }
    let mut next = current.clone();
    change.apply(&mut next).map_err(|why| AdminError::unprocessable(redact(&why)))?;
    Ok(match next.models == current.models {
        true => ChangeStep::Unchanged("no approval changes".to_owned()),
        false => ChangeStep::Propose(Command::ApproveTools(Box::new(change.clone())), change.note()),
    })
}
