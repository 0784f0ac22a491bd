//! `portolan requests`: the request search, and one request's timeline.

use base::Name;
use central_api::{RequestsResponse, WithheldRequests, routes};
use settings::escape_controls;
use telemetry::recent::{RequestRow, RequestTimeline};
use telemetry::record::GuardrailRecord;

use super::status::amount;
use super::usage::QueryString;
use crate::args::requests::SearchArgs;
use crate::bills::as_rfc3339;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::out::{self, Table, utc};

/// The most pages that one search fetches.
const MAX_PAGES: usize = 100;

pub fn list(options: &SearchArgs) -> CliResult {
    options.report.run(async |admin| search(admin, options).await)
}

/// Fetches pages until `--limit` requests are found. Central ends a page early after a long scan.
async fn fetch(admin: &AdminClient, options: &SearchArgs) -> Result<RequestsResponse, CliError> {
    let limit = usize::from(options.limit);
    let page_query = |wanted: usize| {
        let mut query = QueryString::default();
        query.put("q", &options.terms.join(" "));
        query.put("limit", &wanted.to_string());
        query
    };
    let mut query = page_query(limit);
    for (name, time) in [("from", &options.since), ("to", &options.until)] {
        time.iter().for_each(|time| query.put(name, &as_rfc3339(time)));
    }
    let mut found = admin.call(routes::SEARCH_REQUESTS.query(&query)).await?;
    for _page in 1..MAX_PAGES {
        let Some(cursor) = found.next.as_ref().filter(|_next| found.requests.len() < limit) else { break };
        let mut query = page_query(limit - found.requests.len());
        query.put("cursor", cursor);
        query.put("from", &found.from.as_millis().to_string());
        query.put("to", &found.to.as_millis().to_string());
        let page = admin.call(routes::SEARCH_REQUESTS.query(&query)).await?;
        found.requests.extend(page.requests);
        found.unresponsive.extend(page.unresponsive);
        found.notice = found.notice.or(page.notice);
        found.next = page.next;
    }
    found.unresponsive.sort();
    found.unresponsive.dedup();
    Ok(found)
}

async fn search(admin: &AdminClient, options: &SearchArgs) -> CliResult {
    let found = fetch(admin, options).await?;
    if let Some(notice) = &found.notice {
        out::stderr_line(format_args!("warning: {notice}"));
    }
    warn_of_gaps(&found.unresponsive, &found.withheld);
    out::report(options.report.json, &found, || {
        match found.requests.is_empty() {
            true => out::line("no requests"),
            false => requests_table(&found.requests).print(0),
        }
        if found.next.is_some() {
            out::stderr_line(match found.requests.len() < usize::from(options.limit) {
                true => "hint: the search stopped before --since; add terms, or give an earlier --until",
                false => "hint: more requests match; raise --limit or narrow the search",
            });
        }
        if found.requests.iter().any(|row| row.weight > 1) {
            out::stderr_line("hint: edges sampled some of these requests, so similar ones may be missing");
        }
        if let Some(from) = found.kept_from {
            let state = if found.notice.is_some() {
                "are missing, because the receipts were not searched"
            } else {
                "are no longer kept"
            };
            out::stderr_line(format_args!("hint: some requests from before {} {state}", utc(from)));
        }
    })
}

/// Names the nodes whose records are missing from a result.
pub(crate) fn warn_of_gaps(unresponsive: &[Name], withheld: &[WithheldRequests]) {
    for node in unresponsive {
        out::stderr_line(format_args!("warning: {node} did not respond"));
    }
    for WithheldRequests { node, region, count } in withheld {
        out::stderr_line(format_args!(
            "warning: data residency keeps {count} of the records at {node}; use --admin with a central node in {region}"
        ));
    }
}

fn requests_table(rows: &[RequestRow]) -> Table {
    Table::of(rows)
        .column("ended", |row| utc(row.ended))
        .column("request", |row| &row.request)
        .column("edge", |row| &row.edge)
        .column("tenant", |row| text(row.tenant.as_ref()))
        .column("key", |row| text(row.key.as_ref()))
        .column("model", |row| text(row.model.as_ref().or(row.requested_model.as_ref())))
        .column("status", |row| text(row.status))
        .column("code", |row| text(row.code.as_ref()))
        .column("attempts", |row| &row.attempts)
        .column("total", |row| text(row.total_us.map(millis)))
        .column("cost", |row| text(row.cost))
        .build()
}

pub(crate) fn print_timeline(row: &RequestRow, timeline: &RequestTimeline) {
    out::raw(&stages_text(row, timeline));
    for hold in &timeline.holds {
        let [held, charged] = [hold.held, hold.charged].map(|value| amount(hold.unit, value));
        out::line(format_args!("budget {}: reserved {held}, charged {charged}", hold.budget));
    }
    timeline.budget_notices.iter().for_each(|notice| out::line(format_args!("budget {notice}")));
    timeline.guardrails.iter().for_each(|one| out::line(guardrail_text(one)));
    timeline.downgrade.iter().for_each(|kind| out::line(format_args!("downgrade: {kind}")));
    timeline.lost.iter().for_each(|field| out::line(format_args!("lost in translation: {field}")));
}

fn guardrail_text(record: &GuardrailRecord) -> String {
    let counts = record.rules.iter().map(|(rule, count)| format!(", {}: {count}", escape_controls(rule)));
    let details: String = counts.chain(record.error.iter().map(|error| format!(", {error}"))).collect();
    format!("guardrail {} ({}): {}{details}", record.name, record.stage.as_str(), record.result.as_str())
}

/// Empty for a request that was rejected before its first stage ended.
fn stages_text(row: &RequestRow, timeline: &RequestTimeline) -> String {
    let table = stages_table(row, timeline);
    if table.is_empty() { String::new() } else { format!("\n{}", table.text(0)) }
}

fn stages_table(row: &RequestRow, timeline: &RequestTimeline) -> Table {
    let mut table = Table::new(&["stage", "result", "start", "duration"]);
    let mut add = |stage: String, result: String, (start, end): (Option<u64>, Option<u64>)| {
        if let Some((start, end)) = start.zip(end) {
            table.row(vec![stage, result, millis(start), millis(end.saturating_sub(start))]);
        }
    };
    let waited = if timeline.waited_for_credit { "waited for credit" } else { "" };
    add("identity".to_owned(), String::new(), (Some(0), timeline.identified_us));
    add("body and routing".to_owned(), text(row.rule.as_ref()), (timeline.identified_us, timeline.routed_us));
    add(
        "admission".to_owned(),
        waited.to_owned(),
        (timeline.routed_us, timeline.admitted_us.or(row.total_us)),
    );
    let started =
        timeline.admitted_us.zip(timeline.replica_wait_us).map(|(from, wait)| from.saturating_add(wait));
    add("wait for a replica".to_owned(), String::new(), (timeline.admitted_us, started));
    for (attempt, number) in timeline.attempts.iter().zip(1..) {
        let stage = format!("attempt {number}: {} ({})", attempt.model, attempt.served_by);
        add(stage, text(attempt.code.as_ref()), (Some(attempt.start_us), Some(attempt.end_us)));
        for hop in &attempt.hops {
            let stage = format!("  {} to {}", hop.node, hop.upstream.as_deref().unwrap_or("an upstream"));
            let result = [hop.status.map(|status| status.to_string()), hop.code.clone(), hop.message.clone()];
            let result: Vec<_> = result.into_iter().flatten().collect();
            add(stage, result.join(" "), (Some(hop.start_us), Some(hop.end_us)));
        }
    }
    add("response".to_owned(), format!("{} bytes", timeline.bytes_out), (row.first_byte_us, row.total_us));
    table
}

/// A table cell, which is empty if the value is unknown.
pub fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn millis(us: u64) -> String {
    format!("{}.{} ms", us / 1_000, us % 1_000 / 100)
}

#[cfg(test)]
mod tests {
    use base::{RequestId, WallMs};

    use super::*;

    #[test]
    fn a_request_without_stages_has_no_table_of_them() {
        let row =
            RequestRow::new(RequestId(1), WallMs::default(), "e".parse().unwrap(), "eu".parse().unwrap());
        assert_eq!(stages_text(&row, &RequestTimeline::default()), "");
        let identified = RequestTimeline { identified_us: Some(100), ..RequestTimeline::default() };
        assert!(stages_text(&row, &identified).contains("identity"));
    }

    #[test]
    fn a_guardrails_line_has_its_result_and_counts() {
        let json =
            r#"{"name": "pii", "stage": "request", "result": "masked", "rules": {"mail": 2}, "error": null}"#;
        assert_eq!(
            guardrail_text(&serde_json::from_str(json).unwrap()),
            "guardrail pii (request): masked, mail: 2"
        );
    }
}
