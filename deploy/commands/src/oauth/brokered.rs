//! A sign-in in which central talks to the issuer: by the device flow, or by a redirect to this machine (RFC 8252).

use std::net::Ipv4Addr;
use std::time::Duration;

use base::Name;
use bytes::Bytes;
use central_api::{FinishLoginRequest, LoginOutcome, StartLoginRequest, StartedLogin, routes};
use central_oidc::OAuthError;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use runtime::{ByteStream, Host, Lock, StreamListener};

use super::{Session, failure, poll, show_code};
use crate::client::AdminClient;
use crate::failure::{CliError, ExitReason};
use crate::out;

/// The time that a user has at the issuer.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(600);
/// Browsers open connections that they never use.
const MAX_CONNECTIONS: usize = 64;

/// A sign-in at one issuer of a mesh.
pub(crate) struct BrokeredLogin<'a> {
    pub(crate) host: &'a Host,
    pub(crate) admin: &'a AdminClient,
    pub(crate) issuer: &'a Name,
}

impl BrokeredLogin<'_> {
    /// Begins the device flow, or with a `port` the code flow.
    pub(crate) async fn start(&self, port: Option<u16>) -> Result<StartedLogin, CliError> {
        self.admin.send(routes::START_SIGN_IN, &StartLoginRequest { issuer: self.issuer.clone(), port }).await
    }

    /// Shows the code, and waits until the user has signed in.
    pub(crate) async fn finish_device_flow(&self, started: &StartedLogin) -> Result<Session, CliError> {
        let codes = started.device.as_ref().ok_or_else(|| CliError::local("central sent no device code"))?;
        let (interval, lifetime) = show_code(&started.url, codes);
        let ask = || async move {
            match self.finish(started, None, codes.device_code.clone()).await {
                Ok(LoginOutcome { pending: Some(code), .. }) => Err(OAuthError::refusal(&code, None)),
                Err(error) if !error.has_reason(ExitReason::Refused) => {
                    Err(OAuthError::other(error.message()))
                }
                decided => Ok(decided),
            }
        };
        let polled = poll(self.host, interval, lifetime, ask).await;
        self.session(polled.map_err(|error| failure("sign in", &error))??)
    }

    /// Shows a link, and waits at `port` for the issuer's redirect.
    pub(crate) async fn in_browser(&self, port: u16) -> Result<Session, CliError> {
        let listener = self.host.listen((Ipv4Addr::LOCALHOST, port).into()).await.map_err(|error| {
            CliError::local(format!("cannot listen on port {port}: {error}"))
                .hint("choose another with --port; the issuer must allow http://localhost:PORT/callback")
        })?;
        let port = listener.local_addr().map_err(CliError::local)?.port();
        let started = self.start(Some(port)).await?;
        out::stderr_line(format_args!(
            "Open {} in a browser on this machine",
            settings::escape_controls(&started.url)
        ));
        let waited = self.host.timeout(REDIRECT_TIMEOUT, receive_redirect(&*listener, &started.state)).await;
        let query = waited.map_err(|_late| {
            CliError::local("the issuer did not redirect the browser in time")
                .hint(format!("it must allow the redirect URI http://localhost:{port}/callback"))
        })??;
        self.session(self.finish(&started, Some(port), query).await?)
    }

    async fn finish(
        &self,
        started: &StartedLogin,
        port: Option<u16>,
        grant: String,
    ) -> Result<LoginOutcome, CliError> {
        let request = FinishLoginRequest {
            issuer: self.issuer.clone(),
            port,
            verifier: started.verifier.clone(),
            grant,
        };
        self.admin.send(routes::FINISH_SIGN_IN, &request).await
    }

    fn session(&self, outcome: LoginOutcome) -> Result<Session, CliError> {
        let access_token = outcome.token.ok_or_else(|| CliError::local("central sent no session"))?;
        let expires = self.host.wall().plus(Duration::from_secs(outcome.expires_in_s));
        Ok(Session { access_token, renew_at: expires, expires, ..Session::default() })
    }
}

/// Returns the query of the first request that has `state`.
async fn receive_redirect(listener: &dyn StreamListener, state: &str) -> Result<String, CliError> {
    let mut open = FuturesUnordered::new();
    loop {
        let has_room = open.len() < MAX_CONNECTIONS;
        tokio::select! {
            biased;
            Some(answered) = open.next() => {
                if let Some(query) = answered {
                    return Ok(query);
                }
            }
            accepted = listener.accept(), if has_room => open.push(answer(accepted.map_err(CliError::local)?.0, state)),
        }
    }
}

/// Serves one request, and returns its query if that has `state`.
async fn answer(stream: ByteStream, state: &str) -> Option<String> {
    let found = Lock::<Option<String>>::default();
    let service = service_fn(|request: Request<Incoming>| {
        let query = request.uri().query().unwrap_or_default();
        let (status, text) = if query.split('&').any(|pair| pair.strip_prefix("state=") == Some(state)) {
            *found.lock() = Some(query.to_owned());
            (StatusCode::OK, "You can close this tab. The terminal shows the result of the sign-in.\n")
        } else {
            (StatusCode::NOT_FOUND, "This is not the sign-in that `portolan auth login` waits for.\n")
        };
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = status;
        std::future::ready(Ok::<_, !>(response))
    });
    drop(http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await);
    found.lock().take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_redirect_with_the_state_ends_the_wait() {
        let host = Host::real();
        let listener = test_kit::listen(&host).await;
        let address = listener.local_addr().unwrap();
        let browser = async {
            let idle = host.connect("127.0.0.1", address.port()).await.unwrap();
            for (query, status) in [("code=x&state=other", 404_u16), ("code=c&state=s", 200)] {
                let call =
                    egress::HttpClient::new(&host, None).get(&format!("http://{address}/callback?{query}"));
                assert_eq!(call.send().await.unwrap().status(), status);
            }
            drop(idle);
        };
        let (query, ()) = tokio::join!(receive_redirect(&*listener, "s"), browser);
        assert_eq!(query.unwrap(), "code=c&state=s");
    }
}
