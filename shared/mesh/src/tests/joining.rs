//! Tests the exchange of a join, and the storage of renewed certificates.

use std::path::Path;

use wire::identity::{JoinRequest, JoinResponse, NodeDirectory, Revocation};

use super::*;
use crate::join::JoinToken;
use crate::transport::Dialler;
use crate::{CA_FILE, CERTIFICATE_FILE, KEY_FILE, MeshError, PeerCheck};

#[tokio::test]
async fn a_token_is_sent_only_to_a_central_node_of_its_ca() {
    let mesh = Mesh::new("acme");
    let other = Mesh::new("acme");
    let host = &mesh.host;
    let token = JoinToken::generate(host, &pki::first_certificate(&mesh.authority.certificate).unwrap());
    let request = JoinRequest {
        name: "e1".parse().unwrap(),
        secret: token.secret().to_vec(),
        public_key: Vec::new(),
        machine: None,
    };
    let redeem = async |at: &MeshEndpoint| token.redeem(host, at.local_addr().unwrap(), &request).await;

    // The impostor presents the pinned CA along with a certificate of its own CA.
    let issued = other.issue("central/eu/c1");
    let both = [&other, &mesh].map(|of| of.authority.certificate.as_str()).concat();
    let impostor = NodeCredentials::from_pem(host, &issued.certificate, &issued.key, &both).unwrap();
    let refused = redeem(&MeshEndpoint::bind(host, LOOPBACK, impostor).unwrap()).await;
    assert!(matches!(refused, Err(MeshError::Refused { check: PeerCheck::Authority, .. })), "{refused:?}");
    assert!(redeem(&mesh.endpoint("edge/eu/e2")).await.is_err());

    let central = mesh.endpoint("central/eu/c1");
    let response = JoinResponse::Refused("no".to_owned());
    let answer = async {
        let attempt = central.accept_join().await.unwrap();
        assert_eq!(attempt.request.secret, token.secret());
        attempt.respond(host, &response).await;
    };
    assert_eq!(tokio::join!(redeem(&central), answer).0.unwrap(), response);
}

#[tokio::test]
async fn a_client_without_a_certificate_gets_no_connection_but_a_join() {
    let mesh = Mesh::new("acme");
    let central = mesh.endpoint("central/eu/c1");
    let host = &mesh.host;
    let runtime = Arc::new(runtime::QuicRuntime(host.clone()));
    let config = crate::transport::endpoint_config(host, b"key");
    let socket = host.datagram(LOOPBACK).unwrap();
    let client = quinn::Endpoint::new_with_abstract_socket(config, None, socket, runtime).unwrap();
    for purpose in ConnectionPurpose::ALL {
        let expected = ExpectedPeer::role(base::Role::Central);
        let mut crypto =
            crate::tls::client_config(&mesh.credentials("edge/eu/e1"), &expected, &[purpose.alpn()]).unwrap();
        crypto.client_auth_cert_resolver =
            crate::tls::join_config(host, [0; 32]).unwrap().client_auth_cert_resolver;
        let config = crate::endpoint::quic_client_config(host, crypto, purpose, Dialler::Node).unwrap();
        let connecting =
            client.connect_with(config, central.local_addr().unwrap(), crate::tls::SERVER_NAME).unwrap();
        let closed = connecting.await.unwrap().closed().await.to_string();
        assert!(closed.contains("peer sent no certificates"), "{closed}");
    }
}

#[tokio::test]
async fn a_renewal_that_cannot_replace_the_certificate_is_kept_in_the_data_directory() {
    let mesh = Mesh::new("acme");
    let dir = tempfile::tempdir().unwrap();
    let data = tempfile::tempdir().unwrap();
    let host = &mesh.host;
    let dir = dir.path();
    let data = data.path();
    let store = async |dir: &Path, issued: IssuedCertificate| {
        let ca = mesh.authority.certificate.clone();
        for (name, text) in [(CERTIFICATE_FILE, issued.certificate), (KEY_FILE, issued.key), (CA_FILE, ca)] {
            runtime::write_atomic(host.disk().as_ref(), &dir.join(name), text.into()).await.unwrap();
        }
    };
    store(dir, mesh.issue("edge/eu/e1")).await;
    // A directory in the place of the temporary file fails the write for any user.
    host.disk().create_dir_all(&dir.join("node.pem.new")).await.unwrap();
    let node = NodeCredentials::load_node(host, dir, data).await.unwrap();
    let old = pki::describe(&node.certificate()).unwrap();
    let renew = |key: &[u8]| {
        pki::certify(&mesh.authority, &node.identity(), key, old.issued(), old.expires.plus(DAY)).unwrap()
    };

    let foreign = pki::public_key(&pki::generate_key(host).unwrap()).unwrap();
    assert!(node.install_renewed(&renew(&foreign)).await.is_err());
    node.install_renewed(&renew(&old.public_key)).await.unwrap();
    let restarted = NodeCredentials::load_node(host, dir, data).await.unwrap();
    assert_eq!([node.expires(), restarted.expires()], [old.expires.plus(DAY); 2]);
    assert_eq!(NodeCredentials::load(host, dir).await.unwrap().expires(), old.expires);

    let replaced = tempfile::tempdir().unwrap();
    store(replaced.path(), mesh.issue("edge/eu/e1")).await;
    let reissued = NodeCredentials::load_node(host, replaced.path(), data).await.unwrap();
    assert!(reissued.expires() < node.expires(), "a certificate that an operator issued wins");
}

#[tokio::test]
async fn a_revoked_central_node_cannot_tell_an_edge_that_it_is_revoked() {
    let mesh = Mesh::new("acme");
    let central = mesh.endpoint("central/eu/c1");
    let edge = mesh.endpoint("edge/eu/e1");
    let revoke = |at: &MeshEndpoint, whom: &MeshEndpoint| {
        let NodeIdentity { role, node, .. } = whom.identity();
        let revoked = vec![Revocation { role, node, readmitted: None }];
        at.directory().install(base::Stamp::default(), NodeDirectory { revoked, ..NodeDirectory::default() });
    };
    let at = central.local_addr().unwrap();
    let expected = ExpectedPeer::role(base::Role::Central);
    revoke(&central, &edge);
    assert!(edge.connect(at, &expected, ConnectionPurpose::Calls).await.unwrap_err().is_revocation());
    revoke(&edge, &central);
    let refused = edge.connect(at, &expected, ConnectionPurpose::Calls).await;
    assert!(matches!(refused, Err(MeshError::Refused { check: PeerCheck::Revoked, .. })), "{refused:?}");
}
