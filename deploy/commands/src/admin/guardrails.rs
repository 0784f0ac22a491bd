//! `portolan guardrails`: tests a guardrail, and counts the results of each since the edges started.

use central_api::{GuardrailTestRequest, routes};
use serde_json::Value;

use super::objects::cell;
use super::requests::warn_of_gaps;
use super::{print_json, with_admin};
use crate::args::ReportArgs;
use crate::args::guardrails::TestArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::files;
use crate::out::{self, Table};

pub fn run_test(TestArgs { name, text, report }: &TestArgs) -> CliResult {
    let text = if text == "-" { files::read_stdin()? } else { text.clone() };
    with_admin(&report.reach, |admin| async move {
        let result =
            test(&admin, &GuardrailTestRequest { name: Some(name.clone()), guardrail: None, text }).await?;
        if report.json {
            return print_json(&result);
        }
        out::line(describe_test(&result));
        Ok(())
    })
}

pub async fn test(admin: &AdminClient, request: &GuardrailTestRequest) -> Result<Value, CliError> {
    admin.send(routes::TEST_GUARDRAIL.returning(), request).await
}

/// The verdict, the rules that matched, and the text that a model would get.
pub(crate) fn describe_test(response: &Value) -> String {
    let [result, rules, text] = ["result", "matches.rule", "text"].map(|path| cell(response, path));
    let rules = if rules.is_empty() { rules } else { format!(" ({rules})") };
    if result == "blocked" { format!("{result}{rules}") } else { format!("{result}{rules}: {text}") }
}

pub fn results(report: &ReportArgs) -> CliResult {
    with_admin(&report.reach, |admin| async move {
        let response = admin.call(routes::GET_GUARDRAIL_RESULTS).await?;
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
