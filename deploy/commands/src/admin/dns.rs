//! `portolan dns`: writes the mesh's zone and its CA as ordinary objects, and shows what the edges make of them.

use std::time::Duration;

use central_api::{DnsResponse, EditRequest, routes};
use runtime::Host;
use serde_json::{Value, json};
use wire::catalog::{ManagedZone, ObjectKind};

use super::edit;
use super::objects::write::{ObjectChange, commit};
use super::objects::{all, cell};
use super::requests::warn_of_gaps;
use super::status::yes_no;
use crate::args::dns::{DnsCommand, EnableArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult};
use crate::files;
use crate::out::{self, Table, utc};

/// The longest wait for the name servers to start and to find each other.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The name of the integration that has the CA.
const ACME: &str = "acme";

pub fn run(command: &DnsCommand) -> CliResult {
    match command {
        DnsCommand::Enable(options) => {
            options.report.run(async |admin| Box::pin(enable(admin, options)).await)
        }
        DnsCommand::Status(report) => report.run(async |admin| {
            let response = admin.call(routes::GET_DNS).await?;
            out::report(report.json, &response, || print_status(&response))
        }),
        DnsCommand::Disable { confirm: ask, report } => report.run(async |admin| {
            let request = EditRequest {
                kind: ObjectKind::DnsZone.as_str().to_owned(),
                names: vec![ManagedZone::NAME.to_owned()],
                fields: Vec::new(),
                note: None,
                base: None,
                dry_run: false,
            };
            edit::print_change(&edit::confirmed_deletion(admin, request, ask.yes).await?, report.json)?;
            out::stderr_line("hint: remove the domain's NS and glue records from its parent zone");
            Ok(())
        }),
    }
}

async fn enable(admin: &AdminClient, options: &EnableArgs) -> CliResult {
    let changes = changes(admin, options).await?;
    commit(admin, &changes, "enable DNS", None, false).await?;
    let host = Host::real();
    let deadline = host.now() + SETTLE_TIMEOUT;
    let response = loop {
        host.sleep(POLL_INTERVAL).await;
        let response = admin.call(routes::GET_DNS).await?;
        if (response.settled && response.domain.is_some()) || host.now() >= deadline {
            break response;
        }
    };
    print_problems(&response);
    if response.records.is_empty() {
        return Err(CliError::local("the zone is saved, but no edge is a name server for it")
            .hint("the edges keep trying; `portolan dns status` shows the records once one is"));
    }
    out::report(options.report.json, &response, || {
        out::line("Add these records to the parent zone, at your registrar or DNS host:");
        print_records(&response);
        out::line(format_args!(
            "{} works once they are published and the certificate is issued; see `portolan dns status`",
            response.url.as_deref().unwrap_or_default()
        ));
    })
}

async fn changes(admin: &AdminClient, options: &EnableArgs) -> Result<Vec<ObjectChange>, CliError> {
    let authorities = options.acme_ca.as_deref().map(files::read_authorities).transpose()?;
    let current = all(admin, ObjectKind::DnsZone, "").await?.pop().map(|zone| cell(&zone, "domain"));
    if let Some(old) =
        current.as_ref().filter(|old| !old.eq_ignore_ascii_case(options.domain.trim_end_matches('.')))
    {
        confirm(&format!("Stop serving {old}, and serve {} instead?", options.domain), options.confirm.yes)?;
    }
    let zone = without_nulls(json!({
        "domain": options.domain,
        "dns_port": options.dns_port,
        "https_port": options.https_port,
        "ttl_s": options.ttl,
        "geo_database": options.geo_database,
    }));
    let write = if current.is_some() { ObjectChange::edit } else { ObjectChange::create };
    let mut changes = vec![write(ObjectKind::DnsZone, ManagedZone::NAME, &zone)];

    let issuer = without_nulls(
        json!({"directory": options.acme_directory, "email": options.email, "authorities": authorities}),
    );
    let integrations = all(admin, ObjectKind::Integration, ACME).await?;
    if integrations.iter().all(|one| cell(one, "name") != ACME) {
        changes.push(ObjectChange::create(ObjectKind::Integration, ACME, &json!({ACME: issuer})));
    } else if let Some(given) = issuer.as_object().filter(|given| !given.is_empty()) {
        let paths: Value =
            given.iter().map(|(key, value)| (format!("{ACME}.{key}"), value.clone())).collect();
        changes.push(ObjectChange::edit(ObjectKind::Integration, ACME, &paths));
    }
    Ok(changes)
}

fn without_nulls(mut fields: Value) -> Value {
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_key, value| !value.is_null());
    }
    fields
}

fn print_status(response: &DnsResponse) {
    let servers = response.edges.iter().filter(|row| row.name_server).count();
    if let Some((domain, url)) = response.domain.as_ref().zip(response.url.as_ref()) {
        out::line(format_args!("address: {url}"));
        print_certificate(response, domain);
        print_records(response);
    } else if servers == 0 {
        out::line("GeoDNS is off; turn it on with `portolan dns enable DOMAIN`");
        return;
    }
    Table::of(&response.edges)
        .column("edge", |row| &row.edge)
        .column("region", |row| &row.region)
        .column("addresses", |row| row.addresses.join(", "))
        .column("name server", |row| yes_no(row.name_server))
        .column("https", |row| if response.domain.is_some() { yes_no(row.https) } else { "-".to_owned() })
        .column("in the answers", |row| match row.answered_by.len() {
            count if count == 0 || count == servers => yes_no(count > 0),
            count => format!("at {count} of {servers} name servers"),
        })
        .build()
        .print(0);
    print_problems(response);
}

/// The CA resolves the zone from outside, so an issued certificate shows that the delegation worked.
fn print_certificate(response: &DnsResponse, domain: &str) {
    let Some(row) = &response.certificate else {
        out::line(format_args!("certificate: not ordered; `portolan dns enable {domain}` sets a CA"));
        return;
    };
    let mut parts = vec![row.state.clone()];
    parts.extend(row.expires.map(|at| format!("expires {}", utc(at))));
    parts.extend(row.next_order.map(|at| format!("next order {}", utc(at))));
    parts.extend(row.error.clone());
    out::line(format_args!("certificate: {}", parts.join("; ")));
    if row.error.is_none() && response.edges.iter().any(|edge| edge.https) {
        out::line(
            "delegation: confirmed by the CA at its last order; the parent zone should have these records",
        );
    } else {
        out::line(format_args!(
            "delegation: not confirmed; compare these records with `dig +trace NS {domain}`"
        ));
    }
}

/// Prints the records in the syntax of a zone file.
fn print_records(response: &DnsResponse) {
    let width = response.records.iter().map(|record| record.name.len() + 1).max().unwrap_or(0);
    out::line("");
    for record in &response.records {
        let name = format!("{}.", record.name);
        let dot = if record.kind == "NS" { "." } else { "" };
        out::line(format_args!("{name:width$}  {:4}  {}{dot}", record.kind, record.value));
    }
    out::line("");
}

fn print_problems(response: &DnsResponse) {
    warn_of_gaps(&response.unresponsive, &[]);
    for problem in &response.problems {
        out::stderr_line(format_args!("warning: {}; {}", problem.message, problem.fix));
    }
}
