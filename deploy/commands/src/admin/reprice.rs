//! `portolan usage reprice`: shows what a period would have cost at a model's present price, and then corrects it.

use std::time::Duration;

use central_api::{RepriceRequest, RepriceResponse, routes};

use super::status::dollars;
use super::usage::signed_dollars;
use crate::args::RepriceArgs;
use crate::bills::as_rfc3339;
use crate::confirm::{confirm, will_ask};
use crate::failure::CliResult;
use crate::out;

/// Central reads every receipt of the period.
const TIMEOUT: Duration = Duration::from_secs(1_800);

pub fn run(options: &RepriceArgs) -> CliResult {
    let request = RepriceRequest {
        model: options.model.clone(),
        period: options.period.clone(),
        since: options.since.as_deref().map(as_rfc3339),
        until: options.until.as_deref().map(as_rfc3339),
        time_zone: options.time_zone.clone(),
        reason: options.reason.clone().unwrap_or_default(),
        dry_run: options.dry_run,
    };
    options.report.run(async |admin| {
        admin.set_timeout(TIMEOUT);
        if !request.dry_run && will_ask(options.confirm.yes) {
            let preview = admin
                .send(routes::REPRICE_USAGE, &RepriceRequest { dry_run: true, ..request.clone() })
                .await?;
            if preview.requests > 0 {
                describe(&preview).iter().for_each(out::stderr_line);
                confirm("Correct the budgets and reports?", false)?;
            }
        }
        let response = admin.send(routes::REPRICE_USAGE, &request).await?;
        out::report(options.report.json, &response, || {
            describe(&response).iter().for_each(out::line);
            match &response.decision {
                Some(id) => out::line(format_args!("repriced (decision {id})")),
                None => out::line("nothing was changed"),
            }
        })
    })
}

fn describe(response: &RepriceResponse) -> Vec<String> {
    let before = dollars(response.cost_before);
    let difference = signed_dollars(response.difference);
    let mut lines =
        vec![format!("requests whose cost changes: {}; {before} changes by {difference}", response.requests)];
    lines.extend(
        response.tenants.iter().map(|(tenant, change)| format!("  {tenant}: {}", signed_dollars(*change))),
    );
    if response.uncharged > 0 {
        lines.push(format!("requests that were free, and so change no budget: {}", response.uncharged));
    }
    lines
}
