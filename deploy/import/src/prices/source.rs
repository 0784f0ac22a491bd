//! Loads a price catalogue from a file or a URL, detects its format, and looks up models.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use commands::failure::{CliError, ExitReason};
use commands::{environment, exact_json, files, process};
use egress::{HttpClient, Origin};
use http::header::LOCATION;
use serde_json::{Value, json};

use super::listing::Listing;
use super::services::ModelQuery;
use super::{genai, litellm, models_dev};

/// The public catalogues have up to 4 MB.
const MAX_BYTES: u32 = 64 * 1024 * 1024;

const MAX_REDIRECTS: usize = 5;

/// Timeout of a download, with its redirects.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The formats' names and public URLs, in the order of [`Format`].
const PUBLIC: [(&str, &str); 3] = [
    ("models.dev", "https://models.dev/api.json"),
    (
        "genai-prices",
        "https://raw.githubusercontent.com/pydantic/genai-prices/refs/heads/main/prices/new_data/v2/data.json",
    ),
    (
        "litellm",
        "https://raw.githubusercontent.com/BerriAI/litellm/main/model_prices_and_context_window.json",
    ),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    ModelsDev,
    GenaiPrices,
    Litellm,
}

#[derive(Debug)]
pub(crate) struct PriceSource {
    format: Format,
    /// The path, or the URL without its query, which may hold a token.
    location: String,
    /// SHA-256 of the text, in hexadecimal.
    digest: String,
    root: Value,
}

impl PriceSource {
    pub(crate) fn load_all(names: &[String]) -> Result<Vec<Self>, CliError> {
        names.iter().map(|name| Self::load(name)).collect()
    }

    fn load(name: &str) -> Result<Self, CliError> {
        let location = PUBLIC.iter().find(|(known, _url)| *known == name).map_or(name, |public| public.1);
        if !location.contains("://") {
            return Self::parse(location, &files::read_limited(Path::new(location), MAX_BYTES.into())?);
        }
        let origin = server_of(location).map_err(|why| CliError::new(ExitReason::Usage, why))?;
        let shown = location.split(['?', '#']).next().unwrap_or_default();
        let body = process::block_on(async {
            let host = environment::node_host();
            let done = host.timeout(TIMEOUT, download(&host, location, origin.is_tls())).await;
            done.unwrap_or_else(|_late| Err(format!("no answer in {} s", TIMEOUT.as_secs()))).map_err(|why| {
                CliError::local(format!("cannot download {shown}: {why}"))
                    .hint("download it yourself, and name the file")
            })
        })?;
        Self::parse(shown, &String::from_utf8_lossy(&body))
    }

    pub(crate) fn parse(location: &str, text: &str) -> Result<Self, CliError> {
        let invalid = |why: String| {
            CliError::new(ExitReason::Invalid, format!("{location}: {why}")).hint(
                "give models.dev's api.json, genai-prices' data.json or LiteLLM's model_prices_and_context_window.json",
            )
        };
        let values = exact_json::parse(text).map_err(|error| invalid(format!("not valid JSON: {error}")))?;
        let [root] =
            <[Value; 1]>::try_from(values).map_err(|_other| invalid("not one JSON value".to_owned()))?;
        let format = match &root {
            root if litellm::is_format(root) => Format::Litellm,
            root if genai::is_format(root) => Format::GenaiPrices,
            root if models_dev::is_format(root) => Format::ModelsDev,
            _other => return Err(invalid("not a price catalogue in a known format".to_owned())),
        };
        Ok(Self { format, location: location.to_owned(), digest: sha256_hex(text), root })
    }

    pub(super) fn format_name(&self) -> &'static str {
        PUBLIC.get(self.format as usize).map_or("", |public| public.0)
    }

    /// `now` is a time in RFC 3339.
    pub(crate) fn find(&self, query: &ModelQuery, now: &str) -> Option<Listing> {
        let today = now.split('T').next().unwrap_or(now);
        let names = query.services.iter().filter_map(|names| names.get(self.format as usize));
        let mut listing = names.filter(|name| !name.is_empty()).find_map(|name| match self.format {
            Format::ModelsDev => models_dev::find(&self.root, name, &query.model),
            Format::GenaiPrices => genai::find(&self.root, name, &query.model, today),
            Format::Litellm => litellm::find(&self.root, name, &query.model, query.surcharge),
        })?;
        listing.context = listing.context.filter(|tokens| *tokens > 0);
        // Catalogues put the size of the vector there.
        listing.output_cap = listing.output_cap.filter(|tokens| *tokens > 0 && !listing.is_embedding);
        Some(listing)
    }

    /// The names of the text models at the query's service.
    pub(super) fn names(&self, query: &ModelQuery) -> Vec<&str> {
        let services = query.services.iter().filter_map(|names| names.get(self.format as usize));
        let of_service = |name: &String| match self.format {
            Format::ModelsDev => models_dev::names(&self.root, name),
            Format::GenaiPrices => genai::names(&self.root, name),
            Format::Litellm => litellm::names(&self.root, name),
        };
        services.filter(|name| !name.is_empty()).flat_map(of_service).collect()
    }

    pub(super) fn lists_surcharges(&self) -> bool {
        self.format == Format::Litellm
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({"format": self.format_name(), "location": self.location, "sha256": self.digest})
    }
}

impl fmt::Display for PriceSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = settings::escape_controls(&self.location);
        write!(f, "{location} ({}, sha256:{})", self.format_name(), self.digest)
    }
}

pub fn sha256_hex(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// No error quotes the URL.
fn server_of(url: &str) -> Result<Origin, String> {
    const EXPECTED: &str = "a catalogue's URL must be http:// or https://, without a user name or password";
    Ok(Origin::split(url).map_err(|_invalid| EXPECTED)?.0)
}

async fn download(host: &runtime::Host, url: &str, needs_tls: bool) -> Result<Bytes, String> {
    let client = HttpClient::system(host);
    let mut url = url.to_owned();
    for _hop in 0..=MAX_REDIRECTS {
        if needs_tls && !server_of(&url)?.is_tls() {
            return Err("it redirects to a URL without TLS".to_owned());
        }
        let fetched = client.get(&url).timeout(TIMEOUT).max_bytes(MAX_BYTES as usize).send().await;
        let (head, body) = fetched.map_err(|error| error.to_string())?.into_parts();
        let location = head.headers.get(LOCATION).and_then(|value| value.to_str().ok());
        url = match location.filter(|_location| head.status.is_redirection()) {
            Some(path) if path.starts_with('/') => {
                format!("{}{path}", url.splitn(4, '/').take(3).collect::<Vec<_>>().join("/"))
            }
            Some(absolute) => absolute.to_owned(),
            None if head.status == http::StatusCode::OK => return Ok(body),
            None => return Err(format!("the server answered {}", head.status)),
        };
    }
    Err(format!("more than {MAX_REDIRECTS} redirects"))
}
