//! Tests of assignment, counting and judgement. `study` measures the error rates on simulated rollouts.

mod study;

use std::time::Duration;

use base::{NanoUsd, TenantName};
use wire::catalog::rollout::{CanaryRollout, CheckSettings, RolloutCheck};
use wire::rollout::Arm;

use crate::{Answer, ArmMonitor, Assignment, Findings, Gate, HoldReason, Observation, Outcome, Subject};

fn rollout(seed: u64, share: u16) -> CanaryRollout {
    CanaryRollout {
        name: "next".parse().unwrap(),
        seed,
        canary: "new".parse().unwrap(),
        scope: None,
        tenants: Vec::new(),
        share,
        period: 0,
        is_promoted: false,
        checks: CheckSettings::default(),
    }
}

fn acme() -> TenantName {
    "acme".parse().unwrap()
}

const FIRST_BYTE: Duration = Duration::from_millis(200);

fn good() -> Answer {
    Answer {
        time_per_token: Some(Duration::from_millis(20)),
        cost: Some(NanoUsd(1_000)),
        is_empty: Some(false),
        is_truncated: Some(false),
        has_malformed_tool_call: Some(false),
    }
}

const fn stream(outcome: Outcome) -> Observation {
    Observation { is_stream: true, has_failed_attempt: false, outcome }
}

/// Sends `calls` calls of `users` users in turn, of whom a tenth get the canary.
fn monitored(users: u64, calls: u64, outcome: impl Fn(Arm, u64) -> Outcome) -> ArmMonitor {
    let mut monitor = ArmMonitor::default();
    for call in 0..calls {
        let user = call % users;
        let arm = if user % 10 == 9 { Arm::Canary } else { Arm::Baseline };
        let assignment = Assignment { arm, user: crate::assignment::mix(user), is_random: true };
        let _bad = monitor.record(assignment, &stream(outcome(arm, user)), &CheckSettings::default());
    }
    monitor
}

fn findings(monitor: &ArmMonitor) -> Findings {
    Findings::of(1_000, [((), monitor.counts())].into_iter())
}

/// REQ RTE-8
#[test]
fn a_larger_share_only_adds_users_and_another_rollout_picks_others() {
    let members = |rollout: &CanaryRollout| -> Vec<u64> {
        let is_member =
            |user: &u64| Assignment::of(rollout, &acme(), Subject::EndUser(*user)).arm == Arm::Canary;
        (0..10_000).filter(is_member).collect()
    };
    let [none, few, many, all] = [0, 500, 2_500, 10_000].map(|share| members(&rollout(7, share)));
    assert_eq!((none.len(), all.len()), (0, 10_000));
    assert!((430..570).contains(&few.len()) && (2_370..2_630).contains(&many.len()));
    assert!(few.iter().all(|user| many.contains(user)));
    assert!(members(&rollout(8, 500)).iter().filter(|user| few.contains(user)).count() < 50);
    assert_eq!(members(&CanaryRollout { is_promoted: true, ..rollout(7, 0) }).len(), 10_000);
}

#[test]
fn the_hash_is_the_same_in_every_release() {
    let subjects = [Subject::EndUser(5), Subject::Conversation(5)];
    let hashes = subjects.map(|subject| Assignment::of(&rollout(7, 0), &acme(), subject).user);
    assert_eq!(hashes, [0x6a5a_3755_9fcf_d5f3, 0xdc83_b88a_a9eb_50e6]);
}

/// REQ RTE-8
#[test]
fn a_listed_tenant_gets_the_canary_and_is_judged_only_by_its_failures() {
    let piloted = CanaryRollout { tenants: vec![acme()], ..rollout(7, 0) };
    let assignment = Assignment::of(&piloted, &acme(), Subject::Request(1));
    assert_eq!((assignment.arm, assignment.is_random), (Arm::Canary, false));
    assert_eq!(Assignment::of(&piloted, &"globex".parse().unwrap(), Subject::Request(1)).arm, Arm::Baseline);
    let empty = stream(Outcome::Complete(FIRST_BYTE, Answer { is_empty: Some(true), ..good() }));
    let retried = Observation { has_failed_attempt: true, ..empty };
    let bad: Vec<_> = ArmMonitor::default().record(assignment, &retried, &piloted.checks).collect();
    assert_eq!(bad, [RolloutCheck::Failures]);
}

/// REQ RTE-13
#[test]
fn each_check_finds_its_own_fault_unless_it_is_ignored() {
    let answer = |answer| Outcome::Complete(FIRST_BYTE, answer);
    for (check, bad) in [
        (RolloutCheck::Failures, Outcome::Replaced),
        (RolloutCheck::CutStreams, Outcome::Cut(FIRST_BYTE)),
        (RolloutCheck::FirstByte, Outcome::Complete(FIRST_BYTE * 3, good())),
        (RolloutCheck::FirstByte, Outcome::Abandoned(FIRST_BYTE * 3)),
        (
            RolloutCheck::OutputSpeed,
            answer(Answer { time_per_token: Some(Duration::from_millis(50)), ..good() }),
        ),
        (RolloutCheck::Cost, answer(Answer { cost: Some(NanoUsd(2_000)), ..good() })),
        (RolloutCheck::EmptyAnswers, answer(Answer { is_empty: Some(true), ..good() })),
        (RolloutCheck::TruncatedAnswers, answer(Answer { is_truncated: Some(true), ..good() })),
        (RolloutCheck::MalformedToolCalls, answer(Answer { has_malformed_tool_call: Some(true), ..good() })),
    ] {
        let found =
            findings(&monitored(300, 300, |arm, _| if arm == Arm::Canary { bad } else { answer(good()) }));
        assert_eq!(found.failed_check(&CheckSettings::default()), Some(check));
        assert_eq!(
            found.failed_check(&CheckSettings { ignored: vec![check], ..CheckSettings::default() }),
            None
        );
    }
    let tolerated = Outcome::Complete(FIRST_BYTE * 7 / 5, Answer { cost: Some(NanoUsd(1_400)), ..good() });
    let monitor = monitored(300, 3_000, |arm, _| if arm == Arm::Canary { tolerated } else { answer(good()) });
    assert_eq!(findings(&monitor).failed_check(&CheckSettings::default()), None);
}

#[test]
fn one_users_events_do_not_abort_a_canary_however_many_edges_see_them() {
    let monitor = monitored(100, 5_000, |_, user| {
        Outcome::Complete(FIRST_BYTE, Answer { is_truncated: Some(user == 9), ..good() })
    });
    let one = findings(&monitor);
    let many = Findings::of(1_000, [((), monitor.counts()); 20].into_iter());
    let [_, canary] = one.counts(RolloutCheck::TruncatedAnswers);
    assert_eq!((canary.events, canary.capped_events), (50, 1));
    let evidence = [&one, &many].map(|found| found.evidence(RolloutCheck::TruncatedAnswers));
    assert!(evidence[0] < 5.0 && (evidence[0] - evidence[1]).abs() < 1e-6, "{evidence:?}");
}

#[test]
fn a_large_user_of_the_baseline_who_never_fails_does_not_abort_the_canary() {
    let complete = Outcome::Complete(FIRST_BYTE, good());
    let mut monitor =
        monitored(5_000, 5_000, |_, user| if user / 10 % 20 == 0 { Outcome::Failed } else { complete });
    let large = Assignment { arm: Arm::Baseline, user: 0, is_random: true };
    for _ in 0..50_000 {
        let _bad = monitor.record(large, &stream(complete), &CheckSettings::default());
    }
    assert!(findings(&monitor).evidence(RolloutCheck::Failures) < 1.0);
}

#[test]
fn a_region_that_fails_in_both_arms_is_not_held_against_the_canary() {
    let complete = Outcome::Complete(FIRST_BYTE, good());
    let failing =
        monitored(1_000, 1_000, |_, user| if user / 10 % 2 == 0 { Outcome::Failed } else { complete });
    // The canary is not served in the second region.
    let healthy = monitored(9, 9_000, |_, _| complete);
    let found = Findings::of(1_000, [("eu", failing.counts()), ("us", healthy.counts())].into_iter());
    assert!(found.evidence(RolloutCheck::Failures) < 1.0);
    assert!(!failing.is_canary_unavailable());
}

#[test]
fn a_canary_that_stops_serving_is_unavailable_after_twenty_calls_of_a_single_user() {
    let complete = Outcome::Complete(FIRST_BYTE, good());
    let hung = Outcome::Abandoned(Duration::from_secs(30));
    for lost in [Outcome::Replaced, Outcome::Cut(FIRST_BYTE), hung] {
        let mut monitor = monitored(10, 10_000, |_, _| complete);
        let assignment = Assignment { arm: Arm::Canary, user: 9, is_random: true };
        for call in 1..=20 {
            let _bad = monitor.record(assignment, &stream(lost), &CheckSettings::default());
            assert_eq!(monitor.is_canary_unavailable(), call == 20);
        }
    }
    assert!(!monitored(10, 1_000, |_, _| Outcome::Cut(FIRST_BYTE)).is_canary_unavailable());
    assert!(
        !monitored(10, 1_000, |arm, _| if arm == Arm::Canary { Outcome::Failed } else { complete })
            .is_canary_unavailable()
    );
}

#[test]
fn a_step_needs_enough_calls_of_enough_users_and_a_bound_on_the_harm() {
    let complete = Outcome::Complete(FIRST_BYTE, good());
    let hold = |users, calls| {
        let found = findings(&monitored(users, calls, |_, _| complete));
        Gate { min_calls: 200, max_harm: 200 }.check(&found, &CheckSettings::default())
    };
    assert_eq!(hold(10, 10_000), Some(HoldReason::TooFewCalls { counted: 50, needed: 200 }));
    // Wilson's upper bound for no failure in n calls is z² / (n + z²).
    let Some(HoldReason::HarmNotBounded { bound, .. }) = hold(100, 2_000) else { panic!() };
    assert!((bound - 0.032_113).abs() < 1e-6, "{bound}");
    assert_eq!(hold(100, 3_300), None);
}
