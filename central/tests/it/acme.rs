//! Tests the ACME client against an imitation of a CA, with scripted edges.

mod authority;

use std::time::Duration;

use central::acme::config::AcmeConfig;
use central::api::{CertificateRow, StatusResponse};
use central_core::acme::{CertificateRequest, CertificateSpec, ValidationMethod};
use http::Method;
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshEndpoint};
use serde_json::{Value, json};
use wire::acme::{AcmeAck, AcmeSubscription, AcmeUpdate, ChallengeLocation};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

use crate::world::TestMesh;
use authority::TestAuthority;

const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn one_order_survives_a_restart_and_a_refused_renewal_keeps_the_certificate() {
    let ca = TestAuthority::start(&runtime::Host::real()).await;
    let acme = config(&ca);
    let world = TestMesh::configured(&|node| node.acme = Some(acme.clone())).await;

    // The name server gets the challenge and does not confirm it.
    let mut silent = Subscriber::open(&world, "edge/eu/ns", Some("mesh.test"), &[]).await;
    let published = silent.until(&world, |update| !update.challenges.is_empty()).await.challenges;
    assert_eq!(published[0].location, ChallengeLocation::Dns("_acme-challenge.mesh.test".to_owned()));
    assert_eq!(certificate(&world, |_row| true).await.state, "ordering");
    let world = world.restart_with_acme(config(&ca)).await;
    assert_eq!(ca.requests().validations, 0, "the challenge was announced before it was served");

    let mut server = Subscriber::open(&world, "edge/eu/ns", Some("mesh.test"), &[]).await;
    let mut allowed = Subscriber::open(&world, "edge/eu/a", None, &["api"]).await;
    let mut excluded = Subscriber::open(&world, "edge/us/b", None, &["api"]).await;
    let done = loop {
        // An update without challenges may precede the replay of the log.
        let is_current = |update: &AcmeUpdate| !update.challenges.is_empty() || ca.requests().validations > 0;
        let update = server.until(&world, is_current).await;
        if update.challenges.is_empty() {
            break update;
        }
        assert_eq!(update.challenges, published);
        server.sender.send(FrameKind::RPC_REQUEST, &AcmeAck { version: update.version }).await.unwrap();
    };
    let pair =
        allowed.until(&world, |update| update.version >= done.version).await.certificates["api"].clone();
    assert!(pair.chain.contains("BEGIN CERTIFICATE") && pair.key.contains("BEGIN PRIVATE KEY"));
    assert!(done.certificates.is_empty(), "an edge got a key that it did not ask for");
    assert!(excluded.until(&world, |update| update.version >= done.version).await.certificates.is_empty());

    let failed = certificate(&world, |row| row.failures > 0).await;
    assert_eq!((failed.failures, failed.expires), (1, Some(pair.expires)));
    assert!(failed.error.as_ref().unwrap().starts_with("the CA answered: too many"), "{failed:?}");
    assert!(failed.next_order.unwrap().since(world.host.wall()) > Duration::from_secs(7_000), "{failed:?}");
    let requests = ca.requests();
    assert_eq!((requests.accounts, requests.orders.len(), requests.validations), (1, 2, 1), "{requests:?}");
    assert_eq!(requests.orders[0], json!({"identifiers": [{"type": "dns", "value": "*.mesh.test"}]}));
    // The serial as in the example of RFC 9773, 4.1.
    assert!(requests.renewal_queries[0].ends_with(".AIdlQyE"), "{requests:?}");
    assert_eq!(requests.orders[1]["replaces"], requests.renewal_queries[0]);

    let mut late = Subscriber::open(&world, "edge/eu/c", None, &["api"]).await;
    assert_eq!(late.until(&world, |_update| true).await.certificates["api"], pair);
    world.stop().await;
}

#[tokio::test]
async fn a_zone_gets_its_certificate_without_a_restart_and_loses_it_with_the_integration() {
    use crate::integrations::{apply, get};
    let world = TestMesh::configured(&|_node| ()).await;
    let ca = TestAuthority::start(&world.host).await;
    let mut server = Subscriber::open(&world, "edge/eu/ns", Some("mesh.test"), &[]).await;
    let mut listener = Subscriber::open(&world, "edge/us/a", None, &["dns"]).await;
    assert_eq!(server.until(&world, |_update| true).await, AcmeUpdate::default());
    assert_eq!(listener.until(&world, |_update| true).await, AcmeUpdate::default());

    let acme =
        json!({"integrations": [{"name": "acme", "owner": "api", "acme": {"directory": ca.directory()}}]});
    apply(&world, &acme.to_string()).await.unwrap();
    apply(&world, "dns_zones: [{name: dns, domain: mesh.test}]").await.unwrap();
    let version = server.until(&world, |update| !update.challenges.is_empty()).await.version;
    server.sender.send(FrameKind::RPC_REQUEST, &AcmeAck { version }).await.unwrap();
    listener.until(&world, |update| update.certificates.contains_key("dns")).await;
    assert!(ca.requests().orders[0].to_string().contains("api.mesh.test"));

    world.admin_request::<Value>(Method::DELETE, "/v1/catalog/integrations/acme", Value::Null).await.unwrap();
    listener.until(&world, |update| update.certificates.is_empty()).await;
    assert!(get(&world, "/v1/status").await["certificates"][0].is_null());
    world.stop().await;
}

fn config(ca: &TestAuthority) -> AcmeConfig {
    let request = CertificateRequest {
        directory: ca.directory(),
        domains: ["*.mesh.test".to_owned()].into(),
        profile: None,
        generation: 0,
    };
    let validation = ValidationMethod::Dns { alias: None };
    let regions = Some(["eu".parse().unwrap()].into());
    AcmeConfig {
        directory: ca.directory(),
        contacts: Vec::new(),
        authorities: None,
        external_account: None,
        certificates: [("api".parse().unwrap(), CertificateSpec { request, validation, regions })].into(),
    }
}

/// Waits until the certificate's row in the status is `wanted`.
async fn certificate(world: &TestMesh, wanted: impl Fn(&CertificateRow) -> bool) -> CertificateRow {
    let looking = async {
        loop {
            let status: StatusResponse =
                world.admin_request(Method::GET, "/v1/status", Value::Null).await.unwrap();
            if let Some(row) = status.certificates.into_iter().find(&wanted) {
                return row;
            }
            world.host.sleep(Duration::from_millis(100)).await;
        }
    };
    world.host.timeout(TIMEOUT, Box::pin(looking)).await.unwrap()
}

/// An edge's subscription.
struct Subscriber {
    sender: FrameSender,
    receiver: FrameReceiver,
    _link: (MeshEndpoint, MeshConnection),
}

impl Subscriber {
    async fn open(world: &TestMesh, who: &str, zone: Option<&str>, certificates: &[&str]) -> Self {
        let link = world.connect(who).await;
        let (mut sender, receiver) = link.1.open(StreamPurpose::Acme(())).await.unwrap();
        let subscription = AcmeSubscription {
            certificates: certificates.iter().map(|name| name.parse().unwrap()).collect(),
            zone: zone.map(str::to_owned),
            answers_http: false,
        };
        sender.send(FrameKind::RPC_REQUEST, &subscription).await.unwrap();
        Self { sender, receiver, _link: link }
    }

    async fn until(&mut self, world: &TestMesh, wanted: impl Fn(&AcmeUpdate) -> bool) -> AcmeUpdate {
        loop {
            let next = self.receiver.expect(FrameKind::RPC_REPLY);
            let update = world.host.timeout(TIMEOUT, next).await.unwrap().unwrap();
            if wanted(&update) {
                return update;
            }
        }
    }
}
