//! `portolan guardrails`: the results of each guardrail since the edges started.

use central::api::GuardrailsResponse;

use super::requests::warn_of_gaps;
use super::{print_json, with_admin};
use crate::args::ReportArgs;
use crate::failure::CliResult;
use crate::out::{self, Table};

pub(crate) fn run(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move {
        let response: GuardrailsResponse = admin.get("/v1/guardrails").await?;
        warn_of_gaps(&response.unresponsive, &[]);
        if report.json {
            return print_json(&response);
        }
        let heading =
            ["guardrail", "stage", "passed", "observed", "masked", "blocked", "errors", "unread", "matches"];
        let mut table = Table::new(&heading).text_columns(2);
        for row in response.results {
            let counts = [row.passed, row.observed, row.masked, row.blocked, row.errors, row.unread]
                .map(|count| count.to_string());
            let matches: Vec<_> = row.rules.iter().map(|(rule, count)| format!("{rule}={count}")).collect();
            table.row(
                [row.guardrail.to_string(), row.stage]
                    .into_iter()
                    .chain(counts)
                    .chain([matches.join(", ")])
                    .collect(),
            );
        }
        if table.is_empty() {
            out::line("no guardrails are configured");
        } else {
            table.print(0);
        }
        Ok(())
    })
}
