//! The table `[bucket]`: the S3-compatible bucket that the edges of one region share.

use std::path::{Path, PathBuf};

use egress::Origin;
use runtime::Host;
use rusty_s3::{Credentials, UrlStyle};
use settings::scalar::{FLAG, PATH};
use settings::shape::TEXT;
use settings::{SettingValue, table, text};
use wire::catalog::ProxyChoice;

/// The region in signatures for stores that have no regions.
const DEFAULT_REGION: &str = "us-east-1";

/// The location of a bucket, and how to sign requests to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    pub location: Box<(rusty_s3::Bucket, Origin)>,
    /// The start of every key: empty, or ending in a slash.
    pub prefix: String,
    /// Holds `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, perhaps with `:SESSION_TOKEN`.
    pub credential_file: Option<PathBuf>,
    /// Whether the node's AWS role is used if neither the file nor the environment gives a key.
    pub cloud_identity: bool,
    /// Bytes of stored responses per tenant.
    pub response_bytes: usize,
}

impl BucketConfig {
    /// Reads a `credential_file`.
    ///
    /// # Errors
    /// A message for the operator, which quotes nothing of the file.
    pub async fn read_key(host: &Host, file: &Path) -> Result<Credentials, String> {
        let text = egress::secret_file::read(host, file)
            .await
            .map_err(|error| format!("`bucket.credential_file`: {error}"))?;
        parse_key(&text).ok_or_else(|| {
            "`bucket.credential_file` must hold one line, ACCESS_KEY_ID:SECRET_ACCESS_KEY".to_owned()
        })
    }
}

/// Parses `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, perhaps with `:SESSION_TOKEN`.
pub fn parse_key(text: &str) -> Option<Credentials> {
    let mut parts = text.trim().splitn(3, ':');
    let key = signing_key(parts.next()?, parts.next()?, parts.next());
    (!text.trim().contains(char::is_whitespace)).then_some(key)
}

pub fn signing_key(id: &str, secret: &str, token: Option<&str>) -> Credentials {
    match token {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    }
}

table! {
    pub(super) const BUCKET = fn read(fields) -> BucketConfig;
    /// The name of an existing bucket.
    name: required(TEXT.parsed_by(segment));
    /// The store's URL. Default: Amazon S3 in `region`.
    endpoint: optional(TEXT.parsed_by(endpoint));
    /// The store's region; required without `endpoint`. Default: `us-east-1`.
    region: optional(TEXT.parsed_by(segment));
    /// The start of every key. Meshes that share a bucket need different ones.
    prefix: optional(TEXT.parsed_by(prefix));
    /// Whether the bucket's name is in the path instead of the host name. Default: true with `endpoint`, or if the name
    /// has a dot.
    path_style: optional(FLAG);
    /// A file with `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, perhaps with `:SESSION_TOKEN`, read again every 10 s. Default:
    /// the variables `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`.
    credential_file: optional(PATH);
    /// Whether the node's AWS role is used if neither gives a key. Default: true without `endpoint`.
    cloud_identity: optional(FLAG);
    /// Space for one tenant's stored responses, and as much again for its provider ids. Each id counts at least 4 KiB.
    /// Beyond it, new ones are refused.
    response_bytes: or(super::read::BYTES, 64 << 30);
    {
        let is_aws = endpoint == Some(None);
        if is_aws && region == Some(None) {
            fields.missing("region", "is required for Amazon S3; for another store, set `endpoint`");
        }
        // Amazon's certificate does not cover a name with dots.
        let has_dots = name.as_ref().is_some_and(|name| name.contains('.'));
        let location = locate(name?, endpoint?, region?, path_style?.unwrap_or(!is_aws || has_dots));
        if location.is_none() {
            fields.invalid("name", "does not form a host name with the endpoint; set `path_style = true`");
        }
    }
    => BucketConfig {
        location: Box::new(location?),
        prefix: prefix?.unwrap_or_default(),
        credential_file: credential_file?,
        cloud_identity: cloud_identity?.unwrap_or(is_aws),
        response_bytes: response_bytes?,
    }
}

fn locate(
    name: String,
    endpoint: Option<String>,
    region: Option<String>,
    is_path_style: bool,
) -> Option<(rusty_s3::Bucket, Origin)> {
    let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com{country}"));
    let style = if is_path_style { UrlStyle::Path } else { UrlStyle::VirtualHost };
    let bucket = rusty_s3::Bucket::new(endpoint.parse().ok()?, style, name, region).ok()?;
    let origin: Origin = bucket.base_url().origin().ascii_serialization().parse().ok()?;
    // A proxy could read cleartext requests, and reuse their signatures.
    let proxy = if origin.is_tls() { ProxyChoice::Environment } else { ProxyChoice::Direct };
    Some((bucket, origin.with_proxy(proxy)))
}

fn endpoint(value: &SettingValue) -> Result<String, String> {
    let url = text(value)?;
    if (url.starts_with("http://") || url.starts_with("https://")) && url.parse::<Origin>().is_ok() {
        Ok(url)
    } else {
        Err("must be a URL such as https://s3.example:9000, without a user name or a query".to_owned())
    }
}

fn segment(value: &SettingValue) -> Result<String, String> {
    Some(text(value)?).filter(|name| is_segment(name)).ok_or_else(|| {
        "must be a plain name of 1 to 63 letters, digits, `-`, `_` and `.`, not a URL or a path".to_owned()
    })
}

fn prefix(value: &SettingValue) -> Result<String, String> {
    match text(value)?.trim_matches('/') {
        "" => Ok(String::new()),
        prefix if prefix.len() <= 256 && prefix.split('/').all(is_segment) => Ok(format!("{prefix}/")),
        _other => {
            Err("must be plain names between slashes, such as gateways/prod, in at most 256 bytes".to_owned())
        }
    }
}

fn is_segment(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | '.');
    (1..=63).contains(&name.len()) && !name.starts_with('.') && name.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn a_bucket_is_located_or_its_error_names_the_fix() {
        for (table, expected) in [
            ("name = 'b'\nregion = 'eu-west-1'", "https://b.s3.eu-west-1.amazonaws.com/ true"),
            ("name = 'a.b'\nregion = 'cn-north-1'", "https://s3.cn-north-1.amazonaws.com.cn/a.b/ true"),
            (
                "name = 'b'\nendpoint = 'http://[::1]:9/s3/'\nprefix = '/x/y'",
                "http://[::1]:9/s3/b/x/y/ false",
            ),
            ("name = 'b'", "is required for Amazon S3"),
            ("name = 's3://b'\nregion = 'r'", "not a URL"),
            ("name = 'b'\nendpoint = 'https://key:secret@host'", "without a user name"),
            ("name = 'b'\nendpoint = 'http://10.0.0.1'\npath_style = false", "set `path_style = true`"),
            ("name = 'b'\nregion = 'r'\nprefix = 'a/../b'", "plain names between slashes"),
        ] {
            let text = format!(
                "data = 'd'\ncentral = ['10.0.0.1:1']\n[mesh]\nlisten = '10.0.0.9:1'\ncredentials = 'c'\n\
                 [[ingress]]\nlisten = '127.0.0.1:1'\n[bucket]\n{table}"
            );
            let found = match Config::parse("edge.toml", &text).map(|config| config.bucket.unwrap()) {
                Ok(one) => format!("{}{} {}", one.location.0.base_url(), one.prefix, one.cloud_identity),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected) && !found.contains("secret"), "{table}: {found}");
        }
    }
}
