//! Mutated input of peers that are not authenticated: datagrams, certificates, join tokens and join requests.

use std::future::poll_fn;

use quinn::udp::Transmit;
use wire::codec;
use wire::identity::JoinRequest;

use super::{LOOPBACK, Mesh, connect};
use crate::join::JoinToken;
use crate::{ConnectionPurpose, NodeIdentity, pki};

#[tokio::test]
async fn a_node_accepts_a_peer_after_malformed_datagrams() {
    let mesh = Mesh::new("demo");
    let edge = mesh.endpoint("edge/eu/e1");
    let central = mesh.endpoint("central/us/c1");
    // An Initial packet, one of an unknown version, and a short header (RFC 9000, section 17).
    let headers: [&[u8]; 3] = [
        b"\xc3\0\0\0\x01\x08receiver\x08provider\0\x44\x96",
        b"\xc3\x0a\x1a\x2a\x3a\x08receiver\0",
        b"\x43receiver",
    ];
    let socket = mesh.host.datagram(LOOPBACK).unwrap();
    let mut poller = std::sync::Arc::clone(&socket).create_io_poller();
    for (case, mut contents) in fuzzing::inputs(&headers, 200).into_iter().enumerate() {
        if case % 4 > 0 {
            contents.resize(1_200, 7);
        }
        let destination = central.local_addr().unwrap();
        let transmit =
            Transmit { destination, ecn: None, contents: &contents, segment_size: None, src_ip: None };
        poll_fn(|context| poller.as_mut().poll_writable(context)).await.unwrap();
        socket.try_send(&transmit).unwrap();
        tokio::task::yield_now().await;
    }
    let (_near, far) = connect(&edge, &central, ConnectionPurpose::Calls).await;
    assert_eq!(far.peer(), &edge.identity());
}

#[test]
fn a_mutated_identity_is_refused_or_reads_back() {
    let certificate = pki::first_certificate(&Mesh::new("demo").issue("edge/eu/e1").certificate).unwrap();
    fuzzing::check(&[certificate.to_vec()], |der| {
        if let Ok(identity) = NodeIdentity::from_certificate(der) {
            assert_eq!(identity.to_string().parse::<NodeIdentity>(), Ok(identity));
        }
    });
    fuzzing::check_text(&["portolan://demo/edge/eu/edge-1"], |uri| {
        assert!(uri.parse::<NodeIdentity>().ok().is_none_or(|identity| identity.to_string() == uri));
    });
}

#[test]
fn a_mutated_join_token_is_never_another_token() {
    let token = JoinToken::generate(&runtime::Host::real(), b"authority");
    fuzzing::check_text(&[token.to_string()], |text| {
        assert!(text.parse::<JoinToken>().ok().is_none_or(|read| read == token));
    });
}

#[test]
fn a_mutated_join_request_is_refused_or_no_larger_than_its_bytes() {
    let request = JoinRequest {
        name: "e1".parse().unwrap(),
        secret: vec![1; 24],
        public_key: vec![2; 44],
        machine: None,
    };
    fuzzing::check(&[codec::encode(&request).unwrap()], |bytes| {
        if let Ok(read) = codec::decode_small::<JoinRequest>(bytes) {
            assert!(codec::encode(&read).unwrap().len() <= bytes.len());
        }
    });
}
