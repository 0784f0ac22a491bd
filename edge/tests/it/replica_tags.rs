//! A rule's replica tags, from the client's request to another region's replica.

use runtime::Host;

use super::peering::Pair;
use super::server::{Behaviour, MockServer};
use super::stage;

/// REQ RTE-14
#[tokio::test]
async fn required_tags_choose_the_region_and_its_replica_and_hold_after_a_failure() {
    let host = Host::real();
    let tagged = MockServer::start(&host, Behaviour::Complete).await;
    let untagged = MockServer::start(&host, Behaviour::Complete).await;
    let yaml = format!(
        "models:
  - name: m
    replicas:
      - {{name: local, region: here, url: '{0}'}}
      - {{name: other, region: there, url: '{0}', weight: 1000, tags: {{gpu: l4}}}}
      - {{name: wanted, region: there, url: '{1}', tags: {{gpu: h100}}}}
routes:
  - {{name: r, targets: [m], rules: [{{name: fast, replica_tags: {{gpu: h100}}}}]}}
  - {{name: none, targets: [m], rules: [{{name: absent, replica_tags: {{gpu: t4}}}}]}}",
        untagged.url, tagged.url
    );
    let pair = Pair::with(Behaviour::Complete, |catalog| *catalog = stage::catalog(&yaml)).await;
    let caller = pair.here.caller();
    let chat =
        |model: &str| format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"tagged"}}]}}"#);
    let received = |server: &MockServer| {
        server.requests().iter().filter(|body| body["messages"][0]["content"] == "tagged").count()
    };
    assert_eq!(caller.chat(chat("r")).await.status, 200);
    assert_eq!(received(&tagged), 1);

    tagged.does(Behaviour::Fail(500, "{}"));
    assert_eq!(caller.chat(chat("r")).await.error().1, "upstream_error");
    let refused = caller.chat(chat("none")).await;
    assert!(
        refused.error().1 == "no_target_available" && refused.text().contains("tags"),
        "{}",
        refused.text()
    );
    assert_eq!(received(&untagged), 0);
}
