//! A later tenant of a name gets nothing of the earlier one, across files, rollbacks and format levels.

use base::BudgetId;
use central_core::access::{
    AdminToken, AdminTokenCommand, ConsoleCommand, ConsoleCredential, Grant, Principal, Reach, TokenIdentity,
    visible_change_counts,
};
use central_core::tenants::retention::{Erasure, GRACE_PERIOD};
use wire::catalog::AdminRole;

use super::*;

const WITHOUT: &str = "tenants: [{name: other}]";
const WITH: &str = "tenants: [{name: other}, {name: acme}]
apps: [{tenant: acme, name: web}]
keys: [{name: ci, tenant: acme, app: web, secret: sk-0123456789abcdef0123456789}]
role_bindings: [{name: ci, role: admin, tenant: acme, tokens: [bound]}]
budgets:
  - {name: all, tenant: acme, unit: usd, window: total, limit: 5}
  - {name: ci, key: ci, unit: usd, window: total, limit: 5}";
const NEVER: WallMs = WallMs::from_millis(1 << 40);

#[test]
fn a_later_tenant_has_its_own_id_budgets_and_history_and_none_of_the_tokens() {
    let mut log = started(3);
    let former = budget_ids(&log);
    apply(&mut log, WITHOUT);
    apply(&mut log, WITH);

    assert_ne!(generation(&log), 0);
    assert!(budget_ids(&log).iter().all(|id| !former.contains(id)));
    assert_eq!(usable_tokens(&log), [false, false, true]);
    let reach = Reach::Tenants(["acme".parse().unwrap()].into());
    let epochs = visible_change_counts(&reach, log.state.history(), log.state.catalog());
    assert_eq!(epochs.into_keys().collect::<Vec<_>>(), [Epoch(3)]);
    assert_eq!(log.state.used_names().held_since("acme"), Revision(log.revision));
}

#[test]
fn a_later_app_has_its_own_generation_from_level_3_and_a_rollback_restores_the_earlier() {
    let of_app = |log: &Log| log.state.catalog().apps.values().next().unwrap().generation;
    for level in [2, 3] {
        let mut log = started(level);
        apply(&mut log, "tenants: [{name: other}, {name: acme}]");
        apply(&mut log, WITH);
        let later = of_app(&log);
        assert_eq!(later != 0, level == 3);

        assert_eq!(crate::files::resolved(log.state.catalog(), WITH, true).changes, []);
        apply(&mut log, &WITH.replace("name: web}", "name: web, limits: {concurrency: 2}}"));
        assert_eq!(of_app(&log), later);
        assert_eq!(roll_back(&mut log, 1), CommandReply::Changed(Epoch(5)));
        assert_eq!(of_app(&log), later, "the present app keeps its objects");
        apply(&mut log, "tenants: [{name: other}, {name: acme}]");
        assert_eq!(roll_back(&mut log, 1), CommandReply::Changed(Epoch(7)));
        assert_eq!(of_app(&log), 0);
    }
}

#[test]
fn files_edits_and_rollbacks_keep_the_id_of_a_present_tenant() {
    let mut log = started(3);
    apply(&mut log, WITHOUT);
    apply(&mut log, WITH);
    let assigned = generation(&log);

    assert_eq!(crate::files::resolved(log.state.catalog(), WITH, true).changes, []);
    assert_eq!(log.change(vec![Change::Put(tenant("acme"))]).reply, CommandReply::Changed(Epoch(4)));
    assert_eq!(generation(&log), assigned);
    assert_eq!(roll_back(&mut log, 3), CommandReply::Changed(Epoch(5)));
    assert_eq!(generation(&log), assigned);
}

#[test]
fn a_rollback_of_the_deletion_returns_the_id_and_the_spending_but_no_token() {
    let mut log = started(3);
    let former = budget_ids(&log);
    apply(&mut log, WITHOUT);
    roll_back(&mut log, 1);
    assert_eq!((generation(&log), budget_ids(&log), usable_tokens(&log)), (0, former, [false, false, true]));
}

#[test]
fn a_rollback_never_gives_one_tenant_the_id_of_another() {
    let mut log = started(3);
    apply(&mut log, WITHOUT);
    apply(&mut log, WITH);
    let second = generation(&log);
    let refusal = roll_back(&mut log, 1);
    assert!(format!("{refusal:?}").contains("another tenant has its name now"), "{refusal:?}");

    apply(&mut log, WITHOUT);
    roll_back(&mut log, 1);
    assert!(generation(&log) > second);
}

#[test]
fn a_deletion_ends_the_console_sessions_of_that_tenant_alone() {
    let mut log = started(3);
    for (number, scope) in [(1, &["acme"][..]), (2, &["acme", "other"])] {
        let scope = Some(scope.iter().map(|name| name.parse().unwrap()).collect());
        let session = ConsoleCredential {
            principal: operator(),
            scope,
            source_expires: None,
            source: None,
            is_link: false,
            expires: NEVER,
        };
        log.apply(Command::Console(ConsoleCommand::Add(KeyHash([number; 32]), Box::new(session))));
    }
    apply(&mut log, WITHOUT);
    let is_open = |number| log.state.console_credential(&KeyHash([number; 32]), WallMs::default()).is_some();
    assert_eq!([1, 2].map(is_open), [false, true]);
}

#[test]
fn a_deletion_at_level_2_keeps_the_state_at_that_level_and_counts_once_it_is_raised() {
    let mut log = started(2);
    apply(&mut log, WITHOUT);
    assert_eq!(wire::codec::required_level(&log.state), Ok(2));
    assert_eq!(log.state.orphaned_tokens(log.state.catalog(), WallMs::default()).len(), 2);

    log.apply(Command::RaiseLevel { to: 3 });
    apply(&mut log, WITH);
    assert_ne!(generation(&log), 0);
    assert_eq!(usable_tokens(&log), [false, false, true]);
    assert_eq!(log.state.catalog().tenants.get("other").unwrap().id().generation, 0);
}

#[test]
fn a_tenant_returns_with_one_of_its_credentials_and_a_stranger_of_its_name_does_not() {
    let issuer = |url: &str| {
        format!(
            "tenants: [{{name: other}}, {{name: acme}}]\napps: [{{tenant: acme, name: web}}]\n\
             issuers: [{{name: idp, url: '{url}', audiences: [a], clients: [{{name: c, tenant: acme, app: web}}]}}]"
        )
    };
    let bare = "tenants: [{name: other}, {name: acme}]\napps: [{tenant: acme, name: web}]".to_owned();
    for (before, after, returns) in [
        (WITH.to_owned(), WITH.to_owned(), true),
        (WITH.to_owned(), WITH.replace("sk-0123", "sk-3210"), false),
        (WITH.to_owned(), bare.clone(), false),
        (bare.clone(), bare, false),
        (issuer("https://a.example"), issuer("https://a.example"), true),
        (issuer("https://a.example"), issuer("https://b.example"), false),
    ] {
        let mut log = Log::new();
        log.apply(Command::RaiseLevel { to: 5 });
        apply(&mut log, &before);
        let budgets = budget_ids(&log);
        apply(&mut log, WITHOUT);
        apply(&mut log, &after);
        assert_eq!([generation(&log), app_generation(&log)].map(|one| one == 0), [returns; 2], "{after}");
        assert!(budget_ids(&log).iter().all(|id| budgets.contains(id) == returns), "{after}");
    }
}

#[test]
fn a_tenant_returns_although_a_stranger_had_its_name_meanwhile() {
    let mut log = started(5);
    apply(&mut log, WITHOUT);
    apply(&mut log, &WITH.replace("sk-0123", "sk-3210"));
    let stranger = generation(&log);
    apply(&mut log, WITHOUT);
    apply(&mut log, WITH);
    assert_eq!((generation(&log), app_generation(&log)), (0, 0));
    assert_eq!(may_erase(&log, stranger), [false, true]);
}

#[test]
fn an_app_returns_with_its_key_unless_it_was_deleted() {
    for (is_deleted, secret) in [(false, "sk-0123"), (false, "sk-3210"), (true, "sk-0123")] {
        let mut log = started(5);
        apply(&mut log, "tenants: [{name: other}, {name: acme}]");
        if is_deleted {
            log.apply(Command::Erase(Erasure::Deletion(log.state.epoch())));
        }
        apply(&mut log, &WITH.replace("sk-0123", secret));
        assert_eq!(app_generation(&log) == 0, !is_deleted && secret == "sk-0123");
    }
}

#[test]
fn content_may_be_erased_only_after_the_grace_period_or_on_request() {
    let by_name = Erasure::Tenant("acme".parse().unwrap());
    let strict = |setting: &str| WITH.replace("{name: acme}", &format!("{{name: acme, {setting}}}"));
    for (next, erasure) in [
        (WITHOUT.to_owned(), Erasure::Deletion(Epoch(2))),
        (WITHOUT.to_owned(), by_name.clone()),
        (strict("store_responses: false"), by_name.clone()),
        (strict("residency: [eu]"), by_name.clone()),
        (strict("content_log: {regions: [eu]}"), by_name),
    ] {
        let mut log = started(5);
        apply(&mut log, &next);
        assert_eq!(may_erase(&log, 0), [false, true], "{next}");
        log.apply(Command::Erase(erasure));
        assert_eq!(may_erase(&log, 0), [true, true], "{next}");
        apply(&mut log, WITH);
        assert_eq!(generation(&log) != 0, next == WITHOUT, "an erased tenant does not return");
    }
    assert_eq!(may_erase(&Log::new(), 0), [false, false], "a restore may have lost the tenant");
}

#[test]
fn a_restore_begins_every_grace_period_again() {
    for (level, backup) in [(5, WITH), (5, WITHOUT), (4, WITH), (4, WITHOUT)] {
        let mut log = started(level);
        log.change(crate::files::resolved(log.state.catalog(), backup, true).changes);
        log.revision += 2 * GRACE_PERIOD.as_secs();
        restore(&mut log);
        log.apply(Command::RaiseLevel { to: 5 });
        assert_eq!(may_erase(&log, 0), [false, true], "level {level}: {backup}");
        log.apply(Command::Erase(Erasure::Tenant("acme".parse().unwrap())));
        assert_eq!(may_erase(&log, 0), [true, true], "level {level}: {backup}");
    }
}

#[test]
fn after_a_restore_a_tenant_that_the_backup_lacks_returns_and_a_deletion_erases_at_once() {
    let mut log = started(5);
    apply(&mut log, WITHOUT);
    log.revision += 2 * GRACE_PERIOD.as_secs();
    restore(&mut log);
    apply(&mut log, WITH);
    assert_eq!((generation(&log), app_generation(&log)), (0, 0));
    apply(&mut log, WITHOUT);
    log.apply(Command::Erase(Erasure::Deletion(log.state.epoch())));
    assert_eq!(may_erase(&log, 0), [true, true]);
}

#[test]
fn the_record_of_a_reused_name_keeps_its_bytes() {
    let mut log = started(3);
    apply(&mut log, WITHOUT);
    apply(&mut log, WITH);
    apply(&mut log, WITHOUT);
    let bytes = wire::codec::encode(log.state.used_names()).unwrap();
    let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex.concat(), include_str!("../../golden/used-names.hex").trim());
}

/// A mesh with a token of `acme`, one that its role binding names, and one of `other`.
fn started(level: u16) -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: level });
    if base::Feature::CredentialSources.exists_at(level) {
        let admit =
            central_core::access::sources::SourceCommand::Admit("ops".parse().unwrap(), WallMs::default());
        let admit = central_core::identities::IdentityCommand::Source(Box::new(admit));
        log.apply(Command::Identity(admit));
    }
    apply(&mut log, WITH);
    for (number, name, tenant) in [(1, "own", Some("acme")), (2, "bound", None), (3, "other", Some("other"))]
    {
        let grant = tenant.map(|tenant| Grant { role: AdminRole::Admin, tenant: tenant.parse().ok() });
        let identity = TokenIdentity { name: name.parse().unwrap(), grant, creator: operator() };
        let token = AdminToken {
            identity,
            created: WallMs::default(),
            expires: NEVER,
            revoked: None,
            last_used: None,
        };
        log.apply(Command::AdminToken(AdminTokenCommand::Create(KeyHash([number; 32]), Box::new(token))));
    }
    assert_eq!(usable_tokens(&log), [true; 3]);
    log
}

fn operator() -> Principal {
    Principal::Certificate("ops".parse().unwrap())
}

fn apply(log: &mut Log, text: &str) {
    let reply = log.change(crate::files::resolved(log.state.catalog(), text, true).changes).reply;
    assert!(matches!(reply, CommandReply::Changed(_)), "{reply:?}");
}

fn restore(log: &mut Log) {
    log.revision += 1;
    let node = wire::control::NodeAddr {
        name: "c1".parse().unwrap(),
        role: base::Role::Central,
        region: "eu".parse().unwrap(),
        mesh: ([127, 0, 0, 1], 1).into(),
    };
    let at = WallMs::from_millis(1_000 * log.revision);
    log.state.restore(Revision(log.revision), at, (base::NodeId(1), node), String::new(), false);
}

fn roll_back(log: &mut Log, to: u64) -> CommandReply {
    log.apply(Command::Rollback { base: log.state.epoch(), to: Epoch(to), by: "ops".into() }).reply
}

fn generation(log: &Log) -> u64 {
    log.state.catalog().tenants.get("acme").unwrap().id().generation
}

fn app_generation(log: &Log) -> u64 {
    log.state.catalog().apps.values().next().unwrap().generation
}

/// Whether the content of a tenant `acme` may be erased an hour before the end of the grace period, and an hour after.
fn may_erase(log: &Log, generation: u64) -> [bool; 2] {
    let id = base::TenantId { name: "acme".parse().unwrap(), generation };
    let changed = log.state.history().records().last().map(|record| record.at).unwrap_or_default();
    let hour = std::time::Duration::from_hours(1);
    [GRACE_PERIOD.saturating_sub(hour), GRACE_PERIOD + hour]
        .map(|age| log.state.may_erase(&id, changed.plus(age)))
}

fn budget_ids(log: &Log) -> Vec<BudgetId> {
    log.state.catalog().budgets.values().map(|budget| budget.id).collect()
}

fn usable_tokens(log: &Log) -> [bool; 3] {
    [1, 2, 3].map(|number| log.state.usable_admin_token(&KeyHash([number; 32]), WallMs::default()).is_ok())
}
