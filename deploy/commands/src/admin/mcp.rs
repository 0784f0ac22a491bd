//! `portolan mcp`: lists the tools of MCP servers, and approves or revokes them.

use std::collections::{BTreeMap, BTreeSet};

use central_api::{
    ChangeResponse, McpServerRow, McpServersResponse, McpToolRow, McpToolState, ToolApprovalsRequest, routes,
};
use mcp::{ServerName, ToolDigest};
use serde_json::Value;
use settings::escape_controls;

use super::edit::print_change;
use super::print_json;
use super::requests::warn_of_gaps;
use super::status::dollars;
use crate::args::mcp::{ApproveArgs, McpCommand};
use crate::client::AdminClient;
use crate::confirm::{confirm, will_ask};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table};

pub fn run(command: &McpCommand) -> CliResult {
    match command {
        McpCommand::Tools { server, refresh, report } => report.run(async |admin| {
            let found = fetch(admin, server.as_ref(), *refresh).await?;
            match (report.json, server) {
                (true, _) => return print_json(&found),
                (false, Some(_)) => found.servers.iter().for_each(print_tools),
                (false, None) => print_servers(&found.servers),
            }
            Ok(())
        }),
        McpCommand::Approve(options) => options.report.run(async |admin| {
            let ApproveArgs { server, digests, confirm: ask, report, .. } = options;
            print_change(&approve(admin, server, digests, ask.yes).await?, report.json)
        }),
        McpCommand::Revoke { server, tools, report } => report.run(async |admin| {
            check_known(&fetch(admin, Some(server), false).await?, tools)?;
            let request = ToolApprovalsRequest { approve: BTreeMap::new(), revoke: tools.clone() };
            print_change(&admin.send(routes::CHANGE_TOOL_APPROVALS.at(server), &request).await?, report.json)
        }),
    }
}

async fn fetch(
    admin: &AdminClient,
    server: Option<&ServerName>,
    refresh: bool,
) -> Result<McpServersResponse, CliError> {
    let only = server.map(|name| format!("&server={name}")).unwrap_or_default();
    let found = admin.call(routes::LIST_MCP_SERVERS.query(format!("refresh={refresh}{only}"))).await?;
    warn_of_gaps(&found.unresponsive, &[]);
    for server in &found.servers {
        if let Some(skipped) = server.edges.iter().map(|row| row.skipped).find(|count| *count > 0) {
            out::stderr_line(format_args!(
                "warning: invalid items of {} are left out: {skipped}",
                server.name
            ));
        }
        if let Some((edge, error)) =
            server.edges.iter().find_map(|row| Some((&row.edge, row.error.as_ref()?)))
        {
            out::stderr_line(format_args!(
                "warning: {edge} cannot list {}: {}",
                server.name,
                escape_controls(error)
            ));
        }
    }
    Ok(found)
}

/// Refuses a mistyped name, which would leave the intended tool approved.
fn check_known(found: &McpServersResponse, names: &[String]) -> CliResult {
    let known: BTreeSet<_> =
        found.servers.iter().flat_map(|server| &server.tools).map(|tool| &tool.name).collect();
    names.iter().find(|name| !known.contains(name)).map_or(Ok(()), |name| {
        Err(CliError::new(ExitReason::Refused, format!("the server has no tool {name:?}"))
            .hint("`portolan mcp tools SERVER` lists the names, which have no prefix"))
    })
}

/// Approves the tools of a new server, or tells how to.
pub(crate) async fn offer_tools(admin: &AdminClient, server: &str, approves: bool) -> CliResult {
    let command = format!("`portolan mcp approve {server} --all`");
    if !approves {
        out::stderr_line(format_args!("hint: review and approve its tools with {command}"));
        return Ok(());
    }
    let approved = approve(admin, &server.parse().map_err(CliError::local)?, &[], true).await;
    approved.map_err(|failure| {
        failure.hint(format!("the server is saved; check its URL and key, then run {command}"))
    })?;
    super::objects::await_edges(admin).await;
    Ok(())
}

/// Approves the tools with these digests; without any, all that wait.
async fn approve(
    admin: &AdminClient,
    server: &ServerName,
    digests: &[ToolDigest],
    yes: bool,
) -> Result<ChangeResponse, CliError> {
    let found = fetch(admin, Some(server), digests.is_empty()).await?;
    let is_reached = |row: &&McpServerRow| row.edges.iter().any(|edge| edge.protocol.is_some());
    let Some(row) = found.servers.iter().find(is_reached) else {
        return Err(CliError::new(ExitReason::Refused, format!("no edge has reached {server}"))
            .hint("check the server's URL and credential, then try again"));
    };
    let chosen = choose(&row.tools, digests).map_err(|why| {
        CliError::new(ExitReason::Refused, why)
            .hint(format!("review the tools with `portolan mcp tools {server}`"))
    })?;
    if digests.is_empty() && !chosen.is_empty() && will_ask(yes) {
        chosen.iter().for_each(|tool| out::stderr_line(describe(tool)));
        confirm(&format!("Approve these tools of {server}?"), yes)?;
    } else {
        chosen
            .iter()
            .for_each(|tool| out::stderr_line(format_args!("approving {}", escape_controls(&tool.name))));
    }
    let approve = chosen.into_iter().map(|tool| (tool.name.clone(), tool.digest.clone())).collect();
    let request = ToolApprovalsRequest { approve, revoke: Vec::new() };
    admin.send(routes::CHANGE_TOOL_APPROVALS.at(server), &request).await
}

/// The tools that have these digests; without any, all that wait for approval.
fn choose<'a>(tools: &'a [McpToolRow], digests: &[ToolDigest]) -> Result<Vec<&'a McpToolRow>, String> {
    let wanted: BTreeSet<String> = digests.iter().map(ToString::to_string).collect();
    if let Some(unknown) = wanted.iter().find(|digest| tools.iter().all(|tool| tool.digest != **digest)) {
        return Err(format!("no tool has the digest {unknown}; its definition may have changed again"));
    }
    let candidates = tools.iter().filter(|tool| wanted.is_empty() || wanted.contains(&tool.digest));
    let mut names = BTreeSet::new();
    match candidates.clone().find(|tool| !names.insert(&tool.name)) {
        Some(tool) => {
            Err(format!("edges see several definitions of {:?}; approve one by its digest", tool.name))
        }
        None => Ok(candidates.filter(|tool| !wanted.is_empty() || is_pending(tool)).collect()),
    }
}

const fn is_pending(tool: &McpToolRow) -> bool {
    matches!(tool.state, McpToolState::New | McpToolState::Changed)
}

fn print_servers(servers: &[McpServerRow]) {
    Table::of(servers)
        .column("server", |server| &server.name)
        .column("protocol", |server| {
            let protocols = server.edges.iter().filter_map(|edge| edge.protocol.as_deref());
            Vec::from_iter(protocols.collect::<BTreeSet<_>>()).join(", ")
        })
        .column("reached by", |server| {
            let reached = server.edges.iter().filter(|edge| edge.protocol.is_some() && edge.error.is_none());
            format!("{} of {} edges", reached.count(), server.edges.len())
        })
        .column("approved", |server| {
            server.tools.iter().filter(|tool| tool.state == McpToolState::Approved).count()
        })
        .column("pending", |server| server.tools.iter().filter(|tool| is_pending(tool)).count())
        .build()
        .print_or("no MCP servers; add one with `portolan mcp create NAME --url URL`");
}

fn print_tools(server: &McpServerRow) {
    if server.tools.is_empty() {
        out::line(format_args!("no edge lists a tool of {}", server.name));
        return;
    }
    Table::of(&server.tools)
        .column("tool", |tool| &tool.name)
        .column("state", |tool| tool.state.as_str())
        .column("digest", |tool| &tool.digest)
        .column("price", |tool| dollars(tool.price))
        .build()
        .print(0);
    server.tools.iter().filter(|tool| is_pending(tool)).for_each(|tool| out::line(describe(tool)));
}

/// A tool's definition for review. Invisible characters are escaped, because a model would still read them.
fn describe(tool: &McpToolRow) -> String {
    let raw = tool.definition.as_deref().unwrap_or_default();
    let json = raw.parse::<Value>().map_or_else(|_invalid| raw.to_owned(), |value| format!("{value:#}"));
    let mut text = format!("\n{} ({}):\n", escape_controls(&tool.name), tool.state.as_str());
    for character in json.chars() {
        if character.is_ascii() {
            text.push(character);
        } else {
            text.extend(character.escape_debug());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tool(name: &str, byte: u8, state: McpToolState) -> McpToolRow {
        let definition = Some("{\"description\":\"Zürich\u{200b}\u{e0041}\"}".to_owned());
        McpToolRow {
            name: name.to_owned(),
            state,
            digest: ToolDigest([byte; 32]).to_string(),
            price: base::NanoUsd(0),
            definition,
        }
    }

    #[test]
    fn only_a_listed_and_unambiguous_definition_is_approved() {
        let tools = [
            tool("a", 1, McpToolState::New),
            tool("b", 2, McpToolState::Approved),
            tool("b", 3, McpToolState::Changed),
        ];
        assert_eq!(choose(&tools[..2], &[]).unwrap(), [&tools[0]]);
        assert_eq!(choose(&tools, &[ToolDigest([3; 32])]).unwrap(), [&tools[2]]);
        assert!(choose(&tools, &[]).unwrap_err().contains("several definitions of \"b\""));
        assert!(choose(&tools, &[ToolDigest([4; 32])]).unwrap_err().contains("may have changed again"));
    }

    #[test]
    fn a_definition_shows_its_invisible_characters() {
        assert!(describe(&tool("a", 1, McpToolState::New)).contains(r"Zürich\u{200b}\u{e0041}"));
    }
}
