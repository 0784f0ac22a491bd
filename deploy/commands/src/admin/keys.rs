//! `portolan keys`: creates, lists, pauses, rotates and revokes API keys.

use base::{Name, WallMs};
use central_api::{
    ApiKeyRow, CreateKeyRequest, EditRequest, IssuedKey, KeyBudget, KeyLimits, KeyMcpAccess,
    RotateKeyRequest, routes,
};
use runtime::Host;
use serde_json::Value;
use wire::catalog::ObjectKind;

use super::catalog;
use super::objects::{self, await_edges, resolve_name};
use super::usage::QueryString;
use crate::args::keys::{CreateKeyArgs, Keys, ListKeysArgs, NamedKeyArgs, RotateKeyArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::names;
use crate::out::{self, Table, utc};

/// The tenant that `portolan serve` and `portolan config init` create.
pub const FIRST_TENANT: &str = "main";
/// The largest page that central returns.
const PAGE_LIMIT: &str = "1000";

pub fn run(command: &Keys) -> CliResult {
    match command {
        Keys::Create(options) => options.report.run(async |admin| {
            let request = create_request(options, owned_request(admin, options).await?);
            print_issued(
                &admin.send(routes::MINT_KEY, &request).await?,
                options.issue.id.is_some(),
                options.report.json,
            )
        }),
        Keys::Pause(options) => set_paused(options, true),
        Keys::Resume(options) => set_paused(options, false),
        Keys::List(options) => options.report.run(async |admin| list(admin, options).await),
        Keys::Rotate(options) => options.report.run(async |admin| rotate(admin, options).await),
        Keys::Revoke { name, confirm: ask, report } => report.run(async |admin| {
            let name: Name =
                resolve_name(admin, ObjectKind::Key, name).await?.parse().map_err(CliError::local)?;
            confirm(&format!("Permanently revoke key {name} in the mesh at {}?", admin.address()), ask.yes)?;
            catalog::revoke(admin, &name, report.json).await
        }),
    }
}

/// Every request has an ID, because the client repeats it at the next node when a response is lost.
fn request_id() -> String {
    format!("{:032x}", Host::real().random_u128())
}

/// The request for a key without settings. If `given` is no valid name, it is the display name.
pub fn named_request(given: &str, tenant: &str) -> Result<CreateKeyRequest, CliError> {
    let name: Name = names::identifier(given).parse().map_err(CliError::local)?;
    let display_name = (name.as_str() != given).then(|| given.to_owned());
    let request = CreateKeyRequest::new(name, tenant.parse().map_err(CliError::local)?);
    Ok(CreateKeyRequest { id: Some(request_id()), display_name, ..request })
}

/// As [`named_request`], for the tenant and app that the options name or imply.
async fn owned_request(admin: &AdminClient, options: &CreateKeyArgs) -> Result<CreateKeyRequest, CliError> {
    let tenant = chosen_tenant(admin, options.tenant.as_deref()).await?;
    let app = match &options.app {
        Some(app) => app.clone(),
        None => {
            let mut apps = objects::all(admin, ObjectKind::App, &format!("{tenant}/")).await?;
            apps.retain(|app| app.get("personal_keys").is_none());
            implied(&apps, &[]).as_deref().unwrap_or("default").parse().map_err(CliError::local)?
        }
    };
    Ok(CreateKeyRequest { app: Some(app), ..named_request(&options.name, &tenant)? })
}

/// The tenant that `--tenant` names, or that its absence implies.
pub(crate) async fn chosen_tenant(admin: &AdminClient, given: Option<&str>) -> Result<String, CliError> {
    if let Some(given) = given {
        return resolve_name(admin, ObjectKind::Tenant, given).await;
    }
    implied(&objects::all(admin, ObjectKind::Tenant, "").await?, &["default", FIRST_TENANT]).ok_or_else(|| {
        CliError::new(ExitReason::Invalid, "the key needs a tenant")
            .hint("add --tenant with a name from `portolan tenants list`, or run `portolan tenants create NAME`")
    })
}

/// The name of the only object, or else the first of the `usual` names that one has.
fn implied(candidates: &[Value], usual: &[&str]) -> Option<String> {
    let names: Vec<_> = candidates.iter().map(|object| objects::cell(object, "name")).collect();
    match names.as_slice() {
        [only] => Some(only.clone()),
        _several => usual.iter().map(ToString::to_string).find(|name| names.contains(name)),
    }
}

fn set_paused(NamedKeyArgs { name, report }: &NamedKeyArgs, is_paused: bool) -> CliResult {
    report.run(async |admin| {
        let name = resolve_name(admin, ObjectKind::Key, name).await?;
        let request = EditRequest {
            kind: "key".to_owned(),
            names: vec![name.clone()],
            fields: vec![format!("paused={is_paused}")],
            ..EditRequest::default()
        };
        let done = admin.send(routes::SET_FIELDS, &request).await?;
        await_edges(admin).await;
        out::report(report.json, &done, || {
            out::line(match (is_paused, done.changed) {
                (true, _) => format!("key {name} is paused until `portolan keys resume {name}`"),
                (false, true) => format!("key {name} is no longer paused"),
                (false, false) => format!("key {name} was not paused"),
            });
            done.text.lines().filter(|line| line.starts_with('!')).for_each(out::stderr_line);
        })
    })
}

fn create_request(options: &CreateKeyArgs, named: CreateKeyRequest) -> CreateKeyRequest {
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
        id: options.issue.id.clone().or(named.id),
        display_name: options.display_name.clone().or(named.display_name),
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
        ..named
    }
}

async fn rotate(admin: &AdminClient, options: &RotateKeyArgs) -> CliResult {
    let RotateKeyArgs { name, overlap, issue, confirm: ask, report } = options;
    let name = resolve_name(admin, ObjectKind::Key, name).await?;
    let question = format!(
        "Replace the secret of key {name} in the mesh at {}, and end the old one in {overlap} s?",
        admin.address()
    );
    confirm(&question, ask.yes)?;
    let request = RotateKeyRequest {
        id: Some(issue.id.clone().unwrap_or_else(request_id)),
        overlap_s: Some(*overlap),
        expires: issue.expires,
        expires_in_s: issue.expires_in,
    };
    let issued = admin.send(routes::ROTATE_KEY.at(&name), &request).await?;
    print_issued(&issued, issue.id.is_some(), report.json)
}

/// Prints only the secret to standard output, so that a script can capture it.
pub(crate) fn print_issued(issued: &IssuedKey, has_chosen_id: bool, as_json: bool) -> CliResult {
    let name = &issued.name;
    if issued.secret.is_none() && !has_chosen_id {
        let message = format!("key {name} got its secret, but the response that held it was lost");
        let hint = format!("get another with `portolan keys rotate {name}`");
        return Err(CliError::new(ExitReason::Refused, message).hint(hint));
    }
    out::report(as_json, issued, || {
        let Some(secret) = &issued.secret else {
            out::stderr_line(format_args!(
                "An earlier command with this ID issued the secret of key {name}."
            ));
            return;
        };
        out::line(secret);
        out::stderr_line(format_args!(
            "The secret of key {name} (tenant {}) is not shown again.",
            issued.key.tenant
        ));
        if let Some(until) = issued.key.previous_secret_until {
            out::stderr_line(format_args!("The old secret is valid until {}.", utc(until)));
        }
        if let Some(expires) = issued.key.expires {
            out::stderr_line(format_args!("The key expires at {}.", utc(expires)));
        }
    })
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
    let mut keys = Vec::new();
    let mut cursor = None;
    loop {
        let mut query = QueryString::default();
        let paging = [("limit", Some(PAGE_LIMIT.to_owned())), ("cursor", cursor)];
        for (name, value) in filters.iter().chain(&paging) {
            if let Some(value) = value {
                query.put(name, value);
            }
        }
        let page = admin.call(routes::LIST_API_KEYS.query(&query)).await?;
        keys.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    out::report(options.report.json, &keys, || {
        if keys.is_empty() {
            out::line("no keys match; create one with `portolan keys create NAME`");
        } else {
            table(&keys).print(0);
        }
    })
}

pub fn time(at: Option<WallMs>) -> String {
    at.map_or_else(|| "-".to_owned(), utc)
}

pub fn table(keys: &[ApiKeyRow]) -> Table {
    Table::of(keys)
        .column("name", |key| &key.name)
        .column("tenant", |key| &key.tenant)
        .column("app", |key| &key.app)
        .column("owner", |key| key.owner.as_str())
        .column("state", |key| {
            let overlap = if key.previous_secret_until.is_some() { ", in overlap" } else { "" };
            format!("{}{overlap}", key.state.as_str())
        })
        .column("secret", |key| key.hint.as_ref().map_or_else(|| "-".to_owned(), |hint| format!("...{hint}")))
        .column("expires", |key| time(key.expires))
        .column("last used", |key| time(key.last_used))
        .column("labels", |key| {
            let labels: Vec<_> = key.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            labels.join(", ")
        })
        .column("display name", |key| key.display_name.clone().unwrap_or_default())
        .build()
}
