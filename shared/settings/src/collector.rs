//! The settings of an OTLP collector, which edges and central nodes share in their `[traces]` tables.

use std::collections::BTreeMap;
use std::path::PathBuf;

use http::{HeaderName, HeaderValue, Uri};

use crate::scalar::PATH;
use crate::shape::{Shape, TEXT};
use crate::{SettingValue, path, text};

/// Headers that describe the request itself, and that the exporter therefore sets.
const RESERVED_HEADERS: [&str; 6] =
    ["connection", "content-encoding", "content-length", "content-type", "host", "transfer-encoding"];

const TRACES_PATH: &str = "/v1/traces";

/// The place and the credentials of a collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectorConfig {
    /// The collector's root URL, which `/v1/traces` is appended to. It has no credentials and no query.
    pub endpoint: String,
    /// `None` leaves the choice to the environment.
    pub protocol: Option<OtlpProtocol>,
    /// The percent-encoded `USER:PASSWORD` of the configured URL. It is marked sensitive, so `Debug` hides it.
    pub user_info: Option<HeaderValue>,
    /// PEM file of CAs to trust, in addition to the public ones and the system's.
    pub authorities: Option<PathBuf>,
    /// Headers of every export, by lower-case name. The values are marked sensitive, so `Debug` hides them.
    pub headers: BTreeMap<String, HeaderValue>,
    /// Headers whose values are the contents of files.
    pub header_files: BTreeMap<String, PathBuf>,
}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpProtocol {
    /// Protocol buffers in the body of a POST.
    Http,
    /// A unary gRPC call.
    Grpc,
}

impl OtlpProtocol {
    /// The protocol that OpenTelemetry calls `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "http/protobuf" => Some(Self::Http),
            "grpc" => Some(Self::Grpc),
            _other => None,
        }
    }
}

impl CollectorConfig {
    /// The collector at `url`, without other settings. `None` if that is not a collector's URL.
    pub fn at(url: &str) -> Option<Self> {
        let (endpoint, user_info) = endpoint(url).ok()?;
        Some(Self {
            endpoint,
            protocol: None,
            user_info,
            authorities: None,
            headers: BTreeMap::new(),
            header_files: BTreeMap::new(),
        })
    }

    /// The URL that spans are posted to.
    pub fn traces_url(&self) -> String {
        format!("{}{TRACES_PATH}", self.endpoint)
    }
}

crate::table! {
    /// Reads the collector's fields of a `[traces]` table.
    pub const COLLECTOR = fn collector(fields) -> CollectorConfig;
    /// Root of an OTLP collector, or its URL with `/v1/traces`; `http` or `https`.
    url "endpoint": required(TEXT.read_by(|value| endpoint(&text(value)?)));
    /// The transport of OTLP. Default: that of `OTEL_EXPORTER_OTLP_PROTOCOL`, or `http/protobuf`.
    protocol: optional(Shape::OneOf(&["http/protobuf", "grpc"]).read_by(otlp_protocol));
    /// PEM file of CAs to trust for the collector, besides the public ones and the system's.
    authorities: optional(PATH);
    /// Headers of every export, by name.
    headers: custom(Shape::MapOf(&TEXT), fields.entries("headers", header_name, |value| header_value(&text(value)?)));
    /// Headers whose values are read from files at startup, by name.
    header_files: custom(Shape::MapOf(&TEXT), fields.entries("header_files", header_name, path));
    {
        let headers = headers?;
        let header_files = header_files?;
        if let Some(name) = header_files.keys().find(|name| headers.contains_key(*name)) {
            fields.invalid("header_files", format!("{name:?} is also in `headers`; remove one of them"));
        }
        let (endpoint, user_info) = url?;
    }
    => CollectorConfig { endpoint, protocol: protocol?, user_info, authorities: authorities?, headers, header_files }
}

fn otlp_protocol(value: &SettingValue) -> Result<OtlpProtocol, String> {
    OtlpProtocol::from_name(&text(value)?).ok_or_else(|| "must be `http/protobuf` or `grpc`".to_owned())
}

/// Parses a header for a collector.
///
/// # Errors
/// A message with the problem, which quotes neither the name nor the value.
pub fn collector_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    Ok((allowed_name(name)?, header_value(value)?))
}

/// The root URL, and the credentials that it had.
fn endpoint(url: &str) -> Result<(String, Option<HeaderValue>), String> {
    let root = url.parse::<Uri>().ok().filter(|uri| uri.query().is_none()).and_then(|uri| {
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let authority = uri.authority()?.as_str();
        let (user_info, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let path = uri.path().trim_end_matches('/');
        let root = format!("{scheme}://{server}{}", path.trim_suffix(TRACES_PATH));
        Some((root, header_value(user_info).ok()))
    });
    if let Some(root) = root {
        return Ok(root);
    }
    Err("is not a collector URL; give the root of its OTLP endpoint, such as http://127.0.0.1:4318 or \
         https://otlp.example.com, and put credentials in `header_files`"
        .to_owned())
}

fn header_name(value: &SettingValue) -> Result<String, String> {
    allowed_name(&text(value)?).map(|name| name.as_str().to_owned())
}

fn allowed_name(name: &str) -> Result<HeaderName, String> {
    match name.parse::<HeaderName>() {
        Ok(name) if RESERVED_HEADERS.contains(&name.as_str()) => {
            Err("is a header that the exporter sets itself; remove it".to_owned())
        }
        Ok(name) => Ok(name),
        Err(_invalid) => Err("is not a header name; use letters, digits and '-'".to_owned()),
    }
}

fn header_value(given: &str) -> Result<HeaderValue, String> {
    let value = HeaderValue::from_bytes(given.trim().as_bytes()).ok().filter(|value| !value.is_empty());
    let mut value = value.ok_or("is not a header value; give one line of text")?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list_faults;

    #[test]
    fn a_collector_may_use_tls_and_headers_whose_values_are_never_shown() {
        let config = read(
            "endpoint = 'https://otlp.example.com/otlp'\nauthorities = 'ca.pem'\n\
             headers = { X-Team = 'sesame' }\nheader_files = { authorization = 'token' }",
        )
        .unwrap();
        assert_eq!(config.headers["x-team"], "sesame");
        assert_eq!(config.header_files["authorization"], PathBuf::from("token"));
        assert!(!format!("{config:?}").contains("sesame"));
    }

    #[test]
    fn a_header_may_have_text_outside_ascii() {
        let config = read("endpoint = 'http://c:4318'\nheaders = { x-team = 'Büro' }").unwrap();
        assert_eq!(config.headers["x-team"].as_bytes(), "Büro".as_bytes());
    }

    #[test]
    fn the_endpoint_is_the_root_or_the_whole_url() {
        for (endpoint, url) in [
            ("http://c:4318/", "http://c:4318/v1/traces"),
            ("http://c:4318/v1/traces", "http://c:4318/v1/traces"),
            ("https://c/otlp/v1/traces/", "https://c/otlp/v1/traces"),
            ("http://v1/traces", "http://v1/traces/v1/traces"),
        ] {
            assert_eq!(read(&format!("endpoint = '{endpoint}'")).unwrap().traces_url(), url);
        }
    }

    #[test]
    fn credentials_in_the_endpoint_are_accepted_and_never_shown() {
        let config = read("endpoint = 'http://me:sesame@c:4318'").unwrap();
        assert_eq!(config.traces_url(), "http://c:4318/v1/traces");
        assert!(!format!("{config:?}").contains("sesame"));
        assert_eq!(config.user_info.unwrap(), "me:sesame");
    }

    #[test]
    fn each_mistake_is_reported_at_its_field_without_the_value() {
        for (text, expected) in [
            ("endpoint = 'grpc://otlp:4317'", "endpoint: is not a collector URL"),
            ("endpoint = 'https://otlp?key=sesame'", "endpoint: is not a collector URL"),
            ("endpoint = 'http://c'\nheaders = { 'a b' = 'sesame' }", "is not a header name"),
            (
                "endpoint = 'http://c'\nheaders = { Host = 'sesame' }",
                "headers.Host: is a header that the exporter",
            ),
            ("endpoint = 'http://c'\nheaders = { a = \"sesame\\nb\" }", "headers.a: is not a header value"),
            (
                "endpoint = 'http://c'\nheaders = { a = 'sesame' }\nheader_files = { A = 'f' }",
                "is also in `headers`",
            ),
        ] {
            let errors = read(text).unwrap_err();
            assert!(errors.contains(expected) && !errors.contains("sesame"), "{errors}");
        }
    }

    fn read(text: &str) -> Result<CollectorConfig, String> {
        crate::read_toml("node.toml", text, collector).map_err(|errors| list_faults(&errors))
    }
}
