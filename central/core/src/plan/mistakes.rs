//! Finds values that were probably copied from a provider's page without being converted: prices per token, and URLs of
//! single operations. Only new and changed objects are examined, and the state machine accepts them all.

use base::{NanoUsd, Rates};
use settings::decimal;
use wire::catalog::{Catalog, CatalogObject, Dialect, Model, ObjectId, Operation, RequestOverrides};

use crate::catalog::CatalogProblem;

/// $0.001 per million tokens. Real rates are higher, and the dearest model's rate per single token is lower.
const MIN_PLAUSIBLE_RATE: NanoUsd = NanoUsd(1_000_000);

/// Ends of operations' paths, in lower case. [`operation_path`] also looks for a version before them.
const OPERATION_ENDS: [&str; 25] = [
    "/chat/completions",
    "/completions",
    "/embeddings",
    "/responses",
    "/messages",
    "/messages/count_tokens",
    "/models",
    "/moderations",
    "/rerank",
    "/realtime",
    "/images/generations",
    "/images/edits",
    "/audio/transcriptions",
    "/audio/translations",
    "/audio/speech",
    "/chat",
    "/embed",
    "/generate",
    "/infer",
    "/converse",
    "/converse-stream",
    "/invoke",
    "/invoke-with-response-stream",
    "/openai/deployments",
    "/v1beta",
];

/// The warnings for a new or changed object.
pub(super) fn warnings(object: &CatalogObject) -> Vec<String> {
    let urls = url_mistakes(object).into_iter().filter(|(_problem, is_certain)| !is_certain);
    let mut warnings: Vec<_> =
        urls.map(|(problem, _)| format!("{} {}", problem.field, problem.message)).collect();
    if let CatalogObject::Model(model) = object {
        warnings.extend(unit_warning(model));
    }
    warnings
}

/// The errors of the providers and models that are new or changed in `next`.
pub(super) fn problems(current: &Catalog, next: &Catalog) -> Vec<CatalogProblem> {
    let providers = current.providers.diff(&next.providers).filter_map(|provider| provider.new.cloned());
    let models = current.models.diff(&next.models).filter_map(|model| model.new.cloned());
    let changed = providers.map(CatalogObject::from).chain(models.map(CatalogObject::from));
    let mistakes = changed.flat_map(|object| url_mistakes(&object));
    mistakes.filter_map(|(problem, is_certain)| is_certain.then_some(problem)).collect()
}

/// Adds a missing price to the error about a missing output cap, so that one correction is enough.
pub(super) fn with_missing_price(mut problem: CatalogProblem, next: &Catalog) -> CatalogProblem {
    if let ObjectId::Model(name) = &problem.object
        && problem.field == "output_cap"
        && next.models.get(name).is_some_and(|model| model.output_cap.is_none() && model.price.is_none())
    {
        problem
            .message
            .push_str("; a budget in usd also needs `price`, and `portolan models prices import` finds both");
    }
    problem
}

fn unit_warning(model: &Model) -> Option<String> {
    let rates = model.price.as_ref()?.versions.iter().flat_map(|version| {
        let services = version.service_tiers.iter().map(|service| (&service.rates, &service.tiers));
        let all = services.chain([(&version.rates, &version.tiers)]);
        all.flat_map(|(rates, tiers)| tiers.iter().map(|tier| &tier.rates).chain([rates]))
    });
    let lowest = rates.flat_map(token_rates).flatten().filter(|rate| rate.0 > 0).min_by_key(|rate| rate.0)?;
    (lowest.0 < MIN_PLAUSIBLE_RATE.0).then(|| {
        format!(
            "`price` is in dollars per million tokens, and {} looks like a price per token; if it is, write {}, or no \
             budget in usd will bind",
            decimal::text(lowest),
            decimal::text(NanoUsd(lowest.0 * 1_000_000))
        )
    })
}

const fn token_rates(of: &Rates) -> [Option<NanoUsd>; 9] {
    [
        Some(of.input),
        Some(of.output),
        of.cached_input,
        of.cache_write,
        of.cache_write_1h,
        of.audio_input,
        of.reasoning,
        of.audio_output,
        of.image_output,
    ]
}

/// The URLs that end in an operation's path, each with whether no call to it can succeed.
fn url_mistakes(object: &CatalogObject) -> Vec<(CatalogProblem, bool)> {
    let mistake = |field: String, url: &str, request: &RequestOverrides| {
        let (path, is_certain) = operation_path(url)?;
        let has_own_paths = Operation::ALL.into_iter().any(|one| request.path(one, false).is_some());
        let message =
            format!("ends with {path}, but the gateway appends the operation's path itself; leave that out");
        Some((CatalogProblem { object: object.id(), field, message }, is_certain && !has_own_paths))
    };
    match object {
        // The URL of an MCP server is its whole endpoint.
        CatalogObject::Provider(provider) if provider.dialect == Dialect::Mcp => Vec::new(),
        CatalogObject::Model(model) if model.dialect == Dialect::Mcp => Vec::new(),
        CatalogObject::Provider(provider) => {
            // Its models may set paths of their own, for which a version is a valid root.
            let is_version = provider.base_url.trim_end_matches('/').ends_with("/v1beta");
            let found = mistake("base_url".to_owned(), &provider.base_url, &provider.request);
            found.map(|(problem, is_certain)| (problem, is_certain && !is_version)).into_iter().collect()
        }
        CatalogObject::Model(model) => {
            let replicas = model.replicas.iter().enumerate();
            replicas
                .filter_map(|(at, replica)| {
                    mistake(format!("replicas[{at}].url"), &replica.url, &model.request)
                })
                .collect()
        }
        CatalogObject::Tenant(_)
        | CatalogObject::App(_)
        | CatalogObject::Key(_)
        | CatalogObject::Group(_)
        | CatalogObject::Route(_)
        | CatalogObject::Budget(_)
        | CatalogObject::Issuer(_)
        | CatalogObject::RoleBinding(_)
        | CatalogObject::Region(_)
        | CatalogObject::Guardrail(_)
        | CatalogObject::Prompt(_)
        | CatalogObject::DnsZone(_)
        | CatalogObject::Integration(_) => Vec::new(),
    }
}

/// The part of a URL that is an operation's path. The flag is false for one that a reverse proxy might use as a prefix,
/// such as `/embeddings` or `/api/chat`.
fn operation_path(url: &str) -> Option<(&str, bool)> {
    let (_scheme, rest) = url.split_once("://")?;
    let path = rest.get(rest.find('/')?..)?.trim_end_matches('/');
    let lower = path.to_ascii_lowercase();
    let of_model =
        ["/v1beta/models/", "/v1/models/", "/v2/models/"].iter().find_map(|start| lower.find(start));
    if let Some(start) = of_model {
        return Some((path.get(start..)?, lower.contains(':') || lower.ends_with("/infer")));
    }
    let is_method =
        |segment: &&str| ["content", "contents", "predict"].iter().any(|end| segment.ends_with(end));
    if let Some(method) = lower.rsplit_once(':').map(|(_model, method)| method).filter(is_method) {
        return Some((path.get(path.len() - method.len() - 1..)?, true));
    }
    let (end, root) = OPERATION_ENDS.iter().find_map(|end| Some((*end, lower.strip_suffix(end)?)))?;
    let versioned = ["/v1", "/v1beta", "/v2"].iter().find_map(|version| root.strip_suffix(version));
    let is_certain = versioned.is_some()
        || matches!(end, "/chat/completions" | "/converse" | "/converse-stream" | "/v1beta");
    Some((path.get(versioned.unwrap_or(root).len()..)?, is_certain))
}
