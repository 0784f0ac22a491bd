//! Calls through forward proxies. The in-memory network routes by port alone, so host names need not resolve.

use std::net::Ipv4Addr;

use runtime::{ByteStream, Environment, Lock};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio_rustls::TlsAcceptor;
use wire::catalog::{ClientAuth, Oauth2, ProxyChoice};

use super::network::{MemoryNetwork, PRIVATE_NAME};
use super::*;
use crate::{HttpClient, UpstreamTls};

const ESTABLISHED: &str = "HTTP/1.1 200 Connection established\r\n\r\n";

/// `me:p@ss` as a URL holds it, and as Basic authentication sends it.
const USER_INFO: &str = "me:p%40ss@";
const AUTHORIZATION: &str = "Proxy-Authorization: Basic bWU6cEBzcw==\r\n";

/// A proxy that sends `response` to each `CONNECT` and then relays.
struct FakeProxy {
    address: String,
    requests: Arc<Lock<Vec<String>>>,
}

impl FakeProxy {
    async fn start(host: &Host, response: &str, tls: Option<TlsAcceptor>) -> Self {
        let listener = host.listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
        let proxy = Self { address: listener.local_addr().unwrap().to_string(), requests: Arc::default() };
        let own = host.clone();
        let requests = Arc::clone(&proxy.requests);
        let response = response.to_owned();
        drop(host.spawn("proxy", async move {
            while let Ok((mut near, _peer)) = listener.accept().await {
                if let Some(tls) = &tls {
                    near = Box::new(tls.accept(near).await.unwrap()) as ByteStream;
                }
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(near.read_u8().await.unwrap().into());
                }
                let (name, port) = head.split(' ').nth(1).unwrap().rsplit_once(':').unwrap();
                let mut far = own.connect(name, port.parse().unwrap()).await.unwrap();
                requests.lock().push(head);
                drop(near.write_all(response.as_bytes()).await);
                drop(own.spawn("tunnel", async move { copy_bidirectional(&mut near, &mut far).await }));
            }
        }));
        proxy
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }
}

/// The URL of `fake` under a name that is not local.
fn remote(fake: &FakeUpstream) -> String {
    fake.url().replace("127.0.0.1", "api.example")
}

fn provider(fake: &FakeUpstream, url: &str, proxy: ProxyChoice) -> Upstream {
    Upstream { origin: url.parse::<crate::Origin>().unwrap().with_proxy(proxy), ..upstream("a", fake) }
}

fn egress_in(net: &MemoryNetwork, environment: Environment, upstream: Upstream) -> Egress {
    let host = net.host().with_environment(environment);
    let egress =
        Egress::new(&host, EgressOptions { tls: Some(UpstreamTls::new(&host, b"").unwrap()), ..options() });
    egress.install(vec![upstream]);
    egress
}

async fn model(net: &MemoryNetwork) -> FakeUpstream {
    FakeUpstream::start(net, |_request| vec![ok(ANSWER)]).await
}

#[tokio::test(start_paused = true)]
async fn calls_and_token_requests_share_the_proxy_and_only_it_sees_its_password() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let proxy = FakeProxy::start(&net.host(), ESTABLISHED, None).await;
    let issuer = FakeUpstream::start(&net, |_request| vec![ok(r#"{"access_token":"t"}"#)]).await;
    let scheme = Oauth2 { token_url: remote(&issuer), params: [].into(), client_auth: ClientAuth::Post };
    let keys =
        vec![UpstreamKey { credential: Credential::new(Auth::Oauth2(scheme), "id:secret"), ..key("k", 1) }];
    let environment = Environment::new([("http_proxy", format!("http://{USER_INFO}{}", proxy.address))]);
    let upstream = Upstream { keys, ..provider(&fake, &remote(&fake), ProxyChoice::Environment) };
    let egress = egress_in(&net, environment, upstream);
    for _call in 0..2 {
        assert_eq!(read(ask(&egress, false).await.unwrap()).await.0, ANSWER);
    }
    let expected = [&issuer, &fake].map(|server| {
        let address = remote(server).replace("http://", "");
        format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n{AUTHORIZATION}\r\n")
    });
    assert_eq!(proxy.requests(), expected);
    assert!(![issuer.requests(), fake.requests()].concat().concat().to_lowercase().contains("proxy-"));
}

#[tokio::test(start_paused = true)]
async fn tls_is_end_to_end_through_a_tls_proxy_and_trusts_the_systems_store() {
    let net = MemoryNetwork::new();
    let server = secured::secured(&net.host(), "h2", http::Version::HTTP_2).await;
    let (http, authority) = secured::tls_options(&net.host(), "http/1.1");
    let unused = model(&net).await;
    let proxy = FakeProxy::start(&net.host(), ESTABLISHED, http.tls.map(TlsAcceptor::from)).await;
    let store = [&authority, &server.authority].map(|pem| {
        use rustls_pki_types::pem::PemObject as _;
        Bytes::from(rustls_pki_types::CertificateDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec())
    });
    let [of_proxy, of_server] = store;
    let outcomes = [
        (vec![Bytes::from("no certificate"), of_proxy.clone(), of_server], Ok(200)),
        (vec![of_proxy], Err(Code::UpstreamUnreachable)),
    ];
    for (store, expected) in outcomes {
        let upstream = provider(&unused, &server.url, ProxyChoice::Url(format!("https://{}", proxy.address)));
        let egress = egress_in(&net, Environment::default().with_authorities(store), upstream);
        let result = match ask(&egress, false).await {
            Ok(reply) => read(reply).await.1.hops[0].result,
            Err(failed) => Err(failed.failure.code),
        };
        assert_eq!(result, expected);
    }
    assert_eq!(proxy.requests().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_providers_proxy_overrides_the_environment_and_gets_only_its_own_password() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let host = net.host();
    let mut proxies = Vec::new();
    for _proxy in 0..3 {
        proxies.push(FakeProxy::start(&host, ESTABLISHED, None).await);
    }
    let variables = [("HTTP_PROXY", &proxies[0]), ("PORTOLAN_PROXIES", &proxies[1])];
    let environment = Environment::new(
        variables.map(|(name, proxy)| (name, format!("http://{USER_INFO}{}", proxy.address))),
    );
    let named = proxies[1..].iter().map(|proxy| ProxyChoice::Url(format!("http://{}", proxy.address)));
    for choice in named.chain([ProxyChoice::Direct]) {
        let egress = egress_in(&net, environment.clone(), provider(&fake, &remote(&fake), choice));
        ask(&egress, false).await.unwrap();
    }
    let hosted = test_kit::fixtures::model("m", &remote(&fake));
    let origin = crate::Origin::of_replica(&hosted, &hosted.replicas[0]).unwrap();
    let replica = Upstream { origin, ..upstream("a", &fake) };
    ask(&egress_in(&net, environment, replica), false).await.unwrap();
    let has_password =
        |proxy: &FakeProxy| proxy.requests().iter().map(|head| head.contains(AUTHORIZATION)).collect();
    assert_eq!(proxies.iter().map(has_password).collect::<Vec<Vec<_>>>(), [vec![], vec![true], vec![false]]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_by_the_proxy_is_explained_and_does_not_suspend_the_key() {
    let endless = format!("HTTP/1.1 200 OK\r\nx: {}", "x".repeat(20_000));
    for (scheme, response, told) in [
        ("http", "HTTP/1.1 407 p@ss is wrong\r\n\r\n", "refused the gateway's credentials with status 407"),
        ("http", "HTTP/1.0 403 Forbidden\n\n", "refused the connection with status 403"),
        ("ws", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 403 Forbidden\r\n\r\n", "status 403"),
        ("http", "SSH-2.0\r\n\r\n", "could not be reached"),
        ("http", &endless, "could not be reached"),
    ] {
        let net = MemoryNetwork::new();
        let fake = model(&net).await;
        let proxy = FakeProxy::start(&net.host(), response, None).await;
        let environment = Environment::new([("ALL_PROXY", format!("{USER_INFO}{}", proxy.address))]);
        let url = remote(&fake).replace("http", scheme);
        let egress = egress_in(&net, environment, provider(&fake, &url, ProxyChoice::Environment));
        let failed = ask(&egress, false).await.unwrap_err();
        assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::UpstreamUnreachable, false));
        assert!(failed.failure.message.contains(told), "{failed:?}");
        let all = format!("{failed:?}");
        assert!(all.contains(&proxy.address) && !all.contains("p@ss") && !all.contains("p%40ss"), "{all}");
        assert_eq!((egress.keys()[0].suspended, fake.requests().len()), (None, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unusable_proxy_variable_fails_the_call_instead_of_being_bypassed() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let environment = Environment::new([("ALL_PROXY", "socks5://proxy:1080")]);
    let egress = egress_in(&net, environment, provider(&fake, &remote(&fake), ProxyChoice::Environment));
    let failed = ask(&egress, false).await.unwrap_err();
    assert!(format!("{failed:?}").contains("ALL_PROXY is not a proxy URL"), "{failed:?}");
    assert_eq!(fake.connections(), 0);
}

#[tokio::test(start_paused = true)]
async fn pre_warming_does_not_keep_sending_a_refused_password() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let proxy = FakeProxy::start(&net.host(), "HTTP/1.1 407 No\r\n\r\n", None).await;
    let egress = Egress::new(&net.host(), EgressOptions { min_idle: 1, ..options() });
    egress.install(vec![provider(
        &fake,
        &remote(&fake),
        ProxyChoice::Url(format!("http://{}", proxy.address)),
    )]);
    net.host().sleep(Duration::from_secs(60)).await;
    assert_eq!(proxy.requests().len(), 1);
}

fn client_behind(net: &MemoryNetwork, proxy: &str) -> HttpClient {
    let environment = Environment::new([("HTTP_PROXY", format!("{USER_INFO}{proxy}"))]);
    HttpClient::new(&net.host().with_environment(environment), None)
}

#[tokio::test(start_paused = true)]
async fn an_auxiliary_call_uses_the_proxy_by_default_and_its_errors_name_both_servers_but_no_secret() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let proxy = FakeProxy::start(&net.host(), ESTABLISHED, None).await;
    let client = client_behind(&net, &proxy.address);
    let url = format!("{}/secret?a=b", remote(&fake));
    assert_eq!(client.get(&url).bearer("t\n").success().await.unwrap(), ANSWER);
    assert_eq!(client.get(&url).proxy(ProxyChoice::Direct).success().await.unwrap(), ANSWER);
    assert_eq!(proxy.requests().len(), 1);
    let server = remote(&fake).replace("http://", "");
    assert_eq!(
        client.get(&url).max_bytes(1).send().await.unwrap_err().to_string(),
        format!("{server} through the proxy {}: the response has more than 1 bytes", proxy.address)
    );
    assert_eq!(
        client.get("http://me:secret@a").send().await.unwrap_err().to_string(),
        "the URL is not valid"
    );
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_refuses_a_tunnel_forwards_a_cleartext_call() {
    let net = MemoryNetwork::new();
    let listener = net.host().listen((Ipv4Addr::LOCALHOST, 0).into()).await.unwrap();
    let client = client_behind(&net, &listener.local_addr().unwrap().to_string());
    for (last, expected) in [("200 OK", ""), ("503 No\r\nX-Squid-Error: ERR_DNS_FAIL 0", "answered 503")] {
        let proxy = async {
            let mut head = String::new();
            for status in ["403 Forbidden", last] {
                let (mut stream, _peer) = listener.accept().await.unwrap();
                head.clear();
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            head
        };
        let (head, sent) = tokio::join!(proxy, client.get("http://api.example/keys").send());
        assert!(head.starts_with("GET http://api.example/keys HTTP/1.1"), "{head}");
        assert!(
            head.to_lowercase().contains(&AUTHORIZATION.to_lowercase()) && head.contains("no-store"),
            "{head}"
        );
        let error = sent.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_client_for_internal_servers_reaches_them_without_the_proxy() {
    let net = MemoryNetwork::new();
    let fake = model(&net).await;
    let proxy = FakeProxy::start(&net.host(), ESTABLISHED, None).await;
    let plain = client_behind(&net, &proxy.address);
    let client = plain.clone().direct_if_internal();
    let url = |name: &str| fake.url().replace("127.0.0.1", name);
    for name in
        ["10.1.2.3", "100.64.0.1", "[fd01::1]", "guard", "a.b.svc", "a.b.svc.cluster.local", PRIVATE_NAME]
    {
        assert_eq!(client.get(&url(name)).success().await.unwrap(), ANSWER);
        let error = client.get(&url(name)).max_bytes(1).send().await.unwrap_err().to_string();
        assert!(proxy.requests().is_empty() && !error.contains("proxy"), "{name}: {error}");
    }
    for (caller, name) in [(&client, "192.0.2.1"), (&client, "api.example"), (&plain, "10.1.2.3")] {
        assert_eq!(caller.get(&url(name)).success().await.unwrap(), ANSWER);
    }
    assert_eq!(proxy.requests().len(), 3);
}
