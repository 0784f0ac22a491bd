//! Guards the cost of an attempt, and what connections and instances keep between calls to lower it.

use super::*;
use crate::{MemoryBudget, Payload};

#[tokio::test(start_paused = true)]
async fn the_state_of_a_call_is_small() {
    let egress = Egress::new(&network::MemoryNetwork::new().host(), options());
    let size = size_of_val(&*egress.serve(call(false), Bytes::new().into(), None));
    assert!(size <= 3_600, "every call allocates and copies {size} bytes; box the rare path that added them");
}

#[tokio::test(start_paused = true)]
async fn a_large_body_in_parts_arrives_whole_and_needs_no_buffer() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), EgressOptions { bodies: MemoryBudget::new(0), ..options() });
    let messages = format!(r#""messages":["{}"]}}"#, "x".repeat(70_000));
    for cap_field in [None, Some("most")] {
        let request =
            RequestOverrides { cap_field: cap_field.map(str::to_owned), ..RequestOverrides::default() };
        egress.install(vec![Upstream { request, ..upstream("a", &fake) }]);
        let body = Payload::concat([Bytes::from(r#"{"max_tokens":1,"#), Bytes::from(messages.clone())]);
        read(egress.serve(call(false), body, None).await.unwrap()).await;
        let expected = format!(r#"{{"{}":1,{messages}"#, cap_field.unwrap_or("max_tokens"));
        assert!(fake.requests().pop().unwrap().ends_with(&expected), "{cap_field:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_has_its_own_deadline_on_a_connection_that_kept_a_timer() {
    for second_ms in [1_000, 9_000] {
        let net = network::MemoryNetwork::new();
        let delayed =
            |request| vec![Step::Wait(Duration::from_secs(if request == 0 { 1 } else { 60 })), ok(ANSWER)];
        let fake = FakeUpstream::start(&net, delayed).await;
        let host = net.host();
        let egress = egress(&host, &[&fake]);
        let ask = |total_ms| {
            let mut head = call(false);
            head.timeouts.total_ms = total_ms;
            egress.serve(head, Bytes::from(BODY).into(), None)
        };
        read(ask(5_000).await.unwrap()).await;
        let begun = host.now();
        assert_eq!(ask(second_ms).await.unwrap_err().failure.code, Code::DeadlineExceeded);
        assert_eq!(
            (host.now().since(begun).as_secs(), fake.connections()),
            (u64::from(second_ms / 1_000), 1)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_is_changed_and_signed_off_the_workers_arrives_signed() {
    let net = network::MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_request| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), options());
    let scheme = wire::catalog::Sigv4 { region: "us-east-1".into(), service: "bedrock".into() };
    let credential = Some(Credential::new(Auth::Sigv4(scheme), "AKIDEXAMPLE:example-secret"));
    let request = RequestOverrides { remove: ["model".into()].into(), ..RequestOverrides::default() };
    egress.install(vec![Upstream { request, credential, keys: Vec::new(), ..upstream("a", &fake) }]);
    let messages = format!(r#""messages":["{}"]}}"#, "x".repeat(2 << 20));
    let body = Bytes::from(format!(r#"{{"model":"m",{messages}"#));
    read(egress.serve(call(false), body.into(), None).await.unwrap()).await;
    let received = fake.requests().remove(0);
    let (head, body) = received.split_once("\r\n\r\n{").unwrap();
    assert!(head.contains("authorization: AWS4-HMAC-SHA256 ") && body == messages, "{head}");
}
