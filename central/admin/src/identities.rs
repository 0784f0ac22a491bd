//! Admin handlers for the CA that central signs with, join tokens, and the revocation and removal of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::IntoResponse as _;
use axum::{Extension, Router};
use base::{KeyHash, Name, RegionName, Role, WallMs};
use central_api::{self as api, routes};
use central_consensus::Consensus;
use central_core::access::Permission;
use central_core::audit::{AuditActor, AuditEvent};
use central_core::identities::{IdentityCommand, IdentityRejection, TokenRecord, TokenTerms};
use central_core::{Command, CommandReply, ReplicatedState};
use central_services::identities::{issuer_key_id, member_hosts};
use mesh::join::{JoinToken, MachineInvitation, hash, token_id};
use mesh::pki::{self, IssuedCertificate};
use wire::identity::IssuerTerms;

use super::http::error::AdminError;
use super::http::extract::{JsonBody, OptionalJsonBody, PathParams};
use super::http::routes::RouteTable;
use super::members::audit;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::evacuation::require_stopped;

const DAY_S: u32 = 86_400;
const DEFAULT_VALIDITY_S: u32 = 90 * DAY_S;
/// Validity of node certificates, in seconds. The minimum leaves time for several attempts to renew.
const VALIDITY_S: RangeInclusive<u32> = 20..=3_650 * DAY_S;
/// Lifetime of a token, in seconds.
const TTL_S: RangeInclusive<u32> = 1..=3_650 * DAY_S;
/// Lifetime of a token that obtains the sealing keys, in seconds.
const MEMBER_TTL_S: RangeInclusive<u32> = 1..=DAY_S;
/// Maximum number of members' addresses in a token.
const MAX_TOKEN_HOSTS: usize = 7;
/// Maximum size of the CA certificates and of the CA key, each, in bytes.
const MAX_PEM_BYTES: usize = 16 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::DELEGATE_CA, set_issuer, Permission::Administer);
    table.add(routes::WITHDRAW_CA, withdraw_issuer, Permission::Administer);
    table.add(routes::LIST_JOIN_TOKENS, list_tokens, Permission::Administer);
    table.add(routes::CREATE_JOIN_TOKEN, create_token, Permission::Administer);
    table.add(routes::REVOKE_JOIN_TOKEN, revoke_token, Permission::Administer);
    table.add(routes::LIST_NODES, list_nodes, Permission::ReadMesh);
    table.add(routes::REMOVE_NODE, remove_node, Permission::Administer);
    table.add(routes::REVOKE_NODE, revoke_node, Permission::Administer);
}

/// Checks the operator's certificate at each request, because a connection may outlast its revocation.
pub(super) fn refuse_revoked(
    router: Router,
    admin: Arc<AdminState>,
    certificate: Vec<u8>,
    (name, peer): (Name, SocketAddr),
) -> Router {
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let checked = admin.overview.links.endpoint().directory().check_certificate(&certificate);
        if checked.is_err() {
            let why = format!("certificate {name} is revoked");
            admin.audit.record(AuditEvent::sign_in(AuditActor::anonymous(Some(peer)), Err(&why)));
        }
        async move {
            let Err(why) = checked else { return next.run(request).await };
            tracing::warn!(target: "audit", %why, "refused");
            AdminError::revoked(&why.to_string()).into_response()
        }
    }))
}

async fn set_issuer(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::IssuerRequest>,
) -> ApiResult<api::IssuerResponse> {
    audited(&by, "delegate the CA", "", store_issuer(&admin, request).await)
}

async fn withdraw_issuer(
    State(admin): SharedState,
    Extension(by): ActorExtension,
) -> ApiResult<api::IssuerResponse> {
    let done = async {
        let changed = read_current(&admin.consensus, |state| state.identities().issuer.is_some()).await?;
        if changed {
            change_identities(&admin.consensus, IdentityCommand::SetIssuer(None)).await?;
        }
        Ok(api::IssuerResponse { changed, validity_s: None })
    };
    audited(&by, "withdraw the CA", "", done.await)
}

async fn create_token(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::TokenRequest>,
) -> ApiResult<api::CreatedToken> {
    let what = format!("{} in {}", request.role, request.region);
    let done = issue_token(&admin, request, &by).await;
    let id = done.as_ref().map(|created| format!("{} for ", created.id)).unwrap_or_default();
    audited(&by, "create token", &format!("{id}{what}"), done)
}

async fn list_tokens(State(admin): SharedState) -> ApiResult<Vec<api::TokenRow>> {
    let tokens = read_current(&admin.consensus, |state| state.identities().tokens.clone()).await?;
    let mut tokens: Vec<_> = tokens.into_iter().collect();
    tokens.sort_by_key(|(_hash, token)| token.created);
    let now = admin.consensus.wall();
    Ok(Json(tokens.into_iter().map(|(hash, token)| token_row(&hash, token, now)).collect()))
}

async fn revoke_token(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(id): PathParams<String>,
) -> ApiResult<api::TokenRow> {
    let find = |state: &ReplicatedState| {
        let found = state.identities().tokens.iter().find(|(hash, _token)| token_id(hash) == id);
        found.map(|(hash, token)| (*hash, token.clone()))
    };
    // The id is not quoted, because it may be a whole token.
    let missing =
        || AdminError::not_found("no token has this id; `portolan nodes join-tokens list` shows the ids");
    let (hash, token) = read_current(&admin.consensus, find).await?.ok_or_else(missing)?;
    let row = api::TokenRow { state: "revoked".to_owned(), ..token_row(&hash, token, WallMs::default()) };
    audited(
        &by,
        "revoke token",
        &id,
        change_identities(&admin.consensus, IdentityCommand::RevokeToken(hash)).await.map(|()| row),
    )
}

async fn list_nodes(State(admin): SharedState) -> ApiResult<Vec<api::NodeRow>> {
    node_rows(&admin.consensus).await.map(Json)
}

async fn revoke_node(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
    OptionalJsonBody(request): OptionalJsonBody<api::RevokeNodeRequest>,
) -> ApiResult<api::NodeRow> {
    audited(
        &by,
        "revoke node",
        name.as_str(),
        commit_revocation(&admin.consensus, &name, request.role, &by).await,
    )
}

async fn remove_node(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
) -> ApiResult<api::NodeRow> {
    audited(&by, "remove node", name.as_str(), commit_removal(&admin, &name).await)
}

fn audited<T>(by: &Actor, action: &str, what: &str, done: Result<T, AdminError>) -> ApiResult<T> {
    audit(by, action, what, &done);
    done.map(Json)
}

async fn read_current<T>(
    consensus: &Consensus,
    read: impl FnOnce(&ReplicatedState) -> T,
) -> Result<T, AdminError> {
    consensus.read_index_for_change().await?;
    Ok(consensus.read(read))
}

pub(super) async fn change_identities(
    consensus: &Consensus,
    command: IdentityCommand,
) -> Result<(), AdminError> {
    match consensus.propose(Command::Identity(command)).await? {
        CommandReply::Refused(why) => Err(why.into()),
        _done => Ok(()),
    }
}

async fn store_issuer(
    admin: &AdminState,
    request: api::IssuerRequest,
) -> Result<api::IssuerResponse, AdminError> {
    let keys = admin.keys.as_ref().ok_or_else(|| {
        AdminError::conflict(
            "this central node cannot encrypt the CA key; create a key with `portolan nodes pki seal-key`, and set `seal_keys` on every central node",
        )
    })?;
    let authority = IssuedCertificate { certificate: request.authorities, key: request.key };
    check_authority(admin, &authority)
        .map_err(|why| AdminError::invalid(format!("nothing was changed: {why}"), Vec::new()))?;
    let before = read_current(&admin.consensus, |state| state.identities().issuer.clone()).await?;
    let validity_s = match request.validity_s {
        Some(seconds) => seconds_within("the validity", seconds, &VALIDITY_S)?,
        None => before.as_ref().map_or(DEFAULT_VALIDITY_S, |(terms, _key)| terms.validity_s),
    };
    let signing = |pem: &str| pki::first_certificate(pem).ok();
    let same = before.filter(|(terms, _key)| signing(&terms.authorities) == signing(&authority.certificate));
    let since = same.as_ref().map_or_else(|| admin.consensus.wall(), |(terms, _key)| terms.since);
    let terms = IssuerTerms { authorities: authority.certificate, since, validity_s };
    let is_current = |key| keys.is_newest(key) && keys.open(&issuer_key_id(), key).is_ok();
    let changed = !same.as_ref().is_some_and(|(known, key)| *known == terms && is_current(key));
    if changed {
        let sealed = keys.seal(&admin.host, &issuer_key_id(), &authority.key)?;
        change_identities(&admin.consensus, IdentityCommand::SetIssuer(Some((terms, sealed)))).await?;
    }
    Ok(api::IssuerResponse { changed, validity_s: Some(validity_s) })
}

/// Checks that this node would accept a certificate that `authority` signs.
fn check_authority(admin: &AdminState, authority: &IssuedCertificate) -> Result<(), String> {
    if authority.certificate.len().max(authority.key.len()) > MAX_PEM_BYTES {
        return Err(format!(
            "the CA certificates and the CA key may have at most {MAX_PEM_BYTES} bytes each"
        ));
    }
    // The certificates are sent to every node.
    if authority.certificate.contains("PRIVATE KEY") {
        return Err("ca.pem contains a private key; keep the key in ca.key only".to_owned());
    }
    let signing = pki::first_certificate(&authority.certificate).map_err(|error| error.to_string())?;
    if !admin.overview.links.endpoint().credentials().trusts(&signing) {
        return Err("this central node does not trust the CA; pass the mesh's own CA directory, and after a CA rotation run \
                    `portolan nodes pki rotate --trust-only` first"
            .to_owned());
    }
    let info = pki::describe(&signing).map_err(|error| error.to_string())?;
    match pki::public_key(&authority.key).is_ok_and(|key| key == info.public_key) {
        true => Ok(()),
        false => Err("ca.key is not the key of the first certificate in ca.pem".to_owned()),
    }
}

async fn issue_token(
    admin: &AdminState,
    request: api::TokenRequest,
    by: &Actor,
) -> Result<api::CreatedToken, AdminError> {
    let invitation = if request.machine { Some(invite_machine(&admin.consensus, &request)?) } else { None };
    let api::TokenRequest { role, region, name, ttl_s, uses, machine } = request;
    let uses = if machine && role == Role::Central { Some(1) } else { uses };
    let ttl_s = seconds_within("a token's lifetime", ttl_s, &TTL_S)?;
    if role == Role::Operator {
        return Err(AdminError::unprocessable(IdentityRejection::OperatorToken.to_string()));
    }
    if uses == Some(0) {
        return Err(AdminError::unprocessable("`uses` must be at least 1; leave it out for unlimited uses"));
    }
    let issuer = read_current(&admin.consensus, |state| state.identities().issuer.clone()).await?;
    let (issuer, _key) =
        issuer.ok_or_else(|| AdminError::conflict(IdentityRejection::NoIssuer.to_string()))?;
    let authority = pki::first_certificate(&issuer.authorities)
        .map_err(|error| AdminError::internal(error.to_string()))?;
    let mut token = JoinToken::generate(&admin.host, &authority);
    if let Some(invitation) = invitation {
        token = token.for_machine(invitation);
    }
    let hash = hash(token.secret());
    let terms = TokenTerms { role, region, name, ttl_s, uses, by: by.name.clone(), is_for_machines: machine };
    change_identities(&admin.consensus, IdentityCommand::CreateToken(hash, terms)).await?;
    let stored = read_current(&admin.consensus, |state| {
        state.identities().tokens.get(&hash).map(TokenRecord::expires)
    })
    .await?;
    let expires = stored.ok_or_else(|| AdminError::conflict("the token was revoked at once"))?;
    Ok(api::CreatedToken { id: token_id(&hash), token: token.to_string(), expires })
}

/// Checks a request for a machine's token, and returns what the token tells the machine.
fn invite_machine(
    consensus: &Consensus,
    request: &api::TokenRequest,
) -> Result<MachineInvitation, AdminError> {
    if request.name.is_some() {
        return Err(AdminError::unprocessable("central names the machines that join; leave out `name`"));
    }
    let is_member = request.role == Role::Central;
    if is_member {
        seconds_within("the lifetime of a member's token", request.ttl_s, &MEMBER_TTL_S)?;
    }
    if is_member && request.uses.is_some_and(|uses| uses != 1) {
        return Err(AdminError::unprocessable("a member's token has one use; create one for each machine"));
    }
    let mut members = consensus.read(member_hosts);
    members.truncate(MAX_TOKEN_HOSTS);
    Ok(MachineInvitation { region: request.region.clone(), is_member, members })
}

/// Every identity that central knows, by role and name.
async fn node_rows(consensus: &Consensus) -> Result<Vec<api::NodeRow>, AdminError> {
    let (registry, identities) =
        read_current(consensus, |state| (state.registry().clone(), state.identities().clone())).await?;
    let mut known: BTreeMap<(Role, &Name), (Option<&RegionName>, &str)> = BTreeMap::new();
    for (name, edge) in &registry.edges {
        let unlisted = if edge.has_failed() { "expired" } else { "left" };
        known.insert(
            (Role::Edge, name),
            (Some(&edge.region), if edge.left { unlisted } else { "registered" }),
        );
    }
    known.extend(
        registry.members.values().map(|node| ((Role::Central, &node.name), (Some(&node.region), "member"))),
    );
    for (name, record) in identities.names.iter() {
        let state = if record.released.is_some() { "deregistered" } else { "joined" };
        known.entry((record.role, name)).or_insert((Some(&record.region), state));
    }
    for ((role, name), _revoked) in
        identities.revoked.iter().filter(|(_id, revoked)| revoked.readmitted.is_none())
    {
        known.entry((*role, name)).or_default().1 = "revoked";
    }
    let mut rows = Vec::new();
    for ((role, name), (region, state)) in known {
        let joined =
            identities.names.get(name).filter(|record| record.role == role).and_then(|record| record.joined);
        let token = joined.map(|joined| token_id(&joined.token));
        rows.push(api::NodeRow {
            name: name.clone(),
            role,
            region: region.cloned(),
            state: state.to_owned(),
            token,
            ended: Vec::new(),
        });
    }
    Ok(rows)
}

async fn commit_revocation(
    consensus: &Consensus,
    name: &Name,
    role: Option<Role>,
    by: &Actor,
) -> Result<api::NodeRow, AdminError> {
    let mut known = node_rows(consensus).await?;
    known.retain(|row| row.name == *name && role.is_none_or(|role| role == row.role));
    let row = match (known.as_slice(), role) {
        ([row], _) => row.clone(),
        (_, Some(role)) => api::NodeRow {
            name: name.clone(),
            role,
            region: None,
            state: String::new(),
            token: None,
            ended: Vec::new(),
        },
        ([], None) => {
            return Err(AdminError::not_found(format!(
                "`portolan nodes list` has no node {name}; to revoke an operator or a node that never connected, add --role"
            )));
        }
        (_, None) => {
            return Err(AdminError::conflict(format!("several identities are named {name}; add --role")));
        }
    };
    if row.role == Role::Operator && by.name == name.as_str() {
        return Err(AdminError::conflict(
            "you cannot revoke your own certificate; use another operator's credentials",
        ));
    }
    let now = consensus.wall();
    let credentials = |state: &ReplicatedState| -> BTreeSet<String> {
        state.credentials_by_source(now).values().flatten().map(ToString::to_string).collect()
    };
    let before = consensus.read(credentials);
    change_identities(consensus, IdentityCommand::Revoke { role: row.role, name: name.clone() }).await?;
    // The revocation is committed even if this read fails.
    drop(consensus.read_index().await);
    let node = (row.role, name.clone());
    let ended = consensus.read(|state| {
        let removals = state.registry().removals.values();
        let machine = removals.filter(|one| one.region.is_none() && one.nodes.contains(&node));
        let others = machine.flat_map(|one| &one.nodes).filter(|other| **other != node);
        let others = others.map(|(_role, name)| format!("node/{name}"));
        others.chain(before.difference(&credentials(state)).cloned()).collect()
    });
    Ok(api::NodeRow { state: "revoked".to_owned(), ended, ..row })
}

async fn commit_removal(admin: &AdminState, name: &Name) -> Result<api::NodeRow, AdminError> {
    let removal = |state: &ReplicatedState| match state.registry().edges.get(name) {
        Some(edge) => Some(IdentityCommand::Deregister { edge: name.clone(), boot: edge.boot }),
        None => {
            let joined = state.identities().names.get(name).filter(|record| record.role == Role::Edge);
            joined.map(|_record| IdentityCommand::Release(name.clone()))
        }
    };
    let command = read_current(&admin.consensus, removal).await?.ok_or_else(|| {
        AdminError::not_found(format!(
            "`portolan nodes list` has no edge {name}; a central node is removed with `portolan nodes members remove`"
        ))
    })?;
    require_stopped(admin, name).await?;
    change_identities(&admin.consensus, command).await?;
    let row = node_rows(&admin.consensus)
        .await?
        .into_iter()
        .find(|row| row.name == *name && row.role == Role::Edge);
    row.filter(|row| row.state != "registered")
        .ok_or_else(|| AdminError::conflict(format!("{name} has registered again; stop it first")))
}

fn seconds_within(what: &str, seconds: u64, range: &RangeInclusive<u32>) -> Result<u32, AdminError> {
    u32::try_from(seconds).ok().filter(|seconds| range.contains(seconds)).ok_or_else(|| {
        AdminError::unprocessable(format!(
            "{what} must be between {}s and {}d",
            range.start(),
            range.end() / DAY_S
        ))
    })
}

fn token_row(hash: &KeyHash, token: TokenRecord, now: WallMs) -> api::TokenRow {
    let state = match (token.is_used_up(), now >= token.expires()) {
        (true, _expired) => "used up",
        (false, true) => "expired",
        (false, false) => "valid",
    };
    let expires = token.expires();
    let used = token.used;
    let TokenTerms { role, region, name, uses, by, is_for_machines, .. } = token.terms;
    api::TokenRow {
        id: token_id(hash),
        state: state.to_owned(),
        role,
        region,
        name,
        used,
        uses,
        expires,
        by,
        machine: is_for_machines,
    }
}
