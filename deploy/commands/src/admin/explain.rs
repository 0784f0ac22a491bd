//! `portolan explain`: everything about one request, from its receipts, its timeline, and the failure and content logs.

use std::time::Duration;

use base::{Name, RequestId};
use central_api::{
    ContentLogResponse, FailureResponse, ReceiptRow, RefusalResponse, RequestResponse, routes,
};
use runtime::Host;
use serde::Serialize;
use telemetry::failures::{FailureAttempt, FailureRecord};
use usage_store::Dimension;
use wire::ledger::Outcome;

use super::status::dollars;
use super::{content, refusal, requests};
use crate::args::Explain;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, utc};

/// A receipt reaches central up to a second after its call ends, so an expected one is awaited for two.
const RECEIPT_RETRIES: usize = 8;
const RECEIPT_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Everything that the mesh knows about a request.
#[derive(Debug, Serialize)]
struct Explanation {
    request: String,
    /// The call's own receipt, and those of failed attempts that a provider may bill.
    receipts: Vec<ReceiptRow>,
    /// Set if the receipts could not be read.
    receipts_error: Option<String>,
    failure: Option<FailureRecord>,
    refusal: Option<RefusalResponse>,
    /// Edges whose failure logs could not be searched.
    unresponsive: Vec<Name>,
    /// The request's row and timeline, if they are still kept.
    details: Option<RequestResponse>,
    /// Set with `--content`.
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<ContentLogResponse>,
}

pub fn run(arguments: &Explain) -> CliResult {
    arguments.report.run(async |admin| {
        let mut explanation = Box::pin(Explanation::gather(admin, arguments.request)).await?;
        if explanation.is_empty() {
            return Err(explanation.not_found());
        }
        // The rest is worth printing also if the content cannot be read.
        let read = if arguments.content { explanation.add_content(admin).await } else { Ok(()) };
        if arguments.report.json {
            super::print_json(&explanation)?;
        } else {
            explanation.print();
        }
        read
    })
}

impl Explanation {
    async fn gather(admin: &AdminClient, request: RequestId) -> Result<Self, CliError> {
        let FailureResponse { failure, refusal, unresponsive } =
            admin.call(routes::GET_FAILURE.at(request)).await?;
        // Only an admitted call has a receipt, and only its record has attempts.
        let expects_receipt =
            refusal.is_none() && failure.as_ref().is_none_or(|failure| !failure.attempts.is_empty());
        let host = Host::real();
        let query = format!("request={request}&partial=true");
        let mut retries = if expects_receipt { RECEIPT_RETRIES } else { 0 };
        let (receipts, receipts_error) = loop {
            match admin.call(routes::LIST_RECEIPTS.query(&query)).await {
                Ok(found) if found.receipts.is_empty() && retries > 0 => retries -= 1,
                Ok(found) => break (found.receipts, None),
                Err(error) => break (Vec::new(), Some(error.message().to_owned())),
            }
            host.sleep(RECEIPT_RETRY_INTERVAL).await;
        };
        let details = admin.call(routes::GET_REQUEST.at(request)).await.ok();
        let request = request.to_string();
        Ok(Self { request, receipts, receipts_error, failure, refusal, unresponsive, details, content: None })
    }

    async fn add_content(&mut self, admin: &AdminClient) -> CliResult {
        let missing = || CliError::new(ExitReason::Refused, "the request's content is not kept");
        let tenant = self.tenant().ok_or_else(missing)?;
        let region = self.details.as_ref().map_or("REGION", |found| found.request.region.as_str());
        // The option replaces the list, and edges delete the log in a region that leaves it.
        let object = super::objects::fetch(admin, wire::catalog::ObjectKind::Tenant, &tenant)
            .await
            .unwrap_or_default();
        let logged = crate::exact_json::items(object.pointer("/content_log/regions"));
        let others = logged.iter().filter_map(|name| name.as_str()).filter(|name| *name != region);
        let regions = others.chain([region]).collect::<Vec<_>>().join(",");
        let hint = format!(
            "an admin can read the content of requests that follow `portolan tenants edit {tenant} --log-content {regions}`"
        );
        let page = admin
            .call(routes::READ_CONTENT_LOG.at(&tenant).query(format!("request={}", self.request)))
            .await
            .map_err(|failure| failure.hint(&hint))?;
        requests::warn_of_gaps(&page.unresponsive, &page.withheld);
        if self.content.insert(page).entries.is_empty() { Err(missing().hint(hint)) } else { Ok(()) }
    }

    fn tenant(&self) -> Option<String> {
        let of_failure = self.failure.as_ref().and_then(|failure| failure.tenant.as_ref());
        let of_row = self.details.as_ref().and_then(|found| found.request.tenant.as_ref());
        of_failure.or(of_row).map(ToString::to_string)
    }

    const fn is_empty(&self) -> bool {
        self.receipts.is_empty() && self.failure.is_none() && self.refusal.is_none()
    }

    fn not_found(&self) -> CliError {
        let gaps = self.gaps();
        if !gaps.is_empty() {
            let message = format!("no record of {} was found, but\n  {}", self.request, gaps.join("\n  "));
            return CliError::new(ExitReason::Unreachable, message)
                .hint("see `portolan status`, and try again");
        }
        CliError::new(ExitReason::Refused, format!("the mesh has no record of {}", self.request)).hint(
            "the request may be in progress, older than the records, or a successful one that is not billed, such as GET /v1/models",
        )
    }

    /// The sources that could not be searched.
    fn gaps(&self) -> Vec<String> {
        let edges = self
            .unresponsive
            .iter()
            .map(|edge| format!("{edge} did not respond, so its failure log was not searched"));
        edges.chain(self.receipts_error.iter().map(|why| format!("receipts cannot be read: {why}"))).collect()
    }

    fn print(&self) {
        match (&self.refusal, &self.failure) {
            (Some(refusal), _) => refusal::print(refusal),
            (None, Some(failure)) => {
                summary(failure).iter().for_each(out::line);
                if !failure.attempts.is_empty() {
                    out::raw(&format!("\n{}", attempts_table(&failure.attempts).text(0)));
                }
            }
            (None, None) => self.receipts.iter().filter_map(receipt_summary).for_each(out::line),
        }
        if !self.receipts.is_empty() {
            out::raw(&format!("\n{}", receipts_table(&self.receipts).text(0)));
        } else if self.receipts_error.is_none() {
            let was_sent = self.failure.as_ref().is_some_and(|failure| !failure.attempts.is_empty());
            out::line(if was_sent {
                "Its billing record has not arrived yet, or has expired."
            } else {
                "Nothing was charged."
            });
        }
        if let Some(RequestResponse { request, timeline: Some(timeline), .. }) = &self.details {
            requests::print_timeline(request, timeline);
        }
        for entry in self.content.iter().flat_map(|page| &page.entries) {
            out::line("");
            content::print_entry(entry);
        }
        self.gaps().iter().for_each(|gap| out::stderr_line(format_args!("warning: {gap}")));
    }
}

fn summary(failure: &FailureRecord) -> Vec<String> {
    let FailureRecord { edge, region, status, .. } = failure;
    let ended = match failure.outcome {
        Outcome::Complete if failure.replay_of.is_some() => "answered from a stored response",
        Outcome::Complete => "succeeded after a failed attempt",
        Outcome::CallerGone => "ended because the client disconnected",
        Outcome::Cut => "broke off after the response had started",
        Outcome::Failed if failure.attempts.is_empty() => "was refused",
        Outcome::Failed | Outcome::Lost => "failed",
    };
    let asked = failure.asked.as_ref().map(|asked| format!(" for {asked}")).unwrap_or_default();
    let caller = match (&failure.tenant, &failure.app, &failure.key) {
        (Some(tenant), Some(app), Some(key)) => format!(" from {tenant}/{app}, key {key},"),
        _anonymous => String::new(),
    };
    let mut lines =
        vec![format!("{}: at {edge} ({region}), a request{asked}{caller} {ended}", utc(failure.at))];
    let status = (*status != 0).then(|| format!("HTTP {status}"));
    let error: Vec<_> =
        [&status, &failure.code, &failure.message].into_iter().flatten().map(String::as_str).collect();
    lines.extend((!error.is_empty()).then(|| error.join(": ")));
    lines.extend(failure.budget.as_ref().map(|budget| format!("budget: {budget}")));
    lines.extend(failure.replay_of.as_ref().map(|first| format!("replay of: {first}")));
    lines
}

fn value(receipt: &ReceiptRow, dimension: Dimension) -> String {
    receipt.values.get(&dimension).cloned().flatten().unwrap_or_default()
}

/// Describes a call by its own receipt.
fn receipt_summary(receipt: &ReceiptRow) -> Option<String> {
    let [kind, region, tenant, app, key, outcome] = [
        Dimension::Kind,
        Dimension::Region,
        Dimension::Tenant,
        Dimension::App,
        Dimension::Key,
        Dimension::Outcome,
    ]
    .map(|dimension| value(receipt, dimension));
    let ended = if outcome == "complete" { "succeeded".to_owned() } else { format!("ended as {outcome}") };
    let at = utc(receipt.at);
    let edge = &receipt.edge;
    (kind != "overhead")
        .then(|| format!("{at}: at {edge} ({region}), a request from {tenant}/{app}, key {key}, {ended}"))
}

pub(crate) fn attempts_table(attempts: &[FailureAttempt]) -> out::Table {
    out::Table::of((1_u32..).zip(attempts))
        .column("attempt", |(number, _)| number)
        .column("node", |(_, attempt)| &attempt.node)
        .column("upstream", |(_, attempt)| {
            let key = attempt.provider_key.as_ref().map(|key| format!(" (key {key})")).unwrap_or_default();
            format!("{}{key}", attempt.upstream)
        })
        .column("status", |(_, attempt)| attempt.status.map(|status| status.to_string()).unwrap_or_default())
        .column("error", |(_, attempt)| attempt.code.clone().unwrap_or_default())
        .column("time", |(_, attempt)| format!("{} ms", attempt.total_us / 1_000))
        .column("upstream's id", |(_, attempt)| attempt.request_id.clone().unwrap_or_default())
        .column("message", |(_, attempt)| attempt.message.clone().unwrap_or_default())
        .build()
}

fn receipts_table(receipts: &[ReceiptRow]) -> out::Table {
    let mut table =
        out::Table::new(&["charge", "model", "provider", "outcome", "error", "input", "output", "cost"]);
    for receipt in receipts {
        let values =
            [Dimension::Kind, Dimension::Model, Dimension::Provider, Dimension::Outcome, Dimension::Code];
        let estimated = if receipt.estimated { " (estimated)" } else { "" };
        let saved =
            receipt.saved.map(|saved| format!(" (cache hit, saved {})", dollars(saved))).unwrap_or_default();
        let cost = format!("{}{estimated}{saved}", dollars(receipt.cost));
        let sums = [receipt.input.0.to_string(), receipt.output.0.to_string(), cost];
        table.row(values.into_iter().map(|dimension| value(receipt, dimension)).chain(sums).collect());
    }
    table
}
