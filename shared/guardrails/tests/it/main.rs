//! Tests of the guardrails through their public interface.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "a helper's failure is the test's failure")]

mod builtins;
mod external;
mod json;
mod properties;
mod reference;
mod rules;
mod samples;
mod streams;

use guardrails::{
    Action, Builtin, Detector, Findings, JsonStream, RuleSet, RuleSpec, StreamStatus, TextStream,
};

fn builtin_specs(action: Action) -> Vec<RuleSpec> {
    Builtin::ALL.map(|builtin| RuleSpec::new(builtin.as_str(), Detector::Builtin(builtin), action)).to_vec()
}

fn builtins(action: Action) -> RuleSet {
    compile(&builtin_specs(action))
}

fn compile(specs: &[RuleSpec]) -> RuleSet {
    RuleSet::compile(specs).unwrap()
}

/// A rule whose replacement is its name in angle brackets.
fn rule(name: &str, detector: Detector, action: Action) -> RuleSpec {
    RuleSpec { replacement: Some(format!("<{name}>")), ..RuleSpec::new(name, detector, action) }
}

fn pattern(name: &str, source: &str, action: Action) -> RuleSpec {
    rule(name, Detector::Pattern(source.to_owned()), action)
}

fn words(name: &str, list: &[&str], action: Action) -> RuleSpec {
    rule(name, Detector::Words(list.iter().map(ToString::to_string).collect()), action)
}

fn counts(findings: &Findings) -> Vec<(&str, u64)> {
    findings.iter().map(|finding| (&*finding.rule, finding.count)).collect()
}

fn stream_text(set: &RuleSet, pieces: &[&str]) -> (String, Findings) {
    let mut stream = TextStream::new(set);
    let mut out = String::new();
    for piece in pieces {
        let status = stream.push(piece, &mut out);
        assert_eq!(status == StreamStatus::Blocked, stream.findings().blocked_by().is_some());
    }
    let findings = stream.finish(&mut out);
    (out, findings)
}

fn stream_json(set: &RuleSet, pieces: &[&str]) -> (String, Findings) {
    let mut stream = JsonStream::new(set);
    let mut out = String::new();
    for piece in pieces {
        let status = stream.push(piece, &mut out);
        assert_eq!(status == StreamStatus::Blocked, stream.findings().blocked_by().is_some());
    }
    let findings = stream.finish(&mut out);
    (out, findings)
}

/// Splits `text` into pieces with these numbers of characters, repeated. At least one number is above 0.
fn split<'a>(mut text: &'a str, lengths: &[usize]) -> Vec<&'a str> {
    let mut pieces = Vec::new();
    let mut lengths = lengths.iter().cycle();
    while !text.is_empty() {
        let end = text.char_indices().nth(*lengths.next().unwrap()).map_or(text.len(), |(offset, _)| offset);
        pieces.push(&text[..end]);
        text = &text[end..];
    }
    pieces
}

/// The split into single characters, and every split into two pieces.
fn splits(text: &str) -> Vec<Vec<&str>> {
    let halves = text.char_indices().map(|(offset, _)| vec![&text[..offset], &text[offset..]]);
    halves.chain([split(text, &[1])]).collect()
}
