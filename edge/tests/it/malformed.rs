//! Mutated requests, streams that are reset at once, malformed QUIC and path traversal: each is refused, and the edge goes
//! on serving.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request};
use http_body_util::Full;
use quinn::udp::Transmit;

use super::caller::{TestClient, Transport};
use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const CHAT: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"hi"}]}"#;

/// Each is a target, a line with one header, and a body.
const SAMPLES: [&str; 8] = [
    "/v1/messages\nx-portolan-user: ann\n{\"model\":\"tiny\",\"max_tokens\":2e1,\"messages\":[{\"role\":\"user\",\"content\":\"hi\"}]}",
    "/v1beta/models/tiny:generateContent?alt=sse\nx-portolan-priority: batch\n{\"contents\":[{\"parts\":[{\"text\":\"hi\"}]}]}",
    "/v1/responses\nx-portolan-session: s\n{\"model\":\"tiny\",\"input\":\"hi\",\"previous_response_id\":\"resp_1\"}",
    "/v1/chat/completions\nlast-event-id: req_1.7\n{}",
    "/v1/feedback\nx-portolan-scenario: a\n{\"request_id\":\"req_1\",\"score\":0.5}",
    "/v1/batches\nx-portolan-debug: true\n{\"input_file_id\":\"file-1\",\"endpoint\":\"/v1/embeddings\",\"completion_window\":\"24h\"}",
    "/v2/models/m/infer\ninference-header-content-length: 13\n{\"inputs\":[]}",
    "/openai/deployments/m/audio/transcriptions\ncontent-type: multipart/form-data; boundary=B\n\
     --B\r\ncontent-disposition: form-data; name=file; filename=a\r\n\r\nRIFF\r\n--B--\r\n",
];

/// The request of a mutated sample; `None` if a client library would not send it.
fn request_of(caller: &TestClient, input: &[u8]) -> Option<Request<Full<Bytes>>> {
    let mut lines = input.splitn(3, |byte| *byte == b'\n');
    let target = str::from_utf8(lines.next()?).ok().filter(|target| target.starts_with('/'))?;
    let (name, value) = str::from_utf8(lines.next()?).ok()?.split_once(": ")?;
    let mut request = caller.post("/", lines.next()?.to_vec());
    *request.uri_mut() = target.parse().ok()?;
    request.headers_mut().insert(name.parse::<HeaderName>().ok()?, value.parse::<HeaderValue>().ok()?);
    Some(request)
}

#[tokio::test]
async fn a_mutated_request_gets_a_response_and_holds_nothing() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller();
    let mut samples = SAMPLES.map(|sample| sample.as_bytes().to_vec()).to_vec();
    let compressed = zstd::encode_all(CHAT.as_bytes(), 1).unwrap();
    samples.push([format!("{PATH}\ncontent-encoding: zstd\n").into_bytes(), compressed].concat());
    let mut sent = 0;
    for input in fuzzing::inputs(&samples, 160) {
        let Some(request) = request_of(&caller, &input) else { continue };
        // A panic would close the connection without a response.
        let status = caller.over(Transport::Plain1, request).await.status;
        assert_ne!(status, 500, "{}", input.escape_ascii());
        sent += 1;
    }
    assert!(sent > 40, "{sent}");
    world.quiet().await;
    assert_eq!(caller.chat(CHAT).await.status, 200, "the next caller is served");
}

/// An HTTP/2 frame (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = u8::try_from(payload.len()).unwrap();
    [&[0, 0, len, kind, flags][..], &stream.to_be_bytes()[..], payload].concat()
}

#[tokio::test]
async fn a_connection_that_resets_its_streams_at_once_is_closed() {
    const SETTINGS: u8 = 4;
    const HEADERS: u8 = 1;
    const END_HEADERS: u8 = 4;
    const RST_STREAM: u8 = 3;
    const CANCEL: u32 = 8;
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    // The method, scheme, path, authority and key of a call, in HPACK.
    let call = b"\x83\x86\x04\x14/v1/chat/completions\x01\x01x\x0f\x08\x0eBearer sk-test";
    let mut bytes = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, b"")].concat();
    for stream in (1..80).step_by(2) {
        bytes.extend(frame(HEADERS, END_HEADERS, stream, call));
        bytes.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }
    let received = world.caller().raw(&bytes, Duration::from_secs(5)).await;
    assert!(received.contains("too_many_resets"), "{received:?}");
    world.quiet().await;
    assert!(server.requests().is_empty());
    assert_eq!(world.caller().chat(CHAT).await.status, 200, "the next caller is served");
}

#[tokio::test]
async fn http3_is_served_after_malformed_datagrams() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    // An Initial packet and a short header (RFC 9000, section 17).
    let headers: [&[u8]; 2] = [b"\xc3\0\0\0\x01\x08receiver\x08provider\0\x44\x96", b"\x43receiver"];
    let socket = world.host.datagram(([127, 0, 0, 1], 0).into()).unwrap();
    let mut poller = Arc::clone(&socket).create_io_poller();
    for mut contents in fuzzing::inputs(&headers, 200) {
        contents.resize(1_200, 7);
        let destination = world.secure;
        let transmit =
            Transmit { destination, ecn: None, contents: &contents, segment_size: None, src_ip: None };
        poll_fn(|context| poller.as_mut().poll_writable(context)).await.unwrap();
        socket.try_send(&transmit).unwrap();
        tokio::task::yield_now().await;
    }
    let caller = world.caller();
    assert_eq!(caller.over(Transport::Secure3, caller.post(PATH, CHAT)).await.status, 200);
}

#[tokio::test]
async fn no_path_leads_out_of_its_resource() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller();
    for path in [
        "/v1/files/../../credentials/node.key",
        "/v1/files/..%2f..%2fcredentials%2fnode.key/content",
        "/v1/batches/%2e%2e",
        "/v1/responses/..%2f..%2flistener.key",
        "/v1/models/../../metrics",
        "/v2/models/..%2f..%2fmetrics",
        "/v1/../metrics",
        "//metrics",
        "/%6detrics",
    ] {
        let status = caller.over(Transport::Plain1, caller.get(path)).await.status;
        assert!(status.is_client_error(), "{path}: {status}");
    }
    assert!(server.requests().is_empty());
}
