//! Parsing of providers, models and routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::tokenizer::TokenizerRef;
use base::{ModelName, Name, Tokens};
use settings::{FieldReader, SettingValue, ValueKind, flag, positive, text, whole, word};
use wire::catalog::policy::{ModelPolicy, RoutePolicy};
use wire::catalog::{
    AudioBounds, Auth, CatalogObject, DEFAULT_KEY, Dialect, Model, Operation, Provider, ProviderKey, Replica,
    Route, RouteTarget, Transport,
};

use super::principals::{LIMIT_FIELDS, limits};
use super::secrets::{FieldSecret, SecretReader};
use super::{
    PlainCredential, ReadContext, accounts, auth, mapping, network, overrides, prices, profile, schemas,
    serving,
};
use crate::CredentialId;

pub(super) fn provider(
    fields: &mut FieldReader<'_, '_>,
    read_context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name: Option<Name> = fields.required("name", word);
    let dialect = fields.or("dialect", dialect, Dialect::Openai);
    if dialect == Some(Dialect::Mcp) && read_context.level == base::level::FIRST_LEVEL {
        fields.invalid("dialect", "needs format level 2; upgrade every node, then run `portolan level 2`");
    }
    let base_url = fields.required("base_url", text);
    let region = fields.optional("region", word);
    let direct = fields.list("direct", word);
    let (auth, request) = (auth::read(fields), overrides::read(fields));
    let default_prices = prices::read_defaults(fields);
    let (profile, network) = (profile::read(fields), network::read(fields));
    let status_feed = super::status_feed::read(fields);
    let credential = credential(fields, read_context.secrets, auth.as_ref());
    let keys = fields.mappings("keys", |key| provider_key(key, read_context.secrets, auth.as_ref()));
    let limits = accounts::read(fields, name.as_ref());
    if matches!(credential, Some(Some(_))) && keys.as_ref().is_some_and(|keys| !keys.is_empty()) {
        fields.invalid(
            "credential",
            "give `credential` or `keys`, not both; a key has a credential of its own",
        );
        return None;
    }
    if auth.as_ref().is_some_and(Auth::is_identity) && keys.as_ref().is_some_and(|keys| !keys.is_empty()) {
        fields.invalid("keys", "do not apply to a cloud identity; leave them out, and set rates in `limits`");
        return None;
    }
    let (provider, credential) = (name?, credential?);
    read_context.budgets.extend(limits?);
    let unnamed = credential.map(|secret| (DEFAULT_KEY.parse().ok(), secret));
    let (keys, secrets): (Vec<_>, Vec<_>) = keys?.into_iter().unzip();
    let named_keys = keys.iter().map(|key: &ProviderKey| Some(key.name.clone())).zip(secrets);
    let named_keys = named_keys.filter_map(|(key, secret)| Some((key, secret?)));
    read_context.credentials.extend(
        named_keys.chain(unnamed).filter_map(|(key, secret)| {
            Some(plain(CredentialId::of_provider(provider.clone(), key?), secret))
        }),
    );
    Some(CatalogObject::from(Provider {
        name: provider,
        dialect: dialect?,
        base_url: base_url?,
        keys,
        auth: auth?,
        request: request?,
        region: region?,
        default_prices: default_prices?.into(),
        direct: Vec::from_iter(direct?.into_iter().flatten().collect::<BTreeSet<_>>()).into(),
        profile: profile?,
        network: network?.into(),
        policy: Arc::new(wire::catalog::policy::ProviderPolicy { status_feed: status_feed? }).into(),
    }))
}

/// Parses a provider key and its credential. Without a credential, the sealed one is retained.
fn provider_key(
    fields: &mut FieldReader<'_, '_>,
    secrets: SecretReader<'_>,
    auth: Option<&Auth>,
) -> Option<(ProviderKey, Option<FieldSecret>)> {
    fields.reject_blank(&LIMIT_FIELDS);
    let name = fields.required("name", word);
    let credential = credential(fields, secrets, auth);
    let weight = fields.or("weight", whole, 1);
    let concurrency = fields.optional("concurrency", whole);
    let requests_per_min = fields.optional("requests_per_min", whole);
    let tokens_per_min = fields.optional("tokens_per_min", whole);
    let extra_limits = super::replicas::key_limits(fields);
    let key = ProviderKey {
        name: name?,
        weight: weight?,
        concurrency: concurrency?,
        requests_per_min: requests_per_min?,
        tokens_per_min: tokens_per_min?,
        extra_limits: extra_limits?,
    };
    Some((key, credential?))
}

pub(super) fn model(
    fields: &mut FieldReader<'_, '_>,
    read_context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name: Option<ModelName> = fields.required("name", word);
    let upstream_model = fields.optional("upstream_model", non_empty);
    let upstream_model =
        upstream_model.map(|given| given.or_else(|| super::registry::default_upstream(name.as_ref()?)));
    let provider: Option<Option<Name>> = fields.optional("provider", word);
    let inherited = provider.iter().flatten().find_map(|name| read_context.dialect_of(name));
    let dialect = fields.or("dialect", dialect, inherited.unwrap_or_default());
    let operations = fields.list("operations", operation);
    let (operations, profile) = super::traits::capabilities::read(fields, operations);
    let default = match dialect {
        Some(Dialect::Mcp) => Operation::Mcp,
        Some(dialect) if dialect.supports(Operation::Infer) => Operation::Infer,
        Some(_) | None => Operation::Chat,
    };
    let operations = operations.map(|given| given.unwrap_or_else(|| vec![default]));
    let generates_text = |one: &Operation| one.is_capped() || *one == Operation::Realtime;
    let price = prices::read(fields, operations.as_ref().is_none_or(|all| all.iter().any(generates_text)));
    let context = fields.optional("context", whole);
    fields.reject_blank(&["output_cap"]);
    let output_cap = fields.optional("output_cap", whole);
    let tokenizer = fields.optional("tokenizer", tokenizer);
    let image_tokens = fields.optional("image_tokens", whole);
    let audio = fields.mapping("audio", audio);
    let file_tokens = fields.optional("file_tokens", whole);
    let replicas = replicas(fields, name.as_ref(), read_context);
    let timeouts = fields.mapping("timeouts", super::timeouts::read);
    let limits = limits(fields);
    let mapped = operations.iter().flatten().next().copied().unwrap_or(default);
    let (request, mapping) =
        (overrides::read(fields), fields.mapping("mapping", |of| mapping::read(of, mapped)));
    let schema = fields.mapping("schema", schemas::read);
    let serving = fields.mapping("serving", serving::read);
    let (policy, verification) =
        (model_policy(fields, dialect), super::verification::read(fields, name.as_ref()));
    let policy =
        policy.zip(verification).map(|(policy, verification)| ModelPolicy { verification, ..policy });
    let policy = policy.zip(super::lora::read(fields)).map(|(policy, lora)| ModelPolicy { lora, ..policy });
    Some(CatalogObject::from(Model {
        name: name?,
        upstream_model: upstream_model?,
        dialect: dialect?,
        operations: operations?,
        price: price?,
        context: context?.map(Tokens),
        output_cap: output_cap?.map(Tokens),
        tokenizer: tokenizer?,
        image_tokens: image_tokens?.map(Tokens),
        audio: audio?,
        file_tokens: file_tokens?.map(Tokens),
        replicas: replicas?,
        provider: provider?,
        timeouts: timeouts?.unwrap_or_default(),
        limits: limits?,
        request: Box::new(request?),
        mapping: mapping?.map(Arc::new),
        schema: Arc::new(schema?.unwrap_or_default()),
        serving: Arc::new(serving?.unwrap_or_default()),
        profile: profile?,
        policy: Arc::new(policy?).into(),
    }))
}

fn model_policy(fields: &mut FieldReader<'_, '_>, dialect: Option<Dialect>) -> Option<ModelPolicy> {
    let (queue, registration) = (super::replicas::queue(fields), super::replicas::registration(fields));
    let (lifecycle, registry) = (super::registry::lifecycle(fields), super::registry::entry(fields));
    let continuation = fields.mapping("continuation", super::continuation::read);
    let shadow = fields.mapping("shadow", super::shadow::read);
    let inference = super::inference::read(fields);
    let audience = super::access::audience(fields);
    let mcp = super::mcp::server(fields, dialect);
    Some(ModelPolicy {
        mcp: mcp?,
        audience: audience?,
        inference: inference?,
        continuation: continuation?,
        shadow: shadow?,
        lifecycle: lifecycle?,
        registry: registry?,
        queue: queue?,
        registration: registration?,
        ..ModelPolicy::default()
    })
}

fn audio(fields: &mut FieldReader<'_, '_>) -> Option<AudioBounds> {
    let tokens_per_s = fields.optional("tokens_per_s", positive);
    let least_kbps = fields.optional("least_kbps", positive);
    let most_tokens = fields.optional("most_tokens", whole);
    let (tokens_per_s, least_kbps, most_tokens) = (tokens_per_s?, least_kbps?, most_tokens?);
    match (tokens_per_s, least_kbps, most_tokens) {
        (None, _, None) => fields
            .missing("tokens_per_s", "is required where there is no `most_tokens`; add one of them, or both"),
        (None, Some(_), _) => {
            fields
                .missing("tokens_per_s", "is required with `least_kbps`, which bounds the duration of audio");
        }
        (_, _, _) => {
            return Some(AudioBounds { tokens_per_s, least_kbps, most_tokens: most_tokens.map(Tokens) });
        }
    }
    None
}

/// Parses a model's replicas, and adds their credentials to the [`ReadContext`].
fn replicas(
    fields: &mut FieldReader<'_, '_>,
    model: Option<&ModelName>,
    read_context: &mut ReadContext<'_>,
) -> Option<Vec<Replica>> {
    let current = model.and_then(|name| read_context.current.models.get(name));
    let current = current.map_or(&[][..], |model| &model.replicas);
    let (given, model) =
        (fields.mappings("replicas", |one| replica(one, read_context.secrets, current))?, model?);
    let mut replicas = Vec::new();
    for (replica, secret) in given {
        read_context
            .credentials
            .extend(secret.map(|secret| plain(CredentialId::of_replica(model, &replica), secret)));
        replicas.push(replica);
    }
    Some(replicas)
}

/// Parses a replica and its credential. If the file sets neither `credential` nor `authenticated`, the setting in
/// `current` is retained.
fn replica(
    fields: &mut FieldReader<'_, '_>,
    secrets: SecretReader<'_>,
    current: &[Replica],
) -> Option<(Replica, Option<FieldSecret>)> {
    fields.reject_blank(&LIMIT_FIELDS);
    let name: Option<Name> = fields.required("name", serving::replica_name);
    let region = fields.required("region", word);
    let url = fields.required("url", text);
    let concurrency = fields.optional("concurrency", whole);
    let requests_per_s = fields.optional("requests_per_s", whole);
    let requests_per_min = fields.optional("requests_per_min", whole);
    let tokens_per_min = fields.optional("tokens_per_min", whole);
    let policy = super::replicas::policy(fields);
    let (secret, authenticated) =
        (credential(fields, secrets, Some(&Auth::Dialect)), fields.optional("authenticated", flag));
    let (name, url, secret) = (name?, url?, secret?);
    let was = current
        .iter()
        .any(|replica| replica.name == name && *replica.authenticated && !replica.is_registered());
    let authenticated = authenticated?.unwrap_or_else(|| was || secret.is_some());
    if secret.is_some() && !authenticated {
        fields.invalid("credential", "is not used with `authenticated: false`; leave one of them out");
        return None;
    }
    if authenticated && matches!(Transport::from_url(&url), Some((Transport::Tcp | Transport::Zmq, _))) {
        fields.invalid(
            "url",
            "tcp:// and zmq:// carry no credential; leave it out, and set `authenticated: false`",
        );
        return None;
    }
    let replica = Replica {
        name,
        region: region?,
        url,
        concurrency: concurrency?,
        requests_per_s: requests_per_s?,
        requests_per_min: requests_per_min?,
        tokens_per_min: tokens_per_min?,
        authenticated: authenticated.into(),
        policy: policy?,
    };
    Some((replica, secret))
}

pub(super) fn route(
    fields: &mut FieldReader<'_, '_>,
    context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", word);
    let aliases = fields.list("aliases", word);
    let strategy = super::strategies::of_route(fields);
    let targets = named_items(fields, "targets", 1, |target| target.or("weight", whole, 1));
    let (stale_if_error_s, last_resort) =
        (fields.optional("stale_if_error_s", positive), fields.optional("last_resort", word));
    let rules = super::rules::read(fields, context.source);
    let shadow = fields.mapping("shadow", super::shadow::read);
    let cache = fields.mapping("cache", super::cache::read);
    let (guardrails, prompts) =
        (super::guardrails::names(fields, "guardrails"), super::prompts::references(fields));
    let audience = super::access::audience(fields)?;
    Some(CatalogObject::Route(Route {
        name: name?,
        aliases: aliases?.unwrap_or_default(),
        strategy: strategy?.0,
        targets: targets?.into_iter().map(|(model, weight)| RouteTarget { model, weight }).collect(),
        stale_if_error_s: stale_if_error_s?,
        last_resort: last_resort?,
        policy: Arc::new(RoutePolicy {
            rules: rules?,
            selection: strategy?.1,
            shadow: shadow?,
            audience,
            cache: cache?,
            guardrails: guardrails?,
            prompts: prompts?,
        })
        .into(),
    }))
}

/// Parses a list whose items are either names, paired with `default`, or mappings of `model` and the fields that `more`
/// reads.
pub(super) fn named_items<T: Copy>(
    fields: &mut FieldReader<'_, '_>,
    list: &'static str,
    default: T,
    more: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
) -> Option<Vec<(ModelName, T)>> {
    let mut all = Vec::new();
    for item in &fields.items(list) {
        all.push(if matches!(item.value.kind, ValueKind::Map(_)) {
            fields
                .mapping_of(item, &|one: &mut FieldReader<'_, '_>| one.required("model", word).zip(more(one)))
        } else {
            word(item.value)
                .map_err(|what| fields.push_error(item.error(what)))
                .ok()
                .map(|model| (model, default))
        });
    }
    all.into_iter().collect()
}

pub(super) fn non_empty(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        empty if empty.is_empty() => Err("must not be empty; leave it out".to_owned()),
        given => Ok(given),
    }
}

/// Parses the name of a built-in tokenizer, or of a tokenizer file on the edges.
fn tokenizer(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    name.parse::<TokenizerRef>().map_err(|bad| bad.to_string())?;
    Ok(name)
}

/// Parses a secret, and checks it against the authentication scheme if that was parsed.
fn credential(
    fields: &mut FieldReader<'_, '_>,
    secrets: SecretReader<'_>,
    auth: Option<&Auth>,
) -> Option<Option<FieldSecret>> {
    let secret = secrets.read(fields, "credential")?;
    let checked = auth.zip(secret.as_ref()).filter(|(auth, secret)| secret.is_known || auth.is_identity());
    if let Some(Err(bad)) = checked.map(|(auth, secret)| signing::check(auth, &secret.text)) {
        fields.invalid("credential", bad.to_string());
        return None;
    }
    Some(secret)
}

fn plain(of: CredentialId, secret: FieldSecret) -> PlainCredential {
    PlainCredential { of, secret: secret.text, vault: secret.vault.map(|field| field.to_string()) }
}

fn dialect(value: &SettingValue) -> Result<Dialect, String> {
    let given = text(value)?;
    let known = Dialect::ALL.into_iter().find(|dialect| dialect.as_str() == given);
    known.ok_or_else(|| {
        format!(
            "{given:?} is not a dialect; expected one of {}",
            Dialect::ALL.map(Dialect::as_str).join(", ")
        )
    })
}

pub(super) fn operation(value: &SettingValue) -> Result<Operation, String> {
    let given = text(value)?;
    let known = Operation::ALL.into_iter().find(|operation| operation.as_str() == given);
    known.ok_or_else(|| {
        format!(
            "{given:?} is not an operation; expected one of {}",
            Operation::ALL.map(Operation::as_str).join(", ")
        )
    })
}
