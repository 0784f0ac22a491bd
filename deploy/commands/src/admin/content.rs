//! `portolan requests content`: reads and deletes a tenant's content log. `portolan tenants erase`.

use central_api::routes;
use settings::escape_controls;
use wire::edge_query::ContentEntry;

use super::requests::warn_of_gaps;
use super::usage::QueryString;
use crate::args::content::{ContentCommand, EraseArgs, ShowContentArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, utc};

pub fn run(command: &ContentCommand) -> CliResult {
    match command {
        ContentCommand::Show(options) => options.report.run(async |admin| show(admin, options).await),
        ContentCommand::Delete { tenant, confirm: ask, report } => report.run(async |admin| {
            confirm(
                &format!("Delete the content log of {tenant} in the mesh at {}?", admin.address()),
                ask.yes,
            )?;
            let deleted = admin.call(routes::DELETE_CONTENT_LOG.at(tenant)).await?;
            out::report(report.json, &deleted, || {
                out::line(format_args!("deleted the content log of {tenant} at every running edge"));
            })
        }),
    }
}

pub fn erase(EraseArgs { tenant, confirm: ask, report }: &EraseArgs) -> CliResult {
    report.run(async |admin| {
        confirm(&format!("Permanently erase what edges keep of {tenant} at {}?", admin.address()), ask.yes)?;
        let done = admin.call(routes::ERASE_RETAINED_CONTENT.at(tenant)).await?;
        out::report(report.json, &done, || out::line(&done.text))
    })
}

async fn show(admin: &AdminClient, options: &ShowContentArgs) -> CliResult {
    let mut query = QueryString::default();
    for (name, value) in [
        ("request", options.request.map(|request| request.to_string())),
        ("key", options.key.as_ref().map(ToString::to_string)),
        ("since", options.since.clone()),
        ("until", options.until.clone()),
        ("limit", Some(options.limit.to_string())),
    ] {
        value.iter().for_each(|value| query.put(name, value));
    }
    let page = admin.call(routes::READ_CONTENT_LOG.at(&options.tenant).query(&query)).await?;
    warn_of_gaps(&page.unresponsive, &page.withheld);
    out::report(options.report.json, &page, || {
        if page.entries.is_empty() {
            out::line("no matching entries");
        }
        page.entries.iter().for_each(print_entry);
        if let Some(next) = page.next {
            out::stderr_line(format_args!(
                "older entries follow; continue with --until {}",
                next.as_millis()
            ));
        }
    })
}

/// Each line of a text has a prefix, so that no text can imitate another entry.
pub(crate) fn print_entry(entry: &ContentEntry) {
    let ContentEntry { request, at, node, key, model, .. } = entry;
    out::line(format_args!(
        "* {} {request}: key {key}, model {}, at {node}",
        utc(*at),
        escape_controls(model)
    ));
    for (direction, texts) in [('>', &entry.input), ('<', &entry.output)] {
        for logged in texts {
            logged
                .text
                .lines()
                .for_each(|line| out::line(format_args!("{direction} {}: {line}", logged.kind)));
        }
    }
    entry.blocked_by.iter().for_each(|guardrail| out::line(format_args!("* blocked by {guardrail}")));
    if entry.truncated {
        out::line("* the texts are truncated");
    }
    out::line("");
}
