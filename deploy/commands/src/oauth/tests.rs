//! Tests the OAuth client against scripted responses.

use central_oidc::read_response;
use runtime::Lock;
use serde_json::json;
use test_kit::{Handler, HttpOptions, TestServer, body, listen, response};

use super::*;

/// An issuer on loopback that gives scripted responses in order.
pub(crate) struct ScriptedIssuer {
    url: String,
    /// The bodies of the requests.
    pub(crate) forms: Arc<Lock<Vec<String>>>,
    _server: TestServer,
}

impl ScriptedIssuer {
    /// `script` gets the issuer's URL. A response with `error` has the status 400.
    pub(crate) async fn start(host: &Host, script: impl FnOnce(&str) -> Vec<Value>) -> Self {
        let listener = listen(host).await;
        let url = format!("http://{}", listener.local_addr().unwrap());
        let responses = script(&url);
        let forms = Arc::<Lock<Vec<String>>>::default();
        let seen = Arc::clone(&forms);
        let handler = Handler::new(move |request| {
            let mut seen = seen.lock();
            let next = responses.get(seen.len()).map(|json| {
                let status = if json["error"].is_null() { 200 } else { 400 };
                response(status, "application/json", body::full(json.to_string()))
            });
            seen.push(String::from_utf8(request.body().to_vec()).unwrap());
            std::future::ready(next.ok_or_else(|| std::io::Error::other("the script has ended")))
        });
        Self { url, forms, _server: TestServer::on(host, listener, HttpOptions::default(), handler) }
    }

    /// A session with the tokens `a1` and `r1`, whose access token has expired.
    pub(crate) fn session(&self) -> Session {
        Session {
            client_id: "cli".to_owned(),
            token_endpoint: format!("{}/token", self.url),
            access_token: "a1".to_owned(),
            refresh_token: Some("r1".to_owned()),
            ..Session::default()
        }
    }
}

#[tokio::test]
async fn a_sign_in_asks_for_the_audience_and_sends_nothing_to_an_endpoint_without_tls() {
    let host = Host::real();
    let server = ScriptedIssuer::start(&host, |url| {
        let document = |token: &str| json!({"issuer": url, "jwks_uri": url, "token_endpoint": token, "device_authorization_endpoint": format!("{url}/device")});
        let code = json!({"device_code": "d", "user_code": "AB-CD", "verification_uri": "https://login.test", "expires_in": "600"});
        let mut with_pkce = document(url);
        with_pkce["code_challenge_methods_supported"] = json!(["S256"]);
        let of_google = json!({"device_code": "d", "user_code": "A", "verification_url": "https://login.test", "interval": 1});
        let tokens = json!({"access_token": "a", "token_type": "Bearer"});
        vec![document(url), code, document("http://login.test/token"), with_pkce, of_google, tokens]
    })
    .await;
    let issuer = SignInIssuer {
        name: "corp".parse().unwrap(),
        url: server.url.clone(),
        allow_http: false,
        client_id: "cli".to_owned(),
        audience: "urn:admin".to_owned(),
        scopes: vec!["openid".to_owned(), "groups".to_owned()],
        confidential: false,
    };
    let client = PublicClient::new(&host);
    let grant = client.begin_device_flow(&issuer).await.unwrap();
    assert_eq!(
        (grant.codes.user_code.as_str(), grant.codes.interval_s, grant.codes.expires_in_s),
        ("AB-CD", 5, 600)
    );
    assert_eq!(
        server.forms.lock()[1],
        "client_id=cli&scope=openid%20groups&audience=urn%3Aadmin&resource=urn%3Aadmin"
    );
    let refused = client.begin_device_flow(&issuer).await.err().unwrap();
    assert!(refused.message().contains("`token_endpoint` must begin with https://"), "{refused}");

    client.finish_device_flow(client.begin_device_flow(&issuer).await.unwrap()).await.unwrap();
    let forms = server.forms.lock().clone();
    let verifier = forms[5].split('&').find_map(|pair| pair.strip_prefix("code_verifier=")).unwrap();
    assert!(
        forms[4].contains(&format!("code_challenge={}&code_challenge_method=S256", code_challenge(verifier)))
    );
}

#[tokio::test(start_paused = true)]
async fn polling_backs_off_and_ends_with_a_verdict_or_with_the_code() {
    // The result, and the seconds that it took. The last response repeats.
    async fn outcome(script: &[(u16, &str)]) -> (String, u64) {
        let host = Host::real();
        let mut polls = 0_usize;
        let ask = || {
            let (status, error) = script[polls.min(script.len() - 1)];
            polls += 1;
            let body = json!({"error": error}).to_string();
            std::future::ready(read_response(status.try_into().unwrap(), body.as_bytes(), None))
        };
        let started = host.now();
        let result = poll(&host, Duration::from_secs(2), Duration::from_secs(60), ask).await;
        (result.err().map(|error| error.message).unwrap_or_default(), host.now().since(started).as_secs())
    }
    let pending = (400, "authorization_pending");
    assert_eq!(outcome(&[pending, (400, "slow_down"), (503, "down"), (200, "")]).await, (String::new(), 23));
    assert_eq!(
        outcome(&[(400, "access_denied\n")]).await,
        ("the issuer answered access_denied\\n".to_owned(), 2)
    );
    assert_eq!(
        outcome(&[pending]).await,
        ("the code has expired; run `portolan auth login` again".to_owned(), 60)
    );
}
