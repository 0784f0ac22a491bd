//! Every policy, at every entry point, on every path to another model, as that model's server sees it.
//!
//! The rows of the three tables come from the product's own types through [`variants`] and [`fields`], so a new variant or
//! setting does not compile until it has one. [`Policy::None`] is the control: it shows that each path does reach the model.

/// The rows of all variants of an enum.
macro_rules! variants {
    ($type:ty { $($variant:pat => $rows:expr,)* }) => {{
        let _is_exhaustive = |value: $type| match value { $($variant => {})* };
        [$(&$rows[..]),*].concat()
    }};
}

/// The rows of all fields of a struct.
macro_rules! fields {
    ($type:ident { $($($field:ident)|+ => $rows:expr,)* }) => {{
        let _is_exhaustive = |$type { $($($field: _,)+)* }: $type| ();
        [$(&$rows[..]),*].concat()
    }};
}

mod callers;
mod cases;
mod entries;
mod mesh;
mod rows;
mod second_attempts;
mod upstream;

use std::collections::BTreeSet;
use std::time::Duration;

use wire::edge_query::{ContentEntry, ContentLogQuery, ContentReply, EdgeQuery};

use crate::stage::until;
use callers::{CallerKind, OWN_CREDENTIAL};
use entries::{Entry, Family};
use mesh::PolicyEdge;
use rows::{Naming, Outcome, Path, Policy};

const MAIL: &str = "ann@example.com";
const PATIENCE: Duration = Duration::from_secs(20);
const PROMPT: &str = "House style";

/// One test for each path, so that they run in parallel.
macro_rules! paths {
    ($($test:ident: $path:ident,)*) => {
        $(#[tokio::test]
        async fn $test() {
            Box::pin(run(Path::$path, Naming::Configured, CallerKind::Key)).await;
        })*

        #[test]
        fn every_role_of_a_model_has_a_path_that_is_run() {
            assert_eq!(Path::all(), BTreeSet::from([$(Path::$path),*]));
        }
    };
}

paths! {
    policies_hold_at_a_named_model: Named,
    policies_hold_behind_a_wildcard: Wildcard,
    policies_hold_at_a_later_target: Failover,
    policies_hold_after_a_downgrade: Downgrade,
    policies_hold_at_a_rules_target: Rule,
    policies_hold_at_a_substitute: Substitute,
    policies_hold_at_a_last_resort: LastResort,
    policies_hold_at_a_canary: Canary,
    policies_hold_at_a_shadow: Shadow,
    policies_hold_in_a_continued_stream: Continuation,
    policies_hold_at_a_moderation_model: Moderation,
}

#[tokio::test]
async fn policies_hold_at_a_model_that_only_a_wildcard_has() {
    use Path::{Failover, LastResort, Named, Rule, Shadow, Substitute, Wildcard};
    for path in [Named, Wildcard, Failover, Rule, Substitute, LastResort, Shadow] {
        Box::pin(run(path, Naming::Short, CallerKind::Key)).await;
    }
}

#[tokio::test]
async fn policies_hold_at_a_dated_version() {
    for path in [Path::Failover, Path::Rule, Path::LastResort, Path::Shadow] {
        Box::pin(run(path, Naming::Dated, CallerKind::Key)).await;
    }
}

#[tokio::test]
async fn policies_hold_for_a_personal_key_at_three_edges() {
    Box::pin(run_paths(CallerKind::PersonalKey)).await;
}

#[tokio::test]
async fn policies_hold_for_a_clients_own_credential_at_three_edges() {
    Box::pin(run_paths(CallerKind::OwnCredential)).await;
}

async fn run_paths(caller: CallerKind) {
    for path in Path::all() {
        Box::pin(run(path, Naming::Configured, caller)).await;
    }
    for path in [Path::Named, Path::Failover] {
        Box::pin(run(path, Naming::Short, caller)).await;
    }
}

async fn run(path: Path, naming: Naming, caller: CallerKind) {
    // Names are resolved alike at every entry point, and callers are authenticated alike on every path.
    let has_all_entries = naming == Naming::Configured && (caller == CallerKind::Key || path == Path::Named);
    let is_run = |entry: &Entry| {
        path.serves(*entry)
            && (caller, *entry) != (CallerKind::OwnCredential, Entry::Mcp)
            && (has_all_entries || *entry == Entry::Openai(wire::catalog::Operation::Chat))
    };
    let mut wrong = Vec::new();
    for family in Entry::all().into_iter().filter(is_run).map(Entry::family).collect::<BTreeSet<Family>>() {
        let mut entries = Entry::all();
        entries.retain(|entry| entry.family() == family && is_run(entry));
        let mut edge = PolicyEdge::start_for(caller, family, path).await;
        edge.naming = naming;
        let mut cells = Vec::new();
        for policy in Policy::all() {
            edge.use_next_edge();
            let mut sockets = edge.open_sockets(&entries).await;
            edge.apply(policy, |_config| {}).await;
            for entry in entries.iter().copied() {
                let cell = format!("<{policy:?} at {entry:?}>");
                let expected = caller.outcome(policy, entry, path);
                let response =
                    edge.send_text(entry, policy, &format!("{cell} {MAIL}"), sockets.remove(&entry)).await;
                if path == Path::Shadow && expected != Outcome::Withheld {
                    let copied = until(async || edge.other.received(&cell).pop());
                    edge.world
                        .host
                        .timeout(PATIENCE, copied)
                        .await
                        .unwrap_or_else(|_late| panic!("{cell} is not copied: {response}"));
                }
                if policy == Policy::ContentLog
                    && entry != Entry::CountTokens
                    && expected != Outcome::Withheld
                {
                    let logged = edge.world.host.timeout(PATIENCE, wait_for_log(&edge, &cell)).await;
                    wrong.extend(logged.err().map(|_late| format!("{cell} is not logged: {response}")));
                }
                cells.push((cell, expected, response));
            }
        }
        assert!(!edge.own.has_seen_header(OWN_CREDENTIAL) && !edge.other.has_seen_header("sk-test"));
        let is_reached = cells.iter().any(|(_cell, expected, _response)| *expected != Outcome::Withheld);
        if edge.other.has_seen_header(OWN_CREDENTIAL) != (is_reached && caller == CallerKind::OwnCredential) {
            wrong.push(format!("{family:?}: the provider got the wrong credential"));
        }
        // The count comes last, so that it includes what a batch or a shadow sends late.
        for (cell, expected, response) in cells {
            let mut received = edge.other.received(&cell);
            received.retain(|body| path != Path::Continuation || body.contains(upstream::PREFILLED));
            let outcome = outcome(&received);
            if outcome != Some(expected) {
                wrong.push(format!("{cell}: {outcome:?} instead of {expected:?}; the client got {response}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{path:?}: {}", wrong.join("\n"));
}

/// `None` if a request was received more than once.
fn outcome(received: &[String]) -> Option<Outcome> {
    match received {
        [] => Some(Outcome::Withheld),
        [body] if body.contains(PROMPT) => Some(Outcome::Prompted),
        [body] if body.contains(MAIL) => Some(Outcome::Sent),
        [_body] => Some(Outcome::Masked),
        _repeated => None,
    }
}

/// Waits until the content log has the redacted input of a cell.
async fn wait_for_log(edge: &PolicyEdge, cell: &str) -> ContentEntry {
    let query = ContentLogQuery {
        tenant: "acme".parse().unwrap(),
        request: None,
        key: None,
        since: None,
        until: None,
        limit: 4,
    };
    until(async || {
        let reply: ContentReply =
            edge.world.queries.query("here", &EdgeQuery::ContentLog(query.clone())).await;
        let redacted = format!("{cell} [EMAIL]");
        reply.entries.into_iter().find(|entry| entry.input.iter().any(|one| one.text.contains(&redacted)))
    })
    .await
}
