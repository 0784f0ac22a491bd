//! Rollouts in the replicated state, with the leader's verdicts and with changes of the files (REQ RTE-8, RTE-13).

use std::collections::BTreeSet;

use base::{Epoch, KeyHash, Revision};
use central_core::plan::{self, PlanContext, ResolvedChange};
use central_core::rollouts::{RolloutSpec, catalog};
use central_core::yaml::{self, SourceFile};
use central_core::{CatalogChange, CommandEntry, CommandRejection, LogMs, Registration, ReplicatedState};
use wire::catalog::rollout::CheckSettings;
use wire::control::Hello;
use wire::rollout::{CheckCounts, PeriodCounts, RolloutReport};

use super::*;

const OLD: &str = "{name: old, replicas: [{name: a, region: eu, url: 'http://127.0.0.1:1'}]}";
const NEW: &str = "{name: new, replicas: [{name: a, region: eu, url: 'http://127.0.0.1:2'}]}";

fn files(models: &[&str], target: &str) -> String {
    format!("models: [{}]\nroutes: [{{name: front, targets: [{{model: {target}}}]}}]", models.join(", "))
}

fn spec() -> RolloutSpec {
    RolloutSpec {
        name: "next".parse().unwrap(),
        seed: 7,
        baseline: "old".parse().unwrap(),
        canary: "new".parse().unwrap(),
        scope: None,
        tenants: Vec::new(),
        steps: vec![1_000, 5_000],
        dwell_s: 60,
        min_calls: 200,
        max_harm: 200,
        is_manual: false,
        checks: CheckSettings::default(),
    }
}

fn rollout(command: RolloutCommand) -> Command {
    Command::Rollout(Box::new(command))
}

/// A state machine whose entries are a second apart.
#[derive(Default)]
struct Log {
    state: ReplicatedState,
    seconds: u64,
}

impl Log {
    /// A mesh with one edge and both models.
    fn new() -> Self {
        let mut log = Self::default();
        log.apply(Command::RaiseLevel { to: 2 });
        let build = String::new();
        let mesh = ([127, 0, 0, 1], 1).into();
        let hello =
            Hello { level: 2, build, boot: 1, resume: None, last: None, mesh, have: None, progress: None };
        let edge = "edge".parse().unwrap();
        let region = "eu".parse().unwrap();
        log.apply(Command::Register(Registration { edge, region, hello, issued: None }));
        log.apply_files(&files(&[OLD, NEW], "old"));
        log
    }

    fn started(spec: RolloutSpec) -> Self {
        let mut log = Self::new();
        assert_eq!(log.start(spec), CommandReply::Changed(Epoch(2)));
        log
    }

    fn apply(&mut self, command: Command) -> CommandReply {
        self.seconds += 1;
        self.state
            .apply(Revision(self.seconds), &CommandEntry { at: self.now(), clock: LogMs(0), command })
            .reply
    }

    fn now(&self) -> WallMs {
        WallMs::from_millis(self.seconds * 1_000)
    }

    fn start(&mut self, spec: RolloutSpec) -> CommandReply {
        self.apply(rollout(RolloutCommand::Start { spec, by: "ops".into() }))
    }

    /// Plans `apply --prune`.
    fn plan(&self, text: &str) -> ResolvedChange {
        let sources = [SourceFile { name: "f".into(), text: text.into() }];
        let current = self.state.catalog();
        let parsed = yaml::read(&sources, current, &BTreeSet::new(), &|_| KeyHash([0; 32])).unwrap();
        plan::resolve(current, parsed, true, &PlanContext::default())
    }

    fn apply_files(&mut self, text: &str) -> CommandReply {
        let base = self.state.epoch();
        let changes = self.plan(text).changes;
        let by = "ops".into();
        let note = String::new();
        self.apply(Command::ChangeCatalog(CatalogChange { base, changes, credentials: Vec::new(), by, note }))
    }

    fn roll_back(&mut self, to: u64) {
        self.apply(Command::Rollback { base: self.state.epoch(), to: Epoch(to), by: "ops".into() });
    }

    fn record(&self) -> &RolloutRecord {
        self.state.rollouts().values().next().unwrap()
    }

    fn change_to(&mut self, phase: RolloutPhase) -> CommandReply {
        let change = self.record().change_to(phase, "ops", String::new());
        self.apply(rollout(RolloutCommand::Change(change)))
    }

    /// The phase, and the share that edges get.
    fn phase(&self) -> (RolloutPhase, Option<u16>) {
        (self.record().phase, catalog::live(self.state.catalog()).next().map(|(_, rollout)| rollout.share))
    }

    /// Reports `calls` calls of as many users at the canary, and nine times as many without a failure at the baseline.
    fn report(&mut self, period: u32, (calls, failures): (u64, u64), fault: Option<CanaryFault>) {
        let mut counts = PeriodCounts::default();
        for (arm, attempts, events) in
            [(&mut counts.baseline, calls * 9, 0), (&mut counts.canary, calls, failures)]
        {
            arm.credited = attempts;
            arm.checks[0] = CheckCounts {
                attempts,
                events,
                capped_attempts: attempts,
                capped_events: events,
                event_users: 0,
            };
        }
        let reports =
            vec![RolloutReport { rollout: "next".parse().unwrap(), seed: 7, period, counts, fault }];
        self.apply(rollout(RolloutCommand::Report { edge: "edge".parse().unwrap(), boot: 1, reports }));
    }

    /// Lets the leader act, and returns its note or its reason to wait.
    fn judge(&mut self) -> String {
        match verdict(self.record(), self.state.catalog(), self.state.era(), self.now()) {
            Verdict::Wait(reason) => reason,
            Verdict::Change(change) => {
                assert!(matches!(
                    self.apply(rollout(RolloutCommand::Change(change))),
                    CommandReply::Changed(_)
                ));
                self.record().note.clone()
            }
        }
    }
}

#[test]
fn a_healthy_canary_advances_on_evidence_and_time_and_reports_make_no_epoch() {
    let mut log = Log::started(spec());
    log.report(0, (400, 0), None);
    log.report(0, (100, 0), None);
    assert_eq!((log.judge().as_str(), log.state.epoch()), ("the step lasts 58 s more", Epoch(2)));
    // A new leader has only the replicated state.
    log.state = wire::codec::decode_state(&wire::codec::encode_state(&log.state).unwrap()).unwrap();
    log.seconds += 60;
    assert_eq!(log.judge(), "advanced to 50 %");
    log.seconds += 3_600;
    log.report(0, (900, 0), None);
    assert!(log.judge().starts_with("held: the canary has 0 of the 200 calls"));
    log.report(1, (200, 0), None);
    assert!(log.judge().starts_with("held: the canary may fail up to 3.21"));
    log.report(1, (400, 0), None);
    assert_eq!((log.judge().as_str(), log.phase()), ("promoted", (RolloutPhase::Promoted, Some(10_000))));
}

#[test]
fn a_canary_is_aborted_by_the_test_by_an_edge_and_after_a_restore_even_while_paused() {
    let mut log = Log::started(spec());
    log.change_to(RolloutPhase::Paused);
    log.report(0, (100, 6), None);
    assert_eq!(log.judge(), "aborted: new is worse in failures: 6 of 100 calls, against 0 of 900 at old");
    assert_eq!(log.phase(), (RolloutPhase::Aborted, None));
    assert!(matches!(log.change_to(RolloutPhase::Running), CommandReply::Refused(_)));

    let mut log = Log::started(spec());
    assert!(
        matches!(verdict(log.record(), log.state.catalog(), Era(9), log.now()), Verdict::Change(change) if change.note.contains("restored"))
    );
    log.report(5, (0, 0), Some(CanaryFault::Unavailable));
    assert!(log.judge().ends_with("recent calls at edge"));
}

#[test]
fn unchanged_files_neither_undo_a_promotion_nor_revive_an_aborted_canary() {
    let mut log = Log::started(spec());
    let unchanged = files(&[OLD, NEW], "old");
    log.change_to(RolloutPhase::Promoted);
    assert!(
        log.plan(&unchanged)
            .plan
            .to_string()
            .starts_with("! rollout next is promoted: new serves in place of old")
    );
    assert_eq!(log.apply_files(&unchanged), CommandReply::Unchanged(Epoch(3)));
    log.apply_files(&unchanged.replace("name: old,", "name: old, context: 999,"));
    assert_eq!(log.phase(), (RolloutPhase::Promoted, Some(10_000)));
    log.change_to(RolloutPhase::Aborted);
    log.apply_files(&unchanged);
    log.roll_back(3);
    assert_eq!(log.phase(), (RolloutPhase::Aborted, None));
}

#[test]
fn a_rollouts_models_stay_until_the_files_finish_its_promotion() {
    let mut log = Log::started(spec());
    for (text, gone) in [(files(&[OLD], "old"), "new"), (files(&[NEW], "new"), "old")] {
        let fault = log.plan(&text).faults.remove(0).to_string();
        assert!(
            fault.contains(&format!("no model {gone}"))
                && fault.contains("portolan routes rollout abort next"),
            "{fault}"
        );
        assert!(matches!(log.apply_files(&text), CommandReply::Refused(CommandRejection::Invalid(_))));
    }
    log.change_to(RolloutPhase::Promoted);
    assert!(matches!(log.apply_files(&files(&[OLD], "old")), CommandReply::Refused(_)));
    log.apply_files(&files(&[NEW], "new"));
    assert_eq!(log.phase(), (RolloutPhase::Finished, None));

    let mut log = Log::started(RolloutSpec { scope: Some("front".parse().unwrap()), ..spec() });
    assert!(matches!(log.apply_files(&files(&[OLD, NEW], "new")), CommandReply::Refused(_)));
    log.change_to(RolloutPhase::Promoted);
    log.apply_files(&files(&[OLD, NEW], "new"));
    assert_eq!(log.phase(), (RolloutPhase::Finished, None));
}

#[test]
fn a_rollback_aborts_the_rollouts_that_were_started_or_promoted_after_its_epoch() {
    let mut log = Log::started(spec());
    log.apply_files(&files(&[OLD, NEW], "old").replace("name: old,", "name: old, context: 999,"));
    log.roll_back(2);
    assert_eq!(log.phase(), (RolloutPhase::Running, Some(1_000)));
    log.change_to(RolloutPhase::Promoted);
    log.roll_back(2);
    assert_eq!(
        (log.phase(), log.record().note.as_str()),
        ((RolloutPhase::Aborted, None), "rollback to epoch 2")
    );
}

#[test]
fn a_start_that_cannot_work_is_refused_and_a_repeated_one_changes_nothing() {
    let mut log = Log::started(spec());
    assert_eq!(log.start(spec()), CommandReply::Unchanged(Epoch(2)));
    let embedder =
        |name: &str| OLD.replace("name: old,", &format!("name: {name}, operations: [embeddings],"));
    log.apply_files(&files(&[OLD, NEW, &embedder("e1"), &embedder("e2")], "old"));
    for (name, baseline, canary, scope, expected) in [
        ("next", "old", "new", None, "exists and is running"),
        ("other", "old", "new", Some("front"), "rollout next already replaces old"),
        ("other", "new", "old", None, "rollout next already replaces old"),
        ("other", "e1", "e1", None, "must differ"),
        ("other", "e1", "front", None, "front is not a single model"),
        ("other", "e1", "e2", Some("front"), "front is not a group or route that uses e1"),
        ("other", "e1", "e2", None, "lacks the embedding space of e1"),
    ] {
        let name = name.parse().unwrap();
        let scope = scope.map(|scope| scope.parse().unwrap());
        let baseline = baseline.parse().unwrap();
        let canary = canary.parse().unwrap();
        let reply = log.start(RolloutSpec { name, seed: 8, baseline, canary, scope, ..spec() });
        assert!(
            matches!(&reply, CommandReply::Refused(why) if why.to_string().contains(expected)),
            "{reply:?}"
        );
    }
}

#[test]
fn an_entry_publishes_one_epoch_and_an_outdated_step_is_refused() {
    let mut log = Log::started(spec());
    let step = |share| RolloutChange {
        share,
        ..log.record().change_to(RolloutPhase::Running, AUTHOR, String::new())
    };
    let abort =
        RolloutChange { base: None, ..log.record().change_to(RolloutPhase::Aborted, "ops", String::new()) };
    let [first, outdated, abort] =
        [step(2_000), step(5_000), abort].map(|change| rollout(RolloutCommand::Change(change)));
    let CommandReply::Batch(replies) = log.apply(Command::Batch(vec![first, abort])) else { panic!() };
    assert!(matches!(
        replies[..],
        [CommandReply::Changed(_), CommandReply::Refused(CommandRejection::Conflict { .. })]
    ));
    assert!(matches!(log.apply(outdated), CommandReply::Refused(_)));
    assert_eq!(log.phase(), (RolloutPhase::Running, Some(2_000)));
}
