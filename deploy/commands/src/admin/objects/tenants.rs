//! `portolan tenants create`: a tenant with its first key and its budget.

use base::Name;
use central_api::{CreateKeyRequest, KeyBudget, NewTenant, routes};
use central_core::keys::free_name;
use serde_json::{Value, json};
use wire::catalog::ObjectKind;

use super::write::ObjectChange;
use super::{all, await_edges, cell, usage_error};
use crate::admin::keys;
use crate::args::objects::WriteArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::out;

/// The display name and the budget of the new tenant `name`. The budget has the tenant's name, if that is free.
pub(super) async fn defaults(
    admin: &AdminClient,
    name: &str,
    options: &WriteArgs,
) -> Result<(Value, Vec<ObjectChange>), CliError> {
    let own = json!({"display_name": (name != options.name).then_some(&options.name)});
    let Some(KeyBudget { limit, unit, window, time_zone }) = budget(options) else {
        return Ok((own, Vec::new()));
    };
    let known = all(admin, ObjectKind::Budget, name).await?;
    let free = free_name(name, |wanted| known.iter().any(|budget| cell(budget, "name") == wanted.as_str()));
    let fields =
        json!({"tenant": name, "limit": limit, "unit": unit, "window": window, "time_zone": time_zone});
    Ok((
        own,
        vec![ObjectChange::create(ObjectKind::Budget, free.as_ref().map_or(name, Name::as_str), &fields)],
    ))
}

fn budget(options: &WriteArgs) -> Option<KeyBudget> {
    options.value("budget").map(|limit| KeyBudget {
        limit: json!(limit),
        unit: Some("usd".to_owned()),
        window: Some(options.value("budget-window").unwrap_or("month").to_owned()),
        time_zone: options.value("budget-time-zone").map(str::to_owned),
    })
}

pub(super) async fn create_with_key(
    admin: &AdminClient,
    tenant: &ObjectChange,
    options: &WriteArgs,
) -> CliResult {
    if options.edit.base.is_some() || options.edit.note.is_some() {
        return Err(usage_error("--base and --note need --no-key").hint("then run `portolan keys create`"));
    }
    let name = tenant.name.as_str();
    let fields = tenant.to_json()?.as_object().cloned().unwrap_or_default();
    let request = CreateKeyRequest {
        new_tenant: Some(NewTenant { fields, budget: budget(options) }),
        ..keys::named_request(options.value("key").unwrap_or(options.name.as_str()), name)?
    };
    let issued = admin.send(routes::MINT_KEY, &request).await?;
    if !options.edit.report.json {
        let budget = if options.value("budget").is_some() { "a budget" } else { "no budget" };
        out::stderr_line(format_args!("Created tenant {name}, with {budget} and this key:"));
    }
    keys::print_issued(&issued, false, options.edit.report.json)?;
    await_edges(admin).await;
    Ok(())
}
