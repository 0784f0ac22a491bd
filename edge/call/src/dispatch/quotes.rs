//! Removes a request's text from the error messages of upstreams, which are written to disk. Servers often quote the
//! input that they reject.

use std::collections::BTreeSet;

use edge_route::convert::ParsedCall;
use egress::{CallError, UpstreamResponse};
use runtime::Host;
use wire::call::AttemptNote;

use super::first_byte::BodyGuard;
use crate::settle::CallState;

/// A run of this many bytes that a message shares with a string of the request counts as a quote. Shorter runs are
/// common in unrelated English.
const RUN_BYTES: usize = size_of::<u128>();
/// A prompt shorter than a run is removed where it appears whole, if it has at least this many bytes.
const MIN_PROMPT_BYTES: usize = 8;
/// Each short value takes a search of the request.
const MAX_SHORT_VALUES: usize = 16;
const REPLACEMENT: &str = "[request text]";
/// Selects one of the 16,384 slots of the filter.
const FILTER_MASK: u128 = (1 << 14) - 1;

/// Records a failed attempt without quotes. For a large call the messages follow, so that a disconnect loses only those.
pub(super) async fn record_failure(
    host: &Host,
    failed: &mut CallError,
    call: &ParsedCall,
    state: &mut CallState,
) {
    let withheld = remove_or_withhold(&mut failed.notes, call);
    state.on_attempt_failed(failed);
    if let Some(notes) = withheld {
        state.replace_last_notes(remove_on_pool(host, notes, call).await);
    }
}

/// As [`record_failure`], for the notes on the instances that failed before `reply`.
pub(super) async fn record_notes(
    host: &Host,
    reply: &mut UpstreamResponse,
    call: &ParsedCall,
    state: &mut CallState,
) {
    let withheld = remove_or_withhold(&mut reply.notes, call);
    state.add_notes(std::mem::take(&mut reply.notes));
    if let Some(notes) = withheld {
        let mut guard = BodyGuard { body: &mut reply.body, progress: state.progress_mut() };
        let notes = remove_on_pool(host, notes, call).await;
        guard.progress = None;
        drop(guard);
        state.replace_last_notes(notes);
    }
}

/// Removes the quotes of a small call. For a large one, empties the messages and returns the notes as they were.
fn remove_or_withhold(notes: &mut [AttemptNote], call: &ParsedCall) -> Option<Vec<AttemptNote>> {
    if notes.iter().all(|note| note.message.is_empty()) || call.len() <= runtime::MAX_INLINE_BYTES {
        remove(notes, call);
        return None;
    }
    let withheld = notes.to_vec();
    notes.iter_mut().for_each(|note| note.message.clear());
    Some(withheld)
}

/// Returns no notes if the job is lost.
async fn remove_on_pool(host: &Host, mut notes: Vec<AttemptNote>, call: &ParsedCall) -> Vec<AttemptNote> {
    let own = Box::new(call.for_writing());
    let removing = host.compute_if_large(call.len(), move || {
        remove(&mut notes, &own);
        notes
    });
    removing.await.unwrap_or_default()
}

/// Removes from each note the text that it shares with the strings of `call`.
fn remove(notes: &mut [AttemptNote], call: &ParsedCall) {
    for note in notes.iter_mut().filter(|note| note.message.len() >= MIN_PROMPT_BYTES) {
        let tensors = serde_json::json!({"input": call.tensor_texts().map(Vec::from_iter)}).to_string();
        for body in [&call.client_body()[..], tensors.as_bytes()] {
            note.message = without_quotes(&note.message, body);
        }
    }
}

fn without_quotes(message: &str, body: &[u8]) -> String {
    let short_values = short_values(message);
    let mut unmatched: BTreeSet<u128> = runs(message.bytes()).collect();
    // Most runs of a long prompt are ruled out by this filter, without a lookup in the set.
    let filter_slot = |run: u128| {
        usize::try_from((run ^ (run >> 28) ^ (run >> 53) ^ (run >> 90)) & FILTER_MASK).unwrap_or_default()
    };
    let mut filter = vec![false; 1 << 14];
    for run in &unmatched {
        filter.get_mut(filter_slot(*run)).into_iter().for_each(|slot| *slot = true);
    }
    let mut quoted = vec![false; message.len()];
    let mut mark = |at: usize, len: usize| quoted.get_mut(at..at + len).unwrap_or_default().fill(true);
    for (field, value) in string_values(body).filter(|(field, _value)| *field != b"\"model\"") {
        let Ok(value) = serde_json::from_slice::<String>(value) else { continue };
        let is_prompt = || {
            dialect::view::PROMPT_FIELDS
                .iter()
                .any(|name| field.get(1..field.len() - 1) == Some(name.as_bytes()))
        };
        if (MIN_PROMPT_BYTES..RUN_BYTES).contains(&value.len()) && is_prompt() {
            message.match_indices(value.as_str()).for_each(|(at, found)| mark(at, found.len()));
        }
        for short in short_values.iter().filter(|short| value.contains(**short)) {
            message.match_indices(short).for_each(|(at, found)| mark(at, found.len()));
        }
        // Messages are on one line.
        let bytes = value.bytes().map(|byte| if byte.is_ascii_whitespace() { b' ' } else { byte });
        for run in runs(bytes).filter(|run| filter.get(filter_slot(*run)) == Some(&true)) {
            unmatched.remove(&run);
        }
    }
    for (at, _run) in runs(message.bytes()).enumerate().filter(|(_at, run)| !unmatched.contains(run)) {
        mark(at, RUN_BYTES);
    }
    let mut cleaned = String::new();
    let mut in_quote = false;
    for (at, character) in message.char_indices() {
        let is_quoted = quoted.get(at) == Some(&true);
        if !is_quoted {
            cleaned.push(character);
        } else if !in_quote {
            cleaned.push_str(REPLACEMENT);
        }
        in_quote = is_quoted;
    }
    cleaned
}

/// The words of a message that are shorter than a run and may be an address, a phone number or an account.
fn short_values(message: &str) -> Vec<&str> {
    let words = message
        .split(|c: char| !c.is_alphanumeric() && !"@.+-_".contains(c))
        .map(|word| word.trim_matches('.'));
    let is_value = |word: &&str| {
        let is_number = word.len() >= MIN_PROMPT_BYTES && !word.contains(char::is_alphabetic);
        word.len() < RUN_BYTES && (is_number || word.trim_matches('@').contains('@'))
    };
    words.filter(is_value).take(MAX_SHORT_VALUES).collect()
}

/// Every window of [`RUN_BYTES`], in order.
fn runs(bytes: impl Iterator<Item = u8>) -> impl Iterator<Item = u128> {
    let windows = bytes.scan(0_u128, |window, byte| {
        *window = (*window << 8) | u128::from(byte);
        Some(*window)
    });
    windows.skip(RUN_BYTES - 1)
}

/// The string values of a JSON text, each with the field name that last preceded it. Both keep their quotes.
fn string_values(json: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut rest = json;
    let mut field = b"\"\"".as_slice();
    std::iter::from_fn(move || {
        loop {
            rest = rest.get(memchr::memchr(b'"', rest)?..)?;
            let mut end = 1;
            loop {
                end += memchr::memchr2(b'"', b'\\', rest.get(end..)?)?;
                if rest.get(end) == Some(&b'"') {
                    break;
                }
                end += 2;
            }
            let (literal, after) = rest.split_at_checked(end + 1)?;
            rest = after;
            if !after.trim_ascii_start().starts_with(b":") {
                return Some((field, literal));
            }
            field = literal;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_prompts_go_and_the_reason_with_its_field_and_model_names_stays() {
        let body = br#"{"model": "a-model-with-a-long-name", "max_completion_tokens": 9, "messages": [
            {"role": "assistant", "content": "my \"PIN\" is 4711,\nplease keep it"},
            {"role": "user", "content": "\u6211\u7684\u5bc6\u7801\u662f\u56db\u4e03"}, {"content": "hunter2!"}]}"#;
        for (message, expected) in [
            ("bad input: 'my \"PIN\" is 4711, please keep it'", "bad input: '[request text]'"),
            ("flagged near PIN\" is 4711, ple", "flagged near [request text]"),
            ("got 我的密码是四七 here", "got [request text] here"),
            ("hunter2! is not allowed", "[request text] is not allowed"),
        ] {
            assert_eq!(without_quotes(message, body), expected);
        }
        let contact = br#"{"content": "write to al@b.org or call 415-555-0132 today"}"#;
        assert_eq!(
            without_quotes("found al@b.org, 415-555-0132.", contact),
            "found [request text], [request text]."
        );
        let plain = "a-model-with-a-long-name takes no max_completion_tokens after an assistant turn";
        assert_eq!(without_quotes(plain, body), plain);
        assert_eq!(without_quotes(plain, b"\"unterminated \\"), plain);
    }

    #[test]
    fn a_mutated_body_only_removes_text_from_a_message() {
        let message = "bad input: 'my PIN is 4711, größer'";
        fuzzing::check(
            &[r#"{"model":"m","messages":[{"content":"my PIN is 4711, gr\u00f6ßer"}]}"#],
            |body| {
                assert!(without_quotes(message, body).split(REPLACEMENT).all(|part| message.contains(part)));
            },
        );
    }
}
