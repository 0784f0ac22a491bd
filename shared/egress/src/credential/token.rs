//! A credential's access token: asked for once however many calls wait, and renewed aside from them before it runs out.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Elsewhere, Mono};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{Request, Uri};
use runtime::{Host, Lock};
use signing::oauth2::{self, Grant};
use signing::{BadCredential, jwt};
use tokio::sync::Mutex;
use upstream::{Fault, Health, Verdict, of_fault};
use wire::catalog::Auth;

use super::Inner;
use crate::{Origin, Tls, fetch};

/// How long a token endpoint may take, and how many bytes it may say.
const WITHIN: Duration = Duration::from_secs(10);
const LONGEST: usize = 64 * 1024;

/// For how long a failure stands for the next answers, so that an endpoint in trouble is not asked with every call.
const PAUSE: Duration = Duration::from_secs(2);

/// Why a credential proves nothing now.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum NoToken {
    #[error("the credential {0}")]
    Unusable(#[from] BadCredential),
    #[error("the token endpoint refuses the credential: {0} {1}")]
    Refused(u16, &'static str),
    #[error("the token endpoint gives no token: {0}")]
    Unavailable(String),
}

#[derive(Default)]
pub(super) struct Cache {
    state: Lock<State>,
    /// Held while a token is asked for.
    asking: Arc<Mutex<()>>,
}

#[derive(Default)]
struct State {
    token: Option<Token>,
    /// The last failure, and until when it stands.
    failed: Option<(NoToken, Mono)>,
}

#[derive(Clone)]
struct Token {
    value: Arc<str>,
    renew: Mono,
    until: Mono,
}

impl NoToken {
    /// An endpoint that is away says nothing about the key.
    pub(crate) const fn verdict(&self) -> Verdict {
        match self {
            Self::Unusable(_) | Self::Refused(..) => {
                Verdict { code: Code::UpstreamAuth, health: Health::Refused, elsewhere: Elsewhere::Yes }
            }
            Self::Unavailable(_) => of_fault(Fault::Connect),
        }
    }

    pub(crate) fn unavailable(why: impl std::fmt::Display) -> Self {
        Self::Unavailable(why.to_string())
    }
}

impl Cache {
    /// Forgets `refused`, and no token that has replaced it.
    pub(super) fn discard(&self, refused: &Arc<str>) {
        self.state.lock().token.take_if(|token| Arc::ptr_eq(&token.value, refused));
    }

    /// What a call gets without anybody asking.
    fn known(&self, now: Mono) -> Option<Result<Arc<str>, NoToken>> {
        let state = self.state.lock();
        let token = state.token.as_ref().filter(|token| now < token.until);
        token.map(|token| Ok(Arc::clone(&token.value))).or_else(|| state.failure(now).cloned().map(Err))
    }

    fn is_due(&self, now: Mono) -> bool {
        let state = self.state.lock();
        state.failure(now).is_none() && state.token.as_ref().is_none_or(|token| now >= token.renew)
    }
}

impl State {
    fn failure(&self, now: Mono) -> Option<&NoToken> {
        self.failed.as_ref().filter(|(_why, until)| now < *until).map(|(why, _until)| why)
    }
}

/// A token that holds. It is asked for in a task of its own, which a caller that leaves does not end.
pub(super) async fn get(of: &Arc<Inner>, host: &Host, tls: Option<&Tls>) -> Result<Arc<str>, NoToken> {
    let cache = &of.token;
    let renewal = |turn| {
        let (of, own, tls) = (Arc::clone(of), host.clone(), tls.cloned());
        host.spawn("egress-token", async move {
            let _turn = turn;
            renew(&of, &own, tls.as_ref()).await
        })
    };
    if let Some(known) = cache.known(host.now()) {
        if let Ok(turn) = Arc::clone(&cache.asking).try_lock_owned()
            && cache.is_due(host.now())
        {
            drop(renewal(turn));
        }
        return known;
    }
    let turn = Arc::clone(&cache.asking).lock_owned().await;
    match cache.known(host.now()) {
        Some(known) => known,
        None => renewal(turn).await.map_err(|_gone| NoToken::unavailable("this node stops"))?,
    }
}

/// A token's life counts from before it was asked for. It is renewed after three quarters of it, and not sent in the last twentieth.
async fn renew(of: &Inner, host: &Host, tls: Option<&Tls>) -> Result<Arc<str>, NoToken> {
    let asked = host.now();
    let issued = host.timeout(WITHIN, issue(of, host, tls)).await;
    match issued.unwrap_or_else(|_late| Err(NoToken::unavailable("it did not answer in time"))) {
        Ok((value, lasts)) => {
            let token =
                Token { value: value.into(), renew: asked + lasts / 4 * 3, until: asked + lasts / 20 * 19 };
            *of.token.state.lock() = State { token: Some(token.clone()), failed: None };
            Ok(token.value)
        }
        Err(why) => {
            tracing::warn!(%why, "no access token for a provider");
            of.token.state.lock().failed = Some((why.clone(), host.now() + PAUSE));
            Err(why)
        }
    }
}

async fn issue(of: &Inner, host: &Host, tls: Option<&Tls>) -> Result<(String, Duration), NoToken> {
    let (url, grant) = match &of.auth {
        Auth::Oauth2(scheme) => (&scheme.token_url, Grant::of_client(scheme, &of.secret)?),
        Auth::Jwt(scheme) => {
            let signed = jwt::sign(scheme, &of.secret, host.wall(), host.random_u128())?;
            let Some(url) = &scheme.token_url else {
                return Ok((signed, Duration::from_secs(scheme.lifetime_s.into())));
            };
            (url, Grant::of_assertion(&signed))
        }
        _without_tokens => return Err(NoToken::unavailable("the scheme has none")),
    };
    let (origin, request) =
        request(url, grant).ok_or_else(|| NoToken::unavailable("its URL cannot be used"))?;
    let answer = fetch(host, tls, &origin, request, LONGEST).await.map_err(NoToken::unavailable)?;
    match answer.status().as_u16() {
        200..300 => oauth2::token(answer.body())
            .ok_or_else(|| NoToken::unavailable("its answer holds no bearer token")),
        status @ (400 | 401 | 403) => {
            Err(NoToken::Refused(status, oauth2::error(answer.body()).unwrap_or_default()))
        }
        status => Err(NoToken::unavailable(format_args!("it answers {status}"))),
    }
}

fn request(url: &str, grant: Grant) -> Option<(Origin, Request<Bytes>)> {
    let url: Uri = url.parse().ok()?;
    let origin = format!("{}://{}", url.scheme()?, url.authority()?).parse().ok()?;
    let mut request = Request::post(url)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(ACCEPT, "application/json");
    if let Some(authorization) = grant.authorization {
        request = request.header(AUTHORIZATION, authorization);
    }
    Some((origin, request.body(grant.form.into()).ok()?))
}
