//! Backpressure: clients that do not read slow down their model, and are disconnected after the stall timeout.

use std::time::Duration;

use http_body_util::BodyExt as _;

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

const STREAM: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"hi"}],"stream":true}"#;

/// Bytes that may be buffered between the model and a stalled client: the kernel's socket buffers of two hops (on Linux
/// at most 4 MiB to send and 6 MiB to receive each), the client's own window, and less than 1 MiB in the edge. The
/// simulated mesh, whose sockets hold 256 KiB, verifies the last.
const HELD: usize = 32 * 1024 * 1024;

#[tokio::test]
async fn a_caller_that_takes_nothing_holds_the_model_back_and_is_cut_over_every_version() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Flood).await;
    let stall = Duration::from_millis(400);
    let world = TestEdge::start(&server.url, |config, _| config.node_limits.stall_timeout = stall).await;
    let caller = world.caller();
    for over in [Transport::Plain1, Transport::Plain2, Transport::Secure1, Transport::Secure2] {
        let before = server.flooded();
        let asked = world.host.now();
        let unread = caller.open(over, caller.post("/v1/chat/completions", STREAM)).await.into_body();
        cut(&world, &server, before).await;
        assert!(world.host.now().since(asked) >= stall, "{over:?}: it had its time");
        let cut = unread.collect().await;
        assert!(
            cut.is_err() || !String::from_utf8_lossy(&cut.unwrap().to_bytes()).contains("[DONE]"),
            "{over:?}"
        );
    }
    let before = server.flooded();
    let (mut unread, connection) = caller.begin_http3(caller.post("/v1/chat/completions", STREAM)).await;
    unread.recv_response().await.unwrap();
    cut(&world, &server, before).await;
    while let Ok(Some(_piece)) = unread.recv_data().await {}
    drop((unread, connection));
    let records = world.records(5).await;
    assert!(records.iter().all(|record| record["outcome"] == "caller_gone"), "{records:?}");
}

#[tokio::test]
async fn a_caller_that_reads_slowly_is_not_cut() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Flood).await;
    let stall = Duration::from_millis(400);
    let world = TestEdge::start(&server.url, |config, _| config.node_limits.stall_timeout = stall).await;
    let caller = world.caller();
    for over in [Transport::Plain1, Transport::Secure2] {
        let begun = world.host.now();
        let mut body = caller.open(over, caller.post("/v1/chat/completions", STREAM)).await.into_body();
        let mut read = 0;
        // The stream outlasts three timeouts, and at least two reads however slow the machine is.
        while world.host.now().since(begun) < 3 * stall || read <= HELD {
            // Read more than the last hop buffers each time; otherwise the edge would see no progress.
            let mut taken = 0;
            while taken <= HELD / 2 {
                taken += body.frame().await.expect("it goes on").unwrap().into_data().unwrap().len();
            }
            read += taken;
            world.host.sleep(stall / 4).await;
        }
        assert!(read > HELD, "{over:?}");
    }
}

/// Waits until the node cancels the call, and checks that the model's output stayed bounded.
async fn cut(world: &TestEdge, server: &MockServer, before: usize) {
    let ended = async {
        server.open(0).await;
        world.quiet().await;
    };
    world.host.timeout(Duration::from_secs(10), ended).await.expect("the call is given up");
    let sent = server.flooded() - before;
    assert!(sent < HELD, "{sent} bytes were sent to nobody");
}
