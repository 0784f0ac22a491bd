//! `portolan usage export`, `portolan usage currency` and `portolan config webhooks`.

use std::time::Duration;

use base::{Name, TenantName};
use central_api::{CurrencyRequest, CurrencyResponse, routes};

use super::print_json;
use super::usage::QueryString;
use crate::args::events::{CurrencyCommand, ExportReceiptsArgs, WebhooksCommand};
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::files::{self, ReadAccess};
use crate::out::{self, Table, utc};

/// Longer than central's timeout of a delivery.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub fn export_receipts(options: &ExportReceiptsArgs) -> CliResult {
    options.report.run(async |admin| export(admin, options).await)
}

/// The cursor is saved only after its page is written, so an interrupted export repeats receipts and skips none.
async fn export(admin: &AdminClient, options: &ExportReceiptsArgs) -> CliResult {
    let saved =
        options.cursor_file.as_deref().filter(|file| files::exists(file)).map(files::read).transpose()?;
    let mut cursor = saved.unwrap_or_default().trim().to_owned();
    options.cursor_file.as_deref().map(files::check_writable).transpose()?;
    // A mistyped tenant must not move the cursor past the receipts of the one that was meant.
    let mut saves_cursor = true;
    if let Some(tenant) = &options.tenant
        && let Some(warning) = unknown_tenant_warning(admin, tenant).await
    {
        out::stderr_line(warning);
        saves_cursor = false;
    }
    loop {
        let mut query = QueryString::default();
        if !cursor.is_empty() {
            query.put("cursor", &cursor);
        }
        if let Some(tenant) = &options.tenant {
            query.put("tenant", tenant.as_str());
        }
        let page = admin.call(routes::EXPORT_RECEIPTS.query(&query)).await?;
        let mut lines = String::new();
        for receipt in &page.receipts {
            lines += &serde_json::to_string(receipt).map_err(CliError::local)?;
            lines.push('\n');
        }
        out::checked(&lines)
            .map_err(|error| CliError::local(format!("cannot write the receipts: {error}")))?;
        cursor = page.next;
        saves_cursor |= !page.receipts.is_empty();
        if saves_cursor && let Some(file) = &options.cursor_file {
            files::write(file, &format!("{cursor}\n"), ReadAccess::All)?;
        }
        if !page.more {
            return Ok(());
        }
    }
}

/// Set if the tenant is neither configured nor has recorded usage. A failed check does not stop the export.
async fn unknown_tenant_warning(admin: &AdminClient, tenant: &TenantName) -> Option<String> {
    let mut query = QueryString::default();
    query.put("tenant", tenant.as_str());
    query.put("limit", "1");
    let found = admin.call(routes::LIST_RECEIPTS.query(&query)).await.ok()?;
    let unknown = found.unknown.first()?;
    let near =
        unknown.suggestion.as_ref().map(|near| format!("; did you mean {near:?}?")).unwrap_or_default();
    Some(format!("warning: tenant {:?} is not configured and has no recorded usage{near}", unknown.value))
}

pub fn currency(command: &CurrencyCommand) -> CliResult {
    let (CurrencyCommand::Show(report)
    | CurrencyCommand::Set { report, .. }
    | CurrencyCommand::Clear(report)) = command;
    report.run(async |admin| {
        let response: CurrencyResponse = match command {
            CurrencyCommand::Show(_) => admin.call(routes::GET_CURRENCY).await?,
            CurrencyCommand::Set { code, per_usd, .. } => {
                let request = CurrencyRequest { code: code.to_ascii_uppercase(), per_usd: per_usd.clone() };
                admin.send(routes::SET_CURRENCY, &request).await?
            }
            CurrencyCommand::Clear(_) => admin.call(routes::CLEAR_CURRENCY).await?,
        };
        out::report(report.json, &response, || match &response.currency {
            Some(shown) => out::line(format_args!(
                "spend is shown in {}, at {} for a dollar, set at {}",
                shown.code,
                shown.per_usd,
                utc(shown.set_at)
            )),
            None => out::line("spend is shown in dollars"),
        })
    })
}

pub fn webhooks(command: &WebhooksCommand) -> CliResult {
    match command {
        WebhooksCommand::List(report) => report.run(async |admin| list(admin, report.json).await),
        WebhooksCommand::Test { name, report } => report.run(async |admin| {
            admin.set_timeout(TEST_TIMEOUT);
            send_test(admin, name, report.json).await
        }),
    }
}

async fn list(admin: &AdminClient, as_json: bool) -> CliResult {
    let response = admin.call(routes::LIST_WEBHOOKS).await?;
    out::report(as_json, &response, || {
        if response.webhooks.is_empty() {
            out::line("no webhooks; add one under `integrations` in a file, and run `portolan config apply`");
            return;
        }
        Table::of(&response.webhooks)
            .column("webhook", |row| &row.name)
            .column("pending", |row| {
                row.pending.map_or_else(|| "not started".to_owned(), |count| count.to_string())
            })
            .column("lost", |row| &row.lost)
            .column("last failure", |row| row.failure.as_deref().unwrap_or_default())
            .build()
            .print(0);
        let events = Table::of(&response.events)
            .column("time", |event| utc(event.at))
            .column("id", |event| &event.id)
            .column("event", |event| &event.text)
            .build();
        if !events.is_empty() {
            out::line("");
            events.print(0);
        }
    })
}

async fn send_test(admin: &AdminClient, name: &Name, as_json: bool) -> CliResult {
    let response = admin.call(routes::TEST_WEBHOOK.at(name)).await?;
    if as_json {
        print_json(&response)?;
    } else if response.failure.is_none() {
        out::line(format_args!("webhook {name} accepted {}", response.id));
    }
    let failed =
        |why| CliError::new(ExitReason::CheckFailed, format!("the test event was not delivered: {why}"));
    response.failure.map(failed).map_or(Ok(()), Err)
}
