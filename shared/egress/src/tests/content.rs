//! Failover until a stream's first content, the deadlines for content, and split characters.

use super::*;

const ROLE: &str =
    "data: {\"choices\":[{\"index\":0,\"delta\":{\"role\":\"assistant\",\"content\":\"\"}}]}\n\n";
const EMPTY: &str = "data: {\"choices\":[{\"index\":0,\"delta\":{}}]}\n\n";
const FAILURE: &str = "data: {\"error\":{\"message\":\"busy\",\"code\":503}}\n\n";
const MESSAGE_START: &str = "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"m\",\"content\":[],\"usage\":{\"input_tokens\":25,\"output_tokens\":1}}}\n\n";
const TEXT_BLOCK: &str = "event: content_block_start\ndata: {\"type\":\"content_block_start\",\"index\":0,\"content_block\":{\"type\":\"text\",\"text\":\"\"}}\n\n";
const PING: &str = "event: ping\ndata: {\"type\": \"ping\"}\n\n";

fn pause(ms: u64) -> Step {
    Step::Wait(Duration::from_millis(ms))
}

/// Sends `text` every 200 ms for a minute.
fn repeated(text: &str) -> Vec<Step> {
    (0..300).flat_map(|_| [pause(200), chunk(text)]).collect()
}

/// Serves a stream from one upstream that sends `steps`, with 1 s until the first content and 0.5 s between events.
/// Returns what the client got, the tail and the milliseconds that passed.
async fn serve(dialect: Dialect, steps: Vec<Step>) -> (Option<String>, CallTail, u128) {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, move |_request| [vec![sent(STREAM)], steps.clone()].concat()).await;
    let host = net.host();
    let adapter = dialect::ApiAdapter::for_dialect(dialect, None);
    let egress = Egress::new(&host, options());
    egress.install(vec![Upstream { dialect, adapter, ..upstream("a", &fake) }]);
    let timeouts = Timeouts { first_byte_ms: 1_000, idle_ms: 500, ..Timeouts::default() };
    let head = CallHead { dialect, timeouts, ..call(true) };
    let begun = host.now();
    let (body, tail) = match egress.serve(head, Bytes::from_static(BODY.as_bytes()).into(), None).await {
        Ok(reply) => {
            let (body, tail) = read(reply).await;
            (Some(body), tail)
        }
        Err(failed) => (None, failed.tail),
    };
    (body, tail, host.now().since(begun).as_millis())
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_a_preamble_is_retried_and_the_client_gets_one_preamble() {
    for (ending, code) in [
        (vec![chunk(FAILURE), sent(LAST_CHUNK)], Code::ModelOverloaded),
        (vec![Step::Close], Code::UpstreamUnreachable),
        (vec![chunk(DONE), Step::Hang], Code::UpstreamInvalid),
        (vec![Step::Hang], Code::UpstreamTimeout),
    ] {
        let net = network::MemoryNetwork::new();
        let failing = [vec![sent(STREAM), chunk(ROLE), pause(200)], ending].concat();
        let first = FakeUpstream::start(&net, move |_request| failing.clone()).await;
        let healthy = [vec![sent(STREAM), chunk(ROLE), pause(200)], healthy_stream().split_off(1)].concat();
        let second = FakeUpstream::start(&net, move |_request| healthy.clone()).await;
        let (body, tail) = read(ask(&egress(&net.host(), &[&first, &second]), true).await.unwrap()).await;
        assert_eq!(body, [ROLE, TEXT, FINISH, DONE].concat());
        assert_eq!(hops(&tail), [("a", Err(code)), ("b", Ok(200))]);
    }
}

#[tokio::test(start_paused = true)]
async fn silence_after_a_preamble_ends_at_the_first_byte_timeout_with_its_usage() {
    let candidate = "data: {\"candidates\":[{\"content\":{\"role\":\"model\"}}],\"usageMetadata\":{\"promptTokenCount\":25}}\n\n";
    let anthropic = [MESSAGE_START, TEXT_BLOCK, PING].concat();
    for (dialect, preamble) in [(Dialect::Anthropic, anthropic.as_str()), (Dialect::Gemini, candidate)] {
        let (body, tail, ms) = serve(dialect, vec![chunk(preamble), Step::Hang]).await;
        assert_eq!((body, tail.code, tail.usage.unwrap().input.0), (None, Some(Code::UpstreamTimeout), 25));
        assert!((1_000..1_100).contains(&ms), "{ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn pings_delay_a_timeout_at_most_threefold() {
    for ping in [": queued\n\n", PING, EMPTY] {
        let (body, tail, ms) = serve(Dialect::Openai, repeated(ping)).await;
        assert_eq!((body, tail.code), (None, Some(Code::UpstreamTimeout)), "{ping}");
        assert!((3_000..3_100).contains(&ms), "{ping} {ms}");

        let (body, tail, ms) = serve(Dialect::Openai, [vec![chunk(TEXT)], repeated(ping)].concat()).await;
        assert!(body.unwrap().starts_with(TEXT));
        assert_eq!((tail.outcome, tail.code), (Outcome::Cut, Some(Code::UpstreamTimeout)), "{ping}");
        assert!((1_500..1_600).contains(&ms), "{ping} {ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn content_between_pings_keeps_a_stream_alive() {
    let round = [pause(400), chunk(PING), pause(400), chunk(PING), pause(400), chunk(TEXT)];
    let rounds = (0..5).flat_map(|_| round.clone());
    let (_body, tail, _ms) =
        serve(Dialect::Openai, rounds.chain(healthy_stream().split_off(1)).collect()).await;
    assert_eq!(tail.outcome, Outcome::Complete);
}

#[tokio::test(start_paused = true)]
async fn hidden_reasoning_is_progress_in_a_converted_stream() {
    let reasoning = "data: {\"type\":\"response.output_item.added\",\"output_index\":0,\"item\":{\"type\":\"reasoning\"}}\n\n";
    let end =
        "data: {\"type\":\"response.completed\",\"response\":{\"status\":\"completed\",\"output\":[]}}\n\n";
    let steps = [repeated(reasoning), vec![chunk(end), sent(LAST_CHUNK)]].concat();
    assert_eq!(serve(Dialect::Responses, steps).await.1.outcome, Outcome::Complete);
}

#[tokio::test(start_paused = true)]
async fn half_a_character_waits_for_its_other_half_or_fails_the_stream() {
    let text = |text: &str| TEXT.replace('A', text);
    let halves = [chunk(&text(r"a\ud83c")), chunk(&text(r"\udf1e"))];
    let end = [chunk(FINISH), chunk(DONE), sent(LAST_CHUNK)];
    let (body, tail, _ms) = serve(Dialect::Openai, [&halves[..], &end].concat()).await;
    assert_eq!(body.unwrap(), [&text("a"), &text(r"\ud83c\udf1e"), FINISH, DONE].concat());
    assert_eq!(tail.outcome, Outcome::Complete);

    let (body, tail, _ms) = serve(Dialect::Openai, [&halves[..1], &[pause(10)], &end].concat()).await;
    assert_eq!((body.unwrap(), tail.code), (text("a"), Some(Code::UpstreamInvalid)));

    let line = |text: &str| chunk(&format!("{{\"message\":{{\"content\":\"{text}\"}}}}\n"));
    let end = [pause(10), chunk("{\"done\":true,\"done_reason\":\"stop\"}\n"), sent(LAST_CHUNK)];
    let halves = [line(r"a\ud83c"), line(r"\udf1e")];
    assert!(serve(Dialect::Ollama, [&halves[..], &end].concat()).await.0.unwrap().contains("\"🌞\""));
    let (body, tail, _ms) = serve(Dialect::Ollama, [&halves[..1], &end].concat()).await;
    assert_eq!((body.unwrap().contains("\"stop\""), tail.code), (false, Some(Code::UpstreamInvalid)));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_leaves_during_the_preamble_is_settled_by_its_usage() {
    let net = network::MemoryNetwork::new();
    let fake =
        FakeUpstream::start(&net, |_request| vec![sent(STREAM), chunk(MESSAGE_START), Step::Hang]).await;
    let host = net.host();
    let dialect = Dialect::Anthropic;
    let mut progress = CallProgress::Unknown;
    let egress = Egress::new(&host, options());
    egress.install(vec![Upstream { dialect, ..upstream("a", &fake) }]);
    let serving =
        egress.serve(CallHead { dialect, ..call(true) }, Bytes::from(BODY).into(), Some(&mut progress));
    host.timeout(Duration::from_secs(1), Box::pin(serving)).await.unwrap_err();
    let tail = told(progress);
    assert_eq!((tail.reached_upstream, tail.usage.unwrap().input.0), (true, 25));
}

#[tokio::test(start_paused = true)]
async fn a_providers_attempt_with_usage_goes_back_to_the_edge_before_another_key_is_tried() {
    let limited = "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"rate_limit_error\",\"message\":\"no\"}}\n\n";
    let net = network::MemoryNetwork::new();
    let fake =
        FakeUpstream::start(&net, |_request| vec![sent(STREAM), chunk(MESSAGE_START), chunk(limited)]).await;
    let at = ServeAt::Provider;
    let dialect = Dialect::Anthropic;
    let keys = vec![key("one", 1), key("two", 1)];
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![Upstream { at, dialect, keys, ..upstream("a", &fake) }]);
    let head = CallHead { serve_at: at, dialect, ..call(true) };
    let failed = egress.serve(head, Bytes::from(BODY).into(), None).await.unwrap_err();
    assert_eq!((failed.failure.code, failed.tail.usage.unwrap().input.0), (Code::UpstreamRateLimited, 25));
    assert_eq!(fake.requests().len(), 1);
}
