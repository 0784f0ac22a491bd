//! An admin API token ends with its lifetime and with its creator's certificate.

use base::{KeyHash, Role, WallMs};
use central_core::Command;
use central_core::access::{AdminToken, AdminTokenCommand, Principal, TokenIdentity};
use central_core::identities::IdentityCommand;

use super::Log;

#[test]
fn a_token_ends_with_its_lifetime_and_with_its_creators_certificate() {
    let mut log = Log::new();
    let hash = KeyHash([1; 32]);
    let at = WallMs::from_millis;
    log.apply(Command::RaiseLevel { to: 2 });
    let creator = Principal::Certificate("ann".parse().unwrap());
    let identity = TokenIdentity { name: "ci".parse().unwrap(), grant: None, creator };
    let token = AdminToken { identity, created: at(0), expires: at(9_000), revoked: None, last_used: None };
    let create = Command::AdminToken(AdminTokenCommand::Create(hash, Box::new(token)));
    let commands = [create.clone(), create, Command::AdminToken(AdminTokenCommand::Used(hash))];
    assert_eq!(commands.map(|command| log.apply(command).records.len()), [1, 0, 0]);

    let refusal = |log: &Log, ms| log.state.usable_admin_token(&hash, at(ms)).err().unwrap_or_default();
    assert_eq!([refusal(&log, 8_999), refusal(&log, 9_000)], ["", "token ci has expired"]);
    log.apply(Command::Identity(IdentityCommand::Revoke {
        role: Role::Operator,
        name: "ann".parse().unwrap(),
    }));
    assert_eq!(refusal(&log, 8_999), "token ci has a creator who is revoked or denied");
}
