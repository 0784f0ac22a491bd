//! Cloud identities: short-lived credentials that the platform issues to this node.
//!
//! Token files and identity endpoints come from the node's environment, never from the catalog, and a token goes only
//! to its cloud's model APIs or to origins that the environment lists. So whoever may change the catalog can obtain
//! neither a node's files nor its tokens.

mod aws;
mod azure;
mod google;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, request};
use runtime::{Environment, OpenMode};
use signing::identity::{error_code, is_model_api};
use wire::catalog::{CloudIdentity, ProxyChoice};

use super::token::{AccessTokenError, MAX_RESPONSE_BYTES, TokenClient};
use crate::Origin;

/// Lists further origins that may receive this node's cloud tokens.
const ORIGINS_VARIABLE: &str = "PORTOLAN_IDENTITY_ORIGINS";

/// Size limit in bytes for a token file or a credential configuration.
const MAX_FILE_BYTES: usize = 64 * 1024;

/// A token and its lifetime.
type Issued = (String, Duration);

/// Checks that `origin` may receive a token of `identity`.
pub(super) fn check_recipient(
    environment: &Environment,
    identity: &CloudIdentity,
    origin: &Origin,
) -> Result<(), AccessTokenError> {
    let mut listed = environment.list(ORIGINS_VARIABLE).filter_map(|url| url.parse::<Origin>().ok());
    let is_allowed = (origin.is_tls() && is_model_api(identity, origin.host()))
        || listed.any(|listed| listed.is_same_server(origin));
    let why = if !is_allowed {
        format!(
            "{} is not a model API of that cloud over TLS; correct `base_url`, or list its origin in {ORIGINS_VARIABLE}",
            origin.address()
        )
    } else if !origin.is_tls() && matches!(origin.proxy(), ProxyChoice::Url(_)) {
        "the provider's proxy could read the token; use TLS, or leave out `network.proxy`".to_owned()
    } else {
        return Ok(());
    };
    Err(AccessTokenError::Identity(why))
}

/// Fetches a token from the source that the environment selects.
pub(super) async fn issue(
    identity: &CloudIdentity,
    client: &TokenClient,
) -> Result<Issued, AccessTokenError> {
    let issued = match identity {
        CloudIdentity::Aws(_) => aws::issue(client).await,
        CloudIdentity::Google => google::issue(client).await,
        CloudIdentity::Azure { scope } => azure::issue(client, scope).await,
    };
    issued.map_err(AccessTokenError::Identity)
}

/// An identity endpoint. Its errors are messages for operators that name it and contain no secret.
#[derive(Clone, Copy)]
struct Endpoint<'a> {
    client: &'a TokenClient,
    name: &'static str,
}

impl Endpoint<'_> {
    /// Sends a request and parses a successful response.
    async fn send<T>(
        self,
        head: request::Builder,
        body: String,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, String> {
        let Self { client, name } = self;
        let invalid = || format!("the URL or a header for {name} is invalid; check this node's environment");
        let request = head.body(Bytes::from(body)).map_err(|_invalid| invalid())?;
        let (origin, _path) = Origin::split(&request.uri().to_string()).map_err(|_invalid| invalid())?;
        // Metadata services use cleartext. A proxy could read their tokens, or would reach its own machine's service.
        let proxy = if origin.is_tls() { client.proxy.clone() } else { ProxyChoice::Direct };
        let call = client.http.request(&origin, request).proxy(proxy).max_bytes(MAX_RESPONSE_BYTES);
        let response = call.send().await.map_err(|error| format!("{name}: {error}"))?;
        if !response.status().is_success() {
            let code = error_code(response.body()).map(|code| format!(" ({code})")).unwrap_or_default();
            return Err(format!("{name} answered {}{code}", response.status().as_u16()));
        }
        parse(response.body()).ok_or_else(|| format!("the response of {name} has an unexpected format"))
    }

    async fn post_form<T>(
        self,
        url: &str,
        params: &[(&str, &str)],
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, String> {
        let head = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(head, signing::oauth2::form(params), parse).await
    }
}

/// Reads a file that `setting` names, trimmed. Platforms rotate token files, so the content is never cached.
async fn read_file(client: &TokenClient, setting: &str, path: &str) -> Result<String, String> {
    let reading = async {
        let file = client.host.disk().open(Path::new(path), OpenMode::Read).await?;
        file.read_at(0, MAX_FILE_BYTES + 1).await
    };
    let content = reading.await.map_err(|error| format!("cannot read the file in {setting}: {error}"))?;
    let text = str::from_utf8(&content).unwrap_or_default().trim();
    if text.is_empty() || content.len() > MAX_FILE_BYTES {
        return Err(format!("the file in {setting} must hold 1 to {MAX_FILE_BYTES} bytes of text"));
    }
    Ok(text.to_owned())
}

/// Returns the variable `name`, which must be set together with the variable `with`.
fn required<'a>(environment: &'a Environment, name: &str, with: &str) -> Result<&'a str, String> {
    environment.get(name).ok_or_else(|| format!("{with} is set without {name}; set both"))
}
