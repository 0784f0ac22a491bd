//! `portolan keys`: creates, lists, rotates and revokes API keys.

use base::WallMs;
use central::api::{
    ApiKeyRow, CreateKeyRequest, IssuedKey, KeyBudget, KeyLimits, KeyMcpAccess, KeyPage, RotateKeyRequest,
};
use runtime::Host;
use serde_json::Value;

use super::usage::QueryString;
use super::{catalog, print_json, with_admin};
use crate::args::keys::{CreateKeyArgs, IssueSecretArgs, Keys, ListKeysArgs, RotateKeyArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table, utc};

const PATH: &str = "/v1/keys";
/// The largest page that central returns.
const PAGE_LIMIT: &str = "1000";

pub(crate) fn run(command: &Keys) -> CliResult {
    match command {
        Keys::Create(options) => with_admin(&options.report.reach, |admin| async move {
            let issued: IssuedKey = admin.post(PATH, &create_request(options)).await?;
            print_issued(&issued, &options.issue, options.report.json)
        }),
        Keys::List(options) => {
            with_admin(&options.report.reach, |admin| async move { list(&admin, options).await })
        }
        Keys::Rotate(options) => {
            with_admin(&options.report.reach, |admin| async move { rotate(&admin, options).await })
        }
        Keys::Revoke { name, confirm: ask, report } => with_admin(&report.reach, |admin| async move {
            confirm(&format!("Permanently revoke key {name} in the mesh at {}?", admin.address()), ask.yes)?;
            catalog::revoke(&admin, name, report.json).await
        }),
    }
}

/// Every request has an ID, because the client repeats it at the next node when a response is lost.
fn request_id(options: &IssueSecretArgs) -> String {
    options.id.clone().unwrap_or_else(|| format!("{:032x}", Host::real().random_u128()))
}

fn create_request(options: &CreateKeyArgs) -> CreateKeyRequest {
    let limits = KeyLimits {
        requests_per_s: options.requests_per_s,
        requests_per_min: options.requests_per_min,
        tokens_per_min: options.tokens_per_min,
        tokens_per_day: options.tokens_per_day,
        concurrency: options.concurrency,
        streams: options.streams,
        scope: wire::limits::LimitScope::ALL
            .into_iter()
            .find(|scope| options.limit_scope.as_deref() == Some(scope.as_str())),
    };
    let budget = options.budget.clone().map(|limit| KeyBudget {
        limit: Value::String(limit),
        unit: options.budget_unit.clone(),
        window: options.budget_window.clone(),
        time_zone: options.budget_time_zone.clone(),
    });
    CreateKeyRequest {
        id: Some(request_id(&options.issue)),
        expires: options.issue.expires,
        expires_in_s: options.issue.expires_in,
        models: (!options.models.is_empty()).then(|| options.models.clone()),
        allowed_ips: (!options.allowed_ips.is_empty())
            .then(|| options.allowed_ips.iter().map(ToString::to_string).collect()),
        labels: Some(options.labels.iter().cloned().collect()),
        guardrails: (!options.guardrails.is_empty()).then(|| options.guardrails.clone()),
        mcp: (!options.mcp_tools.is_empty())
            .then(|| KeyMcpAccess { tools: options.mcp_tools.clone(), ..KeyMcpAccess::default() }),
        limits: Some(limits),
        budget,
        ..CreateKeyRequest::new(options.name.clone(), options.tenant.clone(), options.app.clone())
    }
}

async fn rotate(admin: &AdminClient, options: &RotateKeyArgs) -> CliResult {
    let RotateKeyArgs { name, overlap, issue, confirm: ask, report } = options;
    let question = format!(
        "Replace the secret of key {name} in the mesh at {}, and end the old one in {overlap} s?",
        admin.address()
    );
    confirm(&question, ask.yes)?;
    let request = RotateKeyRequest {
        id: Some(request_id(issue)),
        overlap_s: Some(*overlap),
        expires: issue.expires,
        expires_in_s: issue.expires_in,
    };
    let issued: IssuedKey = admin.post(&format!("{PATH}/{name}/rotate"), &request).await?;
    print_issued(&issued, issue, report.json)
}

/// Prints only the secret to standard output, so that a script can capture it.
fn print_issued(issued: &IssuedKey, options: &IssueSecretArgs, as_json: bool) -> CliResult {
    let name = &issued.name;
    if issued.secret.is_none() && options.id.is_none() {
        let message = format!("key {name} got its secret, but the response that held it was lost");
        let hint =
            format!("get another with `portolan keys rotate {name}`, which ends an earlier overlap at once");
        return Err(CliError::new(ExitReason::Refused, message).hint(hint));
    }
    if as_json {
        return print_json(issued);
    }
    let Some(secret) = &issued.secret else {
        out::stderr_line(format_args!("An earlier command with this ID issued the secret of key {name}."));
        return Ok(());
    };
    out::line(secret);
    out::stderr_line(format_args!("The secret of key {name} is not shown again."));
    if let Some(until) = issued.key.previous_secret_until {
        out::stderr_line(format_args!("The old secret is valid until {}.", utc(until.as_millis())));
    }
    if let Some(expires) = issued.key.expires {
        out::stderr_line(format_args!("The key expires at {}.", utc(expires.as_millis())));
    }
    Ok(())
}

async fn list(admin: &AdminClient, options: &ListKeysArgs) -> CliResult {
    let named = [
        ("tenant", options.tenant.as_ref().map(ToString::to_string)),
        ("app", options.app.as_ref().map(ToString::to_string)),
        ("prefix", options.prefix.as_ref().map(ToString::to_string)),
        ("owner", options.owner.clone()),
        ("state", options.state.clone()),
    ];
    let labels = options.labels.iter().map(|(name, value)| ("label", Some(format!("{name}={value}"))));
    let filters: Vec<(&str, Option<String>)> = named.into_iter().chain(labels).collect();
    let (mut keys, mut cursor) = (Vec::new(), None);
    loop {
        let mut query = QueryString::default();
        let paging = [("limit", Some(PAGE_LIMIT.to_owned())), ("cursor", cursor)];
        for (name, value) in filters.iter().chain(&paging) {
            if let Some(value) = value {
                query.put(name, value);
            }
        }
        let page: KeyPage = admin.get(&query.path(PATH)).await?;
        keys.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if options.report.json {
        return print_json(&keys);
    }
    if keys.is_empty() {
        out::line("no keys match; create one with `portolan keys create NAME`");
    } else {
        table(&keys).print(0);
    }
    Ok(())
}

fn table(keys: &[ApiKeyRow]) -> Table {
    let time = |at: Option<WallMs>| at.map_or_else(|| "-".to_owned(), |at| utc(at.as_millis()));
    let mut table =
        Table::new(&["name", "tenant", "app", "owner", "state", "secret", "expires", "last used", "labels"]);
    for key in keys {
        let labels: Vec<_> = key.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let overlap = if key.previous_secret_until.is_some() { ", in overlap" } else { "" };
        table.row(vec![
            key.name.to_string(),
            key.tenant.to_string(),
            key.app.to_string(),
            key.owner.as_str().to_owned(),
            format!("{}{overlap}", key.state.as_str()),
            key.hint.as_ref().map_or_else(|| "-".to_owned(), |hint| format!("...{hint}")),
            time(key.expires),
            time(key.last_used),
            labels.join(", "),
        ]);
    }
    table
}
