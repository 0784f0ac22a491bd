//! The settings of a provider and of its keys.

use base::Name;
use serde_json::Value;
use settings::scalar::{FLAG, NAME, POSITIVE, REGION_NAME, U32, U64};
use settings::shape::Shape::List;
use settings::shape::{INTEGER, TEXT};
use settings::{FieldReader, positive, text};
use wire::catalog::policy::ProviderPolicy;
use wire::catalog::policy::provider::StatusFeed;
use wire::catalog::policy::replica::ExtraKeyLimits;
use wire::catalog::{
    Auth, DEFAULT_KEY, Dialect, Provider, ProviderKey, ProviderNetwork, RequestOverrides, UpstreamProfile,
};

use super::secrets::{FieldSecret, SecretReader};
use super::{
    PlainCredential, ReadContext, accounts, auth, mcp, models, network, overrides, presets, prices,
    principals, profile, secrets, status_feed,
};
use crate::CredentialId;
use crate::collect::CollectOrdered as _;

section! {
    pub(super) fn read(fields, file: &mut ReadContext<'_>) -> Provider;
    [export_first: name dialect base_url region direct auth request traits apis errors response network status_feed]
    /// Unique in the mesh; at most 46 characters if it has `limits`.
    name: required(NAME);
    /// Supplies `dialect`, `base_url`, `auth`, `request`, `default_prices`, `traits`, `apis`, `errors` and `response`.
    /// `portolan models presets` lists the presets.
    "preset": manual(presets::SHAPE);
    /// The provider's API.
    dialect: or_shown(models::DIALECT, Dialect::Openai);
    /// Root of the API, without `/v1beta` or an operation's path. Default: required, unless the preset has one.
    base_url: custom(TEXT, fields.required("base_url", text), |url| url);
    { let base_url = base_url.map(mcp::with_query); }
    /// The region where the provider processes data. Without it, the provider gets no request with a `residency`.
    region: optional(REGION_NAME);
    /// Regions whose edges get the credentials and call the provider without central's relay.
    direct: list(REGION_NAME);
    { let direct = direct.map(|regions| Vec::from_iter(regions.into_iter().collect_set())); }
    /// How the credential is sent. Default: the dialect's header.
    auth: custom(auth::SHAPE, auth::read(fields), |stored| auth::to_json(stored));
    /// Changes to paths, headers and bodies.
    request: nested_or_default(RequestOverrides, overrides::read);
    /// Prices for those of its models that have none.
    default_prices: custom(prices::DEFAULTS, prices::read_defaults(fields), |stored| prices::defaults_json(stored));
    profile: flatten(UpstreamProfile, profile::read(fields));
    /// How the provider is reached.
    network: nested_or_default(ProviderNetwork, network::read);
    policy: flatten(ProviderPolicy, policy(fields));
    /// The secret of a single key, named `default`. Stored encrypted. Excludes `keys`. Default: unchanged.
    "credential": manual(secrets::SECRET);
    /// Several credentials, with load balancing and failover between them.
    keys: custom(
        List(&ProviderKey::SHAPE),
        account(fields, name.as_ref(), auth.as_ref(), file),
        |keys| (!keys.is_empty()).then(|| keys.iter().map(ProviderKey::export).collect::<Value>())
    );
    /// Rate limits of the account, across all keys and nodes.
    "limits": manual(accounts::SHAPE);
}

section! {
    fn policy(fields) -> ProviderPolicy;
    /// A status page whose outages make routes try this provider's models last.
    status_feed: nested(StatusFeed, status_feed::read);
    /// Sends the lines of batches at the `flex` tier, unless a batch or a line chooses a tier.
    flex_batches: or(FLAG, false);
    /// The service in the model catalogue that prices its models, `self-hosted` for free ones, or `none`. Default: by its
    /// preset or host.
    catalogue: optional(TEXT.parsed_by(super::listing::service_name));
}

/// Reads `credential`, `keys` and `limits`. Returns the keys, and adds the secrets and the limits' budgets to `file`.
fn account(
    fields: &mut FieldReader<'_, '_>,
    provider: Option<&Name>,
    auth: Option<&Auth>,
    file: &mut ReadContext<'_>,
) -> Option<Vec<ProviderKey>> {
    let unnamed = credential(fields, file.secrets, auth);
    let named = fields.mappings("keys", |of| {
        let mut secret = None;
        key(of, file.secrets, auth, &mut secret).zip(secret)
    });
    let limits = accounts::read(fields, provider);
    let has_keys = named.as_ref().is_some_and(|keys| !keys.is_empty());
    if has_keys && matches!(unnamed, Some(Some(_))) {
        fields.invalid(
            "credential",
            "give `credential` or `keys`, not both; a key has a credential of its own",
        );
        return None;
    }
    if has_keys && auth.is_some_and(Auth::is_identity) {
        fields.invalid("keys", "do not apply to a cloud identity; leave them out, and set rates in `limits`");
        return None;
    }
    let has_limits = limits.as_ref().is_some_and(|limits| !limits.is_empty());
    if (has_keys || has_limits) && auth.is_some_and(Auth::is_client) {
        let field = if has_keys { "keys" } else { "limits" };
        fields.invalid(field, "do not apply, because each client has its own account; leave them out");
        return None;
    }
    file.budgets.extend(limits?);
    let (keys, secrets): (Vec<_>, Vec<_>) = named?.into_iter().unzip();
    let named = keys.iter().map(|key| key.name.clone()).zip(secrets);
    for (key, secret) in named.chain([(DEFAULT_KEY.parse().ok()?, unnamed?)]) {
        let of = CredentialId::of_provider(provider?.clone(), key);
        file.credentials.extend(secret.map(|secret| plain(of, secret)));
    }
    Some(keys)
}

section! {
    /// Stores the result of reading the credential in `secret`. Without a credential, the sealed one is retained.
    fn key(fields, secrets: SecretReader<'_>, auth: Option<&Auth>, secret: &mut Option<Option<FieldSecret>>) -> ProviderKey;
    { fields.reject_blank(&principals::LIMIT_FIELDS); }
    /// Unique in the provider. Receipts, usage and records show it as `provider_key`.
    name: required(NAME);
    /// The secret; required for a new key. Default: unchanged.
    "credential": manual(secrets::SECRET);
    { *secret = credential(fields, secrets, auth); }
    /// Share of conversations among the available keys. Range: from 1.
    weight: or_shown(U32, 1);
    /// Requests in progress, across all models. Default: unlimited.
    concurrency: optional(U32);
    /// Requests per minute, across all models. Default: unlimited.
    requests_per_min: optional(U32);
    /// Input and output tokens per minute, across all models. Default: unlimited.
    tokens_per_min: optional(U64);
    extra_limits: flatten(ExtraKeyLimits, extra_limits(fields));
}

section! {
    fn extra_limits(fields) -> ExtraKeyLimits;
    /// Requests per second, across all models. Default: unlimited.
    requests_per_s: optional(POSITIVE);
    /// Streams in progress, across all models. Default: unlimited.
    streams: optional(POSITIVE);
    /// Tokens per 24 hours, across all models. Default: unlimited.
    tokens_per_day: optional(INTEGER.parsed_by(positive::<u64>));
    /// The nodes whose requests count together towards its limits. Default: `mesh`.
    limit_scope: optional(principals::LIMIT_SCOPE);
}

/// Parses a secret, and checks it against the authentication scheme if that was parsed.
pub(super) fn credential(
    fields: &mut FieldReader<'_, '_>,
    secrets: SecretReader<'_>,
    auth: Option<&Auth>,
) -> Option<Option<FieldSecret>> {
    let secret = secrets.read(fields, "credential")?;
    let checked =
        auth.zip(secret.as_ref()).filter(|(auth, secret)| secret.is_known || !auth.takes_credential());
    if let Some(Err(bad)) = checked.map(|(auth, secret)| signing::check(auth, &secret.text)) {
        fields.invalid("credential", bad.to_string());
        return None;
    }
    Some(secret)
}

pub(super) fn plain(of: CredentialId, secret: FieldSecret) -> PlainCredential {
    PlainCredential { of, secret: secret.text, vault: secret.vault.map(|field| field.to_string()) }
}
