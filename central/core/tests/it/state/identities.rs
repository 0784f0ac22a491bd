//! The rules for tokens, names and revocations.

mod machines;

use base::{Incarnation, NodeId, Role};
use central_core::identities::{IdentityCommand, IdentityRejection, TokenTerms};
use central_core::removal::RemovalCommand;
use wire::control::NodeAddr;
use wire::identity::IssuerTerms;
use wire::ledger::FinalReport;

use super::*;

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn terms(role: Role, region: &str) -> TokenTerms {
    TokenTerms {
        role,
        region: region.parse().unwrap(),
        name: None,
        ttl_s: 3_600,
        uses: None,
        by: "ops".into(),
        is_for_machines: false,
    }
}

impl Log {
    /// A state with a CA, the member `c1`, the edge `e1`, and token 1 for edges in `eu`.
    pub(super) fn issuing() -> Self {
        let mut log = Self::new();
        let token = IdentityCommand::CreateToken(KeyHash([1; 32]), terms(Role::Edge, "eu"));
        assert_eq!(log.identity(token.clone()), Err(IdentityRejection::NoIssuer));
        let issuer = IssuerTerms { authorities: String::new(), since: WallMs::default(), validity_s: 60 };
        let key = SealedSecret { key: 1, nonce: [0; 12], ciphertext: Vec::new(), vault: None };
        log.identity(IdentityCommand::SetIssuer(Some((issuer, key)))).unwrap();
        log.identity(token).unwrap();
        let region = "eu".parse().unwrap();
        let mesh = "127.0.0.1:1".parse().unwrap();
        log.apply(Command::SetMembers(
            [(NodeId(1), NodeAddr { name: name("c1"), role: Role::Central, region, mesh })].into(),
        ));
        log.apply(registration(1));
        log
    }

    /// Also checks that a rejected command changes nothing.
    pub(super) fn identity(&mut self, command: IdentityCommand) -> Result<(), IdentityRejection> {
        let before = (self.state.identities().clone(), self.state.registry().clone());
        let CommandReply::Refused(CommandRejection::Identity(why)) =
            self.apply(Command::Identity(command)).reply
        else {
            return Ok(());
        };
        assert_eq!((&before.0, &before.1), (self.state.identities(), self.state.registry()));
        Err(why)
    }

    fn token(&mut self, token: u8, terms: TokenTerms) {
        self.identity(IdentityCommand::CreateToken(KeyHash([token; 32]), terms)).unwrap();
    }

    pub(super) fn join(&mut self, token: u8, node: &str, key: u8) -> Result<(), IdentityRejection> {
        self.identity(IdentityCommand::Join {
            token: KeyHash([token; 32]),
            name: name(node),
            key: KeyHash([key; 32]),
        })
    }

    pub(super) fn refuses(&self, role: Role, node: &str, issued: WallMs) -> bool {
        self.state
            .identities()
            .directory()
            .revoked
            .iter()
            .any(|revoked| revoked.covers(role, &name(node), issued))
    }

    fn issued(&self, node: &str) -> WallMs {
        self.state.identities().names.get(node).unwrap().joined.unwrap().issued
    }
}

#[test]
fn a_deleted_edge_loses_its_certificate_and_leaves_its_name_to_a_later_one() {
    for (level, is_requested) in [(4, true), (5, false), (5, true)] {
        let mut log = Log::issuing();
        log.apply(Command::RaiseLevel { to: level });
        log.join(1, "e2", 1).unwrap();
        let first = log.issued("e2");
        let release = Command::Identity(IdentityCommand::Release(name("e2")));
        log.apply(if is_requested { audit::by_ana(1, release) } else { release });
        assert_eq!(log.refuses(Role::Edge, "e2", first), level == 5 && is_requested);
        log.join(1, "e2", 2).unwrap();
        assert!(!log.refuses(Role::Edge, "e2", log.issued("e2")));
    }
}

#[test]
fn a_deletion_is_forgotten_once_the_certificates_that_central_signed_have_expired() {
    let mut log = Log::issuing();
    log.apply(Command::RaiseLevel { to: 5 });
    log.identity(IdentityCommand::Revoke { role: Role::Edge, name: name("reused") }).unwrap();
    log.token(2, terms(Role::Edge, "eu"));
    for (id, edge) in [(1, "signed"), (2, "reused")] {
        log.join(2, edge, 1).unwrap();
        log.apply(audit::by_ana(id, Command::Identity(IdentityCommand::Release(name(edge)))));
    }
    for (seconds, expected) in [(55, [true, true]), (120, [false, true])] {
        log.revision += seconds;
        log.apply(Command::Reports(Vec::new()));
        assert_eq!(
            ["signed", "reused"].map(|edge| log.refuses(Role::Edge, edge, WallMs::default())),
            expected
        );
    }
}

#[test]
fn a_member_that_leaves_is_revoked_unless_its_replacement_has_its_name() {
    for (level, successor) in [(4, "c2"), (5, "c1"), (5, "c2")] {
        let mut log = Log::issuing();
        log.apply(Command::RaiseLevel { to: level });
        let next = NodeAddr { name: name(successor), ..log.state.registry().members[&NodeId(1)].clone() };
        log.apply(Command::SetMembers([(NodeId(2), next)].into()));
        for target in log.state.registry().removals.clone().into_keys() {
            log.apply(Command::Removal(Box::new(RemovalCommand::Finish(target))));
        }
        assert_eq!(log.refuses(Role::Central, "c1", WallMs::default()), level == 5 && successor == "c2");
    }
}

#[test]
fn a_token_is_bound_by_its_lifetime_uses_and_name_and_a_repeat_costs_no_use() {
    let mut log = Log::issuing();
    log.token(2, TokenTerms { uses: Some(1), ..terms(Role::Edge, "eu") });
    assert_eq!((log.join(2, "a", 1), log.join(2, "a", 1)), (Ok(()), Ok(())));
    assert_eq!(log.join(2, "b", 2), Err(IdentityRejection::UsedToken(1)));
    log.token(3, TokenTerms { ttl_s: 2, name: Some(name("b")), ..terms(Role::Edge, "eu") });
    assert_eq!(log.join(3, "c", 2), Err(IdentityRejection::OtherName(name("b"))));
    assert_eq!(log.join(3, "b", 2), Err(IdentityRejection::ExpiredToken));
    log.identity(IdentityCommand::RevokeToken(KeyHash([1; 32]))).unwrap();
    assert_eq!(log.join(1, "b", 2), Err(IdentityRejection::UnknownToken));
    let operator = IdentityCommand::CreateToken(KeyHash([4; 32]), terms(Role::Operator, "eu"));
    assert_eq!(log.identity(operator), Err(IdentityRejection::OperatorToken));
}

#[test]
fn a_token_takes_no_name_that_a_member_an_edge_or_a_joined_node_holds() {
    let mut log = Log::issuing();
    log.token(2, terms(Role::Central, "eu"));
    log.token(3, terms(Role::Edge, "us"));
    log.join(1, "joined", 1).unwrap();
    log.apply(Command::Leave { edge: name("e1"), boot: 1 });
    for (token, node) in
        [1, 2, 3].into_iter().flat_map(|token| ["c1", "e1", "joined"].map(|node| (token, node)))
    {
        assert_eq!(log.join(token, node, 2), Err(IdentityRejection::NameTaken(name(node))), "token {token}");
    }
    // The holder's own key does not change its role or region.
    for token in [2, 3] {
        assert_eq!(log.join(token, "joined", 1), Err(IdentityRejection::NameTaken(name("joined"))));
    }
}

#[test]
fn a_revoked_name_returns_only_with_a_new_token_and_a_new_key() {
    let mut log = Log::issuing();
    let revoke = |role, node: &str| IdentityCommand::Revoke { role, name: name(node) };
    assert_eq!(log.identity(revoke(Role::Central, "c1")), Err(IdentityRejection::Member(name("c1"))));
    log.join(1, "a", 1).unwrap();
    let first = log.issued("a");
    log.identity(revoke(Role::Edge, "a")).unwrap();
    assert!(
        log.refuses(Role::Edge, "a", WallMs::from_millis(u64::MAX))
            && !log.refuses(Role::Operator, "a", first)
    );
    assert_eq!(log.join(1, "a", 2), Err(IdentityRejection::TokenBeforeRevocation(name("a"))));
    log.token(2, terms(Role::Edge, "eu"));
    assert_eq!(log.join(2, "a", 1), Err(IdentityRejection::RevokedKey(name("a"))));
    log.join(2, "a", 2).unwrap();
    assert!(log.refuses(Role::Edge, "a", first) && !log.refuses(Role::Edge, "a", log.issued("a")));

    log.identity(revoke(Role::Edge, "e1")).unwrap();
    assert!(matches!(log.apply(registration(2)).reply, CommandReply::Refused(_)));
    assert_eq!(log.state.nodes().len(), 1, "only the member is listed");
}

#[test]
fn only_a_settled_edge_is_deregistered_and_its_successor_replaces_its_certificate() {
    let mut log = Log::issuing();
    let deregister = |boot| IdentityCommand::Deregister { edge: name("e1"), boot };
    assert_eq!(log.identity(deregister(1)), Err(IdentityRejection::Unsettled(name("e1"))));
    let report = FinalReport { incarnation: Incarnation(1), rows: Vec::new(), receipts: 0 };
    log.apply(Command::FinalReport { edge: name("e1"), report });
    log.identity(deregister(7)).unwrap();
    assert_eq!(log.state.registry().edges.len(), 1, "another process cannot deregister it");
    log.identity(deregister(1)).unwrap();
    assert!(log.state.registry().edges.is_empty() && !log.refuses(Role::Edge, "e1", WallMs::default()));

    log.token(2, terms(Role::Edge, "us"));
    assert_eq!(log.join(2, "e1", 1), Err(IdentityRejection::NameTaken(name("e1"))));
    log.join(1, "e1", 1).unwrap();
    assert!(log.refuses(Role::Edge, "e1", WallMs::default()));
    assert_eq!(log.apply(registration(2)).reply, CommandReply::Registered(Incarnation(2)));
}

#[test]
fn a_deregistered_edge_and_its_successor_never_both_hold_the_name() {
    let restart = |issued: WallMs| {
        let Command::Register(restarted) = registration(2) else { panic!() };
        Command::Register(Registration { issued: Some(issued), ..restarted })
    };
    let deregistered = || {
        let mut log = Log::issuing();
        let report = FinalReport { incarnation: Incarnation(1), rows: Vec::new(), receipts: 0 };
        log.apply(Command::FinalReport { edge: name("e1"), report });
        log.identity(IdentityCommand::Deregister { edge: name("e1"), boot: 1 }).unwrap();
        log
    };
    let mut log = deregistered();
    assert_eq!(log.apply(restart(WallMs::default())).reply, CommandReply::Registered(Incarnation(2)));
    assert_eq!(log.join(1, "e1", 1), Err(IdentityRejection::NameTaken(name("e1"))));

    // The former holder's handshake came before the join, and its registration after it.
    let mut log = deregistered();
    log.join(1, "e1", 1).unwrap();
    let revoked = CommandRejection::Identity(IdentityRejection::Revoked(name("e1")));
    assert_eq!(log.apply(restart(WallMs::default())).reply, CommandReply::Refused(revoked));
    assert_eq!(log.apply(restart(log.issued("e1"))).reply, CommandReply::Registered(Incarnation(2)));
}

#[test]
fn only_an_edge_that_never_registered_has_its_name_released() {
    let mut log = Log::issuing();
    log.token(2, terms(Role::Central, "eu"));
    log.join(1, "edge", 1).unwrap();
    log.join(2, "central", 1).unwrap();
    let first = log.issued("edge");
    for node in ["edge", "central", "e1"] {
        log.identity(IdentityCommand::Release(name(node))).unwrap();
    }
    assert_eq!(log.join(2, "central", 2), Err(IdentityRejection::NameTaken(name("central"))));
    assert_eq!(log.join(1, "e1", 2), Err(IdentityRejection::NameTaken(name("e1"))));
    log.join(1, "edge", 2).unwrap();
    assert!(log.refuses(Role::Edge, "edge", first));
}

#[test]
fn a_join_is_checked_without_using_the_token() {
    let mut log = Log::issuing();
    log.token(2, TokenTerms { uses: Some(1), ..terms(Role::Edge, "eu") });
    let check = |log: &Log, at, node| {
        log.state.check_join(WallMs::from_millis(at), KeyHash([2; 32]), &name(node), KeyHash([1; 32]))
    };
    assert_eq!((check(&log, 0, "a"), check(&log, 0, "b")), (Ok(()), Ok(())));
    assert_eq!(check(&log, 7_200_000, "a"), Err(IdentityRejection::ExpiredToken));
    log.join(2, "a", 1).unwrap();
    assert_eq!((check(&log, 0, "a"), check(&log, 0, "b")), (Ok(()), Err(IdentityRejection::UsedToken(1))));
}

#[test]
fn a_restore_revokes_join_tokens() {
    let mut log = Log::issuing();
    let region = "eu".parse().unwrap();
    let mesh = "127.0.0.1:1".parse().unwrap();
    let member = (NodeId(1), NodeAddr { name: name("c1"), role: Role::Central, region, mesh });
    log.revision += 1;
    log.state.restore(Revision(log.revision), WallMs::from_millis(9_000), member, String::new(), false);
    assert_eq!(log.join(1, "e2", 2), Err(IdentityRejection::UnknownToken));
}
