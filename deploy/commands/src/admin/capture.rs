//! `portolan requests capture`: starts, stops and reads captures of a tenant's raw upstream exchanges.

use central_api::{CaptureResponse, CaptureRow, StartCaptureRequest, routes};
use wire::capture::{CapturedExchange, CapturedMessage, ExchangeSummary};

use super::requests::{text, warn_of_gaps};
use crate::args::ReportArgs;
use crate::args::requests::{CaptureCommand, StartCaptureArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table, utc};

pub fn run(command: &CaptureCommand) -> CliResult {
    match command {
        CaptureCommand::Start(options) => options.report.run(async |admin| start(admin, options).await),
        CaptureCommand::Stop { id, delete, report } => report.run(async |admin| {
            let response: CaptureResponse = match *delete {
                true => admin.call(routes::DELETE_CAPTURE.at(id)).await?,
                false => admin.call(routes::STOP_CAPTURE.at(id)).await?,
            };
            let done = if *delete { "deleted" } else { "stopped" };
            if response.unresponsive.is_empty() {
                return print(&response, report, || out::line(format_args!("{done} capture {id}")));
            }
            print(&response, report, || {})?;
            let why = format!("capture {id} is {done} only at the nodes that responded");
            Err(CliError::new(ExitReason::Unreachable, why).hint("try again; it also ends by its time limit"))
        }),
        CaptureCommand::List(report) => report.run(async |admin| {
            let found = admin.call(routes::LIST_CAPTURES).await?;
            warn_of_gaps(&found.unresponsive, &[]);
            out::report(report.json, &found, || print_captures(&found.captures))
        }),
        CaptureCommand::Show { id, request: None, report } => report.run(async |admin| {
            let response = admin.call(routes::GET_CAPTURE.at(id)).await?;
            print(&response, report, || print_summaries(&response.summaries))
        }),
        CaptureCommand::Show { id, request: Some(request), report } => report.run(async |admin| {
            let response = admin.call(routes::GET_CAPTURED_REQUEST.at(id).at(request)).await?;
            print(&response, report, || response.exchanges.iter().for_each(print_exchange))?;
            if response.exchanges.is_empty() {
                let why = format!("no exchange of {request} can be read from capture {id}");
                return Err(
                    CliError::new(ExitReason::Refused, why).hint("an exchange appears once it has ended")
                );
            }
            Ok(())
        }),
    }
}

async fn start(admin: &AdminClient, options: &StartCaptureArgs) -> CliResult {
    let request = StartCaptureRequest {
        tenant: options.tenant.clone(),
        reason: options.reason.clone(),
        key: options.key.clone(),
        model: options.model.clone(),
        duration_s: options.duration_s.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
        max_exchanges: options.max_exchanges,
    };
    let response = admin.send(routes::START_CAPTURE, &request).await?;
    for node in &response.absent {
        out::stderr_line(format_args!("warning: {node} does not record, because it keeps too many captures"));
    }
    let CaptureRow { spec, nodes } = &response.capture;
    print(&response, &options.report, || {
        out::line(&spec.id);
        out::stderr_line(format_args!(
            "Recording {} for {} s at {} nodes.",
            spec.tenant,
            spec.duration_s,
            nodes.len()
        ));
    })
}

/// Prints the response's warnings, and then the response as JSON or by `as_text`.
fn print(response: &CaptureResponse, report: &ReportArgs, as_text: impl FnOnce()) -> CliResult {
    warn_of_gaps(&response.unresponsive, &response.withheld);
    out::report(report.json, response, as_text)
}

fn print_captures(captures: &[CaptureRow]) {
    Table::of(captures)
        .column("id", |row| &row.spec.id)
        .column("tenant", |row| &row.spec.tenant)
        .column("state", |CaptureRow { nodes, .. }| {
            let progress = || nodes.iter().map(|node| node.progress);
            if progress().any(|one| one.recording) { "recording" } else { "ended" }
        })
        .column("started", |row| utc(row.spec.started))
        .column("by", |row| &row.spec.by)
        .column("reason", |row| &row.spec.reason)
        .column("exchanges", |CaptureRow { nodes, .. }| {
            let progress = || nodes.iter().map(|node| node.progress);
            progress().map(|one| u64::from(one.exchanges)).sum::<u64>()
        })
        .column("skipped", |CaptureRow { nodes, .. }| {
            let progress = || nodes.iter().map(|node| node.progress);
            progress().map(|one| one.skipped).sum::<u64>()
        })
        .column("deleted in", |CaptureRow { nodes, .. }| {
            let progress = || nodes.iter().map(|node| node.progress);
            text(
                progress()
                    .map(|one| one.expires_in_s.div_ceil(60))
                    .max()
                    .map(|minutes| format!("{minutes} min")),
            )
        })
        .build()
        .print_or("no captures; start one with `portolan requests capture start TENANT --reason TEXT`");
}

fn print_summaries(summaries: &[ExchangeSummary]) {
    Table::of(summaries)
        .column("started", |summary| utc(summary.at))
        .column("request", |summary| &summary.request)
        .column("node", |summary| &summary.node)
        .column("key", |summary| &summary.key)
        .column("model", |summary| &summary.model)
        .column("upstream", |summary| &summary.upstream)
        .column("status", |summary| text(summary.status))
        .column("code", |summary| text(summary.code.as_ref()))
        .column("duration", |summary| format!("{} ms", summary.duration_ms))
        .build()
        .print_or("no exchanges");
}

fn print_exchange(exchange: &CapturedExchange) {
    let CapturedExchange { summary, target, request, response } = exchange;
    let ExchangeSummary { at, node, upstream, duration_ms, .. } = summary;
    out::line(format_args!("* {}: {node} to {upstream}, {duration_ms} ms", utc(*at)));
    summary.code.iter().for_each(|code| out::line(format_args!("* failed with {code}")));
    print_message('>', target.clone(), request);
    print_message('<', summary.status.map(|status| status.to_string()), response);
}

/// Prints the head with `direction` before each line, as curl does, and then the body.
fn print_message(direction: char, first_line: Option<String>, message: &CapturedMessage) {
    let headers = message.headers.iter().map(|(name, value)| format!("{name}: {value}"));
    first_line.into_iter().chain(headers).for_each(|line| out::line(format_args!("{direction} {line}")));
    if message.base64 {
        out::line("* the body is shown in base64");
    }
    if message.truncated {
        out::line(format_args!("* the body of {} bytes is not shown whole", message.bytes));
    }
    out::line(format_args!("\n{}\n", message.body.trim_end()));
}
