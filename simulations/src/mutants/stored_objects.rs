//! Stops, destroys and cuts off the edges that hold files, batches and conversations. The invariants:
//!
//! - `retained`: every acknowledged object can be read at every running edge, and every batch completes.
//! - `once`: the model gets no line of a batch twice, and each line has one result.
//! - `settled`: a background response runs once, ends alike at every edge, and is charged once.
//! - `erased`: what is deleted, expired or beyond a quota cannot be read, and leaves the bucket.
//! - `refused`: what needs an unavailable bucket gets 503, and nothing else fails.

mod background;
pub(super) mod drill;
#[cfg(test)]
mod large_batches;

use base::mutant::Mutant;
use http::Method;
use serde_json::json;

use crate::deployment::chain;
use crate::engine::{EngineOptions, World, run};
use crate::invariants::Violation;
use drill::{BUCKET, CENTRAL, Drill, EDGES, STORE, StepResult, text};

/// One sequence of faults.
#[derive(Clone, Copy, Debug)]
enum Story {
    Handover,
    LostEdges,
    Outage,
    Migration,
    Erasure,
    Retention,
    Background,
    LostResults,
}

/// Plays every story with one seed, and returns the violations.
pub(super) fn play_all(seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
    let all = [
        Story::Handover,
        Story::LostEdges,
        Story::Outage,
        Story::Migration,
        Story::Erasure,
        Story::Retention,
        Story::Background,
        Story::LostResults,
    ];
    all.into_iter().flat_map(|story| play(story, seed, mutant)).collect()
}

fn play(story: Story, seed: u64, mutant: Option<Mutant>) -> Vec<Violation> {
    #[cfg(not(feature = "mutants"))]
    let _cannot_be_planted = mutant;
    let act = move |world: World| async move {
        #[cfg(feature = "mutants")]
        let _planted = mutant.map(base::mutant::plant);
        Box::pin(perform(world, story)).await.map_err(|error| chain(&*error))
    };
    let played = run(&EngineOptions::seed(seed), act).map_err(|failure| failure.to_string());
    played
        .and_then(|report| report.value)
        .unwrap_or_else(|what| vec![Violation { invariant: "setup", at_ms: None, what }])
}

async fn perform(world: World, story: Story) -> StepResult<Vec<Violation>> {
    let mut drill = Drill::new(world).await?;
    let ended = match story {
        Story::Handover => Box::pin(handover(&mut drill)).await,
        Story::LostEdges => Box::pin(lost_edges(&mut drill)).await,
        Story::Outage => Box::pin(outage(&mut drill)).await,
        Story::Migration => Box::pin(migration(&mut drill)).await,
        Story::Erasure => Box::pin(erasure(&mut drill)).await,
        Story::Background => Box::pin(background::play(&mut drill)).await,
        Story::LostResults => Box::pin(lost_results(&mut drill)).await,
        Story::Retention => Box::pin(retention(&mut drill)).await,
    };
    if let Err(error) = ended {
        drill.require("retained", false, format!("{story:?} ended early: {}", chain(&*error)));
    }
    Ok(drill.violations)
}

/// Two edges stop at once, and then the edge that took their objects. An edge elsewhere misses a deletion.
async fn handover(drill: &mut Drill) -> StepResult {
    let [first, second, third, remote] = EDGES;
    drill.start(&EDGES, "").await?;
    drill.store(first).await?;
    drill.store(second).await?;
    drill.stop(&[first, second]).await?;
    drill.start(&[first], "").await?;
    drill.stop(&[third]).await?;
    drill.check_batches(0).await?;

    let id = drill.respond(first, None).await?;
    let path = format!("/v1/responses/{id}");
    drill.expect("retained", remote, (Method::GET, &path), 200).await?;
    let away = format!("/v1/responses/{}", drill.respond(remote, None).await?);
    drill.cut(remote, &[first])?;
    drill.sleep(6).await;
    let before = drill.world.now();
    drill.expect("erased", first, (Method::DELETE, &path), 200).await?;
    drill.expect("erased", first, (Method::GET, &path), 404).await?;
    drill.expect("retained", first, (Method::GET, &away), 502).await?;
    let waited = drill.world.now().since(before);
    drill.require(
        "refused",
        waited.as_millis() < 500,
        format!("lookups waited {waited:?} for a silent edge"),
    );
    drill.world.heal();
    drill.sleep(12).await;
    drill.expect("retained", first, (Method::GET, &away), 200).await?;
    drill.expect("erased", remote, (Method::GET, &path), 404).await
}

/// One runner is destroyed. Another loses the bucket, and returns after its batch was taken over.
async fn lost_edges(drill: &mut Drill) -> StepResult {
    let [first, second, ..] = EDGES;
    drill.start(&EDGES, BUCKET).await?;
    drill.bucket.lock().fails_after_every = 9;
    drill.store(second).await?;
    drill.store(first).await?;
    drill.destroy(first)?;
    drill.check_objects().await?;
    drill.cut(second, &[STORE])?;
    drill.sleep(20).await;
    drill.world.heal();
    drill.sleep(8).await;
    drill.check_batches(8).await
}

/// The bucket stops answering, and later turns out to ignore preconditions.
async fn outage(drill: &mut Drill) -> StepResult {
    let [first, second, third, _remote] = EDGES;
    drill.start(&[first, second], BUCKET).await?;
    drill.store(first).await?;
    drill.cut(STORE, &EDGES)?;
    drill.sleep(15).await;
    for path in ["/v1/files", "/v1/batches", "/v1/responses/resp_unknown"] {
        drill.expect("refused", first, (Method::GET, path), 503).await?;
    }
    let body = json!({"model": "chat", "input": "hi", "store": true});
    let refused = drill.post(first, "/v1/responses", &body).await?;
    drill.require("refused", text(&refused, "/error/code") == "storage_unavailable", refused.to_string());
    let previous = drill.respond(second, None).await?;
    drill.respond(first, Some(&previous)).await?;
    let deferred = drill.respond(second, Some(&previous)).await?;
    drill.responses.push(deferred);
    drill.world.heal();
    drill.sleep(10).await;
    drill.destroy(second)?;
    drill.check_batches(0).await?;

    drill.bucket.lock().ignores_preconditions = true;
    drill.start(&[third], BUCKET).await?;
    drill.expect("refused", third, (Method::GET, "/v1/files"), 503).await
}

/// A rolling restart introduces the bucket under running batches.
async fn migration(drill: &mut Drill) -> StepResult {
    let [first, second, third, _remote] = EDGES;
    drill.start(&[first], "").await?;
    drill.store(first).await?;
    drill.sleep(8).await;
    drill.start(&[second], BUCKET).await?;
    drill.stop(&[first]).await?;
    drill.start(&[third], BUCKET).await?;
    drill.stop(&[second]).await?;
    drill.check_batches(0).await
}

/// An edge without central sweeps the bucket while a tenant that it does not know has content there.
async fn erasure(drill: &mut Drill) -> StepResult {
    let [first, stale, ..] = EDGES;
    drill.start(&[first, stale], BUCKET).await?;
    drill.store(first).await?;
    drill.cut(stale, &[CENTRAL])?;
    drill.running.remove(stale);
    drill.replace_tenant("later").await?;
    drill.store(first).await?;
    drill.sleep(55).await;
    drill.require_keys("acme@", 1);
    drill.check_batches(0).await
}

/// An edge restarts without the results of a running batch.
async fn lost_results(drill: &mut Drill) -> StepResult {
    let [first, ..] = EDGES;
    drill.start(&[first], "").await?;
    let batch = drill.submit(first).await?;
    drill.sleep(8).await;
    let state = drill.batch(&batch).await?;
    let disk = drill.machine(first)?.disk();
    let dir = std::path::Path::new("/data/files");
    for name in disk.list(dir).await? {
        if name.strip_suffix(".data").is_some_and(|id| id != text(&state, "/input_file_id")) {
            disk.remove(&dir.join(name)).await?;
        }
    }
    disk.sync_dir(dir).await?;
    drill.destroy(first)?;
    drill.start(&[first], "").await?;
    drill.sleep(5).await;
    let state = drill.batch(&batch).await?;
    let has_failed =
        text(&state, "/status") == "failed" && text(&state, "/errors/data/0/message").contains("were lost");
    drill.require("once", has_failed, state.to_string());
    Ok(())
}

/// Quotas count all edges, a conversation in use outlasts an unused one, and a batch is cancelled at another edge.
async fn retention(drill: &mut Drill) -> StepResult {
    let [first, second, ..] = EDGES;
    let tables = format!(
        "[files]\ntenant_bytes = 600000\n[responses]\nretention_s = 40\n{BUCKET}response_bytes = 70000\n"
    );
    drill.start(&[first, second], &tables).await?;
    let batch = drill.submit(first).await?;
    let refused = drill.upload(second, "more").await?;
    drill.require("erased", text(&refused, "/error/code") == "body_too_large", refused.to_string());
    drill.expect("retained", second, (Method::POST, &format!("/v1/batches/{batch}/cancel")), 200).await?;
    let used = drill.respond(first, None).await?;
    let mut unused = String::new();
    for _response in 0..8 {
        unused = drill.respond(first, None).await?;
    }
    for _use in 0..3 {
        drill.sleep(21).await;
        drill.expect("retained", first, (Method::GET, &format!("/v1/responses/{used}")), 200).await?;
    }
    drill.destroy(first)?;
    drill.expect("retained", second, (Method::GET, &format!("/v1/responses/{used}")), 200).await?;
    drill.expect("erased", second, (Method::GET, &format!("/v1/responses/{unused}")), 404).await?;
    drill.require_keys("responses/", 12);
    let state = drill.batch(&batch).await?;
    drill.require("retained", text(&state, "/status") == "cancelled", state.to_string());
    drill.sleep(180).await;
    drill.require_keys("responses/", 0);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopping_edges_hand_their_objects_over() {
        assert_eq!(play(Story::Handover, 1, None), []);
    }

    #[test]
    fn a_bucket_keeps_the_objects_of_lost_edges_and_no_line_runs_twice() {
        assert_eq!(play(Story::LostEdges, 1, None), []);
    }

    #[test]
    fn an_outage_of_the_bucket_fails_only_what_needs_it() {
        assert_eq!(play(Story::Outage, 1, None), []);
    }

    #[test]
    fn objects_from_before_the_bucket_move_into_it() {
        assert_eq!(play(Story::Migration, 1, None), []);
    }

    #[test]
    fn only_deleted_tenants_are_erased_from_the_bucket() {
        assert_eq!(play(Story::Erasure, 1, None), []);
    }

    #[test]
    fn quotas_and_expiry_hold_in_the_bucket() {
        assert_eq!(play(Story::Retention, 1, None), []);
    }

    #[test]
    fn background_responses_end_and_are_charged_once_whatever_befalls_their_edges() {
        assert_eq!(play(Story::Background, 1, None), []);
    }

    #[test]
    fn a_batch_whose_results_are_lost_fails() {
        assert_eq!(play(Story::LostResults, 1, None), []);
    }

    #[test]
    #[ignore = "long; `.ci/full slow` runs it"]
    fn stored_objects_hold_their_invariants_for_many_seeds() {
        for seed in 2..6 {
            assert_eq!(play_all(seed, None), [], "seed {seed}");
        }
    }
}
