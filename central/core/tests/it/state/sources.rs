//! Certificates need bindings from level 5 on, and those of a stored mesh keep their roles.

use std::collections::BTreeMap;

use base::{KeyHash, Name, NodeId, Role, WallMs};
use central_core::access::sources::SourceCommand;
use central_core::access::{AdminToken, AdminTokenCommand, Grant, Grants, Principal, TokenIdentity};
use central_core::identities::IdentityCommand;
use central_core::{Command, CommandReply, StateEffect};
use wire::catalog::{AdminRole, Change, ObjectId, Owner};
use wire::control::NodeAddr;

use super::Log;

const LATER: WallMs = WallMs::from_millis(900_000);

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn mesh(level: u16, member: &str) -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: level });
    let region = "eu".parse().unwrap();
    let node = NodeAddr { name: name(member), role: Role::Central, region, mesh: ([127, 0, 0, 1], 1).into() };
    log.apply(Command::SetMembers(BTreeMap::from([(NodeId(1), node)])));
    log
}

/// Whether a certificate that was issued at `issued` is an admin once it is used.
fn is_admin(log: &mut Log, operator: &str, issued: WallMs) -> bool {
    let admit = SourceCommand::Admit(name(operator), issued);
    log.apply(Command::Identity(IdentityCommand::Source(Box::new(admit))));
    Grants::of(&log.state.certificate_holder(&name(operator)), log.state.catalog()).is_mesh_admin()
}

/// Whether central lets `source` issue a certificate of this name.
fn issues(log: &mut Log, source: &str, operator: &str) -> bool {
    let issue = SourceCommand::Issue(name(operator), source.to_owned());
    log.apply(Command::Identity(IdentityCommand::Source(Box::new(issue)))).reply == CommandReply::Done
}

#[test]
fn an_admin_cannot_issue_a_certificate_under_the_name_of_another() {
    let mut log = mesh(5, "serve-central");
    assert!(issues(&mut log, "serve-operator", "bob") && issues(&mut log, "serve-operator", "bob"));
    assert!(!issues(&mut log, "ann", "bob") && !issues(&mut log, "ann", "serve-operator"));
    assert!(issues(&mut log, "bob", "bob"));
}

#[test]
fn a_certificate_that_central_issued_is_not_the_first_operator() {
    let mut log = mesh(5, "c1");
    assert!(issues(&mut log, "member:c1", "grafana"));
    assert!(
        !is_admin(&mut log, "grafana", WallMs::default()) && is_admin(&mut log, "ann", WallMs::default())
    );
}

#[test]
fn a_new_mesh_has_one_admin_which_is_its_machine_or_its_first_operator() {
    for (member, expected) in [("c1", [true, false, false]), ("serve-central", [false, false, true])] {
        let mut log = mesh(5, member);
        let admins = ["ann", "bob", "serve-operator"].map(|one| is_admin(&mut log, one, WallMs::default()));
        assert_eq!((admins, log.state.epoch().0), (expected, 0), "{member}");
    }
    assert!(!is_admin(&mut mesh(5, "serve-central"), "eu-1-operator", WallMs::default()));
}

#[test]
fn an_upgrade_writes_down_each_implied_binding_once() {
    let mut log = mesh(4, "c1");
    let hash = KeyHash([1; 32]);
    let grant = Some(Grant { role: AdminRole::Viewer, tenant: None });
    let identity = TokenIdentity { name: name("ci"), grant, creator: Principal::Certificate(name("ann")) };
    let token =
        AdminToken { identity, created: WallMs::default(), expires: LATER, revoked: None, last_used: None };
    log.apply(Command::AdminToken(AdminTokenCommand::Create(hash, Box::new(token))));
    log.apply(Command::RaiseLevel { to: 5 });
    let binding = |operator: &str| ObjectId::RoleBinding(name(&format!("certificate-{operator}")));
    assert_eq!(log.state.catalog().owner(&binding("ann")), Owner::Api);
    assert!(log.state.usable_admin_token(&hash, WallMs::default()).is_ok());

    assert!(is_admin(&mut log, "offline", WallMs::default()) && !is_admin(&mut log, "newer", LATER));
    let outcome = log.change(["ann", "offline"].map(|one| Change::Remove(binding(one))).into());
    assert!(
        !is_admin(&mut log, "offline", WallMs::default()) && !is_admin(&mut log, "ann", WallMs::default())
    );
    assert!(log.state.admin_tokens().get(&hash).unwrap().revoked.is_some());
    assert_eq!(outcome.records.last().unwrap().record().unwrap().action, "credentials.end");
    assert_eq!(outcome.effects.iter().filter(|one| matches!(one, StateEffect::Published { .. })).count(), 1);
}

#[test]
fn a_restore_binds_the_admins_that_it_is_told_to_keep() {
    let mut log = mesh(5, "serve-central");
    log.state.record_lost_bindings(WallMs::default(), LATER, vec![name("kept")]);
    assert!(is_admin(&mut log, "kept", WallMs::default()) && !is_admin(&mut log, "other", WallMs::default()));
    assert!(log.state.catalog().role_bindings.contains_key("certificate-kept"));
}
