//! Captures: what they select and keep, their limits, and that they hold no credential.

use wire::capture::{CaptureCommand, CaptureReply, CaptureSpec, CapturedExchange};

use super::network::MemoryNetwork;
use super::*;

const SECRET: &str = "client:very/secret";

pub(super) fn spec(tenant: &str) -> CaptureSpec {
    CaptureSpec {
        id: node("c1"),
        tenant: tenant.parse().unwrap(),
        key: None,
        model: None,
        started: base::WallMs::default(),
        duration_s: 60,
        max_exchanges: 100,
        by: "ann".to_owned(),
        reason: "ticket 7".to_owned(),
    }
}

pub(super) fn run(egress: &Egress, command: &CaptureCommand) -> CaptureReply {
    egress.run_capture_command(command, &"eu".parse().unwrap())
}

pub(super) fn exchanges(egress: &Egress) -> Vec<CapturedExchange> {
    run(egress, &CaptureCommand::Read(node("c1"), RequestId(7))).exchanges
}

async fn complete(egress: &Egress, call: CallHead) {
    read(egress.serve(call, Bytes::from_static(BODY.as_bytes()).into(), None).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn every_attempt_of_the_tenant_is_kept_as_it_was_sent_and_received() {
    let net = MemoryNetwork::new();
    let script = |nth| if nth == 0 { vec![with_status("500 No", "", "{}")] } else { healthy_stream() };
    let fake = FakeUpstream::start(&net, script).await;
    let egress = egress(&net.host(), &[&fake, &fake]);
    run(&egress, &CaptureCommand::Start(spec("acme")));

    complete(&egress, call(true)).await;
    complete(&egress, CallHead { tenant: "globex".parse().unwrap(), ..call(true) }).await;

    let [failed, served] = <[_; 2]>::try_from(exchanges(&egress)).unwrap();
    assert_eq!((failed.summary.status, failed.response.body.as_str()), (Some(500), "{}"));
    assert_eq!(failed.summary.code.as_deref(), Some(Code::UpstreamError.as_str()));
    assert_eq!(served.target.as_deref(), Some("POST /v1/chat/completions"));
    assert!(fake.requests()[1].ends_with(&served.request.body) && served.request.body.contains("hi"));
    assert!(served.response.body.starts_with(&[TEXT, FINISH, USAGE].concat()), "{}", served.response.body);
    assert_eq!((served.summary.code, served.response.truncated), (None, false));
}

#[tokio::test(start_paused = true)]
async fn no_scheme_leaves_a_credential_in_a_capture_even_if_the_upstream_repeats_it() {
    let header = Auth::Header { name: "x-token".into(), prefix: "Key ".into() };
    for auth in [Auth::Bearer, header, Auth::Query { name: "key".into() }] {
        let net = MemoryNetwork::new();
        let fake = FakeUpstream::start(&net, |_nth| {
            let head = "HTTP/1.1 400 Bad\r\nx-seen: very/secret\r\nset-cookie: id=secret\r\ntransfer-encoding: chunked\r\n\r\n";
            let rest = chunk("/secret nor a-configured-secret");
            vec![sent(head), chunk("no client:very"), Step::Wait(Duration::from_millis(5)), rest, sent(LAST_CHUNK)]
        })
        .await;
        let egress = Egress::new(&net.host(), options());
        let keys = vec![UpstreamKey { credential: Credential::new(auth, SECRET), ..key("k", 1) }];
        let mut request = RequestOverrides::default();
        request.headers.extend([("x-gateway".into(), "a-configured-secret".into())]);
        egress.install(vec![Upstream { keys, request, ..upstream("a", &fake) }]);
        run(&egress, &CaptureCommand::Start(spec("acme")));

        ask(&egress, false).await.unwrap_err();

        let kept = format!("{:?}", exchanges(&egress));
        assert!(kept.contains("no ****") && !kept.contains("secret"), "{kept}");
        assert!(!format!("{egress:?}").contains("x_unknown"), "debug output has no prompt");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_body_is_cut_without_exposing_the_start_of_a_secret() {
    let net = MemoryNetwork::new();
    let prefix = ANSWER.split_once("hello").unwrap().0.len();
    let answer =
        ANSWER.replace("hello", &format!("{}{SECRET} and more", "x".repeat(256 * 1024 - prefix - 6)));
    let size = answer.len() as u64;
    let fake = FakeUpstream::start(&net, move |_nth| vec![ok(&answer)]).await;
    let egress = Egress::new(&net.host(), options());
    let keys = vec![UpstreamKey { credential: Credential::new(Auth::Bearer, SECRET), ..key("k", 1) }];
    egress.install(vec![Upstream { keys, ..upstream("a", &fake) }]);
    run(&egress, &CaptureCommand::Start(spec("acme")));

    complete(&egress, call(false)).await;

    let response = exchanges(&egress).remove(0).response;
    assert_eq!((response.body.len(), response.bytes, response.truncated), (256 * 1024, size, true));
    assert!(response.body.ends_with("x******"));
}

#[tokio::test(start_paused = true)]
async fn a_capture_ends_by_its_count_its_time_or_a_command_and_expires_by_itself() {
    let net = MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_nth| vec![ok(ANSWER)]).await;
    let host = net.host();
    let egress = egress(&net.host(), &[&fake]);
    let state = || {
        let captures = run(&egress, &CaptureCommand::List).captures;
        captures.first().map(|(_spec, progress)| (progress.recording, progress.exchanges, progress.skipped))
    };

    run(&egress, &CaptureCommand::Start(CaptureSpec { max_exchanges: 1, ..spec("acme") }));
    complete(&egress, call(false)).await;
    complete(&egress, call(false)).await;
    assert_eq!(state(), Some((true, 1, 1)));
    run(&egress, &CaptureCommand::Delete(node("c1")));
    assert_eq!(state(), None);

    run(&egress, &CaptureCommand::Start(spec("acme")));
    run(&egress, &CaptureCommand::Stop(node("c1")));
    complete(&egress, call(false)).await;
    assert_eq!(state(), Some((false, 0, 0)));
    run(&egress, &CaptureCommand::Delete(node("c1")));

    run(&egress, &CaptureCommand::Start(spec("acme")));
    complete(&egress, call(false)).await;
    host.sleep(Duration::from_secs(61)).await;
    complete(&egress, call(false)).await;
    assert_eq!(state(), Some((false, 1, 0)));
    host.sleep(Duration::from_secs(3_600)).await;
    assert_eq!(state(), None);
}

#[tokio::test(start_paused = true)]
async fn an_exchange_is_read_only_from_the_regions_of_its_residency() {
    let net = MemoryNetwork::new();
    let fake = FakeUpstream::start(&net, |_nth| vec![ok(ANSWER)]).await;
    let egress = Egress::new(&net.host(), options());
    egress.install(vec![Upstream { region: "eu".parse().ok(), ..upstream("a", &fake) }]);
    run(&egress, &CaptureCommand::Start(spec("acme")));
    let residency = std::iter::once("eu".parse().unwrap()).collect();

    complete(&egress, CallHead { residency, ..call(false) }).await;

    assert_eq!(exchanges(&egress).len(), 1);
    for command in [CaptureCommand::Show(node("c1")), CaptureCommand::Read(node("c1"), RequestId(7))] {
        let abroad = egress.run_capture_command(&command, &"us".parse().unwrap());
        assert_eq!((abroad.summaries.len(), abroad.exchanges.len(), abroad.withheld), (0, 0, 1));
    }
}
