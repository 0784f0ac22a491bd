//! `portolan people`: personal keys, for their holders and for a tenant's admins.

use std::collections::BTreeMap;

use base::{ModelName, Name, TenantName};
use central_api::{
    BudgetAccount, ChangeResponse, KeyBudget, MeResponse, PeoplePage, PersonRequest, PersonalKey,
    PersonalKeysRequest, routes,
};
use serde_json::Value;

use super::objects::await_edges;
use super::status::amount;
use super::{keys, login, print_json, receipts};
use crate::args::OutputFormat;
use crate::args::login::LoginArgs;
use crate::args::people::{EnableArgs, People, PersonArgs, TeamArgs};
use crate::client::AdminClient;
use crate::confirm::confirm;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::out::{self, Table};
use crate::process;

const PLACEHOLDER_URL: &str = "https://gateway.example";
const SHOWN_REQUESTS: usize = 10;

pub fn run(command: &People) -> CliResult {
    match command {
        People::Key { tenant, model, login } => create_key(tenant.as_deref(), model.as_ref(), login),
        People::Me { revoke, team } => {
            team.report.run(async |admin| show_own(admin, team, revoke.as_ref()).await)
        }
        People::Enable(options) => change(&options.team, routes::SET_PERSONAL_KEYS, &terms(options)),
        People::Disable(team) => change(
            team,
            routes::SET_PERSONAL_KEYS,
            &PersonalKeysRequest { paused: Some(true), ..Default::default() },
        ),
        People::List(team) => team.report.run(async |admin| list(admin, team).await),
        People::Budget { who, limit } => change_person(who, Some(limit.clone()), None),
        People::Remove { who, confirm: ask } => {
            confirm(&format!("Permanently revoke the personal keys of {}?", who.person), ask.yes)?;
            change_person(who, None, Some(true))
        }
        People::Readmit(who) => change_person(who, None, Some(false)),
    }
}

fn terms(options: &EnableArgs) -> PersonalKeysRequest {
    let mut claims: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, value) in options.claims.iter().cloned() {
        claims.entry(name).or_default().push(value);
    }
    let budget = |limit| KeyBudget {
        limit: Value::String(limit),
        unit: None,
        window: options.budget_window.clone(),
        time_zone: None,
    };
    PersonalKeysRequest {
        issuer: options.issuer.clone(),
        everyone: options.everyone.then_some(true),
        groups: (!options.groups.is_empty()).then(|| options.groups.clone()),
        claims: (!claims.is_empty()).then_some(claims),
        models: (!options.models.is_empty()).then(|| options.models.clone()),
        lifetime_s: options.lifetime,
        paused: Some(false),
        budget: options.budget.clone().map(budget),
    }
}

fn change_person(who: &PersonArgs, budget: Option<String>, removed: Option<bool>) -> CliResult {
    change(&who.team, routes::SET_PERSON, &PersonRequest { person: who.person.clone(), budget, removed })
}

fn change<Q: serde::Serialize + Sync>(
    team: &TeamArgs,
    route: routes::Route<Q, ChangeResponse>,
    request: &Q,
) -> CliResult {
    team.report.run(async |admin| {
        let tenant = keys::chosen_tenant(admin, team.tenant.as_deref()).await?;
        let done = admin.send(route.at(tenant), request).await?;
        await_edges(admin).await;
        out::report(team.report.json, &done, || done.text.lines().for_each(out::line))
    })
}

async fn list(admin: &AdminClient, team: &TeamArgs) -> CliResult {
    let tenant = keys::chosen_tenant(admin, team.tenant.as_deref()).await?;
    let route = || routes::LIST_PEOPLE.at(&tenant).query("limit=1000");
    let PeoplePage { items: mut people, mut next } = admin.call(route()).await?;
    while let Some(cursor) = next {
        let page = admin.call(route().query(format!("cursor={cursor}"))).await?;
        people.extend(page.items);
        next = page.next;
    }
    people.sort_by(|one, other| one.name.cmp(&other.name));
    out::report(team.report.json, &people, || {
        Table::of(&people)
            .column("name", |person| &person.name)
            .column("spent", |person| spending(&person.budgets))
            .column("keys", |person| match (person.removed, person.left && person.active_keys == 0) {
                (true, _) => "removed".to_owned(),
                (false, true) => "left the group".to_owned(),
                (false, false) => person.active_keys.to_string(),
            })
            .column("last used", |person| keys::time(person.last_used))
            .column("lapses", |person| keys::time(person.lapses))
            .column("subject", |person| &person.subject)
            .column("user hash", |person| &person.user_hash)
            .build()
            .print_or(format_args!("nobody has a personal key of tenant {tenant}"));
    })
}

fn spending(accounts: &[BudgetAccount]) -> String {
    let text =
        |one: &BudgetAccount| format!("{} of {}", amount(one.unit, one.spent), amount(one.unit, one.limit));
    if accounts.is_empty() {
        "no budget".to_owned()
    } else {
        accounts.iter().map(text).collect::<Vec<_>>().join(", ")
    }
}

/// The tenant of the caller's keys: the `named` one, or else the only one.
fn own_tenant(me: &MeResponse, named: Option<&str>) -> Result<String, CliError> {
    let offered: Vec<_> = me.personal_tenants.iter().map(TenantName::as_str).collect();
    let tenant = match (offered.as_slice(), named) {
        ([], _) => {
            return Err(CliError::new(
                ExitReason::Refused,
                format!("no tenant offers {} personal keys", me.name),
            )
            .hint("a tenant's admin turns them on with `portolan people enable`; then sign in again"));
        }
        ([only], None) => *only,
        (all, Some(name)) if all.contains(&name) => name,
        (all, _) => {
            return Err(CliError::new(
                ExitReason::Usage,
                format!("--tenant must be one of {}", all.join(", ")),
            ));
        }
    };
    Ok(tenant.to_owned())
}

async fn show_own(admin: &AdminClient, team: &TeamArgs, revoke: Option<&Name>) -> CliResult {
    let tenant = own_tenant(&admin.call(routes::GET_ME).await?, team.tenant.as_deref())?;
    if let Some(name) = revoke {
        admin.call(routes::REVOKE_PERSONAL_KEY.at(name)).await?;
    }
    let own = admin.call(routes::GET_PERSONAL_KEYS.at(tenant)).await?;
    out::report(team.report.json, &own, || {
        out::line(format_args!("Spent in tenant {}: {}", own.tenant, spending(&own.budgets)));
        let newest = own.receipts.get(..SHOWN_REQUESTS).unwrap_or(&own.receipts);
        for table in [keys::table(&own.keys), receipts::table(newest, OutputFormat::Table)] {
            out::line("");
            table.without(&["tenant", "app", "owner", "labels", "display name", "user"]).print(0);
        }
    })
}

/// Prints only shell commands to standard output, so that they can be saved or evaluated.
fn create_key(tenant: Option<&str>, model: Option<&ModelName>, options: &LoginArgs) -> CliResult {
    let key: PersonalKey = process::block_on(async {
        let (admin, me) = login::start_session(options).await?;
        admin.call(routes::MINT_PERSONAL_KEY.at(own_tenant(&me, tenant)?)).await
    })?;
    if options.report.json {
        return print_json(&key);
    }
    let secret = key.issued.secret.as_deref().ok_or_else(|| CliError::local("central sent no secret"))?;
    let model = model.or_else(|| key.allowed_models.iter().find(|name| !name.is_pattern()));
    let url = key.gateway_url.as_deref().unwrap_or(PLACEHOLDER_URL).trim_end_matches('/');
    print_settings(secret, url, model.map_or("MODEL", ModelName::as_str));
    if key.gateway_url.is_none() {
        out::stderr_line(format_args!("Replace {PLACEHOLDER_URL} with your gateway's address."));
    }
    if model.is_none() {
        out::stderr_line("Replace MODEL with a model's name.");
    }
    out::stderr_line(format_args!(
        "The secret is not shown again. The key lapses at {}; `portolan auth login` renews it.",
        keys::time(key.issued.key.expires)
    ));
    Ok(())
}

fn print_settings(secret: &str, url: &str, model: &str) {
    let openai_url = format!("{url}/v1");
    for (name, value) in [
        ("PORTOLAN_KEY", secret),
        ("ANTHROPIC_BASE_URL", url),
        ("ANTHROPIC_AUTH_TOKEN", secret),
        ("ANTHROPIC_MODEL", model),
        ("ANTHROPIC_DEFAULT_HAIKU_MODEL", model),
        ("OPENAI_BASE_URL", openai_url.as_str()),
        ("OPENAI_API_KEY", secret),
    ] {
        out::line(format_args!("export {name}={}", out::shell_quote(value.as_ref())));
    }
    out::line(
        "# Claude Code and the SDKs read these. Codex also needs this at the top of ~/.codex/config.toml:",
    );
    out::line(format_args!("#   model = {model:?}"));
    out::line(r#"#   model_provider = "portolan""#);
    out::line(format_args!(
        r#"#   model_providers.portolan = {{ name = "Portolan", base_url = {openai_url:?}, env_key = "PORTOLAN_KEY" }}"#
    ));
}
