//! Reads the restrictions of a key, team, user or budget. An unknown field counts as one if its name suggests it.

use std::collections::{BTreeMap, BTreeSet};

use base::WallMs;
use commands::exact_json::{entries, items, nano, whole};
use serde_json::{Map, Value, json};

use super::input::{given, is_off, is_unset};
use super::models::is_model_name;
use super::output::first_fault;
use super::report::Grade::{Approximate, Exact, Manual, Unsupported};
use super::routes::PublicNames;
use super::{Conversion, adjust_allowed, is_pattern, wildcard_intersection};
use crate::prices::rates::dollars;

const LIMITS: [(&str, &str); 4] = [
    ("rpm_limit", "requests_per_min"),
    ("tpm_limit", "tokens_per_min"),
    ("tpd_limit", "tokens_per_day"),
    ("max_parallel_requests", "concurrency"),
];

/// Fields that describe a record or its history, or that concern administration or features which do not exist here.
const HARMLESS: &str = "key_name spend total_spend model_spend budget_reset_at created_at created_by created_by_user updated_at \
    updated_by settings_updated_at last_active last_refreshed_at rotation_count last_rotation_at soft_budget_cooldown \
    permissions allowed_cache_controls object_permission object_permission_id admins members members_with_roles \
    members_count keys_count key_count team_member_permissions allow_team_guardrail_config team_alias user_alias user_email user_role user \
    teams password sso_user_id password_reset_required last_breach_check_at organization_memberships organization_alias \
    project_alias token_id budget_duration budget_id router_settings budget_fallbacks throttle_on_budget_exceeded \
    key_id name budget_reset_count rotation_interval key_rotation_at";

/// Fields whose loss leaves a key with less than it had.
const BY_HAND: [(&[&str], &str); 4] = [
    (&["auto_rotate"], "keys are not rotated on a schedule; run `portolan keys rotate`"),
    (&["access_group_ids"], "add the models of these groups to the key's `models`"),
    (
        &["temp_budget_increase", "temp_budget_expiry", "rollover_max_budget", "rollover_credit"],
        "raise the budget's limit for that time",
    ),
    (&["litellm_model_table", "model_id", "model_aliases"], "a team has no aliases of its own; add routes"),
];

/// An unknown field restricts requests if its name has one of these parts.
const RESTRICTING_PARTS: &str = "limit budget quota max_ cap allow deny denied block disable revok suspend activ restrict polic guard \
    enforc requir permi expir valid only scope model route region ips cidr aliases config key_type org project agent";

/// `metadata` is free-form, except for names with these parts.
const RESTRICTING_METADATA: [&str; 8] =
    ["_limit", "guardrails", "policies", "enforced_", "allowed_", "denied_", "require_", "end_user_budget"];

/// Values of `allowed_routes` and `key_type` that allow the model APIs.
const MODEL_ROUTES: [&str; 4] = ["llm_api_routes", "openai_routes", "llm_api", "default"];

const MAX_ROLLING_S: u64 = 366 * 86_400;

#[derive(Clone, Debug, Default)]
pub(super) struct AccessTerms {
    pub(super) limits: Map<String, Value>,
    /// The window and limit of each budget.
    pub(super) budgets: Vec<(String, u64)>,
    /// The spending from which its budgets warn.
    pub(super) warn_at: Option<u64>,
    /// RFC 3339.
    pub(super) expires: Option<String>,
    pub(super) allowed_ips: Option<Value>,
    pub(super) guardrails: Option<Vec<String>>,
    /// `None` allows all.
    pub(super) models: Option<BTreeSet<String>>,
    /// The reasons why no key may be imported under these terms.
    pub(super) obstacles: BTreeSet<String>,
}

impl AccessTerms {
    pub(super) fn add_guardrails(&mut self, names: Vec<String>) {
        for name in names {
            let all = self.guardrails.get_or_insert_with(Vec::new);
            if !all.contains(&name) {
                all.push(name);
            }
        }
    }

    /// Narrows the models and adds the obstacles of a key's owner.
    pub(super) fn restrict(&mut self, owner: &Self, kind: &str) {
        self.models = match (self.models.take(), owner.models.clone()) {
            (Some(own), Some(theirs)) => Some(wildcard_intersection(&own, &theirs)),
            (own, theirs) => own.or(theirs),
        };
        self.obstacles.extend(owner.obstacles.iter().map(|reason| format!("its {kind}: {reason}")));
    }
}

pub(super) struct TermsReader<'a> {
    pub(super) conversion: &'a Conversion<'a>,
    pub(super) names: &'a PublicNames,
    /// The rows of the budget table, by id.
    pub(super) budgets: &'a BTreeMap<&'a str, &'a Value>,
}

impl TermsReader<'_> {
    /// `handled` lists the fields that the caller converts. `default_budget` applies if the record links to none.
    pub(super) fn read(
        &self,
        record: &Value,
        handled: &[&str],
        default_budget: Option<&Value>,
    ) -> AccessTerms {
        let mut terms = AccessTerms::default();
        let id = given(record, "budget_id").or(default_budget);
        let exported = id.and_then(|id| self.budgets.get(id.as_str()?).copied());
        let linked = given(record, "litellm_budget_table").filter(|row| row.is_object()).or(exported);
        match (id, linked) {
            (Some(id), None) => self.obstacle(&mut terms, "budget_id", id, "the budget is in no export"),
            (Some(id), Some(row)) => {
                let ids = [id].into_iter().chain(row.get("budget_id"));
                ids.for_each(|id| self.conversion.grades.set(id, Exact, "the budget is converted"));
            }
            (None, _) => {}
        }
        let rows: Vec<_> = [record].into_iter().chain(linked).collect();
        // A record's own value takes precedence over that of its budget.
        let first = |name: &str| rows.iter().find_map(|row| given(row, name));
        for (theirs, ours) in LIMITS {
            let Some(value) = first(theirs) else { continue };
            match whole(value) {
                Some(count @ 1..) => {
                    self.conversion.grades.set(value, Approximate, "the limit applies per region");
                    terms.limits.insert(ours.to_owned(), json!(count.min(u32::MAX.into())));
                }
                _zero => self.refuse(&mut terms, value, format!("{theirs} is 0 or not a whole number")),
            }
        }
        if let Some(limit) = first("max_budget") {
            self.budget(&mut terms, limit, first("budget_duration"), given(record, "spend"));
        }
        for window in items(given(record, "budget_limits")) {
            self.budget(
                &mut terms,
                window.get("max_budget").unwrap_or(window),
                given(window, "budget_duration"),
                None,
            );
        }
        for row in rows {
            self.conversion.grades.open(row);
            let others =
                entries(Some(row)).filter(|(name, value)| !handled.contains(name) && !is_unset(value));
            others.for_each(|(name, value)| self.field(&mut terms, name, value, handled.contains(&"token")));
        }
        terms
    }

    fn field(&self, terms: &mut AccessTerms, name: &str, value: &Value, is_key: bool) {
        let grades = &self.conversion.grades;
        let allows_models = |route: &Value| MODEL_ROUTES.iter().any(|known| route == known);
        match name {
            "max_budget" => {}
            "litellm_budget_table" if value.is_object() => {}
            "budget_limits" if value.is_array() => {}
            _limit if LIMITS.iter().any(|(theirs, _ours)| *theirs == name) => {}
            _harmless if HARMLESS.split(' ').any(|known| known == name) => {
                let is_feature = ["router_settings", "budget_fallbacks", "permissions", "object_permission"]
                    .contains(&name);
                if !is_feature {
                    grades.set(value, Exact, "it restricts no request");
                }
            }
            "models" | "allowed_models" => self.models(terms, name, value, is_key),
            "expires" if is_key => self.expiry(terms, value),
            "soft_budget" if terms.budgets.is_empty() => {
                grades.set(value, Unsupported, "only a budget can warn");
            }
            "soft_budget" => {
                terms.warn_at = nano(value, 0);
                grades.set(value, Approximate, "a warning threshold, unless the budget's window is rolling");
            }
            "guardrails" => self.guardrails(terms, value),
            "allowed_ips"
                if is_key && first_fault(&json!({"tenants": [{"name": "t", name: value}]})).is_none() =>
            {
                terms.allowed_ips = Some(value.clone());
                grades.set(value, Exact, "");
            }
            _off if is_off(value) => grades.set(value, Exact, "off"),
            "blocked" | "team_blocked" if value == "0" => grades.set(value, Exact, "off"),
            "blocked" | "team_blocked" => self.refuse(terms, value, "it is blocked".to_owned()),
            "deleted_at" => self.refuse(terms, value, "it is deleted".to_owned()),
            "allowed_routes" | "key_type"
                if allows_models(value) || items(Some(value)).iter().any(allows_models) =>
            {
                grades.set(value, Approximate, "a key can call the model APIs and nothing else");
            }
            "metadata" if value.is_object() => self.metadata(terms, value),
            _other => match BY_HAND.iter().find(|(names, _note)| names.contains(&name)) {
                Some((_names, note)) => grades.set(value, Manual, *note),
                None if name == "metadata"
                    || RESTRICTING_PARTS.split(' ').any(|part| name.contains(part)) =>
                {
                    self.obstacle(terms, name, value, "no equivalent");
                }
                None => grades.set(
                    value,
                    Unsupported,
                    "the field is unknown, and its name suggests no restriction",
                ),
            },
        }
    }

    fn guardrails(&self, terms: &mut AccessTerms, list: &Value) {
        if let Some(names) = self.conversion.guardrails.of(list) {
            terms.add_guardrails(names);
            self.conversion.grades.set(list, Exact, "");
        } else {
            self.obstacle(terms, "guardrails", list, "one of these guardrails is not converted");
        }
    }

    fn metadata(&self, terms: &mut AccessTerms, metadata: &Value) {
        for (name, value) in entries(Some(metadata)).filter(|(_name, value)| !is_unset(value)) {
            let restricts = RESTRICTING_METADATA.iter().any(|part| name.contains(part))
                && !name.ends_with("_limit_type")
                && !name.starts_with("disable_");
            if name == "scim_active" && is_off(value) {
                self.refuse(terms, value, "it is deactivated".to_owned());
            } else if name == "guardrails" {
                self.guardrails(terms, value);
            } else if restricts && !is_off(value) {
                self.obstacle(terms, name, value, "no equivalent");
            }
        }
    }

    /// Keeps keys out for a restriction that cannot be converted, unless the operator has waived it.
    pub(super) fn obstacle(&self, terms: &mut AccessTerms, name: &str, value: &Value, why: &str) {
        let is_plain = name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        if self.conversion.options.waived.iter().any(|waived| waived == name) {
            return self.conversion.grades.not_enforced(value, &format!("{why}; waived"));
        }
        let name = if is_plain { name } else { "FIELD" };
        self.conversion.grades.set(
            value,
            Manual,
            format!("{why}; its keys are imported only with --waive {name}"),
        );
        terms.obstacles.insert(format!("{name} cannot be enforced"));
    }

    fn refuse(&self, terms: &mut AccessTerms, value: &Value, reason: String) {
        self.conversion.grades.set(value, Manual, format!("its keys are not imported: {reason}"));
        terms.obstacles.insert(reason);
    }

    fn expiry(&self, terms: &mut AccessTerms, value: &Value) {
        // The database's times are in UTC without saying so.
        let parse =
            |text: &str| WallMs::parse(text.trim()).or_else(|| WallMs::parse(&format!("{}Z", text.trim())));
        match value.as_str().and_then(parse).zip(parse(self.conversion.options.now)) {
            Some((end, now)) if end > now => {
                terms.expires = Some(commands::out::utc(end).replace(' ', "T"));
                self.conversion.grades.set(value, Exact, "");
            }
            Some(_past) => self.refuse(terms, value, "it has expired".to_owned()),
            None => {
                self.refuse(terms, value, "expires is not a time such as 2026-01-31T00:00:00Z".to_owned());
            }
        }
    }

    fn models(&self, terms: &mut AccessTerms, name: &str, value: &Value, is_key: bool) {
        let Some(listed) =
            value.as_array().and_then(|list| list.iter().map(Value::as_str).collect::<Option<Vec<_>>>())
        else {
            return self.refuse(terms, value, format!("{name} is not a list of names"));
        };
        let spelled: Vec<_> = listed.into_iter().map(base::spelling::model_name).collect();
        let listed: Vec<&str> = spelled.iter().map(|name| &**name).collect();
        let is_all =
            |entry: &&str| ["*", "all-proxy-models"].contains(entry) || is_key && *entry == "all-team-models";
        if listed.iter().any(is_all) && !listed.contains(&"no-default-models") {
            return self.conversion.grades.set(value, Exact, "");
        }
        let allowed: BTreeSet<String> = if self.conversion.config.roots.is_empty() {
            let is_plain =
                |entry: &&&str| (is_model_name(entry) || is_pattern(entry)) && !entry.ends_with("-models");
            listed.iter().filter(is_plain).map(|entry| (*entry).to_owned()).collect()
        } else {
            let is_listed = |grant: &String| listed.iter().any(|pattern| matches(pattern, grant));
            let allowed = self.names.iter().filter(|(_name, grants)| grants.iter().any(is_listed));
            let mut allowed = allowed.map(|(name, _grants)| name.clone()).collect();
            adjust_allowed(&mut allowed, &listed, self.names);
            allowed
        };
        if listed.iter().all(|entry| allowed.contains(*entry)) {
            self.conversion.grades.set(value, Exact, "");
        } else {
            self.conversion.grades.set(
                value,
                Approximate,
                "becomes the list of the converted models that it allows",
            );
        }
        terms.restrict(&AccessTerms { models: Some(allowed), ..AccessTerms::default() }, "");
    }

    fn budget(
        &self,
        terms: &mut AccessTerms,
        limit: &Value,
        duration: Option<&Value>,
        spend: Option<&Value>,
    ) {
        let grades = &self.conversion.grades;
        let (Some(amount), Some(spent)) = (nano(limit, 0), spend.map_or(Some(0), |spend| nano(spend, 0)))
        else {
            return self.refuse(terms, limit, "max_budget or spend is not an amount such as 12.5".to_owned());
        };
        grades.set(limit, Exact, "a strict budget in usd");
        let Some(duration) = duration else {
            spend
                .into_iter()
                .for_each(|spend| grades.set(spend, Exact, "subtracted from the budget's limit"));
            return terms.budgets.push(("total".to_owned(), amount.saturating_sub(spent)));
        };
        let Some(window) = duration.as_str().and_then(window) else {
            return self.obstacle(
                terms,
                "budget_duration",
                duration,
                "not a duration such as 30d, of up to 366 days",
            );
        };
        if window.starts_with("rolling") {
            grades.set(
                duration,
                Approximate,
                "a rolling window, which allows bursts of a fifth of the limit",
            );
        } else {
            grades.set(duration, Exact, "a calendar window");
        }
        match spend.filter(|_spend| spent > 0) {
            Some(spend) => {
                let advice = format!(
                    "the window starts unspent; run `portolan budgets correct NAME --charge {} --reason migration`",
                    dollars(spent)
                );
                grades.not_enforced(spend, &advice);
            }
            None => spend.into_iter().for_each(|spend| grades.set(spend, Exact, "")),
        }
        terms.budgets.push((window, amount));
    }
}

/// `LiteLLM` resets `7d` on Mondays and `30d` on the first of each month.
pub(super) fn window(duration: &str) -> Option<String> {
    let duration = duration.trim().to_ascii_lowercase();
    let calendar = match duration.as_str() {
        "60s" | "1m" => "minute",
        "60m" | "1h" | "hourly" => "hour",
        "24h" | "1d" | "daily" => "day",
        "7d" | "1w" | "weekly" => "week",
        "30d" | "1mo" | "monthly" => "month",
        other => {
            return seconds(other)
                .filter(|span| (1..=MAX_ROLLING_S).contains(span))
                .map(|span| format!("rolling {span}s"));
        }
    };
    Some(calendar.to_owned())
}

/// The length of a duration such as `90d`.
pub(super) fn seconds(duration: &str) -> Option<u64> {
    let (count, unit) = duration.split_at(duration.find(|c: char| !c.is_ascii_digit())?);
    let units = [("s", 1), ("m", 60), ("h", 3_600), ("d", 86_400), ("w", 604_800), ("mo", 31 * 86_400)];
    count.parse::<u64>().ok()?.checked_mul(units.iter().find(|(name, _s)| *name == unit)?.1)
}

/// Whether `name` matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_circumfix(start, end);
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |inner, part| Some(inner.split_once(part)?.1)))
        .is_some()
}
