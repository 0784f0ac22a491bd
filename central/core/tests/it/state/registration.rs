//! Registration tokens and registered replicas: what may be added, and what survives changes of configuration.

use base::{Code, NodeId, Role};
use central_core::registration::RegistrationCommand;
use central_core::yaml;
use wire::catalog::Replica;
use wire::catalog::policy::ReplicaPolicy;
use wire::catalog::policy::registration::{RegistrationToken, ReplicaRegistration};
use wire::control::NodeAddr;
use wire::registration::RegistrationId;

use super::*;
use crate::files::resolved;

const MODEL: &str = "models: [{name: m, registration: {max_replicas: 2}}]";

impl Log {
    /// Model `m` with the tokens 1, valid in `eu`, and 2, valid everywhere.
    fn with_tokens() -> Self {
        let mut log = Self::new();
        log.apply(Command::RaiseLevel { to: 2 });
        log.apply_file(MODEL);
        for (number, regions) in [(1, vec!["eu".parse().unwrap()]), (2, Vec::new())] {
            let token = RegistrationToken {
                name: format!("t{number}").parse().unwrap(),
                hash: KeyHash([number; 32]),
                regions,
                networks: Vec::new(),
                domains: Vec::new(),
                by: "ops".into(),
                issued: WallMs::default(),
            };
            assert_eq!(
                log.register(RegistrationCommand::IssueToken { model: "m".parse().unwrap(), token }),
                Ok(true)
            );
        }
        log
    }

    fn apply_file(&mut self, text: &str) -> CommandReply {
        let change = resolved(self.state.catalog(), text, true);
        assert_eq!(change.faults, []);
        self.change(change.changes).reply
    }

    /// Whether the command made an epoch, or the code of its refusal.
    fn register(&mut self, command: RegistrationCommand) -> Result<bool, Code> {
        match self.apply(Command::ServerRegistration(Box::new(command))).reply {
            CommandReply::Refused(CommandRejection::Registration(refusal)) => Err(refusal.code),
            reply => Ok(matches!(reply, CommandReply::Changed(_))),
        }
    }

    fn replica_urls(&self) -> Vec<&str> {
        let model = self.state.catalog().models.get("m").unwrap();
        model.replicas.iter().map(|replica| replica.url.as_str()).collect()
    }
}

/// Registers `name` in `region` at `http://hID`.
pub(super) fn add(token: u8, name: &str, region: &str, id: u64) -> RegistrationCommand {
    let registration = ReplicaRegistration {
        id,
        token: format!("t{token}").parse().unwrap(),
        version: String::new(),
        resources: [].into(),
        since: WallMs::default(),
    };
    let replica = Replica {
        name: name.parse().unwrap(),
        region: region.parse().unwrap(),
        url: format!("http://h{id}"),
        concurrency: None,
        requests_per_s: None,
        requests_per_min: None,
        tokens_per_min: None,
        authenticated: false,
        policy: std::sync::Arc::new(ReplicaPolicy {
            registration: Some(registration),
            ..ReplicaPolicy::default()
        }),
    };
    RegistrationCommand::Add {
        model: "m".parse().unwrap(),
        token: KeyHash([token; 32]),
        replica,
        credential: None,
    }
}

pub(super) fn remove(region: &str, id: u64) -> RegistrationCommand {
    let replicas = vec![RegistrationId { model: "m".parse().unwrap(), replica: "a".parse().unwrap(), id }];
    RegistrationCommand::Remove { region: region.parse().unwrap(), replicas, is_expired: true }
}

/// REQ OPS-4
#[test]
fn a_token_adds_and_replaces_only_its_own_replicas_within_the_limits() {
    let mut log = Log::with_tokens();
    for (command, expected) in [
        (add(9, "a", "eu", 1), Err(Code::InvalidKey)),
        (add(1, "a", "us", 1), Err(Code::Forbidden)),
        (add(1, "placed-a", "eu", 1), Err(Code::InvalidRequest)),
        (add(1, "a", "eu", 1), Ok(true)),
        (add(1, "a", "eu", 1), Ok(false)),
        (add(2, "a", "eu", 2), Err(Code::RegistrationConflict)),
        (add(2, "b", "eu", 1), Err(Code::RegistrationConflict)),
        (add(2, "b", "us", 2), Ok(true)),
        (add(2, "c", "us", 3), Err(Code::RegistrationConflict)),
        (add(1, "a", "eu", 4), Ok(true)),
        // A removal that was decided before the replacement, and one from another region.
        (remove("eu", 1), Ok(false)),
        (remove("us", 4), Ok(false)),
    ] {
        assert_eq!(log.register(command.clone()), expected, "{command:?}");
    }
    assert_eq!(log.replica_urls(), ["http://h4", "http://h2"]);
    assert_eq!(log.register(remove("eu", 4)), Ok(true));
    assert_eq!(log.replica_urls(), ["http://h2"]);
}

#[test]
fn registered_replicas_survive_apply_and_rollback_and_are_not_exported() {
    let mut log = Log::with_tokens();
    let before = log.state.epoch();
    log.register(add(1, "a", "eu", 1)).unwrap();
    log.register(add(2, "b", "eu", 2)).unwrap();
    let exported = yaml::export(log.state.catalog()).to_string();
    assert!(!exported.contains("http://h") && !exported.contains("t1"), "{exported}");
    assert!(matches!(log.apply_file(&exported), CommandReply::Unchanged(_)));
    log.apply_file("models: [{name: m, context: 99, registration: {}}]");
    assert_eq!(log.replica_urls(), ["http://h1", "http://h2"]);

    let revoke = RegistrationCommand::RevokeToken {
        model: "m".parse().unwrap(),
        token: KeyHash([1; 32]),
        by: "ops".into(),
    };
    assert_eq!(log.register(revoke), Ok(true));
    log.apply(Command::Rollback { base: log.state.epoch(), to: before, by: "ops".into() });
    assert_eq!((log.replica_urls(), log.state.catalog().models["m"].context), (vec!["http://h2"], None));
    assert_eq!(log.register(add(1, "a", "eu", 1)), Err(Code::InvalidKey), "a rollback restores no token");

    log.apply_file(
        "models: [{name: m, registration: {}, replicas: [{name: b, region: eu, url: 'http://own'}]}]",
    );
    assert_eq!(log.replica_urls(), ["http://own"]);
    log.register(add(2, "c", "eu", 3)).unwrap();
    log.apply_file("models: [{name: m, replicas: [{name: b, region: eu, url: 'http://own'}]}]");
    assert_eq!(log.replica_urls(), ["http://own"]);
    assert_eq!(log.register(add(2, "c", "eu", 3)), Err(Code::InvalidKey));
}

#[test]
fn a_log_entry_makes_at_most_one_epoch() {
    let mut log = Log::with_tokens();
    let [first, second] =
        [add(1, "a", "eu", 1), add(1, "b", "eu", 2)].map(|one| Command::ServerRegistration(Box::new(one)));
    let placed = Command::SetPlacedReplicas("eu".parse().unwrap(), Vec::new());
    let CommandReply::Batch(replies) = log.apply(Command::Batch(vec![first, second, placed])).reply else {
        panic!("no batch")
    };
    let conflicts: Vec<_> = replies
        .iter()
        .map(|reply| matches!(reply, CommandReply::Refused(CommandRejection::Conflict { .. })))
        .collect();
    assert_eq!((conflicts, log.replica_urls()), (vec![false, true, true], vec!["http://h1"]));
}

#[test]
fn servers_that_come_and_go_push_no_edit_out_of_the_history() {
    let mut log = Log::with_tokens();
    let before = log.state.epoch();
    log.apply_file("models: [{name: m, context: 99, registration: {}}]");
    let edited = log.state.epoch();
    for id in 1..=100 {
        assert_eq!(log.register(add(1, "a", "eu", id)), Ok(true));
    }
    let history = log.state.history();
    let newest = log.state.epoch();
    assert_eq!(history.records().count(), 4 + MAX_RETAINED_EPOCHS);
    assert_eq!(
        [before, edited, Epoch(newest.0 + 1)].map(|base| history.is_unedited_since(base)),
        [false, true, false]
    );
    // An edge that is behind the dropped epochs needs a snapshot.
    let deltas = |have| history.since(have).map(|changes| changes.len());
    assert_eq!(
        [before, edited, Epoch(newest.0 - 65), Epoch(newest.0 - 64)].map(deltas),
        [None, None, None, Some(64)]
    );

    log.apply(Command::Rollback { base: newest, to: before, by: "ops".into() });
    assert_eq!((log.replica_urls(), log.state.catalog().models["m"].context), (vec!["http://h100"], None));

    for context in 1..=MAX_RETAINED_EPOCHS {
        log.apply_file(&format!("models: [{{name: m, context: {context}, registration: {{}}}}]"));
    }
    assert_eq!(log.state.history().records().count(), MAX_RETAINED_EPOCHS);
}

#[test]
fn a_restore_revokes_every_token_unless_it_is_told_to_keep_them() {
    for (keeps_tokens, urls, added) in
        [(false, vec![], Err(Code::InvalidKey)), (true, vec!["http://h1"], Ok(true))]
    {
        let mut log = Log::with_tokens();
        log.register(add(1, "a", "eu", 1)).unwrap();
        let before = log.state.epoch();
        let name = "c".parse().unwrap();
        let region = "eu".parse().unwrap();
        let node = NodeAddr { name, role: Role::Central, region, mesh: ([127, 0, 0, 1], 4_000).into() };
        log.revision += 1;
        let revision = Revision(log.revision);
        let at = WallMs::from_millis(9_000);
        log.state.restore(revision, at, (NodeId(1), node), String::new(), keeps_tokens);
        log.apply(Command::Rollback { base: log.state.epoch(), to: before, by: "ops".into() });
        assert_eq!(log.replica_urls(), urls);
        assert_eq!(log.register(add(2, "b", "eu", 2)), added);
    }
}

#[test]
fn a_registered_replica_has_its_own_sealed_credential() {
    let mut log = Log::with_tokens();
    let authenticated = |sealed: Option<SealedSecret>| {
        let mut command = add(1, "a", "eu", 1);
        if let RegistrationCommand::Add { replica, credential, .. } = &mut command {
            (replica.authenticated, *credential) = (true, sealed);
        }
        command
    };
    let sealed = SealedSecret { key: 1, nonce: [0; 12], ciphertext: vec![1], vault: None };
    assert_eq!(log.register(authenticated(None)), Err(Code::InvalidRequest));
    assert_eq!(log.register(authenticated(Some(sealed.clone()))), Ok(true));
    let model = &log.state.catalog().models["m"];
    let of = CredentialId::of_replica(&model.name, &model.replicas[0]);
    assert_eq!(log.state.credentials().get(&of), Some(&sealed));

    // A configured replica that takes the name does not inherit the need for a credential.
    log.apply_file(
        "models: [{name: m, registration: {}, replicas: [{name: a, region: eu, url: 'http://own'}]}]",
    );
    assert_eq!(log.replica_urls(), ["http://own"]);
}
