//! Configures a gateway that has no files: the providers whose keys are in the environment, and a first tenant, budget
//! and key.
//!
//! The API owns these objects, so commands and the console can change them. A later start touches a provider only if its
//! variables have changed, and so undoes no edit and no deletion.

use std::collections::BTreeMap;

use base::Epoch;
use central_api::routes;
use commands::admin::keys::{self, FIRST_TENANT};
use commands::admin::objects::providers::{DetectedProvider, all_models};
use commands::admin::objects::write::{ObjectChange, commit};
use commands::admin::objects::{all, cell};
use commands::args::Serve;
use commands::client::AdminClient;
use commands::failure::{CliError, CliResult};
use commands::gateway::directory::{ServeDirectory, read_json, write_json};
use commands::{context, environment, files, names, sources};
use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::catalog::ObjectKind;

pub(crate) const FIRST_KEY: &str = "first";
/// The limit of the first budget, in dollars a month.
pub(crate) const FIRST_BUDGET: u32 = 100;
const NOTE: &str = "set up by portolan serve";

/// The content of `setup.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SetupRecord {
    /// Whether the first key has yet to be created.
    needs_key: bool,
    /// For each provider from the environment, the SHA-256 of its address and key.
    providers: BTreeMap<String, String>,
    /// For each of them, the SHA-256 of its address and that of its key. An absent address has none.
    #[serde(default)]
    variables: BTreeMap<String, (Option<String>, String)>,
}

/// The result of the setup. It has no `Debug`, because it holds a secret.
pub(crate) struct SetupSummary {
    /// The secret of the first key, at the start that creates it.
    pub(crate) secret: Option<String>,
    /// The names of all providers.
    pub(crate) providers: Vec<String>,
    /// A model for a first request.
    pub(crate) model: Option<String>,
}

/// Whether the arguments ask for a setup: `--data` without files starts an empty gateway, for a later `apply`.
pub(crate) fn is_implied(arguments: &Serve) -> bool {
    let has_data_flag = arguments.data != environment::variable(context::DATA).map(Into::into);
    arguments.files.is_empty() && (arguments.setup || !has_data_flag)
}

/// Whether to run the setup at `epoch`. A gateway that was configured in another way gets no provider unasked.
pub(crate) fn is_due(arguments: &Serve, dir: &ServeDirectory, epoch: Epoch) -> bool {
    arguments.setup || files::exists(&dir.setup()) || (epoch == Epoch(0) && is_implied(arguments))
}

/// A gateway that `has_files` by now gets no further provider. Its clients connect to `port`.
pub(crate) async fn run(
    admin: &AdminClient,
    dir: &ServeDirectory,
    has_files: bool,
    port: Option<u16>,
) -> Result<SetupSummary, CliError> {
    let mut record = match read_json(&dir.setup())? {
        Some(record) => record,
        None => SetupRecord {
            needs_key: names_of(admin, ObjectKind::Tenant).await?.is_empty(),
            ..SetupRecord::default()
        },
    };
    write_json(&dir.setup(), &record)?;
    for provider in DetectedProvider::all() {
        if let Err(failure) = follow(admin, &provider, &mut record, has_files, port).await {
            tracing::warn!("{} is not used: {}", provider.key_variable, failure.message());
        }
        write_json(&dir.setup(), &record)?;
    }
    let providers = names_of(admin, ObjectKind::Provider).await?;
    let models = names_of(admin, ObjectKind::Model).await?;
    let mut services = central_core::model_facts::services().iter();
    let model = services
        .find_map(|one| one.example.clone().filter(|_model| models.contains(&format!("{}/*", one.preset))));
    let model = model.or_else(|| models.into_iter().find(|name| !name.ends_with('*')));
    let secret = if std::mem::take(&mut record.needs_key) { create_first_key(admin).await? } else { None };
    write_json(&dir.setup(), &record)?;
    Ok(SetupSummary { secret, providers, model })
}

async fn names_of(admin: &AdminClient, kind: ObjectKind) -> Result<Vec<String>, CliError> {
    Ok(all(admin, kind, "").await?.iter().map(|object| cell(object, "name")).collect())
}

/// Creates a provider with its models, or gives it the key and the address that its variables now have.
async fn follow(
    admin: &AdminClient,
    provider: &DetectedProvider,
    record: &mut SetupRecord,
    has_files: bool,
    port: Option<u16>,
) -> CliResult {
    let name = provider.preset();
    let digest =
        names::sha256_hex(&json!([provider.base_url, sources::variable(provider.key_variable)]).to_string());
    let key = sources::variable(provider.key_variable).unwrap_or_default();
    let variables = (provider.base_url.as_deref().map(names::sha256_hex), names::sha256_hex(key.trim()));
    if record.providers.get(name) == Some(&digest) {
        record.variables.insert(name.to_owned(), variables);
        return Ok(());
    }
    if provider.names_gateway(admin, port).await? {
        return Err(CliError::local("it, or the address beside it, is for clients of this gateway"));
    }
    let stored = all(admin, ObjectKind::Provider, name).await?;
    let owner = stored.iter().find(|known| cell(known, "name") == name).map(|known| cell(known, "owner"));
    let credential = json!({"env": provider.key_variable});
    let fields = match record.variables.get(name) {
        Some((address, _key)) if *address == variables.0 => json!({ "credential": credential }),
        // Neither the key of a proxy may go to the provider, nor the provider's to the proxy.
        Some(_with_address) if variables.0.is_none() => {
            return Err(CliError::local(format!(
                "{} is no longer set; set it again, or run `portolan providers edit {name}`",
                provider.url_variables().join(" or ")
            )));
        }
        _new_address => json!({"base_url": provider.address(), "credential": credential}),
    };
    let update = vec![ObjectChange::edit(ObjectKind::Provider, name, &fields)];
    let (changes, is_trial) = match (record.providers.get(name), owner.as_deref()) {
        (None, None) if !has_files => {
            let new = ObjectChange::create(ObjectKind::Provider, name, &provider.fields());
            (vec![new, all_models(name, true)], false)
        }
        (Some(_changed), Some("api")) => (update, false),
        // A provider that the user created is followed once it has matched the environment.
        (None, Some("api")) => (update, true),
        _deleted_or_of_files => return Ok(()),
    };
    let done = Box::pin(commit(admin, &changes, NOTE, None, is_trial)).await?;
    if is_trial && done.text.starts_with('~') {
        return Err(CliError::local(format!(
            "provider {name} has another key or address; `portolan providers edit {name} --key-env {}` sets this key",
            provider.key_variable
        )));
    }
    record.providers.insert(name.to_owned(), digest);
    record.variables.insert(name.to_owned(), variables);
    Ok(())
}

/// Completes the steps of an interrupted start too. Returns the secret, unless that start created the key.
async fn create_first_key(admin: &AdminClient) -> Result<Option<String>, CliError> {
    if names_of(admin, ObjectKind::Tenant).await?.is_empty() {
        let budget = json!({"tenant": FIRST_TENANT, "unit": "usd", "window": "month", "limit": FIRST_BUDGET});
        let changes = [
            ObjectChange::create(ObjectKind::Tenant, FIRST_TENANT, &json!({})),
            ObjectChange::create(ObjectKind::Budget, "monthly", &budget),
        ];
        Box::pin(commit(admin, &changes, NOTE, None, false)).await?;
    }
    if !names_of(admin, ObjectKind::Key).await?.is_empty() {
        return Ok(None);
    }
    Ok(admin.send(routes::MINT_KEY, &keys::named_request(FIRST_KEY, FIRST_TENANT)?).await?.secret)
}
