//! Hangs, one-way links and a model server's limits have the effect that they claim, and violate no invariant.

#![cfg(test)]

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use simulations::evidence::Evidence;
use simulations::history::{CallOutcome, ServedEnd, WriteOutcome};
use simulations::play::{PlayOptions, play};
use simulations::scenario::Scenario;
use simulations::schedule::Schedule;

const MESH: &str = r#"
    name = "x"
    about = "x"
    phases = { settle = "500ms", chaos = "2s", serve = "500ms" }
    [topology]
    central = ["eu"]
    edges = { eu = 1 }
    [[topology.server]]
    name = "server"
    region = "eu"
"#;

#[test]
fn a_provider_that_hangs_stops_its_streams_and_answers_nothing_until_it_resumes() {
    let evidence = played(
        r#"
        provider = true
        serves = ["gpt-4o-mini"]
        does = { tokens = 8, tokens_per_s = 20 }
        [load]
        callers = 4
        pause = "10ms..400ms"
        burst = 1
        burst_every = "1s"
        streamed = 1.0
        max_tokens = 8
        [[fault]]
        at = "0s"
        do = "hang"
        target = "server"
        "#,
    );
    let (began, healed) = span(&evidence);
    let served = &evidence.history.served;
    let is_during = |at: Option<Mono>| at.is_some_and(|at| began < at && at < healed);
    assert!(
        !served.iter().any(|request| is_during(request.first_token) || is_during(request.ended)),
        "{served:?}"
    );
    assert!(
        served
            .iter()
            .any(|request| request.first_token.is_some_and(|at| at < began) && request.ended > Some(healed))
    );
    assert!(
        served.iter().any(|request| is_during(Some(request.asked)) && request.end == ServedEnd::Complete)
    );
}

#[test]
fn a_route_leaves_a_failing_provider_as_soon_with_three_relays_as_with_one() {
    let evidence = played_alone(
        r#"
        name = "x"
        about = "x"
        phases = { settle = "500ms", chaos = "2s", serve = "500ms" }
        load = { models = ["either"], callers = 1, pause = "50ms", max_tokens = 4 }
        [topology]
        central = ["eu", "us", "ap"]
        edges = { eu = 1 }
        routes = { either = ["gpt-4o-mini", "chat"] }
        server = [
            { name = "own", region = "eu", serves = ["chat"] },
            { name = "vendor", region = "eu", provider = true, serves = ["gpt-4o-mini"], does = { error = 1.0 } },
        ]
        "#,
    );
    let history = &evidence.history;
    let tried = history.calls.iter().filter(|call| {
        history.served.iter().any(|served| served.call == Some(call.id) && served.server == "vendor")
    });
    assert!((3..=5).contains(&tried.count()), "{:?}", history.served);
}

#[test]
fn a_member_whose_disk_hangs_acknowledges_no_change_until_it_resumes() {
    let evidence = played(
        r#"
        serves = ["chat"]
        [load]
        callers = 1
        write_every = "400ms"
        [[fault]]
        at = "0s"
        do = "disk"
        disk = "hangs"
        target = "leader"
        "#,
    );
    let (began, healed) = span(&evidence);
    let write = evidence.history.writes.iter().find(|write| write.started > began).unwrap();
    assert!(write.started < healed && write.ended >= Some(healed), "{write:?}");
    assert!(matches!(write.outcome, WriteOutcome::Acked(_)), "{write:?}");
}

#[test]
fn a_server_behind_a_one_way_link_gets_a_request_whose_answer_does_not_arrive() {
    let evidence = played(
        r#"
        serves = ["chat"]
        [load]
        callers = 2
        pause = "400ms"
        [[fault]]
        at = "200ms"
        do = "partition"
        target = "server"
        mode = "out"
        "#,
    );
    let (began, healed) = span(&evidence);
    let history = &evidence.history;
    let request =
        history.served.iter().find(|request| request.asked > began && request.call.is_some()).unwrap();
    assert!(request.asked < healed, "{request:?}");
    let call = history.call(request.call.unwrap()).unwrap();
    assert!(call.first_byte >= Some(healed), "{call:?}");
}

#[test]
fn a_server_has_slots_a_queue_and_a_context_window_of_which_the_gateway_knows_nothing() {
    let evidence = played(
        r#"
        serves = ["chat"]
        slots = 1
        queue = 2
        context = 30
        does = { first_token = "200ms", tokens = 1 }
        [load]
        callers = 0
        burst = 8
        burst_every = "1500ms"
        "#,
    );
    let history = &evidence.history;
    let mut answered: Vec<_> = history.served.iter().filter_map(|request| request.first_token).collect();
    answered.sort();
    assert!(
        answered.windows(2).all(|pair| pair[1].since(pair[0]) >= Duration::from_millis(200)),
        "{answered:?}"
    );
    let has_waited =
        |asked: Mono, first_token: Option<Mono>| first_token > Some(asked + Duration::from_millis(500));
    assert!(history.served.iter().any(|request| has_waited(request.asked, request.first_token)));
    assert!(history.served.iter().any(|request| request.end == ServedEnd::Status(503)));
    assert!(
        history.calls.iter().any(|call| call.outcome == CallOutcome::Refused && call.status == Some(400))
    );
}

/// Plays a mesh of one member, one edge and one server, whose table `rest` continues.
fn played(rest: &str) -> Evidence {
    played_alone(&format!("{MESH}{rest}"))
}

fn played_alone(text: &str) -> Evidence {
    let scenario = Arc::new(Scenario::parse("x.toml", text).unwrap());
    let schedule = Arc::new(Schedule::draw(&scenario, 1));
    let outcome = play(&scenario, &schedule, &PlayOptions::default());
    assert_eq!(outcome.violations, []);
    outcome.evidence
}

/// When the run's fault began, and when it healed.
fn span(evidence: &Evidence) -> (Mono, Mono) {
    let fault = &evidence.history.struck[0];
    (fault.at, fault.healed.unwrap())
}
