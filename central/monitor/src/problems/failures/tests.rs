//! Tests of the rules on providers, model servers and changes.

use std::sync::Arc;

use base::{Code, Epoch, Stamp};
use central_api::{AttentionItem, AttentionKind as Kind, AttentionSeverity};
use central_core::EpochRecord;
use wire::catalog::{CatalogObject, Change, Model};
use wire::regions::{
    EdgeObservations, FailureSample, OutcomeCounts, OutcomeSubject, PoolLoadReport, ReplicaDelay,
    ReplicaProblem, ReplicaProblemKind, SilentModel, TargetReport, UpstreamFailure,
};

use crate::live::MeshSnapshot;
use crate::live::tests::{name, pass, report, running_mesh};
use crate::problems::tests::lasting;

const EDGES: [&str; 3] = ["eu-1", "eu-2", "us-1"];

#[test]
fn each_error_of_a_provider_is_one_problem_until_it_answers() {
    for (code, status, message, kind, words) in [
        (Code::UpstreamAuth, 401, "Bad key", Kind::KeySuspended, "rejects the key"),
        (Code::UpstreamAuth, 400, "Your credit balance is too low", Kind::KeySuspended, "no credit"),
        (Code::UpstreamRateLimited, 429, "Over quota", Kind::KeySuspended, "no credit"),
        (Code::UpstreamRateLimited, 429, "Check your billing details", Kind::ProviderFailing, "rate-limits"),
        (Code::UpstreamError, 500, "Oops", Kind::ProviderFailing, "vendor fails"),
        (Code::UpstreamError, 404, "Gone", Kind::ModelRetired, "retired"),
    ] {
        let mut mesh = running_mesh();
        let is_of_key = kind == Kind::KeySuspended;
        let key = is_of_key.then(|| OutcomeSubject::Key { provider: name("vendor"), key: name("default") });
        let subjects: Vec<_> = both("large").into_iter().chain(key).collect();
        let upstream = UpstreamFailure { status: Some(status), message: message.to_owned(), is_of_key };
        send(&mut mesh, 1, &subjects, &failure(code, Some(upstream)));
        send(&mut mesh, 5, &both("large"), &failure(Code::NoTarget, None));
        let problem = only(&mesh, kind);
        assert!(problem.message.contains(words) && problem.detail.unwrap().ends_with(message), "{message}");
        assert_eq!(
            (problem.severity, problem.effect.as_str()),
            (AttentionSeverity::Critical, "Requests for large fail.")
        );
        send(&mut mesh, 10, &subjects, &answer());
        assert_eq!(lasting(&mesh), []);
    }
}

#[test]
fn rare_requests_show_a_failure_that_failover_hides_and_it_expires_without_any() {
    let mut mesh = running_mesh();
    for _request in 0..3 {
        assert_eq!(lasting(&mesh), []);
        send(&mut mesh, 1, &both("large")[..1], &status(500));
        pass(&mut mesh, 120, &EDGES);
    }
    let problem = only(&mesh, Kind::ProviderFailing);
    assert_eq!((problem.severity, problem.models.len()), (AttentionSeverity::Warning, 0));
    pass(&mut mesh, 540, &EDGES);
    mesh.reports.prune(|_edge| true, mesh.now);
    assert_eq!(lasting(&mesh), []);
}

#[test]
fn five_empty_answers_in_a_row_are_a_problem() {
    let mut mesh = running_mesh();
    let message = upstream::TripReason::Empty.as_str().to_owned();
    let empty =
        failure(Code::UpstreamError, Some(UpstreamFailure { status: None, message, is_of_key: false }));
    send(&mut mesh, 4, &both("large")[..1], &empty);
    assert_eq!(lasting(&mesh), []);
    send(&mut mesh, 1, &both("large")[..1], &empty);
    assert!(only(&mesh, Kind::ProviderFailing).effect.contains("without content"));
}

#[test]
fn a_few_errors_and_names_that_never_worked_are_no_problem() {
    let mut mesh = running_mesh();
    send(&mut mesh, 30, &both("large"), &OutcomeCounts { answered: 95, failed: 5, ..status(500) });
    assert_eq!(lasting(&mesh), []);
    send(&mut mesh, 30, &both("vendor/typo"), &status(404));
    assert_eq!(lasting(&mesh), []);
    send(&mut mesh, 1, &both("vendor/old"), &answer());
    send(&mut mesh, 3, &both("vendor/old"), &status(404));
    assert_eq!(only(&mesh, Kind::ModelRetired).subject, "vendor/old");
}

#[test]
fn a_silent_provider_is_a_problem_unless_another_edge_gets_answers() {
    let mut mesh = running_mesh();
    let silent =
        SilentModel { provider: name("vendor"), model: name("large"), silent_s: 40, has_failover: false };
    let targets = TargetReport { silent: vec![silent], ..TargetReport::default() };
    observe(&mut mesh, "us-1", |seen| seen.targets = Some(targets.clone()));
    assert_eq!(only(&mesh, Kind::ProviderFailing).severity, AttentionSeverity::Critical);
    send(&mut mesh, 1, &both("large"), &answer());
    observe(&mut mesh, "us-1", |seen| seen.targets = Some(targets));
    assert_eq!(lasting(&mesh), []);
}

#[test]
fn only_the_change_that_failures_began_with_is_blamed_until_it_is_undone() {
    let mut mesh = running_mesh();
    let before = Arc::clone(&mesh.catalog);
    send(&mut mesh, 5, &both("large"), &answer());
    edit(&mut mesh, "large", 2);
    edit(&mut mesh, "small", 3);
    send(&mut mesh, 9, &both("large"), &status(404));
    assert!(
        only(&mesh, Kind::ConfigChange).command.unwrap().starts_with("portolan config rollback --change 2")
    );
    mesh.catalog = before;
    only(&mesh, Kind::ModelRetired);
}

#[test]
fn a_change_after_which_requests_were_served_is_not_blamed_and_a_later_one_voids_the_evidence() {
    let mut mesh = running_mesh();
    send(&mut mesh, 5, &both("large"), &answer());
    edit(&mut mesh, "large", 2);
    send(&mut mesh, 5, &both("large"), &answer());
    send(&mut mesh, 5, &both("large"), &status(500));
    only(&mesh, Kind::ProviderFailing);
    edit(&mut mesh, "large", 3);
    pass(&mut mesh, 10, &EDGES);
    assert_eq!(lasting(&mesh), []);
}

#[test]
fn a_changed_limit_is_blamed_for_invalid_requests_but_not_for_an_outage() {
    for (code, kind) in [(500, Kind::ProviderFailing), (404, Kind::ModelRetired), (400, Kind::ConfigChange)] {
        let mut mesh = running_mesh();
        send(&mut mesh, 5, &both("large"), &answer());
        edit_with(&mut mesh, "large", 2, |new| new.output_cap = Some(base::Tokens(123_456)));
        send(&mut mesh, 9, &both("large"), &status(code));
        only(&mesh, kind);
    }
}

#[test]
fn dead_replicas_hide_that_their_model_is_down_and_fails() {
    let mut mesh = running_mesh();
    send(&mut mesh, 5, &both("small")[1..], &failure(Code::NoTarget, None));
    only(&mesh, Kind::ModelFailing);
    let unready = |seen: &mut EdgeObservations| {
        seen.pools.values_mut().for_each(|pool| pool.load = Some(PoolLoadReport::default()));
    };
    observe(&mut mesh, "eu-2", unready);
    assert_eq!(lasting(&mesh)[0].kind, Kind::ModelDown);
    let dead = |replica: &str| ReplicaProblem {
        kind: ReplicaProblemKind::Probe,
        model: name("small"),
        replica: name(replica),
        message: "refused".to_owned(),
    };
    observe(&mut mesh, "eu-1", |seen| seen.problems = vec![dead("a"), dead("b")]);
    let problem = only(&mesh, Kind::Replica);
    assert_eq!((problem.severity, problem.detail.as_deref()), (AttentionSeverity::Critical, Some("refused")));
}

#[test]
fn a_slow_or_silent_replica_names_where_its_requests_go() {
    for (is_silent, kind) in [(false, Kind::ModelSlow), (true, Kind::Replica)] {
        let mut mesh = running_mesh();
        let delays =
            vec![ReplicaDelay { model: name("small"), replica: name("a"), delay_ms: 20_000, is_silent }];
        observe(&mut mesh, "eu-1", |seen| {
            seen.targets = Some(TargetReport { delays, ..TargetReport::default() });
        });
        let problem = only(&mesh, kind);
        assert!(problem.effect.contains("other servers in eu") && problem.models.is_empty(), "{problem:?}");
    }
}

#[test]
fn refusals_for_lack_of_capacity_are_an_overload_while_they_go_on() {
    let mut mesh = running_mesh();
    send(&mut mesh, 5, &both("small")[1..], &failure(Code::QueueFull, None));
    only(&mesh, Kind::ModelOverloaded);
    pass(&mut mesh, 5, &EDGES);
    assert_eq!(lasting(&mesh), []);
}

#[test]
fn a_busy_hosted_model_needs_no_replicas() {
    let mut mesh = running_mesh();
    send(&mut mesh, 5, &both("large")[1..], &failure(Code::QueueFull, None));
    assert!(!only(&mesh, Kind::ModelOverloaded).fix.contains("replicas"));
    let busy = failure(Code::ModelOverloaded, Some(UpstreamFailure::default()));
    send(&mut mesh, 5, &both("large")[1..], &busy);
    let id = only(&mesh, Kind::ProviderFailing).id;
    send(&mut mesh, 5, &both("large"), &busy);
    assert_eq!(only(&mesh, Kind::ProviderFailing).id, id);
}

#[track_caller]
fn only(mesh: &MeshSnapshot, kind: Kind) -> AttentionItem {
    let mut all = lasting(mesh);
    assert_eq!(all.iter().map(|item| item.kind).collect::<Vec<_>>(), [kind], "{all:#?}");
    all.remove(0)
}

/// The attempts at a model of the provider, and the requests for it.
fn both(model: &str) -> [OutcomeSubject; 2] {
    [
        OutcomeSubject::Hosted { provider: name("vendor"), model: name(model) },
        OutcomeSubject::Requested(name(model)),
    ]
}

fn answer() -> OutcomeCounts {
    OutcomeCounts { answered: 1, ..OutcomeCounts::default() }
}

fn failure(code: Code, upstream: Option<UpstreamFailure>) -> OutcomeCounts {
    let sample = Some(FailureSample { code, tenant: None, model: None, upstream });
    OutcomeCounts { failed: 1, sample, ..OutcomeCounts::default() }
}

fn status(status: u16) -> OutcomeCounts {
    failure(Code::UpstreamError, Some(UpstreamFailure { status: Some(status), ..UpstreamFailure::default() }))
}

/// Lets one edge report `counts` for all `subjects` each second.
fn send(mesh: &mut MeshSnapshot, seconds: u32, subjects: &[OutcomeSubject], counts: &OutcomeCounts) {
    for _second in 0..seconds {
        pass(mesh, 1, &EDGES);
        let outcomes = subjects.iter().map(|subject| (subject.clone(), counts.clone())).collect();
        observe(mesh, "eu-1", |seen| {
            seen.targets = Some(TargetReport { outcomes, ..TargetReport::default() });
        });
    }
}

fn observe(mesh: &mut MeshSnapshot, edge: &str, adjust: impl FnOnce(&mut EdgeObservations)) {
    let mut seen = report(mesh, edge);
    adjust(&mut seen);
    mesh.reports.record(&name(edge), &mut seen, mesh.now);
}

fn edit(mesh: &mut MeshSnapshot, model: &str, epoch: u64) {
    edit_with(mesh, model, epoch, |new| new.timeouts.total_ms += 1);
}

fn edit_with(mesh: &mut MeshSnapshot, model: &str, epoch: u64, adjust: impl FnOnce(&mut Model)) {
    let old = mesh.catalog.models[model].clone();
    let mut new = old.clone();
    adjust(&mut new);
    let [back, forward] = [old, new].map(|model| Change::Put(CatalogObject::Model(Box::new(model))));
    Arc::make_mut(&mut mesh.catalog).apply(forward.clone());
    let record = EpochRecord {
        epoch: Epoch(epoch),
        stamp: Stamp::default(),
        at: mesh.at,
        by: "ana".to_owned(),
        note: String::new(),
        forward: Arc::new(vec![forward]),
        back: vec![back],
        kind: Default::default(),
        replaced_urls: Default::default(),
    };
    mesh.edits.insert(0, Arc::new(record));
}
