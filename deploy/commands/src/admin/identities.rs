//! `portolan nodes pki delegate`, `portolan nodes join-tokens` and `portolan nodes`: the identities that central issues and revokes.

use std::path::Path;

use base::{Name, RegionName, Role, WallMs};
use central_api::{CreatedToken, IssuerRequest, NodeRow, RevokeNodeRequest, TokenRequest, TokenRow, routes};
use mesh::join::JoinToken;

use super::print_json;
use crate::args::identities::{CreateTokenArgs, DelegateArgs, NodesCommand, TokensCommand};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table, utc};

/// Lifetime of a machine's token unless another is given, in seconds.
const MACHINE_TOKEN_TTL_S: u64 = 3_600;

/// The kind of a machine's token. The default admits one member within an hour.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct JoinTerms {
    pub(crate) edge_only: bool,
    /// Number of machines that may join; by default one.
    pub(crate) uses: Option<u32>,
    pub(crate) ttl_s: Option<u64>,
}

/// The command with which a machine joins a region.
#[derive(serde::Serialize)]
pub(crate) struct JoinLine {
    pub(crate) region: RegionName,
    pub(crate) token: String,
    pub(crate) command: String,
    pub(crate) expires: WallMs,
}

/// Creates a machine's token.
pub(crate) async fn join_line(
    admin: &AdminClient,
    region: &RegionName,
    terms: JoinTerms,
) -> Result<JoinLine, CliError> {
    let request = TokenRequest {
        role: if terms.edge_only { Role::Edge } else { Role::Central },
        region: region.clone(),
        name: None,
        ttl_s: terms.ttl_s.unwrap_or(MACHINE_TOKEN_TTL_S),
        uses: terms.uses.or(Some(1)),
        machine: true,
    };
    let CreatedToken { token, expires, .. } = admin.send(routes::CREATE_JOIN_TOKEN, &request).await?;
    Ok(JoinLine { region: request.region, command: format!("portolan serve --join {token}"), token, expires })
}

/// Hands central the CA in `dir`, with a validity for certificates in seconds. Returns false if central already had both.
pub async fn delegate(admin: &AdminClient, dir: &Path, validity_s: Option<u64>) -> Result<bool, CliError> {
    let authority = crate::pki::node_authority(dir)?;
    let request = IssuerRequest { authorities: authority.certificate, key: authority.key, validity_s };
    Ok(admin.send(routes::DELEGATE_CA, &request).await?.changed)
}

pub(crate) fn run_delegate(options: &DelegateArgs) -> CliResult {
    options.report.run(async |admin| {
        let changed = match options.withdraw {
            true => admin.call(routes::WITHDRAW_CA).await?.changed,
            false => delegate(admin, &options.dir, options.validity).await?,
        };
        if options.report.json {
            return print_json(&serde_json::json!({ "changed": changed, "signs": !options.withdraw }));
        }
        let state = match options.withdraw {
            true => "central signs no certificates",
            false => {
                "central signs node certificates: nodes renew theirs, and `portolan nodes join-tokens create` works"
            }
        };
        out::line(format_args!("{}{state}", if changed { "" } else { "no changes; " }));
        Ok(())
    })
}

pub fn tokens(command: &TokensCommand) -> CliResult {
    match command {
        TokensCommand::Create(options) => {
            options.report.run(async |admin| create_token(admin, options).await)
        }
        TokensCommand::List(report) => {
            report.run(async |admin| show_tokens(&admin.call(routes::LIST_JOIN_TOKENS).await?, report.json))
        }
        TokensCommand::Revoke { id, report } => report.run(async |admin| {
            let row = admin.call(routes::REVOKE_JOIN_TOKEN.at(&token_id(id)?)).await?;
            if report.json { print_json(&row) } else { show_tokens(&[row], false) }
        }),
    }
}

/// Accepts an id or a whole token, so that a leaked token can be revoked without a search.
fn token_id(text: &str) -> Result<String, CliError> {
    match text.parse::<JoinToken>() {
        Ok(token) => Ok(mesh::join::token_id(&mesh::join::hash(token.secret()))),
        Err(_) if text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            Ok(text.to_ascii_lowercase())
        }
        Err(_) => {
            Err(CliError::new(ExitReason::Usage, "the argument is neither a token ID nor a whole token")
                .hint("`portolan nodes join-tokens list` shows the IDs"))
        }
    }
}

async fn create_token(admin: &AdminClient, options: &CreateTokenArgs) -> CliResult {
    let region = options.region.clone();
    let name = options.name.clone();
    let request = TokenRequest {
        role: options.role,
        region,
        name,
        ttl_s: options.ttl,
        uses: options.uses,
        machine: false,
    };
    let created = admin.send(routes::CREATE_JOIN_TOKEN, &request).await?;
    out::report(options.report.json, &created, || {
        out::line(&created.token);
        out::stderr_line(format_args!(
            "Token {} expires at {}. It is not shown again.",
            created.id,
            utc(created.expires)
        ));
    })
}

fn show_tokens(tokens: &[TokenRow], as_json: bool) -> CliResult {
    out::report(as_json, &tokens, || {
        Table::of(tokens)
            .column("id", |token| &token.id)
            .column("state", |token| &token.state)
            .column("role", |token| format!("{}{}", token.role, if token.machine { " machine" } else { "" }))
            .column("region", |token| &token.region)
            .column("name", |token| token.name.as_ref().map_or_else(|| "any".to_owned(), Name::to_string))
            .column("used", |token| {
                token.uses.map_or_else(|| token.used.to_string(), |uses| format!("{} of {uses}", token.used))
            })
            .column("expires", |token| utc(token.expires))
            .column("by", |token| &token.by)
            .build()
            .print(0);
    })
}

pub fn nodes(command: &NodesCommand) -> CliResult {
    match command {
        NodesCommand::List(report) => {
            report.run(async |admin| show_nodes(&admin.call(routes::LIST_NODES).await?, report.json))
        }
        NodesCommand::Revoke { name, role, yes, report } => {
            confirm(
                &format!(
                    "Revoke all certificates of {name}, and the credentials that were created with them?"
                ),
                *yes,
            )?;
            report.run(async |admin| {
                let row =
                    admin.send(routes::REVOKE_NODE.at(name), &RevokeNodeRequest { role: *role }).await?;
                if !row.ended.is_empty() {
                    out::stderr_line(format_args!("These end with it: {}.", row.ended.join(", ")));
                }
                if row.role == Role::Edge {
                    out::stderr_line(format_args!(
                        "Credit that {name} holds stays leased until `portolan budgets leases lost {name}`. Replace the provider keys of its region, and revoke the token it joined with."
                    ));
                }
                if report.json { print_json(&row) } else { show_nodes(&[row], false) }
            })
        }
        NodesCommand::Replace(options) => super::removal::replace(options),
        NodesCommand::Delete { name, yes, report } => {
            confirm(
                &format!(
                    "Remove {name}, revoke its certificate and free its name? An edge of `serve` takes its whole machine with it."
                ),
                *yes,
            )?;
            report.run(async |admin| {
                let row = admin.call(routes::REMOVE_NODE.at(name)).await?;
                if report.json { print_json(&row) } else { show_nodes(&[row], false) }
            })
        }
    }
}

fn show_nodes(nodes: &[NodeRow], as_json: bool) -> CliResult {
    out::report(as_json, &nodes, || {
        Table::of(nodes)
            .column("node", |node| &node.name)
            .column("role", |node| &node.role)
            .column("region", |node| node.region.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string))
            .column("state", |node| &node.state)
            .column("token", |node| node.token.clone().unwrap_or_else(|| "-".to_owned()))
            .build()
            .print(0);
    })
}
