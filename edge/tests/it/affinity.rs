//! Calls reach the replica that has their prefix, with default settings (REQ RTE-7).

use std::time::Duration;

use base::Tokens;
use dialect::view::{describe_prompt, tenant_seed};
use json::IndexedJson;
use runtime::Host;
use upstream::AffinityId;

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until, with};
use super::world::TestEdge;

/// Paths and bodies, in which `DOC` and `ASK` stand for a document and a question.
const APIS: [(&str, &str); 5] = [
    ("/v1/chat/completions", r#"{"model":"m","messages":[{"role":"user","content":"DOC ASK"}]}"#),
    ("/v1/completions", r#"{"model":"m","prompt":"DOC ASK"}"#),
    (
        "/v1/messages",
        r#"{"model":"m","max_tokens":9,"messages":[{"role":"user","content":"ASK"}],"system":"DOC"}"#,
    ),
    ("/v1/responses", r#"{"model":"m","store":false,"input":"ASK","instructions":"DOC"}"#),
    ("/v1beta/models/m:generateContent", r#"{"contents":[{"role":"user","parts":[{"text":"DOC ASK"}]}]}"#),
];

#[tokio::test]
async fn questions_in_every_api_follow_their_document_also_from_another_region() {
    let (edges, servers) = start(&["here", "there"], "").await;
    until(async || edges[1].reaches("here").then_some(())).await;
    for (document, (path, template)) in APIS.into_iter().enumerate() {
        for question in 0..6 {
            let caller = edges[question % 2].caller();
            let response =
                caller.over(Transport::Plain1, caller.post(path, body(template, document, question))).await;
            assert_eq!(response.status, 200, "{response:?}");
        }
        assert_eq!(counts(&servers, &format!("text {document} ")), [0, 0, 6], "{path}");
    }
    assert!(edges[0].edge.egress.speed(&"m".parse().unwrap()).is_some());
}

#[tokio::test]
async fn another_edge_of_the_region_learns_where_a_document_went() {
    let (edges, servers) = start(&["here", "here/2"], "").await;
    let tenant = edges[0].edge.snapshots.load().catalog().tenants.get("other").unwrap().id();
    let send = async |edge: usize, document, question| {
        let response =
            edges[edge].caller().with_key("sk-other").chat(body(APIS[0].1, document, question)).await;
        assert_eq!(response.status, 200);
    };
    let is_known = |document| {
        let json = IndexedJson::new(body(APIS[0].1, document, 0).into());
        let scope = AffinityId::replicas(&"m".parse().unwrap());
        let chain = describe_prompt(&json, tenant_seed(&tenant), None);
        edges[1].edge.egress.prefixes().lookup(scope, &chain, edges[1].host.now()).longest(Tokens(1))
            == Tokens(1)
    };
    // Updates are lost until the link is up.
    until(async || {
        send(0, 0, 0).await;
        is_known(0).then_some(())
    })
    .await;
    for document in 1..7 {
        send(0, document, 0).await;
        until(async || is_known(document).then_some(())).await;
        send(1, document, 1).await;
        assert_eq!(counts(&servers, &format!("text {document} ")), [0, 0, 2]);
    }
}

#[tokio::test]
async fn a_clients_session_id_keeps_its_replica_except_under_round_robin() {
    for (serving, expected) in [("", [0, 0, 6]), ("balance: round_robin", [2, 2, 2])] {
        let (edges, servers) = start(&["here"], serving).await;
        let caller = edges[0].caller();
        let (path, template) = APIS[0];
        for document in 0..6 {
            let request = with(caller.post(path, body(template, document, 0)), "session-id", "one");
            caller.over(Transport::Plain1, request).await;
        }
        assert_eq!(counts(&servers, "question 0"), expected);
    }
}

fn body(template: &str, document: usize, question: usize) -> String {
    template
        .replace("DOC", &format!("text {document} ").repeat(1_000))
        .replace("ASK", &format!("question {question}"))
}

/// The servers' numbers of requests that contain `text`, in ascending order.
fn counts(servers: &[MockServer], text: &str) -> Vec<usize> {
    let count =
        |server: &MockServer| server.requests().iter().filter(|body| body.to_string().contains(text)).count();
    let mut counts: Vec<_> = servers.iter().map(count).collect();
    counts.sort_unstable();
    counts
}

/// Edges in `regions`, and the three replicas of the model `m` in the region `here`.
async fn start(regions: &[&str], serving: &str) -> (Vec<TestEdge>, Vec<MockServer>) {
    let host = Host::real();
    let mut edges = Vec::new();
    let mut servers = Vec::new();
    let mut replicas = Vec::new();
    for name in ["a", "b", "c"] {
        let server = MockServer::start(&host, Behaviour::Complete).await;
        replicas.push(format!("{{name: {name}, region: here, url: '{}'}}", server.url));
        servers.push(server);
    }
    let catalog = stage::catalog(&format!(
        "models: [{{name: m, operations: [chat, completions], serving: {{{serving}}}, replicas: [{}]}}]",
        replicas.join(", ")
    ));
    let mesh =
        mesh::pki::create_authority(&host, &"test".parse().unwrap(), Duration::from_secs(3_600)).unwrap();
    for region in regions {
        edges.push(TestEdge::join(&mesh, region, catalog.clone(), |_, _| {}).await);
    }
    for world in &edges {
        world.edge.snapshots.install_nodes(edges.iter().map(|edge| edge.address.clone()).collect());
    }
    (edges, servers)
}
