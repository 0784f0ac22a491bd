//! Benchmarks the five built-in detectors, all masking, on an agent's request and on streams in each client API. It
//! fails if a request is scanned at less than 200 MB/s, or if a stream event takes more than 3 µs on average.
//!
//! Each figure is the median of several rounds, in CPU time of the thread.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a benchmark panics if its setup fails, and prints"
)]

#[path = "../tests/it/samples.rs"]
mod samples;

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use content::{BodyKind, RuleScanner, StreamFilter};
use dialect::{ClientApi, ClientFormat};
use guardrails::Action;
use rustix::time::{ClockId, clock_gettime};
use samples::{FORMATS, Part, agent_request, builtins, client_events, pieces};
use serde_json::json;
use wire::catalog::Operation;

const MIN_MEGABYTES_PER_S: f64 = 200.0;
const MAX_EVENT_US: f64 = 3.0;
const ROUNDS: usize = 31;
const REQUEST_BYTES: usize = 100_000;
const STREAM_CHARS: usize = 4_000;

/// About one token.
const EVENT_CHARS: usize = 4;

const PROSE: &str =
    concat!(include_str!("../../../docs/budgets.md"), include_str!("../../../docs/dialects.md"));
const CODE: &str = concat!(
    include_str!("../../../edge/src/pipeline/admission.rs"),
    include_str!("../../../edge/src/pipeline/convert.rs"),
    include_str!("../../../edge/src/pipeline/dispatch.rs"),
    include_str!("../../../edge/src/pipeline/respond.rs"),
);

fn main() {
    let mut meets_targets = true;
    for api in ClientApi::ALL {
        for (label, value) in [("no match", ""), ("a match in each tool result", " ada@example.com")] {
            meets_targets &= request_rate(api, label, value) >= MIN_MEGABYTES_PER_S;
        }
    }
    let start = |text: &str| text.chars().take(STREAM_CHARS).collect::<String>();
    let prose = pieces(&start(PROSE), &[EVENT_CHARS]);
    let arguments = pieces(&json!({"path": "lib.rs", "content": start(CODE)}).to_string(), &[EVENT_CHARS]);
    for format in FORMATS {
        meets_targets &= event_time(format, "text", Part::Text(prose.clone())) <= MAX_EVENT_US;
        meets_targets &= event_time(format, "reasoning", Part::Reasoning(prose.clone(), "")) <= MAX_EVENT_US;
        // Gemini sends a call in one event.
        if format.api != ClientApi::Gemini {
            meets_targets &=
                event_time(format, "tool arguments", Part::Call(arguments.clone())) <= MAX_EVENT_US;
        }
    }
    assert!(
        meets_targets || cfg!(debug_assertions),
        "the targets are {MIN_MEGABYTES_PER_S} MB/s and {MAX_EVENT_US} µs"
    );
}

fn request_rate(api: ClientApi, label: &str, value: &str) -> f64 {
    let (prose, code) = (pieces(PROSE, &[300]), pieces(CODE, &[2_000]));
    let turns = prose.iter().cycle().zip(code.iter().cycle());
    let turns = turns
        .map(|(prose, code)| [prose.clone(), code.chars().take(200).collect(), format!("{code}{value}")]);
    let system: String = PROSE.chars().take(8_000).collect();
    let mut bodies =
        (1..).map(|count| agent_request(api, &system, &turns.clone().take(count).collect::<Vec<_>>()));
    let body = bodies.find(|body| body.len() >= REQUEST_BYTES).unwrap();
    let set = builtins(Action::Mask);
    let seconds = median_seconds(|| {
        black_box(
            RuleScanner::new(vec![set.clone()]).scan_body(BodyKind::Request(Operation::Chat), &body).unwrap(),
        );
    });
    let rate = body.len() as f64 / 1e6 / seconds;
    println!("request {}, {label} ({} kB): {rate:.0} MB/s", api.as_str(), body.len() / 1_000);
    rate
}

/// Each event arrives alone and gets a new buffer, as in the edge.
fn event_time(format: ClientFormat, label: &str, part: Part) -> f64 {
    let (events, set) = (client_events(format, &[part]), builtins(Action::Mask));
    let seconds = median_seconds(|| {
        let mut filter = StreamFilter::new(format, vec![set.clone()]);
        for event in &events {
            let mut out = Vec::new();
            filter.push(event, &mut out).unwrap();
            black_box(Bytes::from(out));
        }
        filter.finish(&mut Vec::new()).unwrap();
    });
    let us = seconds * 1e6 / events.len() as f64;
    println!("stream {} ({:?}), {label}: {us:.2} µs per event", format.api.as_str(), format.framing);
    us
}

fn median_seconds(run: impl Fn()) -> f64 {
    let mut times = [(); ROUNDS].map(|()| {
        let started = cpu_time();
        run();
        cpu_time() - started
    });
    times.sort_unstable();
    times.get(ROUNDS / 2).unwrap().as_secs_f64()
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}
