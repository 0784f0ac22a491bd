//! Verification results and feed readings, tested through the state machine.

use std::collections::BTreeSet;

use base::{Epoch, KeyHash, Revision};
use wire::verification::CheckKind;

use super::*;
use crate::plan::{PlanContext, ResolvedChange, resolve};
use crate::status_feed::{FeedError, FeedErrorKind};
use crate::yaml::{self, SourceFile};
use crate::{CatalogChange, Command, CommandEntry, CommandReply, LogMs, ReplicatedState};

const FILE: &str = "providers:
  - {name: p, base_url: 'http://p', status_feed: {url: 'http://s/status.json', components: [API]}}
models:
  - name: m
    provider: p
    context: 100
    verify: {required: true, every_s: 3600, suspend_after: 2, max_cost: 0.01, skip: [tools], sample_request: {seed: 1}}";

/// A state machine at level 2, with a clock in seconds.
struct Log {
    state: ReplicatedState,
    revision: u64,
    seconds: u64,
}

impl Log {
    fn with(text: &str) -> Self {
        let mut log = Self { state: ReplicatedState::default(), revision: 0, seconds: 1_000 };
        log.commit(Command::RaiseLevel { to: 2 });
        log.apply(text);
        log
    }

    fn now(&self) -> WallMs {
        WallMs::from_millis(self.seconds * 1_000)
    }

    fn commit(&mut self, command: Command) -> CommandReply {
        self.revision += 1;
        let entry = CommandEntry { at: self.now(), clock: LogMs::default(), command };
        self.state.apply(Revision(self.revision), &entry).reply
    }

    fn plan(&self, text: &str) -> Result<ResolvedChange, String> {
        let files = [SourceFile { name: "f".to_owned(), text: text.to_owned() }];
        let current = self.state.catalog();
        let parsed = yaml::read(&files, current, &BTreeSet::new(), &|_| KeyHash([0; 32]));
        Ok(resolve(
            current,
            parsed.map_err(|faults| settings::list_faults(&faults))?,
            true,
            &PlanContext::default(),
        ))
    }

    fn apply(&mut self, text: &str) -> Epoch {
        let base = self.state.epoch();
        let changes = self.plan(text).unwrap().changes;
        let change =
            CatalogChange { base, changes, credentials: Vec::new(), by: String::new(), note: String::new() };
        let reply = self.commit(Command::ChangeCatalog(change));
        assert!(matches!(reply, CommandReply::Changed(_)), "{reply:?}");
        self.state.epoch()
    }

    fn model(&self) -> &Model {
        &self.state.catalog().models["m"]
    }

    fn is_live(&self) -> bool {
        self.model().not_live().is_none()
    }

    fn run(&self, status: CheckStatus) -> Command {
        let (target, detail) = Default::default();
        let checks =
            vec![CheckResult { check: CheckKind::Billing, target, status, detail, fix: None, request: None }];
        let report = VerificationReport { edge: Name::mesh(), checks, calls: 1, cost: NanoUsd(0) };
        let fingerprint = ModelFingerprint::of(self.model(), self.state.catalog());
        Command::Verified(Box::new(VerificationRun::new(self.model().name.clone(), fingerprint, &report)))
    }

    /// Returns whether the result began an epoch.
    fn verify(&mut self, status: CheckStatus) -> bool {
        matches!(self.commit(self.run(status)), CommandReply::Changed(_))
    }

    fn due_in_s(&self) -> Option<u64> {
        let due = self.state.verifications().due(self.model(), self.state.catalog());
        due.map(|due| due.since(self.now()).as_secs())
    }

    /// Returns whether anything was proposed.
    fn poll(&mut self, polled: Result<Option<&str>, FeedError>) -> bool {
        let provider = &self.state.catalog().providers["p"];
        let feed = provider.policy.status_feed.as_ref().unwrap();
        let polled = polled.map(|text| text.map(str::to_owned));
        let reading = self.state.feed_readings().after_poll(&provider.name, feed, polled, self.now());
        reading.map(|reading| self.commit(Command::FeedRead(Box::new(reading)))).is_some()
    }

    fn outage(&self) -> Option<&str> {
        self.state.catalog().providers["p"].policy.outage()
    }
}

/// REQ OPS-4
#[test]
fn a_required_model_goes_live_at_its_first_pass_and_rechecks_begin_no_epoch() {
    let mut log = Log::with(FILE);
    assert_eq!((log.is_live(), log.due_in_s()), (false, Some(0)));
    assert!(!log.verify(CheckStatus::Fail) && !log.verify(CheckStatus::Inconclusive) && !log.is_live());
    assert!(log.verify(CheckStatus::Pass) && log.is_live());
    assert!(!log.verify(CheckStatus::Pass));
    assert_eq!(log.due_in_s(), Some(3_600));
    for text in [FILE, &yaml::export(log.state.catalog()).to_string()] {
        assert_eq!(log.plan(text).unwrap().changes, []);
    }
    let restored: ReplicatedState = codec::decode_state(&codec::encode_state(&log.state).unwrap()).unwrap();
    assert_eq!(restored.verifications(), log.state.verifications());
}

#[test]
fn another_upstream_voids_a_pass_until_a_rollback_and_other_settings_only_cause_a_recheck() {
    let mut log = Log::with(FILE);
    log.verify(CheckStatus::Pass);
    let passed = log.apply(&FILE.replace("context: 100", "context: 200"));
    assert_eq!((log.is_live(), log.due_in_s()), (true, Some(0)));
    for (old, new) in [("http://p", "http://q"), ("context: 100", "upstream_model: other")] {
        let outdated = log.run(CheckStatus::Pass);
        let text = FILE.replace(old, new);
        let steps = log.plan(&text).unwrap().plan.steps;
        assert!(
            steps.iter().flat_map(|step| &step.warnings).any(|text| text.contains("takes no traffic")),
            "{new}"
        );
        let base = log.apply(&text);
        assert_eq!(log.commit(outdated), CommandReply::Superseded);
        assert_eq!((log.is_live(), log.due_in_s()), (false, Some(0)), "{new}");
        log.commit(Command::Rollback { base, to: passed, by: String::new() });
        assert!(log.is_live(), "{new}");
    }
    let base = log.apply("providers: [{name: p, base_url: 'http://p'}]");
    log.commit(Command::Rollback { base, to: passed, by: String::new() });
    assert!(!log.is_live(), "a removed model has no history");
}

#[test]
fn only_repeated_failures_suspend_a_model_and_only_if_that_is_configured() {
    let mut log = Log::with(FILE);
    log.verify(CheckStatus::Pass);
    let passed = log.state.epoch();
    for status in [CheckStatus::Fail, CheckStatus::Pass, CheckStatus::Fail] {
        log.verify(status);
    }
    let waits = [(); 8].map(|()| (log.verify(CheckStatus::Inconclusive), log.due_in_s().unwrap()).1);
    assert_eq!((log.is_live(), waits), (true, [10, 20, 40, 80, 160, 320, 600, 600]));
    assert!(log.verify(CheckStatus::Fail) && !log.is_live());
    log.commit(Command::Rollback { base: log.state.epoch(), to: passed, by: String::new() });
    assert_eq!((log.is_live(), log.due_in_s()), (false, Some(60)));
    assert!(log.verify(CheckStatus::Pass) && log.is_live());
    log.apply(&FILE.replace("suspend_after: 2, ", ""));
    assert!((0..5).all(|_| !log.verify(CheckStatus::Fail)) && log.is_live());
}

#[test]
fn one_log_entry_begins_at_most_one_epoch() {
    let mut log = Log::with(FILE);
    let CommandReply::Batch(replies) = log.commit(Command::Batch(vec![log.run(CheckStatus::Pass); 2])) else {
        panic!()
    };
    assert!(matches!(replies[..], [CommandReply::Changed(_), CommandReply::Refused(_)]), "{replies:?}");
}

/// REQ RTE-11
#[test]
fn an_outage_survives_an_apply_and_an_unreadable_feed_but_not_for_ever() {
    let mut log = Log::with(FILE);
    let before = log.state.epoch();
    let down = || Err(FeedErrorKind::Unreachable.because("down"));
    assert_eq!(
        [log.poll(Ok(None)), log.poll(Ok(None)), log.poll(down()), log.poll(down())],
        [true, false, true, false]
    );
    assert_eq!((log.state.epoch(), log.outage()), (before, None));
    log.poll(Ok(Some("API: major_outage")));
    assert_eq!(log.plan(FILE).unwrap().changes, []);
    let base = log.apply(&FILE.replace("http://p", "http://q"));
    log.commit(Command::Rollback { base, to: before, by: String::new() });
    log.poll(down());
    log.seconds += 899;
    assert_eq!((log.poll(down()), log.outage()), (false, Some("API: major_outage")));
    log.seconds += 1;
    assert_eq!((log.poll(down()), log.outage()), (true, None));
    log.poll(Ok(Some("API: major_outage")));
    log.apply(&FILE.replace("[API]", "[Console]"));
    assert_eq!(log.outage(), None);
}

#[test]
fn wrong_settings_are_refused_with_the_fix() {
    let log = Log::with(FILE);
    for (right, wrong, told) in [
        ("suspend_after: 2", "suspend_after: 1", "at least 2"),
        ("required: true", "required: false", "needs `required: true`"),
        ("required: true", "required: true, is_verified: true", "no such field"),
        ("every_s: 3600", "every_s: 0", "from 10 to"),
        ("[tools]", "[tool]", "is not a check"),
        ("{seed: 1}", "{model: other}", "may not set `model`"),
        ("{seed: 1}", "{seed: [null]}", "contains a null"),
        ("name: m", "name: 'm/*'", "is required to verify a wildcard"),
        ("http://s/", "http://user:secret@s/", "must be public"),
        ("http://s/", "ftp://s/", "must begin with http"),
        ("components: [API]", "demote_at: operational", "is not an outage"),
    ] {
        let error = log.plan(&FILE.replace(right, wrong)).unwrap_err();
        assert!(error.contains(told) && !error.contains("secret@"), "{wrong}: {error}");
    }
}
