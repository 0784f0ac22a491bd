//! AWS Signature Version 4 in headers, as used by every service except S3 (IAM User Guide, "Create a signed AWS API
//! request"), and its variant for Google Cloud Storage.

use data_encoding::HEXLOWER;
use percent_encoding::percent_decode_str;
use wire::catalog::Sigv4;

use crate::{CredentialFormatError, SignableRequest, mac, percent_encode, sha256_hex, split_credential};

/// The headers that sign `request`: its method, target, host, time and body.
///
/// # Errors
/// [`CredentialFormatError`] if the credential is not an access key.
pub fn sign(
    scheme: &Sigv4,
    credential: &str,
    request: &SignableRequest<'_>,
) -> Result<Vec<(&'static str, String)>, CredentialFormatError> {
    let (id, rest) = key(credential)?;
    let (secret, token) = rest.split_once(':').map_or((rest, None), |(secret, token)| (secret, Some(token)));
    let mut headers = vec![("x-amz-date", timestamp(request))];
    headers.extend(token.map(|token| ("x-amz-security-token", token.to_owned())));
    let scope = [scheme.region.as_str(), scheme.service.as_str()];
    let target = canonical_target(request.target);
    headers.push(("authorization", authorization("AWS4", [id, secret], scope, request, &target, &headers)));
    Ok(headers)
}

/// The headers that sign a `request` without a query for Google Cloud Storage, with the id and secret of an HMAC key.
/// With a `generation`, the request applies only to that version of its object; 0 stands for none.
pub fn sign_google_storage(
    key: [&str; 2],
    request: &SignableRequest<'_>,
    generation: Option<u64>,
) -> Vec<(&'static str, String)> {
    let mut headers =
        vec![("x-goog-content-sha256", sha256_hex(request.body)), ("x-goog-date", timestamp(request))];
    headers.extend(generation.map(|number| ("x-goog-if-generation-match", number.to_string())));
    let target = format!("{}\n", request.target);
    headers.push((
        "authorization",
        authorization("GOOG4", key, ["auto", "storage"], request, &target, &headers),
    ));
    headers
}

fn timestamp(request: &SignableRequest<'_>) -> String {
    request.at.timestamp().strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// `target` is in canonical form, and `headers` are sorted.
fn authorization(
    variant: &str,
    [id, secret]: [&str; 2],
    [region, service]: [&str; 2],
    request: &SignableRequest<'_>,
    target: &str,
    headers: &[(&str, String)],
) -> String {
    let time = timestamp(request);
    let algorithm = format!("{variant}-HMAC-SHA256");
    let names = headers.iter().fold("host".to_owned(), |names, (name, _value)| names + ";" + name);
    let lines = headers
        .iter()
        .fold(format!("host:{}\n", request.host), |lines, (name, value)| format!("{lines}{name}:{value}\n"));
    let canonical = [request.method, target, &lines, &names, &sha256_hex(request.body)].join("\n");
    let terminator = format!("{}_request", variant.to_ascii_lowercase());
    let scope = [time.get(..8).unwrap_or_default(), region, service, &terminator];
    let key = scope.iter().fold(format!("{variant}{secret}").into_bytes(), |key, part| mac(&key, part));
    let scope = scope.join("/");
    let signed = [algorithm.as_str(), &time, &scope, &sha256_hex(canonical.as_bytes())].join("\n");
    let signature = HEXLOWER.encode(&mac(&key, &signed));
    format!("{algorithm} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}")
}

pub(crate) fn key(credential: &str) -> Result<(&str, &str), CredentialFormatError> {
    split_credential(credential, "ACCESS_KEY_ID:SECRET_ACCESS_KEY, with :SESSION_TOKEN where there is one")
}

/// Two lines: the path, encoded once more than on the wire; and the query, encoded once and sorted.
fn canonical_target(target: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let path: Vec<_> = path.split('/').map(percent_encode).collect();
    let once = |text| percent_encode(&percent_decode_str(text).decode_utf8_lossy());
    let members = query.split('&').filter(|member| !member.is_empty());
    let pairs = members.map(|member| member.split_once('=').unwrap_or((member, "")));
    let mut pairs: Vec<_> = pairs.map(|(name, value)| [once(name), once(value)]).collect();
    pairs.sort();
    let query: Vec<_> = pairs.iter().map(|pair| pair.join("=")).collect();
    format!("{}\n{}", path.join("/"), query.join("&"))
}
