//! Connection pooling: no call is sent on a connection that the peer has closed.

use wire::call::{CallPurpose, McpCall, McpCallKind};

use super::*;

async fn ask_twice(fake: &FakeUpstream, net: &network::MemoryNetwork, pause: Duration) {
    let egress = egress(&net.host(), &[fake]);
    for _call in 0..2 {
        let (body, tail) = read(ask(&egress, false).await.unwrap()).await;
        assert_eq!((body.as_str(), tail.hops.len()), (ANSWER, 1));
        net.host().sleep(pause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_serves_call_after_call() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    ask_twice(&fake, &net, Duration::from_secs(5)).await;
    assert_eq!(fake.connections(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_connection_closed_at_rest_is_not_handed_out() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER), Step::Close]).await;
    ask_twice(&fake, &net, Duration::from_millis(1)).await;
    assert_eq!((fake.connections(), fake.requests().len()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_dies_under_the_request_is_a_recorded_attempt_and_a_new_one_is_tried() {
    for worked_ms in [0, 300, 600] {
        let net = network::MemoryNetwork::new();
        let dies = move || vec![Step::Wait(Duration::from_millis(worked_ms)), Step::Close];
        let fake =
            FakeUpstream::start(&net, move |request| if request == 1 { dies() } else { vec![ok(ANSWER)] })
                .await;
        let egress = egress(&net.host(), &[&fake]);
        read(ask(&egress, false).await.unwrap()).await;
        let (_body, tail) = read(ask(&egress, false).await.unwrap()).await;
        assert_eq!(hops(&tail), [("a", Err(Code::UpstreamUnreachable)), ("a", Ok(200))]);
        assert_eq!((fake.connections(), fake.requests().len()), (2, 3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_a_provider_may_have_worked_on_is_not_sent_again_unseen() {
    let net = network::MemoryNetwork::new();
    let fake =
        FakeUpstream::start(&net, |request| if request == 1 { vec![Step::Close] } else { vec![ok(ANSWER)] })
            .await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![Upstream { at: ServeAt::Provider, ..upstream("a", &fake) }]);
    let ask = async |attempt| {
        let head = CallHead { serve_at: ServeAt::Provider, attempt, ..call(false) };
        egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await
    };
    read(ask(1).await.unwrap()).await;
    let failed = ask(1).await.unwrap_err();
    assert_eq!((failed.failure.code, failed.tail.reached_upstream), (Code::UpstreamUnreachable, true));
    assert_eq!(fake.requests().len(), 2);
    assert_eq!(read(ask(2).await.unwrap()).await.0, ANSWER, "the provider is not taken out");
}

#[tokio::test(start_paused = true)]
async fn a_tool_call_avoids_a_connection_that_its_server_may_be_closing() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok("{}")]).await;
    let egress = Egress::new(&net.host(), options());
    let dialect = Dialect::Mcp;
    let mut server = Upstream { dialect, ..upstream("a", &fake) };
    server.request.paths.insert("mcp".to_owned(), "/mcp".to_owned());
    egress.install(vec![server]);
    for (pause_s, connections) in [(0, 1), (1, 1), (2, 2)] {
        net.host().sleep(Duration::from_secs(pause_s)).await;
        let message = McpCall {
            kind: McpCallKind::ToolCall,
            owner: None,
            headers: String::new(),
            caller: None,
            is_redirected: false,
        };
        let head = CallHead { dialect, purpose: CallPurpose::Mcp(Box::new(message)), ..call(false) };
        read(egress.serve(head, Bytes::from_static(b"{}").into(), None).await.unwrap()).await;
        assert_eq!(fake.connections(), connections);
    }
}

/// llama.cpp closes a connection after 5 s idle or 100 requests, and announces that in `Keep-Alive`.
#[tokio::test(start_paused = true)]
async fn what_the_peer_says_about_keeping_is_heeded() {
    let answer = |says: &'static str| move |_request| vec![with_status("200 OK", says, ANSWER)];
    let net = network::MemoryNetwork::new();
    let timeout = FakeUpstream::start(&net, answer("keep-alive: timeout=5, max=100\r\n")).await;
    ask_twice(&timeout, &net, Duration::from_millis(3900)).await;
    assert_eq!(timeout.connections(), 1);
    let timeout = FakeUpstream::start(&net, answer("keep-alive: timeout=5, max=100\r\n")).await;
    ask_twice(&timeout, &net, Duration::from_millis(4100)).await;
    assert_eq!(timeout.connections(), 2);
    let calls = FakeUpstream::start(&net, answer("Keep-Alive: max=1\r\n")).await;
    ask_twice(&calls, &net, Duration::from_millis(1)).await;
    assert_eq!(calls.connections(), 2);
    let close = FakeUpstream::start(&net, answer("connection: close\r\n")).await;
    ask_twice(&close, &net, Duration::from_millis(1)).await;
    assert_eq!(close.connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_is_let_go_and_another_made_ready() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER), Step::Close]).await;
    let egress = Egress::new(&net.host(), EgressOptions { min_idle: 1, ..options() });
    egress.install(vec![upstream("a", &fake)]);
    net.host().sleep(Duration::from_millis(10)).await;
    read(ask(&egress, false).await.unwrap()).await;
    net.host().sleep(Duration::from_secs(1)).await;
    assert_eq!((fake.connections(), egress.instances()[0].idle), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_stream_read_to_its_end_gives_its_connection_back() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| healthy_stream()).await;
    let egress = egress(&net.host(), &[&fake]);
    for _call in 0..3 {
        read(ask(&egress, true).await.unwrap()).await;
    }
    assert_eq!(fake.connections(), 1);
}
