//! Converts keys. A team becomes a tenant and each member with a budget an app; a user with personal keys a tenant too.
//!
//! A key is left out if it does not work in `LiteLLM`, or if a restriction on it or on its owner would be lost.

use std::collections::BTreeMap;

use commands::exact_json::{entries, items, text, whole};
use commands::failure::{CliError, ExitReason};
use serde_json::{Value, json};

use super::Conversion;
use super::input::{InputFile, given};
use super::output::{ImportedConfig, display_name};
use super::report::FieldGrades;
use super::report::Grade::{Approximate, Exact, Manual};
use super::routes::PublicNames;
use super::terms::{AccessTerms, TermsReader};
use super::upstream::SecretPart;
use crate::prices::rates::dollars;
use crate::prices::source::sha256_hex;

/// The tenant and the app of keys that have no other.
const DEFAULT: &str = "default";

/// The owner of keys that the master key created.
const ADMIN_USER: &str = "default_user_id";

/// The team of the admin UI's sessions.
const UI_TEAM: &str = "litellm-dashboard";

/// The gateway's minimum for a secret.
const MIN_SECRET_CHARS: usize = 20;

/// The variable that `LiteLLM` reads if its file has no `master_key`.
const MASTER_VARIABLE: &str = "LITELLM_MASTER_KEY";

const PAGE_FIELDS: [&str; 6] = ["total_count", "total", "current_page", "total_pages", "page", "page_size"];

const KEY_FIELDS: [&str; 6] = ["token", "key", "key_alias", "team_id", "user_id", "api_key"];

#[derive(Default)]
struct Records<'a> {
    /// Each with the value that holds its hash or its secret.
    keys: Vec<(&'a Value, Option<&'a Value>)>,
    teams: BTreeMap<&'a str, &'a Value>,
    users: BTreeMap<&'a str, &'a Value>,
    budgets: BTreeMap<&'a str, &'a Value>,
    /// The numbers of keys that pages of `/key/list` announce.
    totals: Vec<&'a Value>,
}

impl<'a> Records<'a> {
    fn collect(&mut self, value: &'a Value, grades: &FieldGrades) -> Result<(), String> {
        grades.open(value);
        let has = |name| value.get(name).is_some();
        let lists =
            ["keys", "teams", "users", "budgets"].map(|name| value.get(name).filter(|list| list.is_array()));
        let (table, id) = match value {
            Value::Array(all) => return all.iter().try_for_each(|one| self.collect(one, grades)),
            Value::String(hash) if is_hash(hash) => {
                return Err("lists only hashes; export /key/list with return_full_object=true".to_owned());
            }
            _key if has("token") || has("key") || has("key_alias") || has("key_name") => {
                let record = value.get("info").filter(|info| info.is_object()).unwrap_or(value);
                self.keys.push((record, given(record, "token").or_else(|| given(value, "key"))));
                return Ok(());
            }
            _user if has("user_id") && (has("user_role") || has("user_email") || !has("team_id")) => {
                (&mut self.users, "user_id")
            }
            _team if has("team_id") && !has("user_id") && !has("team_info") => (&mut self.teams, "team_id"),
            _budget if has("budget_id") && !has("user_id") => (&mut self.budgets, "budget_id"),
            _page if lists.iter().any(Option::is_some) && !has("team_info") => {
                for (_name, field) in entries(Some(value)).filter(|(name, _field)| PAGE_FIELDS.contains(name))
                {
                    grades.set(field, Exact, "paging");
                }
                self.totals.extend(value.get("total_count").filter(|_total| has("keys")));
                return lists.into_iter().flatten().try_for_each(|list| self.collect(list, grades));
            }
            _other => {
                return Err(
                    "is neither LiteLLM's config.yaml nor a list of its keys, teams, users or budgets"
                        .to_owned(),
                );
            }
        };
        let own =
            text(value, id).filter(|own| !own.is_empty()).ok_or_else(|| format!("a record has no {id}"))?;
        if table.insert(own, value).is_some_and(|other| other != value) {
            return Err(format!("two different records have the same {id}; give only the newest export"));
        }
        items(value.get("keys")).iter().try_for_each(|key| self.collect(key, grades))
    }
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// `LiteLLM` stores the plain SHA-256 of a key, as the gateway does. A masked key has dots or asterisks.
fn hash_of(token: &Value) -> Option<String> {
    match token.as_str()?.trim() {
        hash if is_hash(hash) => Some(hash.to_ascii_lowercase()),
        secret if secret.starts_with("sk-") && !secret.contains("...") && !secret.contains('*') => {
            Some(sha256_hex(secret))
        }
        _other => None,
    }
}

/// A tenant or an app.
struct Owner {
    tenant: String,
    app: String,
    terms: AccessTerms,
}

struct AccessWriter<'a> {
    reader: TermsReader<'a>,
    records: &'a Records<'a>,
    output: &'a mut ImportedConfig,
    /// By team id and user id, either of which can be empty.
    owners: BTreeMap<(String, String), Owner>,
}

pub(super) fn convert(
    conversion: &mut Conversion<'_>,
    inputs: &[InputFile],
    names: &PublicNames,
) -> Result<(), CliError> {
    let mut records = Records::default();
    for file in inputs.iter().filter(|file| !file.is_config()) {
        let invalid = |why| CliError::new(ExitReason::Invalid, format!("{}: {why}", file.name));
        records.collect(&file.root, &conversion.grades).map_err(invalid)?;
    }
    let mut output = std::mem::take(&mut conversion.output);
    output.reserve("tenants", DEFAULT);
    let reader = TermsReader { conversion, names, budgets: &records.budgets };
    let mut writer = AccessWriter { reader, records: &records, output: &mut output, owners: BTreeMap::new() };
    records.teams.iter().for_each(|(id, team)| writer.team(id, team));
    // A key can be in several exports.
    let mut by_hash: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (record, token) in &records.keys {
        match token.and_then(|token| Some((token, hash_of(token)?))) {
            Some((token, hash)) => {
                writer.grades().set(token, Exact, "clients keep their key");
                by_hash.entry(hash).or_default().push(*record);
            }
            None => writer.leave_out(record, "a key is left out: its token is not a SHA-256 hash".to_owned()),
        }
    }
    writer.master_key(&by_hash);
    by_hash.iter().for_each(|(hash, copies)| writer.key(hash, copies));
    if writer.output.names_in("keys").is_empty() && !conversion.config.roots.is_empty() {
        let secret = conversion.options.new_key;
        writer.output.new_key = Some(secret.to_owned());
        writer.default_key("first", "hash", &json!(format!("sha256:{}", sha256_hex(secret))));
    }
    for total in records.totals.iter().filter(|total| whole(total) > u64::try_from(by_hash.len()).ok()) {
        conversion.grades.set(total, Manual, "the export lacks keys; give every page of /key/list");
    }
    conversion.output = output;
    Ok(())
}

impl<'a> AccessWriter<'a> {
    fn grades(&self) -> &'a FieldGrades {
        &self.reader.conversion.grades
    }

    fn label<'v>(&self, record: &'v Value, names: &[&str]) -> &'v str {
        let value = names
            .iter()
            .find_map(|name| self.grades().take(record, name, Exact, "the name, or the display name"));
        value.and_then(Value::as_str).unwrap_or_default()
    }

    fn leave_out(&mut self, record: &Value, note: String) {
        self.grades().set(record, Manual, note);
        self.output.keys_left_out += 1;
    }

    fn budgets(&mut self, name: &str, scope: &Value, record: &Value, terms: &AccessTerms) {
        let settings = self.reader.conversion.config.section("litellm_settings");
        for (window, limit) in &terms.budgets {
            let is_local = ["day", "week", "month"].contains(&window.as_str());
            let zone = is_local
                .then(|| self.grades().take(settings, "timezone", Exact, "the budgets' time zone"))
                .flatten();
            let name = self.output.name("budgets", name, &format!("{scope}{window}"));
            if let Some(spend) = given(record, "spend") {
                self.grades().complete_note(spend, "NAME", &name);
            }
            let share = terms.warn_at.and_then(|at| at.saturating_mul(1_000).checked_div(*limit));
            let share = share.filter(|share| (1..=1_000).contains(share) && !window.starts_with("rolling"));
            let thresholds = share.map(|share| json!([{"at": dollars(share * 1_000_000), "do": "warn"}]));
            let rest = json!({"unit": "usd", "window": window, "time_zone": zone, "limit": dollars(*limit), "thresholds": thresholds});
            let fields =
                entries(Some(scope)).chain(entries(Some(&rest))).map(|(name, value)| (name, value.clone()));
            self.output.push("budgets", [("name", json!(name))].into_iter().chain(fields).collect());
        }
    }

    fn tenant(&mut self, id: (&str, &str), name: String, record: &Value, terms: AccessTerms) {
        let shown = display_name(self.label(record, &["team_alias", "user_alias", "user_email"]), &name);
        let tenant = json!({"name": name, "display_name": shown, "limits": terms.limits, "guardrails": terms.guardrails});
        self.output.push("tenants", tenant);
        self.output.push("apps", json!({"tenant": name, "name": DEFAULT}));
        self.budgets(&format!("tenant-{name}"), &json!({"tenant": name}), record, &terms);
        self.owners.insert(
            (id.0.to_owned(), id.1.to_owned()),
            Owner { tenant: name, app: DEFAULT.to_owned(), terms },
        );
    }

    fn team(&mut self, id: &str, team: &Value) {
        self.grades().take(team, "team_id", Exact, "a tenant");
        let handled = ["team_id", "team_alias", "keys", "team_memberships", "default_team_member_models"];
        let terms = self.reader.read(team, &handled, None);
        let label = Some(self.label(team, &["team_alias"])).filter(|alias| !alias.is_empty()).unwrap_or(id);
        let name = self.output.name("tenants", label, id);
        self.tenant((id, ""), name, team, terms);
    }

    /// Adds the app of a team's member, if the member has terms of its own.
    fn member(&mut self, team_id: &str, user: &str, tenant: &str) {
        let Some(team) = self.records.teams.get(team_id) else { return };
        let default_budget =
            team.get("metadata").and_then(|metadata| given(metadata, "team_member_budget_id"));
        let membership =
            items(team.get("team_memberships")).iter().find(|one| text(one, "user_id") == Some(user));
        if membership.is_none() && default_budget.is_none() {
            return;
        }
        let membership = membership.unwrap_or(&Value::Null);
        let terms = self.reader.read(membership, &["user_id", "team_id"], default_budget);
        for name in ["user_id", "team_id"] {
            self.grades().take(membership, name, Exact, "an app");
        }
        self.output.reserve("apps", DEFAULT);
        let app = self.output.name("apps", user, &format!("{team_id}/{user}"));
        self.output.push("apps", json!({"tenant": tenant, "name": app, "limits": terms.limits}));
        self.budgets(&format!("app-{app}"), &json!({"tenant": tenant, "app": app}), membership, &terms);
        self.owners
            .insert((team_id.to_owned(), user.to_owned()), Owner { tenant: tenant.to_owned(), app, terms });
    }

    /// Applies the terms of a key's owners, and returns its tenant and app.
    fn place(&mut self, record: &Value, terms: &mut AccessTerms) -> (String, String) {
        let [team, user] = ["team_id", "user_id"].map(|name| text(record, name).unwrap_or_default());
        let has = |writer: &Self, team: &str, user: &str| {
            writer.owners.contains_key(&(team.to_owned(), user.to_owned()))
        };
        if let Some(id) = given(record, "team_id") {
            match self.owners.get(&(team.to_owned(), String::new())).map(|owner| owner.tenant.clone()) {
                _any if team == UI_TEAM => {
                    terms.obstacles.extend(["it is a session of the admin UI".to_owned()]);
                }
                Some(tenant) if !team.is_empty() => {
                    self.grades().set(id, Exact, "its tenant");
                    if !has(self, team, user) {
                        self.member(team, user, &tenant);
                    }
                }
                _absent => self.reader.obstacle(terms, "team_id", id, "the team is in no export"),
            }
        }
        let row = self.records.users.get(user).copied();
        match (given(record, "user_id"), row) {
            (Some(id), Some(row)) if team.is_empty() => {
                self.grades().set(id, Exact, "its tenant");
                if !has(self, "", user) {
                    self.grades().take(row, "user_id", Exact, "a tenant for the user's personal keys");
                    let terms = self.reader.read(row, &["user_id", "team_id"], None);
                    let name = self.output.name("tenants", &format!("user-{user}"), user);
                    self.tenant(("", user), name, row, terms);
                }
            }
            (Some(id), None) if team.is_empty() && user != ADMIN_USER => {
                self.grades().not_enforced(
                    id,
                    "the user is in no export, so any budget, limit or model list of the user is lost",
                );
            }
            (Some(id), Some(row)) => {
                let is_limited = ["rpm_limit", "tpm_limit", "max_parallel_requests"]
                    .iter()
                    .any(|name| given(row, name).is_some());
                if row.pointer("/metadata/scim_active") == Some(&Value::Bool(false)) {
                    terms.obstacles.insert("its user is deactivated".to_owned());
                } else if is_limited {
                    self.grades().not_enforced(id, "the user's rate limits do not span a team's keys");
                }
            }
            _none => {}
        }
        self.grades().take(record, "user_id", Exact, "");
        let mut place = None;
        for (id, kind) in [((team, ""), "team"), ((team, user), "user")] {
            let owner = self.owners.get(&(id.0.to_owned(), id.1.to_owned()));
            if let Some(owner) = owner.filter(|_owner| kind == "team" || !user.is_empty()) {
                terms.restrict(&owner.terms, kind);
                place = Some((owner.tenant.clone(), owner.app.clone()));
            }
        }
        place.unwrap_or_else(|| self.default_owner())
    }

    fn default_owner(&mut self) -> (String, String) {
        if !self.owners.contains_key(&(String::new(), String::new())) {
            self.tenant(("", ""), DEFAULT.to_owned(), &Value::Null, AccessTerms::default());
        }
        (DEFAULT.to_owned(), DEFAULT.to_owned())
    }

    fn key(&mut self, hash: &str, copies: &[&Value]) {
        // The copy with the most fields has the joined budget.
        let Some(record) = copies.iter().max_by_key(|copy| entries(Some(copy)).count()) else { return };
        let mut terms = self.reader.read(record, &KEY_FIELDS, None);
        let (tenant, app) = self.place(record, &mut terms);
        for copy in copies.iter().filter(|copy| !std::ptr::eq(**copy, *record)) {
            let mut other = self.reader.read(copy, &KEY_FIELDS, None);
            other
                .obstacles
                .retain(|reason| !reason.starts_with("budget_id") && !terms.obstacles.contains(reason));
            if self.place(copy, &mut other) != (tenant.clone(), app.clone()) {
                other.obstacles.insert("it has another owner".to_owned());
            }
            terms.expires = terms.expires.take().into_iter().chain(other.expires.take()).min();
            terms.allowed_ips = terms.allowed_ips.take().or_else(|| other.allowed_ips.take());
            terms.add_guardrails(other.guardrails.take().unwrap_or_default());
            terms.restrict(&other, "copy in another export");
            self.label(copy, &["key_alias"]);
        }
        let name = self.output.name("keys", self.label(record, &["key_alias"]), hash);
        if terms.models.as_ref().is_some_and(std::collections::BTreeSet::is_empty) {
            terms.obstacles.insert("none of its models is converted".to_owned());
        }
        if !terms.obstacles.is_empty() {
            let reasons: Vec<_> = terms.obstacles.into_iter().collect();
            return self.leave_out(record, format!("key {name} is left out: {}", reasons.join("; ")));
        }
        let hash = format!("sha256:{hash}");
        let shown = display_name(self.label(record, &["key_alias"]), &name);
        let key = json!({"name": name, "display_name": shown, "tenant": tenant, "app": app, "hash": hash,
            "models": terms.models, "limits": terms.limits, "expires": terms.expires,
            "allowed_ips": terms.allowed_ips, "guardrails": terms.guardrails});
        self.output.push("keys", key);
        self.budgets(&format!("key-{name}"), &json!({"key": name}), record, &terms);
    }

    fn master_key(&mut self, exported: &BTreeMap<String, Vec<&Value>>) {
        let conversion = self.reader.conversion;
        let value = conversion.config.setting("master_key");
        let is_implied =
            !conversion.config.roots.is_empty() && conversion.variable(MASTER_VARIABLE).is_some();
        let part = match value.map(|value| (value, conversion.secret("master_key", value))) {
            Some((_value, Ok(part))) => part,
            Some((value, Err(reason))) => {
                return self.leave_out(value, format!("the master key is left out: {reason}"));
            }
            None if is_implied => conversion.secret_variable(MASTER_VARIABLE),
            None => return,
        };
        let (secret, variable) = match part {
            SecretPart::Variable(name) => ((conversion.options.variable)(&name), Some(name)),
            SecretPart::Literal(secret) => (Some(secret), None),
        };
        let is_short = secret.as_ref().is_some_and(|secret| secret.len() < MIN_SECRET_CHARS);
        let hash = sha256_hex(&secret.unwrap_or_default());
        if exported.contains_key(&hash) {
            return;
        }
        if let Some(value) = value {
            self.grades().set(
                value,
                Approximate,
                "a client key for all models, without administrative rights",
            );
        }
        self.output.has_weak_key = is_short;
        match variable.filter(|_name| !is_short) {
            Some(name) => {
                self.default_key("master", "secret", &json!({"env": name}));
                self.output.variables.insert(name);
            }
            None => self.default_key("master", "hash", &json!(format!("sha256:{hash}"))),
        }
    }

    /// Adds a key of the default tenant, whose secret is given by `field`.
    fn default_key(&mut self, label: &str, field: &str, value: &Value) {
        let (tenant, app) = self.default_owner();
        let name = self.output.name("keys", label, "");
        self.output.push("keys", json!({"name": name, "tenant": tenant, "app": app, field: value}));
    }
}
