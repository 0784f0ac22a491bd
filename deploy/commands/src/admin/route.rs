//! `portolan routes test`: how an edge would route a request.

use std::path::Path;

use central_api::{RouteExplainRequest, routes};
use edge_core::decision::{BudgetReport, CandidateReport, Decision, Explanation, LeaseDecision, PathChoice};
use serde::Deserialize;

use crate::args::route::RouteExplainArgs;
use crate::failure::{CliError, CliResult};
use crate::files;
use crate::out::{self, Table};

/// Central's answer.
#[derive(Debug, Deserialize)]
struct Answer {
    tenant: String,
    app: String,
    key: String,
    #[serde(flatten)]
    explanation: Explanation,
}

pub fn run(arguments: RouteExplainArgs) -> CliResult {
    let RouteExplainArgs { model, key, body, path, headers, region, edge, country, at, report } = arguments;
    let body = body.as_deref().map(read_body).transpose()?;
    let request = RouteExplainRequest { model, key, edge, region, path, headers, body, country, at };
    report.run(async |admin| {
        let answer: serde_json::Value = admin.send(routes::EXPLAIN_ROUTE, &request).await?;
        if report.json {
            out::json(&answer);
        } else {
            out::raw(&text(&serde_json::from_value(answer).map_err(CliError::local)?));
        }
        Ok(())
    })
}

/// Reads a body and checks that it is JSON, so that an error can name its place in the file.
fn read_body(path: &Path) -> Result<String, CliError> {
    let body = if path == Path::new("-") {
        files::read_stdin()?
    } else {
        files::read_limited(path, wire::explain::MAX_BODY_BYTES as u64)?
    };
    let body = body.trim_start_matches('\u{feff}').to_owned();
    match serde_json::from_str::<serde::de::IgnoredAny>(&body) {
        Ok(_json) => Ok(body),
        Err(error) => Err(CliError::new(
            crate::failure::ExitReason::Invalid,
            format!("{} is not JSON: {error}", path.display()),
        )
        .hint("give the request's body as a client sends it")),
    }
}

fn text(Answer { tenant, app, key, explanation }: &Answer) -> String {
    let Explanation { node, region, epoch, path, model, served_by, timeouts, error, decision } = explanation;
    let result = match (error, model.as_ref().zip(served_by.as_ref())) {
        (Some(error), _) => format!("refused with {} {}: {}", error.status, error.code, error.message),
        (None, Some((model, served_by))) => format!("served by {model} ({served_by})"),
        (None, None) => "unknown".to_owned(),
    };
    let mut summary = Table::new(&["Result", &result]);
    let mut add = |name: &str, value: Option<String>| {
        value.into_iter().for_each(|value| summary.row(vec![name.to_owned(), value]));
    };
    add("Request", Some(format!("{path} with key {key} of {tenant}/{app}")));
    add("Edge", Some(format!("{node} in {region}, at epoch {epoch}")));
    add("Route", decision.route.clone());
    add("Rule", decision.rule.clone());
    add(
        "Rollout",
        decision
            .rollout
            .as_ref()
            .map(|name| format!("{name}, arm {}", decision.arm.as_deref().unwrap_or("none"))),
    );
    add("Strategy", decision.strategy.clone());
    add("Group", decision.group.clone());
    decision.choices.iter().for_each(|choice| add("Place", Some(place(choice))));
    add(
        "Timeouts",
        timeouts.map(|ms| {
            format!(
                "connect {} ms, first byte {} ms, idle {} ms, total {} ms",
                ms.connect_ms, ms.first_byte_ms, ms.idle_ms, ms.total_ms
            )
        }),
    );
    decision.steps.iter().for_each(|step| add("Note", Some(format!("{}: {}", step.step, step.detail))));
    let tables = [summary, candidates(decision), budgets(&decision.budgets)];
    let texts: Vec<_> = tables.iter().filter(|table| !table.is_empty()).map(|table| table.text(0)).collect();
    texts.join("\n")
}

fn place(choice: &PathChoice) -> String {
    let place = match (&choice.provider, &choice.region) {
        (Some(provider), _) => format!("provider {provider}"),
        (None, region) => format!("region {}", region.as_deref().unwrap_or("unknown")),
    };
    let failed = if choice.failed.is_some() { "; but its servers there are out of service" } else { "" };
    format!("{} at {place}: {}{failed}", choice.model, choice.reason.detail)
}

/// The usable models in the order of trying, then the excluded ones.
fn candidates(decision: &Decision) -> Table {
    let mut reports: Vec<_> = decision.candidates.iter().collect();
    reports.sort_by_key(|report| report.rank.unwrap_or(usize::MAX));
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    Table::of(reports)
        .column("RANK", |report| or_dash(report.rank.map(|rank| rank.to_string())))
        .column("MODEL", |report| &report.model)
        .column("GROUP", |report| or_dash(report.group.clone()))
        .column("SCORE", |report| or_dash(report.score.map(|score| format!("{score:.3}"))))
        .column("WHY", |report| or_dash(Some(remarks(report)).filter(|remarks| !remarks.is_empty())))
        .build()
}

fn remarks(report: &CandidateReport) -> String {
    let excluded =
        report.excluded.iter().map(|reason| format!("excluded ({}): {}", reason.code, reason.detail));
    let demoted = report.demoted.iter().map(|why| format!("tried last: {why}"));
    let terms: Vec<_> = report.terms.iter().map(|(term, value)| format!("{term} {value}")).collect();
    let terms = (!terms.is_empty()).then(|| terms.join(", "));
    let skipped = report.skipped.iter().map(|(place, why)| format!("{place} skipped: {why}"));
    excluded.chain(demoted).chain(terms).chain(skipped).collect::<Vec<_>>().join("; ")
}

fn budgets(reports: &[BudgetReport]) -> Table {
    Table::of(reports)
        .column("BUDGET", |report| &report.budget)
        .column("HOLD", |report| report.unit.show(report.hold))
        .column("FREE AT EDGE", |report| report.unit.show(report.free.unwrap_or_default()))
        .column("DECISION", |report| match report.lease {
            LeaseDecision::Held => "would hold from the edge's credit".to_owned(),
            LeaseDecision::Waited => "would wait for credit from central".to_owned(),
            LeaseDecision::Overdraft => "is soft, and would admit without credit".to_owned(),
            LeaseDecision::Refused => {
                format!("would refuse: {}", report.detail.as_deref().unwrap_or_default())
            }
            LeaseDecision::NotHeld => "would hold nothing".to_owned(),
        })
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_lists_usable_models_by_rank_and_then_the_excluded_ones() {
        let answer = serde_json::json!({
            "tenant": "acme", "app": "web", "key": "k1", "node": "eu-1", "region": "eu", "epoch": 3, "path": "/v1/chat/completions",
            "model": "small", "served_by": "local", "route": "chat",
            "candidates": [
                {"model": "big", "excluded": {"code": "context", "detail": "too small"}},
                {"model": "slow", "rank": 2},
                {"model": "small", "rank": 1, "group": "all", "score": 0.5, "terms": {"cost": 1.0}},
            ],
            "budgets": [{"budget": "day", "unit": "tokens", "hold": 70, "lease": "refused", "detail": "none left"}],
        });
        let text = text(&serde_json::from_value(answer).unwrap());
        let lines: Vec<_> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(lines[0], "Result served by small (local)");
        assert_eq!(
            lines[6..9],
            ["1 small all 0.500 cost 1", "2 slow - - -", "- big - - excluded (context): too small"]
        );
        assert_eq!(lines[11], "day 70 tokens 0 tokens would refuse: none left");
    }
}
