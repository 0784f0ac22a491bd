//! `portolan guardrails`: tests a guardrail, and counts the results of each since the edges started.

use central_api::{GuardrailTestRequest, routes};
use serde_json::Value;

use super::objects::cell;
use super::requests::warn_of_gaps;
use crate::args::{GuardrailTestArgs, ReportArgs};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::files;
use crate::out::{self, Table};

pub fn run_test(GuardrailTestArgs { name, text, report }: &GuardrailTestArgs) -> CliResult {
    let text = if text == "-" { files::read_stdin()? } else { text.clone() };
    report.run(async |admin| {
        let result =
            test(admin, &GuardrailTestRequest { name: Some(name.clone()), guardrail: None, text }).await?;
        out::report(report.json, &result, || out::line(describe_test(&result)))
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
    report.run(async |admin| {
        let response = admin.call(routes::GET_GUARDRAIL_RESULTS).await?;
        warn_of_gaps(&response.unresponsive, &[]);
        out::report(report.json, &response, || {
            Table::of(&response.results)
                .column("guardrail", |row| &row.guardrail)
                .column("stage", |row| &row.stage)
                .column("passed", |row| row.passed)
                .column("observed", |row| row.observed)
                .column("masked", |row| row.masked)
                .column("blocked", |row| row.blocked)
                .column("errors", |row| row.errors)
                .column("unread", |row| row.unread)
                .column("matches", |row| {
                    Vec::from_iter(row.rules.iter().map(|(rule, count)| format!("{rule}={count}"))).join(", ")
                })
                .build()
                .print_or("no guardrails are configured");
        })
    })
}
