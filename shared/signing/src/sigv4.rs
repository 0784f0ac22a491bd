//! AWS Signature Version 4 in headers, as used by every service except S3 (IAM User Guide, "Create a signed AWS API
//! request").

use data_encoding::HEXLOWER;
use percent_encoding::percent_decode_str;
use wire::catalog::Sigv4;

use crate::{
    CredentialFormatError, SignableRequest, mac, percent_encode, sha256_hex, split_credential, to_datetime,
};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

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
    let at = to_datetime(request.at);
    let day = format!("{:04}{:02}{:02}", at.year(), u8::from(at.month()), at.day());
    let time = format!("{day}T{:02}{:02}{:02}Z", at.hour(), at.minute(), at.second());
    let mut headers = vec![("x-amz-date", time.clone())];
    headers.extend(token.map(|token| ("x-amz-security-token", token.to_owned())));

    let names = headers.iter().fold("host".to_owned(), |names, (name, _value)| names + ";" + name);
    let lines = headers
        .iter()
        .fold(format!("host:{}\n", request.host), |lines, (name, value)| format!("{lines}{name}:{value}\n"));
    let canonical =
        [request.method, &canonical_target(request.target), &lines, &names, &sha256_hex(request.body)]
            .join("\n");
    let scope = [&day, &scheme.region, &scheme.service, "aws4_request"];
    let key = scope.iter().fold(format!("AWS4{secret}").into_bytes(), |key, part| mac(&key, part));
    let scope = scope.join("/");
    let signature = HEXLOWER
        .encode(&mac(&key, &[ALGORITHM, &time, &scope, &sha256_hex(canonical.as_bytes())].join("\n")));
    headers.push((
        "authorization",
        format!("{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}"),
    ));
    Ok(headers)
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
