//! Authentication schemes: where credentials are sent, that they do not leak, and the access token lifecycle.

use wire::catalog::{ClientAuth, Oauth2};
use wire::client_credential::{ClientCredential, CredentialHeader, ForwardedCredential};

use super::network::MemoryNetwork;
use super::*;

const SECRET: &str = "client:very/secret";

#[tokio::test(start_paused = true)]
async fn a_key_goes_where_its_scheme_says_and_nowhere_else() {
    for (auth, shown) in [
        (Auth::Bearer, "authorization: Bearer client:very/secret\r\n"),
        (
            Auth::Header { name: "x-token".into(), prefix: "Key ".into() },
            "x-token: Key client:very/secret\r\n",
        ),
        (Auth::Query { name: "key".into() }, "POST /of/m?v=1&key=client%3Avery%2Fsecret HTTP"),
    ] {
        let net = MemoryNetwork::new();
        let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
        ask(&under(auth, &net, &fake), false).await.unwrap();
        let request = fake.requests().remove(0);
        assert!(request.contains(shown) && request.matches("secret").count() == 1, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_that_the_upstream_repeats_reaches_nobody() {
    let net = MemoryNetwork::new();
    let error = r#"{"error":{"message":"no /of?key=client%3Avery%2Fsecret nor very\/secret"}}"#;
    let fake = FakeUpstream::start(&net, |nth| match nth {
        0 => vec![with_status("400 Bad", "", error)],
        _later => vec![with_status("200 OK", "x-seen: client:very/secret\r\n", ANSWER)],
    })
    .await;
    let egress = under(Auth::Query { name: "key".into() }, &net, &fake);

    let failed = ask(&egress, false).await.unwrap_err();
    let headers = ask(&egress, false).await.unwrap().headers;

    let body = String::from_utf8(failed.failure.body.clone().unwrap()).unwrap();
    let all = format!("{failed:?} {body} {headers:?} {egress:?}");
    assert!(body.contains("no /of?key=***") && !all.contains("secret"), "{all}");
}

#[tokio::test(start_paused = true)]
async fn a_node_with_another_configuration_neither_misdirects_a_clients_credential_nor_uses_its_own() {
    for (is_marked, recipient, is_served) in
        [(true, Some("a"), true), (true, Some("b"), false), (true, None, false), (false, Some("a"), false)]
    {
        let net = MemoryNetwork::new();
        let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
        let egress = under(Auth::Bearer, &net, &fake);
        let mut spec = upstream("a", &fake);
        if is_marked {
            spec.keys.clear();
            spec.credential = Some(Credential::new(Auth::Client(()), ""));
        }
        egress.install(vec![spec]);
        let credential = ClientCredential {
            header: CredentialHeader::Azure,
            secret: SECRET.to_owned(),
            account: Vec::new(),
        };
        let sent = recipient.map(|name| Box::new(ForwardedCredential { provider: node(name), credential }));
        let head = CallHead { credential: sent, ..call(false) };
        assert!(!format!("{head:?}").contains(SECRET));

        let result = egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await;

        assert_eq!((result.is_ok(), fake.requests().len()), (is_served, usize::from(is_served)));
        assert!(
            fake.requests().iter().all(|request| request.contains("\r\napi-key: client:very/secret\r\n"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn one_token_serves_all_calls_and_is_renewed_without_any_waiting() {
    let AuthFixture { host, issuer, model, egress } =
        AuthFixture::start(|nth| vec![Step::Wait(secs(1)), token(nth)], |_nth| ok(ANSWER)).await;
    // The call that triggered the fetch is cancelled.
    assert!(host.timeout(secs(1) / 2, ask(&egress, false)).await.is_err());
    let calls = tokio::join!(Box::pin(ask(&egress, false)), Box::pin(ask(&egress, false)));
    assert!(calls.0.is_ok() && calls.1.is_ok());

    for pause in [75, 0, 2] {
        host.sleep(secs(pause)).await;
        host.timeout(secs(1) / 2, ask(&egress, false)).await.unwrap().unwrap();
    }

    assert_eq!((issuer.requests().len(), tokens(&model).as_str()), (2, "00001"));
    assert!(issuer.requests()[0].starts_with("POST /token/?realm=a HTTP/1.1\r\n"));
    assert!(!model.requests().concat().contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn a_token_outlasts_its_issuer_and_is_not_sent_beyond_its_life() {
    let script = |nth| vec![if nth == 1 || nth == 2 { with_status("503 Down", "", "") } else { token(nth) }];
    let world = AuthFixture::start(script, |_nth| ok(ANSWER)).await;
    let mut ends = Vec::new();
    for pause in [0, 80, 1, 15, 5] {
        world.host.sleep(secs(pause)).await;
        ends.push(
            ask(&world.egress, false)
                .await
                .err()
                .map(|failed| (failed.failure.code, failed.tail.reached_upstream)),
        );
    }
    assert_eq!(ends, [None, None, None, Some((Code::UpstreamUnreachable, false)), None]);
    assert_eq!(tokens(&world.model), "0003");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_token_is_replaced_once_and_then_the_key_is_suspended() {
    let model = |nth| if nth == 1 { ok(ANSWER) } else { with_status("401 No", "", "{}") };
    let world = AuthFixture::start(|nth| vec![token(nth)], model).await;
    assert!(ask(&world.egress, false).await.is_ok());
    for _call in 0..2 {
        assert_eq!(ask(&world.egress, false).await.unwrap_err().failure.code, Code::UpstreamAuth);
    }
    assert_eq!(tokens(&world.model), "0112");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_is_refused_costs_nothing_and_is_told_to_operators() {
    let refusal = r#"{"error":"invalid_client","error_description":"very/secret"}"#;
    let world = AuthFixture::start(|_nth| vec![with_status("401 No", "", refusal)], |_nth| ok(ANSWER)).await;
    let failed = ask(&world.egress, false).await.unwrap_err();
    assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::UpstreamAuth, false));
    assert!(failed.notes[0].message.ends_with("401 invalid_client"), "{failed:?}");
    assert!(world.egress.keys()[0].suspended.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_token_that_is_refused_within_a_success_is_not_probed_with() {
    let model = |nth| ok(if nth == 0 { r#"{"error":{"code":401}}"# } else { ANSWER });
    let world = AuthFixture::start(|nth| vec![token(nth)], model).await;
    assert!(ask(&world.egress, false).await.is_err());
    world.host.sleep(secs(21)).await;
    assert!(ask(&world.egress, false).await.is_ok());
    assert_eq!(tokens(&world.model), "01");
}

struct AuthFixture {
    host: Host,
    issuer: FakeUpstream,
    model: FakeUpstream,
    egress: Egress,
}

impl AuthFixture {
    async fn start(
        issuer: impl Fn(usize) -> Vec<Step> + Send + Sync + 'static,
        model: fn(usize) -> Step,
    ) -> Self {
        let net = MemoryNetwork::new();
        let issuer = FakeUpstream::start(&net, issuer).await;
        let model = FakeUpstream::start(&net, move |nth| vec![model(nth)]).await;
        let scheme = Oauth2 {
            token_url: format!("{}/token/?realm=a", issuer.url()),
            params: [].into(),
            client_auth: ClientAuth::Basic,
        };
        Self { host: net.host(), egress: under(Auth::Oauth2(scheme), &net, &model), issuer, model }
    }
}

fn under(auth: Auth, net: &MemoryNetwork, fake: &FakeUpstream) -> Egress {
    let egress = Egress::new(&net.host(), options());
    let keys = vec![UpstreamKey { credential: Credential::new(auth, SECRET), ..key("k", 1) }];
    let request =
        RequestOverrides { chat_path: Some("/of/{{model}}?v=1".into()), ..RequestOverrides::default() };
    egress.install(vec![Upstream { keys, request, ..upstream("a", fake) }]);
    egress
}

fn token(nth: usize) -> Step {
    ok(&format!(r#"{{"access_token":"token-{nth}","token_type":"Bearer","expires_in":100}}"#))
}

/// The serial number of each request's token.
fn tokens(model: &FakeUpstream) -> String {
    model.requests().iter().map(|request| &request.split_once("Bearer token-").unwrap().1[..1]).collect()
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
