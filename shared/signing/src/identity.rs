//! Cloud identities: the responses of identity endpoints, and the hosts that may receive the resulting tokens.

use std::time::Duration;

use base::WallMs;
use serde_json::Value;
use wire::catalog::CloudIdentity;

use crate::oauth2;

/// Bounds of a lifetime that is derived from an expiry time. The lower one covers a node whose clock is ahead, and a
/// metadata service that keeps returning an old token during an outage.
const MIN_LIFETIME_S: u64 = 60;
const MAX_LIFETIME_S: u64 = 24 * 3_600;

/// Maximum length of an error code that is reported.
const MAX_CODE_LEN: usize = 48;

/// The domains of Azure's model APIs. Each resource is one label below them.
const AZURE_DOMAINS: [&str; 7] = [
    "openai.azure.com",
    "cognitiveservices.azure.com",
    "services.ai.azure.com",
    "openai.azure.us",
    "cognitiveservices.azure.us",
    "openai.azure.cn",
    "cognitiveservices.azure.cn",
];

/// Whether `host` is a model API that the identity's cloud operates. A cloud's other hosts do not qualify: some are
/// controlled by its customers, and others would let a provider's configuration act with the node's permissions.
pub fn is_model_api(identity: &CloudIdentity, host: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let labels: Vec<_> = host.split('.').collect();
    match identity {
        CloudIdentity::Aws(_) => is_aws_model_api(&labels),
        CloudIdentity::Google => match labels.as_slice() {
            [api, "googleapis", "com"] => {
                matches!(*api, "aiplatform" | "generativelanguage") || api.ends_with("-aiplatform")
            }
            other => matches!(other, ["aiplatform", _, "rep", "googleapis", "com"]),
        },
        CloudIdentity::Azure { .. } => {
            host.split_once('.').is_some_and(|(_resource, domain)| AZURE_DOMAINS.contains(&domain))
        }
    }
}

fn is_aws_model_api(labels: &[&str]) -> bool {
    let (service, region) = match labels {
        [_, service @ .., region, "vpce", "amazonaws", "com"]
        | [service @ .., region, "amazonaws", "com"]
        | [service @ .., region, "amazonaws", "com", "cn"]
        | [service @ .., region, "api", "aws"] => (service, region),
        _other => return false,
    };
    is_aws_region(region)
        && matches!(
            service,
            ["bedrock-runtime" | "bedrock-runtime-fips" | "bedrock-mantle"]
                | ["runtime" | "runtime-fips", "sagemaker"]
        )
}

/// Whether `name` has the form of `eu-central-1`. S3's labels, below which customers choose names, do not.
pub fn is_aws_region(name: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(words, number)| {
        number.parse::<u8>().is_ok() && words.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
    })
}

/// Reads the XML response of STS. Returns the credential in the form that [`crate::sigv4`] takes, and its lifetime.
pub fn aws_sts_credential(body: &[u8], now: WallMs) -> Option<(String, Duration)> {
    let body = str::from_utf8(body).ok()?;
    let fields = ["AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"];
    aws_credential(fields.map(|name| xml_text(body, name)), now)
}

/// Like [`aws_sts_credential`], for the JSON of the container and instance metadata endpoints.
pub fn aws_metadata_credential(body: &[u8], now: WallMs) -> Option<(String, Duration)> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let fields = ["AccessKeyId", "SecretAccessKey", "Token", "Expiration"];
    aws_credential(fields.map(|name| body.get(name)?.as_str()), now)
}

fn aws_credential(
    [id, secret, token, expiration]: [Option<&str>; 4],
    now: WallMs,
) -> Option<(String, Duration)> {
    let parts = [id?, secret?, token?];
    let lifetime = until_timestamp(expiration?, now)?;
    parts.into_iter().all(is_visible).then(|| (parts.join(":"), lifetime))
}

/// Reads the response of Google's `generateAccessToken`, which impersonates a service account.
pub fn google_impersonated_token(body: &[u8], now: WallMs) -> Option<(String, Duration)> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let token = body.get("accessToken")?.as_str().filter(|token| is_visible(token))?;
    Some((token.to_owned(), until_timestamp(body.get("expireTime")?.as_str()?, now)?))
}

/// Reads the token of an Azure managed identity. The endpoint caches tokens, so `expires_on` takes precedence.
pub fn azure_managed_token(body: &[u8], now: WallMs) -> Option<(String, Duration)> {
    let (token, lifetime) = oauth2::token(body)?;
    let body: Value = serde_json::from_slice(body).ok()?;
    let expiry = body.get("expires_on").and_then(|at| at.as_u64().or_else(|| at.as_str()?.parse().ok()));
    Some((token, expiry.map_or(lifetime, |expiry| until(expiry, now))))
}

/// Returns the code of an error response, such as `InvalidIdentityToken`. The rest may echo a token.
pub fn error_code(body: &[u8]) -> Option<String> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let in_json =
        ["/error", "/error/status", "/Code", "/code"].iter().find_map(|at| json.pointer(at)?.as_str());
    let code = in_json.or_else(|| xml_text(str::from_utf8(body).ok()?, "Code"))?;
    let is_word =
        code.len() <= MAX_CODE_LEN && code.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    is_word.then(|| code.to_owned())
}

/// The text of the first element with this name. The values that are read contain no character that XML escapes.
fn xml_text<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_before, rest) = document.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _after)| text.trim())
}

fn until_timestamp(expiry: &str, now: WallMs) -> Option<Duration> {
    Some(until(WallMs::parse(expiry)?.as_millis() / 1_000, now))
}

fn until(expiry_s: u64, now: WallMs) -> Duration {
    Duration::from_secs(
        expiry_s.saturating_sub(now.as_millis() / 1_000).clamp(MIN_LIFETIME_S, MAX_LIFETIME_S),
    )
}

fn is_visible(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use wire::catalog::Sigv4;

    use super::*;

    #[test]
    fn only_a_clouds_own_model_apis_may_receive_its_tokens() {
        let aws = CloudIdentity::Aws(Sigv4 { region: "eu-west-1".into(), service: "bedrock".into() });
        let clouds = [aws, CloudIdentity::Google, CloudIdentity::Azure { scope: String::new() }];
        let hosts = [
            ("bedrock-runtime.eu-west-1.amazonaws.com", Some(0)),
            ("vpce-0a1b.bedrock-runtime.us-gov-west-1.vpce.amazonaws.com", Some(0)),
            ("runtime.sagemaker.cn-north-1.amazonaws.com.cn", Some(0)),
            ("europe-west4-aiplatform.googleapis.com", Some(1)),
            ("aiplatform.eu.rep.googleapis.com", Some(1)),
            ("Acme.OpenAI.azure.com", Some(2)),
            ("bedrock-runtime.s3.amazonaws.com", None),
            ("bedrock-runtime.s3-us-west-2.amazonaws.com", None),
            ("sts.eu-west-1.amazonaws.com", None),
            ("bedrock-runtime.eu-west-1.amazonaws.com.example", None),
            ("iamcredentials.googleapis.com", None),
            ("x-aiplatform.storage.googleapis.com", None),
            ("acme.azure-api.net", None),
            ("acme.notopenai.azure.com", None),
        ];
        for (host, cloud) in hosts {
            assert_eq!(clouds.iter().position(|identity| is_model_api(identity, host)), cloud, "{host}");
        }
    }

    #[test]
    fn a_lifetime_runs_to_the_expiry_time_within_bounds() {
        let now = WallMs::default().plus(Duration::from_secs(3_600));
        for (expiry, seconds) in [("01T02:00:00Z", 3_600), ("01T00:00:00.5Z", 60), ("09T00:00:00Z", 86_400)] {
            let body = format!(
                r#"{{"AccessKeyId":"a","SecretAccessKey":"b","Token":"c","Expiration":"1970-01-{expiry}"}}"#
            );
            let read = aws_metadata_credential(body.as_bytes(), now);
            assert_eq!(read, Some(("a:b:c".to_owned(), Duration::from_secs(seconds))));
        }
        let cached = br#"{"access_token":"t","expires_in":"86400","expires_on":"4200"}"#;
        assert_eq!(azure_managed_token(cached, now), Some(("t".to_owned(), Duration::from_secs(600))));
    }

    #[test]
    fn only_a_plain_code_is_taken_from_an_error() {
        assert_eq!(error_code(b"<Error><Code>ExpiredToken</Code></Error>").unwrap(), "ExpiredToken");
        assert_eq!(error_code(br#"{"error":{"status":"PERMISSION_DENIED"}}"#).unwrap(), "PERMISSION_DENIED");
        assert_eq!(error_code(br#"{"error":"bad token eyJ0.e30.c2ln"}"#), None);
    }
}
