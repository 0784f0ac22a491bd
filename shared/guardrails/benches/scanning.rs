//! Benchmarks the five built-in detectors, all masking, on files of this repository. `.ci/full` judges the
//! targets: 200 MB/s for prose and code, and 3 µs on average for a stream event. The other figures have no target.
//!
//! Each figure is the median of several rounds, in CPU time of the thread.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a benchmark panics if its setup fails, and prints"
)]

use std::collections::BTreeSet;
use std::hint::black_box;
use std::time::Duration;

use guardrails::limits::{MAX_TOTAL_PATTERN_COST, MAX_WORDS};
use guardrails::{Action, Builtin, Detector, JsonStream, RuleSet, RuleSpec, TextStream};
use rustix::time::{ClockId, clock_gettime};

const MIN_MEGABYTES_PER_S: f64 = 200.0;
const MAX_EVENT_NS: f64 = 3_000.0;
const ROUNDS: usize = 15;

/// About one token.
const EVENT_CHARS: usize = 4;

const PROSE: &str = concat!(
    include_str!("../../../docs/design/billing.md"),
    include_str!("../../../simulations/chaos.md"),
    include_str!("../../../docs/design/models.md"),
    include_str!("../../../docs/reference/translation.md"),
    include_str!("../../../simulations/planet.md"),
);
const CODE: &str = concat!(
    include_str!("../../../edge/call/src/admission.rs"),
    include_str!("../../../edge/route/src/convert.rs"),
    include_str!("../../../edge/call/src/dispatch.rs"),
    include_str!("../../../edge/pipeline/src/respond.rs"),
    include_str!("../../../edge/call/src/settle.rs"),
    include_str!("../../../tests/bench/overhead.py"),
);
const JSON: &str = include_str!("../../../docs/openapi.json");
const HASHES: &str = include_str!("../../../Cargo.lock");

/// Texts that make the built-in detectors start many attempts, or find many values, when they are repeated.
const COSTLY_UNITS: [&str; 4] =
    ["a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a.a@", "4111 ", "DE12 ", "a@b.cd "];
const COSTLY_BYTES: usize = 50_000;

fn main() {
    let builtins = Builtin::ALL.map(|builtin| masking(builtin.as_str(), Detector::Builtin(builtin)));
    let set = compile("built-in detectors, first use", &builtins);
    compile("built-in detectors, again", &builtins);
    let rates = [scan_rate("prose", &set, PROSE), scan_rate("code", &set, CODE)];
    scan_rate("versions and hashes", &set, HASHES);
    report_rate("JSON, decoded", JSON, || drop(black_box(set.scan_json(JSON))));
    let arguments = serde_json::json!({"path": "lib.rs", "content": CODE}).to_string();
    let event_times = [
        event_time("prose", PROSE, |pieces| stream_text(&set, pieces)),
        event_time("code", CODE, |pieces| stream_text(&set, pieces)),
        event_time("tool arguments", &arguments, |pieces| stream_json(&set, pieces)),
    ];
    for unit in COSTLY_UNITS {
        scan_rate(&format!("repeated `{unit:.8}`"), &set, &unit.repeat(COSTLY_BYTES / unit.len()));
    }
    custom_rules(&builtins);

    for (label, rate) in ["prose", "code"].into_iter().zip(rates) {
        println!("FIGURE scan of {label}: {rate:.2} MB/s, target >= {MIN_MEGABYTES_PER_S}");
    }
    for (label, ns) in ["prose", "code", "tool arguments"].into_iter().zip(event_times) {
        println!("FIGURE stream event of {label}: {ns:.1} ns, target <= {MAX_EVENT_NS}");
    }
}

fn custom_rules(builtins: &[RuleSpec]) {
    // The entries begin like the text's words, and none of them matches.
    let vocabulary: BTreeSet<_> =
        PROSE.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| word.len() > 3).collect();
    let words = vocabulary.iter().take(MAX_WORDS).map(|word| format!("{word}q")).collect::<Vec<_>>();
    let label = format!("built-in detectors, {} words and 20 patterns", words.len());
    let pattern =
        |number| masking(&format!("id-{number}"), Detector::Pattern(format!(r"\bID{number}-\d{{4,8}}\b")));
    let specs =
        [builtins.to_vec(), vec![masking("words", Detector::Words(words))], (0..20).map(pattern).collect()];
    scan_rate(&format!("prose; {label}"), &compile(&label, &specs.concat()), PROSE);

    let costliest = Detector::Pattern(format!("[a-z]{{{}}}!", MAX_TOTAL_PATTERN_COST - 1));
    let set = compile("the costliest pattern", &[masking("costliest", costliest)]);
    scan_rate("the costliest pattern on its worst text", &set, &"a".repeat(COSTLY_BYTES));
}

fn masking(name: &str, detector: Detector) -> RuleSpec {
    RuleSpec::new(name, detector, Action::Mask)
}

fn compile(label: &str, specs: &[RuleSpec]) -> RuleSet {
    let started = cpu_time();
    let set = RuleSet::compile(specs).unwrap();
    println!("compile {label}: {:.2?}", cpu_time() - started);
    set
}

fn scan_rate(label: &str, set: &RuleSet, text: &str) -> f64 {
    report_rate(label, text, || drop(black_box(set.scan(black_box(text)))))
}

fn report_rate(label: &str, text: &str, scan: impl Fn()) -> f64 {
    let rate = text.len() as f64 / 1e6 / median_seconds(scan);
    println!("scan {label} ({} kB): {rate:.1} MB/s", text.len() / 1_000);
    rate
}

fn event_time(label: &str, text: &str, stream: impl Fn(&[String])) -> f64 {
    let pieces: Vec<_> =
        text.chars().collect::<Vec<_>>().chunks(EVENT_CHARS).map(String::from_iter).collect();
    let ns = median_seconds(|| stream(&pieces)) * 1e9 / pieces.len() as f64;
    println!("stream {label}: {ns:.0} ns per event of {EVENT_CHARS} characters");
    ns
}

/// Each event gets a new string, as a delta of a response does.
fn stream_text(set: &RuleSet, pieces: &[String]) {
    let mut stream = TextStream::new(set);
    for piece in pieces {
        let mut out = String::new();
        let _status = stream.push(piece, &mut out);
        black_box(out);
    }
    black_box(stream.finish(&mut String::new()));
}

fn stream_json(set: &RuleSet, pieces: &[String]) {
    let mut stream = JsonStream::new(set);
    for piece in pieces {
        let mut out = String::new();
        let _status = stream.push(piece, &mut out);
        black_box(out);
    }
    black_box(stream.finish(&mut String::new()));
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
