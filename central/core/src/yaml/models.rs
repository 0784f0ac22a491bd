//! Providers, models and routes.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::tokenizer::Reference;
use base::{ModelName, Name, Tokens};
use settings::{Fields, Kind, Value, flag, positive, text, whole, word};
use wire::catalog::{
    Audio, Auth, DEFAULT_KEY, Dialect, Model, Object, Operation, Provider, ProviderKey, Replica, Route,
    Strategy, Target, Timeouts, Transport,
};

use super::principals::limits;
use super::{Credential, Extra, accounts, auth, mapping, overrides, prices, schemas, serving};
use crate::KeyOf;

pub(super) fn provider(fields: &mut Fields<'_, '_>, extra: &mut Extra<'_>) -> Option<Object> {
    let name: Option<Name> = fields.required("name", word);
    let dialect = fields.or("dialect", dialect, Dialect::Openai);
    let base_url = fields.required("base_url", text);
    let region = fields.optional("region", word);
    let direct = fields.list("direct", word);
    let (auth, request) = (auth::read(fields), overrides::read(fields));
    let default_prices = prices::read_defaults(fields);
    let credential = credential(fields, auth.as_ref());
    let keys = fields.mappings("keys", |key| provider_key(key, auth.as_ref()));
    let limits = accounts::read(fields, name.as_ref());
    if matches!(credential, Some(Some(_))) && keys.as_ref().is_some_and(|keys| !keys.is_empty()) {
        fields.at_fault(
            "credential",
            "give `credential` or `keys`, not both; a key has a credential of its own",
        );
        return None;
    }
    let (provider, credential) = (name?, credential?);
    extra.budgets.extend(limits?);
    let unnamed = credential.map(|secret| (DEFAULT_KEY.parse().ok(), secret));
    let (keys, secrets): (Vec<_>, Vec<_>) = keys?.into_iter().unzip();
    let named = keys.iter().map(|key: &ProviderKey| Some(key.name.clone())).zip(secrets);
    let named = named.filter_map(|(key, secret)| Some((key, secret?)));
    extra.credentials.extend(named.chain(unnamed).filter_map(|(key, secret)| {
        Some(Credential { of: KeyOf::of_provider(provider.clone(), key?), secret })
    }));
    Some(Object::Provider(Provider {
        name: provider,
        dialect: dialect?,
        base_url: base_url?,
        keys,
        auth: auth?,
        request: request?,
        region: region?,
        default_prices: default_prices?.into(),
        direct: Vec::from_iter(direct?.into_iter().flatten().collect::<BTreeSet<_>>()).into(),
    }))
}

/// A key, and its credential unless the one that is sealed stays.
fn provider_key(fields: &mut Fields<'_, '_>, auth: Option<&Auth>) -> Option<(ProviderKey, Option<String>)> {
    let name = fields.required("name", word);
    let credential = credential(fields, auth);
    let weight = fields.or("weight", whole, 1);
    let concurrency = fields.optional("concurrency", whole);
    let requests_per_min = fields.optional("requests_per_min", whole);
    let tokens_per_min = fields.optional("tokens_per_min", whole);
    let key = ProviderKey {
        name: name?,
        weight: weight?,
        concurrency: concurrency?,
        requests_per_min: requests_per_min?,
        tokens_per_min: tokens_per_min?,
    };
    Some((key, credential?))
}

pub(super) fn model(fields: &mut Fields<'_, '_>, extra: &mut Extra<'_>) -> Option<Object> {
    let name: Option<ModelName> = fields.required("name", word);
    let upstream_model = fields.optional("upstream_model", non_empty);
    let dialect = fields.or("dialect", dialect, Dialect::Openai);
    let operations = fields.list("operations", operation);
    let usual = if dialect.is_some_and(|dialect| dialect.offers(Operation::Infer)) {
        Operation::Infer
    } else {
        Operation::Chat
    };
    let operations = operations.map(|given| given.unwrap_or_else(|| vec![usual]));
    let writes = |one: &Operation| one.is_capped() || *one == Operation::Realtime;
    let price = prices::read(fields, operations.as_ref().is_none_or(|all| all.iter().any(writes)));
    let context = fields.optional("context", whole);
    let output_cap = fields.optional("output_cap", whole);
    let tokenizer = fields.optional("tokenizer", tokenizer);
    let image_tokens = fields.optional("image_tokens", whole);
    let audio = fields.mapping("audio", audio);
    let file_tokens = fields.optional("file_tokens", whole);
    let replicas = replicas(fields, name.as_ref(), extra);
    let provider = fields.optional("provider", word);
    let timeouts = fields.mapping("timeouts", timeouts);
    let limits = limits(fields);
    let mapped = operations.iter().flatten().next().copied().unwrap_or(usual);
    let (request, mapping) =
        (overrides::read(fields), fields.mapping("mapping", |of| mapping::read(of, mapped)));
    let schema = fields.mapping("schema", schemas::read);
    let serving = fields.mapping("serving", serving::read);
    Some(Object::Model(Model {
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
    }))
}

fn audio(fields: &mut Fields<'_, '_>) -> Option<Audio> {
    let tokens_per_s = fields.optional("tokens_per_s", positive)?;
    let least_kbps = fields.optional("least_kbps", positive)?;
    let most_tokens = fields.optional("most_tokens", whole)?;
    match (tokens_per_s, least_kbps, most_tokens) {
        (None, _, None) => fields
            .missing("tokens_per_s", "is required where there is no `most_tokens`; add one of them, or both"),
        (None, Some(_), _) => {
            fields
                .missing("tokens_per_s", "is required with `least_kbps`, which tells how long sound may be");
        }
        (_, _, _) => return Some(Audio { tokens_per_s, least_kbps, most_tokens: most_tokens.map(Tokens) }),
    }
    None
}

/// A model's replicas. Their credentials go to `extra`.
fn replicas(
    fields: &mut Fields<'_, '_>,
    model: Option<&ModelName>,
    extra: &mut Extra<'_>,
) -> Option<Vec<Replica>> {
    let current = model.and_then(|name| extra.current.models.get(name));
    let current = current.map_or(&[][..], |model| &model.replicas);
    let (given, model) = (fields.mappings("replicas", |one| replica(one, current))?, model?);
    let mut replicas = Vec::new();
    for (replica, secret) in given {
        extra
            .credentials
            .extend(secret.map(|secret| Credential { of: KeyOf::of_replica(model, &replica), secret }));
        replicas.push(replica);
    }
    Some(replicas)
}

/// A replica and its credential. One that says nothing of a credential keeps what it has in `current`.
fn replica(fields: &mut Fields<'_, '_>, current: &[Replica]) -> Option<(Replica, Option<String>)> {
    let name: Option<Name> = fields.required("name", serving::replica_name);
    let region = fields.required("region", word);
    let url = fields.required("url", text);
    let concurrency = fields.optional("concurrency", whole);
    let requests_per_s = fields.optional("requests_per_s", whole);
    let requests_per_min = fields.optional("requests_per_min", whole);
    let tokens_per_min = fields.optional("tokens_per_min", whole);
    let (secret, authenticated) =
        (credential(fields, Some(&Auth::Dialect)), fields.optional("authenticated", flag));
    let (name, url, secret) = (name?, url?, secret?);
    let was = current.iter().any(|replica| replica.name == name && *replica.authenticated);
    let authenticated = authenticated?.unwrap_or_else(|| was || secret.is_some());
    if secret.is_some() && !authenticated {
        fields.at_fault("credential", "is not used with `authenticated: false`; leave one of them out");
        return None;
    }
    if authenticated && matches!(Transport::of(&url), Some((Transport::Tcp | Transport::Zmq, _))) {
        fields.at_fault(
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
    };
    Some((replica, secret))
}

fn timeouts(fields: &mut Fields<'_, '_>) -> Option<Timeouts> {
    let usual = Timeouts::default();
    let total_ms = fields.or("total_ms", whole, usual.total_ms);
    let within = |usual| total_ms.map_or(usual, |total| total.max(1).min(usual));
    let connect_ms = fields.or("connect_ms", whole, within(usual.connect_ms));
    let first_byte_ms = fields.or("first_byte_ms", whole, within(usual.first_byte_ms));
    let idle_ms = fields.or("idle_ms", whole, within(usual.idle_ms));
    Some(Timeouts {
        connect_ms: connect_ms?,
        first_byte_ms: first_byte_ms?,
        idle_ms: idle_ms?,
        total_ms: total_ms?,
    })
}

pub(super) fn route(fields: &mut Fields<'_, '_>, _extra: &mut Extra<'_>) -> Option<Object> {
    let name = fields.required("name", word);
    let aliases = fields.list("aliases", word);
    let strategy = fields.or("strategy", strategy, Strategy::Ordered);
    let targets = named(fields, "targets", 1, |target| target.or("weight", whole, 1));
    let (stale_if_error_s, last_resort) =
        (fields.optional("stale_if_error_s", positive), fields.optional("last_resort", word));
    Some(Object::Route(Route {
        name: name?,
        aliases: aliases?.unwrap_or_default(),
        strategy: strategy?,
        targets: targets?.into_iter().map(|(model, weight)| Target { model, weight }).collect(),
        stale_if_error_s: stale_if_error_s?,
        last_resort: last_resort?,
    }))
}

/// A list whose items are names, with what is `usual`, or mappings of `model` and `more`.
pub(super) fn named<T: Copy>(
    fields: &mut Fields<'_, '_>,
    list: &'static str,
    usual: T,
    more: impl Fn(&mut Fields<'_, '_>) -> Option<T>,
) -> Option<Vec<(ModelName, T)>> {
    let mut all = Vec::new();
    for item in &fields.items(list) {
        all.push(if matches!(item.value.kind, Kind::Map(_)) {
            fields.mapping_of(item, &|one: &mut Fields<'_, '_>| one.required("model", word).zip(more(one)))
        } else {
            word(item.value).map_err(|what| fields.fault(item.fault(what))).ok().map(|model| (model, usual))
        });
    }
    all.into_iter().collect()
}

fn non_empty(value: &Value) -> Result<String, String> {
    match text(value)? {
        empty if empty.is_empty() => Err("must not be empty; leave it out".to_owned()),
        given => Ok(given),
    }
}

/// A tokenizer of the build, or a file of edges.
fn tokenizer(value: &Value) -> Result<String, String> {
    let name = text(value)?;
    name.parse::<Reference>().map_err(|bad| bad.to_string())?;
    Ok(name)
}

/// A secret that fits its scheme, where that could be read.
fn credential(fields: &mut Fields<'_, '_>, auth: Option<&Auth>) -> Option<Option<String>> {
    let secret = fields.optional("credential", text)?;
    if let Some(Err(bad)) = auth.zip(secret.as_ref()).map(|(auth, secret)| signing::check(auth, secret)) {
        fields.at_fault("credential", bad.to_string());
        return None;
    }
    Some(secret)
}

fn dialect(value: &Value) -> Result<Dialect, String> {
    let given = text(value)?;
    let known = Dialect::ALL.into_iter().find(|dialect| dialect.as_str() == given);
    known.ok_or_else(|| {
        format!("{given:?} is not a dialect; known are {}", Dialect::ALL.map(Dialect::as_str).join(", "))
    })
}

pub(super) fn operation(value: &Value) -> Result<Operation, String> {
    let given = text(value)?;
    let known = Operation::ALL.into_iter().find(|operation| operation.as_str() == given);
    known.ok_or_else(|| {
        format!(
            "{given:?} is not an operation; known are {}",
            Operation::ALL.map(Operation::as_str).join(", ")
        )
    })
}

fn strategy(value: &Value) -> Result<Strategy, String> {
    match text(value)?.as_str() {
        "ordered" => Ok(Strategy::Ordered),
        "weighted" => Ok(Strategy::Weighted),
        other => Err(format!("{other:?} is not a strategy; known are ordered and weighted")),
    }
}
