//! Benchmarks the five built-in detectors, all masking, on an agent's request and on streams in each client API.
//! `.ci/full` judges the targets: 200 MB/s for a request, and 3 µs on average for a stream event.
//!
//! The cases take turns for many rounds, timed in CPU time of the thread. The median is judged. Other work on the
//! same physical core can slow every case for seconds at a time, so the fastest round is printed beside it.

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
const ROUNDS: usize = if cfg!(debug_assertions) { 1 } else { 801 };
const REQUEST_BYTES: usize = 100_000;
const STREAM_CHARS: usize = 4_000;

/// About one token.
const EVENT_CHARS: usize = 4;

const PROSE: &str = concat!(
    include_str!("../../../docs/design/billing.md"),
    include_str!("../../../docs/design/api-translation.md")
);
const CODE: &str = concat!(
    include_str!("../../../edge/call/src/admission.rs"),
    include_str!("../../../edge/route/src/convert.rs"),
    include_str!("../../../edge/call/src/dispatch.rs"),
    include_str!("../../../edge/pipeline/src/respond.rs"),
);

struct Case {
    name: String,
    work: Work,
    run: Box<dyn Fn()>,
    times: Vec<Duration>,
}

/// The amount of input in one round of a case.
#[derive(Clone, Copy)]
enum Work {
    Bytes(usize),
    Events(usize),
}

fn main() {
    let mut cases = Vec::new();
    for api in ClientApi::ALL {
        for (label, value) in [("no match", ""), ("a match in each tool result", " ada@example.com")] {
            cases.push(request(api, label, value));
        }
    }
    let start = |text: &str| text.chars().take(STREAM_CHARS).collect::<String>();
    let prose = pieces(&start(PROSE), &[EVENT_CHARS]);
    let arguments = pieces(&json!({"path": "lib.rs", "content": start(CODE)}).to_string(), &[EVENT_CHARS]);
    for format in FORMATS {
        cases.push(stream(format, "text", Part::Text(prose.clone())));
        cases.push(stream(format, "reasoning", Part::Reasoning(prose.clone(), "")));
        // Gemini sends a call in one event.
        if format.api != ClientApi::Gemini {
            cases.push(stream(format, "tool arguments", Part::Call(arguments.clone())));
        }
    }
    for _round in 0..ROUNDS {
        for case in &mut cases {
            let started = cpu_time();
            (case.run)();
            case.times.push(cpu_time() - started);
        }
    }
    cases.into_iter().for_each(report);
}

fn request(api: ClientApi, label: &str, value: &str) -> Case {
    let prose = pieces(PROSE, &[300]);
    let code = pieces(CODE, &[2_000]);
    let turns = prose.iter().cycle().zip(code.iter().cycle());
    let turns = turns
        .map(|(prose, code)| [prose.clone(), code.chars().take(200).collect(), format!("{code}{value}")]);
    let system: String = PROSE.chars().take(8_000).collect();
    let mut bodies =
        (1..).map(|count| agent_request(api, &system, &turns.clone().take(count).collect::<Vec<_>>()));
    let body = bodies.find(|body| body.len() >= REQUEST_BYTES).unwrap();
    let set = builtins(Action::Mask);
    let work = Work::Bytes(body.len());
    let run = move || {
        black_box(
            RuleScanner::new(vec![set.clone()]).scan_body(BodyKind::Request(Operation::Chat), &body).unwrap(),
        );
    };
    Case { name: format!("request {}, {label}", api.as_str()), work, run: Box::new(run), times: Vec::new() }
}

/// Each event arrives alone and gets a new buffer, as in the edge.
fn stream(format: ClientFormat, label: &str, part: Part) -> Case {
    let events = client_events(format, &[part]);
    let set = builtins(Action::Mask);
    let work = Work::Events(events.len());
    let run = move || {
        let mut filter = StreamFilter::new(format, vec![set.clone()]);
        for event in &events {
            let mut out = Vec::new();
            filter.push(event, &mut out).unwrap();
            black_box(Bytes::from(out));
        }
        filter.finish(&mut Vec::new()).unwrap();
    };
    let name = format!("stream {} ({:?}), {label}", format.api.as_str(), format.framing);
    Case { name, work, run: Box::new(run), times: Vec::new() }
}

/// Prints the figure of a case with its target.
fn report(Case { name, work, mut times, .. }: Case) {
    times.sort_unstable();
    let micros = [0, ROUNDS / 2].map(|rank| times.get(rank).unwrap().as_secs_f64() * 1e6);
    match work {
        Work::Bytes(bytes) => {
            let [fastest, median] = micros.map(|micros| bytes as f64 / micros);
            let note = format!("at best {fastest:.0}; {} kB", bytes / 1_000);
            println!("FIGURE {name}: {median:.2} MB/s, target >= {MIN_MEGABYTES_PER_S} ({note})");
        }
        Work::Events(events) => {
            let [fastest, median] = micros.map(|micros| micros / events as f64);
            println!("FIGURE {name}: {median:.3} µs, target <= {MAX_EVENT_US} (at best {fastest:.2})");
        }
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}
