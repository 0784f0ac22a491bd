//! Other spellings of the API's paths: without `/v1`, with it twice, and as Azure's and Google's OpenAI clients send them.

use http::Uri;
use percent_encoding::percent_decode_str;
use wire::catalog::Operation;

/// Path prefixes that stand for `/v1`, in the order in which they are tried.
const ROOTS: [&str; 6] = ["/v1beta/v1beta", "/v1beta/openai", "/openai/v1", "/openai", "/v1/v1", ""];

/// The first path segments below `/v1`.
const RESOURCES: [&str; 14] = [
    "audio",
    "batches",
    "chat",
    "completions",
    "embeddings",
    "files",
    "images",
    "messages",
    "models",
    "moderations",
    "realtime",
    "rerank",
    "responses",
    "streams",
];

/// Rewrites an alias to the standard path. Returns the Azure deployment that it names, which is the model.
pub fn resolve_alias(uri: &mut Uri) -> Option<String> {
    let path = uri.path();
    if path.starts_with("/v1/") && !path.starts_with("/v1/v1/") {
        return None;
    }
    let (deployment, rest) = ROOTS.iter().find_map(|root| below_root(path.strip_prefix(root)?))?;
    let deployment = deployment.map(|name| percent_decode_str(name).decode_utf8_lossy().into_owned());
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(format!("/v1{rest}{query}").parse().ok()?);
    *uri = Uri::from_parts(parts).ok()?;
    deployment
}

/// Splits a path below a root into its deployment, if any, and its path below `/v1`.
fn below_root(path: &str) -> Option<(Option<&str>, &str)> {
    let Some(named) = path.strip_prefix("/deployments/") else {
        let resource = path.strip_prefix('/')?.split('/').next()?;
        return RESOURCES.contains(&resource).then_some((None, path));
    };
    // A name may contain slashes, and `/chat/completions` ends like `/completions`.
    let operations = Operation::ALL.into_iter().filter_map(|one| one.openai_path()?.strip_prefix("/v1"));
    let rest = operations
        .chain(["/responses", "/responses/compact"])
        .filter(|rest| named.ends_with(rest))
        .max_by_key(|rest| rest.len())?;
    Some((Some(named.strip_suffix(rest).filter(|name| !name.is_empty())?), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(target: &str) -> (String, Option<String>) {
        let mut uri = target.parse().unwrap();
        let deployment = resolve_alias(&mut uri);
        (uri.to_string(), deployment)
    }

    #[test]
    fn an_alias_becomes_the_standard_path_and_keeps_its_query() {
        for (alias, standard, deployment) in [
            ("/chat/completions", "/v1/chat/completions", None),
            ("/models/a/b", "/v1/models/a/b", None),
            ("/v1/v1/messages?beta=true", "/v1/messages?beta=true", None),
            ("/openai/responses/r1?api-version=1", "/v1/responses/r1?api-version=1", None),
            ("https://edge/openai/v1/files", "https://edge/v1/files", None),
            ("/v1beta/v1beta/models/m:countTokens", "/v1/models/m:countTokens", None),
            ("/v1beta/openai/embeddings", "/v1/embeddings", None),
            ("/openai/deployments/m/chat/completions?a=1", "/v1/chat/completions?a=1", Some("m")),
            ("/openai/deployments/m/completions", "/v1/completions", Some("m")),
            ("/openai/deployments/a/b%3A8/audio/speech", "/v1/audio/speech", Some("a/b:8")),
            ("/openai/v1/deployments/m/responses", "/v1/responses", Some("m")),
        ] {
            assert_eq!(resolved(alias), (standard.to_owned(), deployment.map(str::to_owned)), "{alias}");
        }
    }

    #[test]
    fn other_paths_are_unchanged() {
        for path in [
            "/v1/chat/completions",
            "/v1beta/models/m:countTokens",
            "/v2/models/m/infer",
            "/metrics",
            "/openai/metrics",
            "/openai/deployments//embeddings",
            "/openai/deployments/m",
            "*",
        ] {
            assert_eq!(resolved(path), (path.to_owned(), None));
        }
    }

    #[test]
    fn a_mutated_alias_is_unchanged_or_leads_below_v1_with_its_query() {
        let samples =
            ["/openai/deployments/a/b%3A8/audio/speech?a=1", "/v1beta/v1beta/models/m:countTokens?alt=sse"];
        fuzzing::check_text(&samples, |target| {
            let Ok(given) = target.parse::<Uri>() else { return };
            let mut uri = given.clone();
            resolve_alias(&mut uri);
            assert!(uri == given || uri.path().starts_with("/v1/"), "{uri}");
            assert_eq!((uri.query(), uri.authority()), (given.query(), given.authority()));
        });
    }
}
