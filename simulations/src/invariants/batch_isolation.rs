//! Each call of a batch gets its own vectors, and is neither refused for nor shown another call's text. The calls' charges
//! sum to the usage that the server reported, or to less if some of them never learned their share.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Violation, summary};
use crate::evidence::{EdgeRecord, Evidence};
use crate::history::{EmbeddingsCall, ServedEmbeddings};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let calls = &evidence.history.embeddings;
    let served = &evidence.history.served_embeddings;
    if calls.is_empty() {
        return Vec::new();
    }
    let records: BTreeMap<u64, &EdgeRecord> =
        evidence.records.iter().filter_map(|record| Some((record.paid.call?, record))).collect();
    let mut answers: BTreeMap<u64, usize> = BTreeMap::new();
    served.iter().flat_map(|request| &request.calls).for_each(|call| *answers.entry(*call).or_default() += 1);
    let of_calls = calls.iter().filter_map(|call| {
        let what = wrong_response(call, records.get(&call.id).copied(), calls)?;
        Some((call.ended, format!("{call:?} {what}")))
    });
    // The record of a call that was answered twice does not show which answer it paid for.
    let answered_once =
        served.iter().filter(|request| request.calls.iter().all(|call| answers.get(call) == Some(&1)));
    let of_batches = answered_once.filter_map(|request| Some((None, wrong_sum(request, &records)?)));
    let is_idle = served.iter().all(|request| request.calls.len() < 2);
    summary(
        "batched",
        of_calls.chain(of_batches).chain(is_idle.then(|| (None, "no calls were batched".to_owned()))),
    )
}

fn wrong_response(
    call: &EmbeddingsCall,
    record: Option<&EdgeRecord>,
    all: &[EmbeddingsCall],
) -> Option<&'static str> {
    let (status, body) = call.response.as_ref()?;
    let charged = record.map(|record| record.paid.tokens);
    if *status != 200 {
        let quotes_another =
            all.iter().any(|other| other.id != call.id && body.contains(&format!("{} 0 ", other.id)));
        return match (*status == 400 && !call.is_invalid, quotes_another) {
            (true, _) => Some("was refused for another call's text"),
            (_, true) => Some("was shown another call's text"),
            _ => charged.is_some_and(|tokens| tokens > 0).then_some("failed and was charged"),
        };
    }
    let body: Value = body.parse().unwrap_or_default();
    let own: Value = (0..call.texts).map(|at| json!({"index": at, "embedding": [call.id, at]})).collect();
    if body.get("data") != Some(&own) {
        return Some("has other vectors than its own");
    }
    let told = body.pointer("/usage/prompt_tokens").and_then(Value::as_u64);
    (charged.is_some() && charged != told).then_some("was charged other usage than it was told")
}

fn wrong_sum(request: &ServedEmbeddings, records: &BTreeMap<u64, &EdgeRecord>) -> Option<String> {
    let known = request.calls.iter().filter_map(|call| records.get(call));
    let shares: Vec<u64> = known
        .filter(|record| !record.paid.estimated && record.paid.tokens > 0)
        .map(|record| record.paid.tokens)
        .collect();
    let sum = shares.iter().sum::<u64>();
    let is_whole = shares.len() == request.calls.len();
    (sum > request.tokens || (is_whole && sum < request.tokens))
        .then(|| format!("{request:?} was charged as {shares:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{evidence, record};

    /// The findings for a batch of 10 tokens whose two calls get the vectors of `owners` and are charged `shares`.
    fn judged(owners: [u64; 2], shares: [u64; 2]) -> String {
        let mut evidence = evidence();
        evidence.history.served_embeddings = vec![ServedEmbeddings { calls: vec![7, 8], tokens: 10 }];
        for ((id, owner), share) in [7, 8].into_iter().zip(owners).zip(shares) {
            let body =
                json!({"data": [{"index": 0, "embedding": [owner, 0]}], "usage": {"prompt_tokens": share}});
            let response = Some((200, body.to_string()));
            evidence.history.embeddings.push(EmbeddingsCall {
                id,
                texts: 1,
                response,
                ..EmbeddingsCall::default()
            });
            let mut record = record();
            (record.paid.call, record.paid.tokens) = (Some(id), share);
            evidence.records.push(record);
        }
        judge(&evidence).into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn swapped_vectors_and_shares_that_miss_the_total_are_found() {
        assert_eq!(judged([7, 8], [4, 6]), "");
        assert!(judged([8, 7], [4, 6]).contains("other vectors"));
        assert!(judged([7, 8], [10, 10]).contains("charged as [10, 10]"));
        assert!(judged([7, 8], [4, 5]).contains("charged as [4, 5]"));
    }
}
