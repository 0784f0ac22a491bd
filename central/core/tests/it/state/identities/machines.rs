//! The rules for the joins of machines.

use central_core::identities::{MAX_MEMBERS, MachineJoin, MachineRejection};

use super::*;

#[test]
fn a_members_token_admits_one_machine_which_may_repeat_its_request() {
    let mut log = Log::issuing();
    invite(&mut log, 2, Role::Central);
    invite(&mut log, 3, Role::Central);
    assert_eq!(join(&mut log, 2, 1), Ok((name("us-1"), Some(NodeId(2)))));
    assert_eq!(join(&mut log, 2, 2), Err(MachineRejection::UsedToken(us()).into()));
    log.revision += 7_200;
    assert_eq!(join(&mut log, 3, 2), Err(MachineRejection::ExpiredToken(us()).into()));
    assert_eq!(join(&mut log, 2, 1), Ok((name("us-1"), Some(NodeId(2)))));
    assert_eq!(log.state.identities().machines.managed, [name("c1"), name("us-1-central")].into());
}

#[test]
fn only_a_members_token_gives_a_machine_a_member_id() {
    let mut log = Log::issuing();
    log.token(2, terms(Role::Central, "us"));
    invite(&mut log, 3, Role::Edge);
    invite(&mut log, 4, Role::Central);
    assert_eq!(join(&mut log, 2, 1), Err(MachineRejection::NodeToken(us()).into()));
    assert_eq!(join(&mut log, 3, 1), Ok((name("us-1"), None)));
    assert_eq!(join(&mut log, 9, 1), Err(MachineRejection::UnknownToken.into()));
    assert_eq!(log.join(4, "c2", 1), Err(MachineRejection::MemberToken.into()));
    assert!(log.state.identities().machines.joining.is_empty());
}

#[test]
fn a_removed_or_revoked_machine_stays_out_and_its_name_and_id_are_not_reused() {
    let mut log = Log::issuing();
    (2..=4).for_each(|token| invite(&mut log, token, Role::Central));
    join(&mut log, 2, 1).unwrap();
    let alone = log.state.registry().members.clone();
    let mut both = alone.clone();
    both.insert(
        NodeId(2),
        NodeAddr { name: name("us-1-central"), region: us(), ..alone[&NodeId(1)].clone() },
    );
    log.apply(Command::SetMembers(both));
    assert_eq!(join(&mut log, 2, 1), Ok((name("us-1"), Some(NodeId(2)))));
    log.apply(Command::SetMembers(alone));
    assert_eq!(join(&mut log, 2, 1), Err(MachineRejection::Removed(name("us-1")).into()));

    assert_eq!(join(&mut log, 3, 2), Ok((name("us-2"), Some(NodeId(3)))));
    log.identity(IdentityCommand::Revoke { role: Role::Central, name: name("us-2-central") }).unwrap();
    assert_eq!(join(&mut log, 3, 2), Err(MachineRejection::Removed(name("us-2")).into()));
    assert!(log.state.identities().machines.joining.is_empty());
    assert!(log.refuses(Role::Operator, "us-2-operator", WallMs::default()));

    log.join(1, "us-3-operator", 9).unwrap();
    assert_eq!(join(&mut log, 4, 3), Ok((name("us-4"), Some(NodeId(4)))));
}

#[test]
fn the_number_of_members_is_limited() {
    let mut log = Log::issuing();
    for token in (2..100).take(MAX_MEMBERS - 1) {
        invite(&mut log, token, Role::Central);
        join(&mut log, token, 1).unwrap();
    }
    invite(&mut log, 100, Role::Central);
    assert_eq!(join(&mut log, 100, 1), Err(MachineRejection::TooManyMembers(us()).into()));
}

fn us() -> base::RegionName {
    "us".parse().unwrap()
}

fn invite(log: &mut Log, token: u8, role: Role) {
    log.token(token, TokenTerms { uses: Some(1), is_for_machines: true, ..terms(role, "us") });
}

fn join(log: &mut Log, token: u8, key: u8) -> Result<(Name, Option<NodeId>), IdentityRejection> {
    let join =
        MachineJoin { token: KeyHash([token; 32]), key: KeyHash([key; 32]), host: ("us".into(), 7400) };
    log.identity(IdentityCommand::JoinMachine(join.clone()))?;
    let machine = log.state.check_machine_join(WallMs::default(), &join)?.unwrap();
    Ok((machine.name, machine.member))
}
