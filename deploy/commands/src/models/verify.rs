//! `portolan models verify`: has the mesh run a model's checklist, and prints it.

use std::time::Duration;

use central_api::{CheckRow, VerifyRequest, VerifyResponse, routes, status_name};
use settings::escape_controls;
use wire::verification::CheckStatus;

use crate::args::VerifyArgs;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, style};

/// Longer than central waits for an edge's report.
const TIMEOUT: Duration = Duration::from_secs(400);

pub(super) fn run(arguments: &VerifyArgs, as_json: bool) -> CliResult {
    let request = VerifyRequest {
        model: arguments.name.clone(),
        edge: arguments.edge.clone(),
        max_cost: arguments.max_cost,
    };
    arguments.reach.run(async |admin| {
        admin.set_timeout(TIMEOUT);
        let report: VerifyResponse = admin.send(routes::VERIFY_MODEL, &request).await?;
        if as_json {
            out::json(&serde_json::to_value(&report).map_err(CliError::local)?);
        } else {
            print(&report);
        }
        let named = |status| {
            let checks = report.checks.iter().filter(|check| check.status == status);
            let mut names: Vec<_> = checks.map(|check| check.check.as_str()).collect();
            names.sort_unstable();
            names.dedup();
            names.join(", ")
        };
        match report.status {
            CheckStatus::Pass | CheckStatus::Skipped => Ok(()),
            CheckStatus::Fail => Err(CliError::new(
                ExitReason::CheckFailed,
                format!("{} failed: {}", report.model, named(CheckStatus::Fail)),
            )),
            CheckStatus::Inconclusive => Err(CliError::new(
                ExitReason::Inconclusive,
                format!("{} has no result for: {}", report.model, named(CheckStatus::Inconclusive)),
            )),
        }
    })
}

fn print(report: &VerifyResponse) {
    let mut target = "";
    for check in &report.checks {
        if std::mem::replace(&mut target, &check.target) != check.target && !check.target.is_empty() {
            out::line("");
            out::styled_line(style::HEADING, &escape_controls(&check.target));
        }
        print_check(check);
    }
    let traffic = report
        .not_live
        .as_ref()
        .map_or_else(|| "It is live".to_owned(), |why| format!("It {why}, and takes no traffic"));
    out::line(format_args!(
        "\n{}: {}. Calls: {}, from {}. Cost: {} of at most {}. {traffic}.",
        report.model,
        status_name(report.status),
        report.calls,
        report.edge,
        report.cost,
        report.max_cost
    ));
}

fn print_check(check: &CheckRow) {
    let text = format!(
        "{:14}{:16}{}",
        status_name(check.status),
        check.check.as_str(),
        escape_controls(&check.detail)
    );
    match check.status {
        CheckStatus::Pass | CheckStatus::Skipped => return out::line(text),
        CheckStatus::Inconclusive => out::styled_line(style::WARNING, &text),
        CheckStatus::Fail => out::styled_line(style::BAD, &text),
    }
    for (label, value) in [("fix", &check.fix), ("request", &check.request)] {
        if let Some(value) = value {
            out::line(format_args!("{:30}{label}: {}", "", escape_controls(value)));
        }
    }
}
