//! Parsing of budgets. A limit is read in the budget's unit: decimal dollars, whole tokens or whole requests.

use std::collections::BTreeMap;

use base::{Amount, BudgetId, ModelName, Name, TenantName, Tokens, Unit, UserHash};
use settings::scalar::{Scalar, either};
use settings::shape::Shape::{AnyOf, List, MapOf, Object, OneOf, Raw, Required};
use settings::shape::{BOOLEAN, DECIMAL, Field, INTEGER, Shape, TEXT, TEXTS};
use settings::{FieldReader, SettingValue, decimal, flag, number, text, whole, word};
use wire::calendar::BudgetTimeZone;
use wire::catalog::{
    Budget, BudgetMode, BudgetScope, CallFeature, CatalogObject, CreditPolicy, MAX_STANDING_MS, Threshold,
    ThresholdAction, WhenShort, Window,
};

use super::{ReadContext, accounts, callers, zones};

/// Covers a minute without central and strands little credit (`docs/decisions`).
const DEFAULT_HORIZON_MS: u32 = 60_000;
/// A year and a day.
const MAX_ROLLING_WINDOW_S: u32 = 366 * 86_400;

pub(super) const FIELDS: &[Field] = fields! {
    /// Unique in the mesh. The suffixes `.requests_per_min` and `.tokens_per_min` are reserved.
    "name": Required(&TEXT);
    /// The scope: the requests that the budget pays for. One scope is required.
    "tenant" | "app" | "key" | "scenario" | "model" | "provider": TEXT;
    /// The scope of all tenants with this one label, such as `{department: research}`.
    "tenant_label": callers::LABELS;
    /// The scope of all requests of the mesh. Default: `false`.
    "mesh": BOOLEAN;
    /// Gives each end user a separate account with the full limit. Strict only, and without thresholds.
    "each": OneOf(&["user"]);
    /// With `model`: pays only for the copies that the model gets as shadow traffic. Strict only. Default: `false`.
    "shadow": BOOLEAN;
    /// With `provider`: counts only probes, and attempts that produced no response. Default: `false`.
    "overhead": BOOLEAN;
    /// `tokens` are input and output. `input_tokens` include cached ones.
    "unit": Required(&OneOf(&["usd", "requests", "tokens", "input_tokens", "output_tokens"]));
    /// The period that the limit applies to. A rolling one is written as `rolling 5m`.
    "window": Required(&AnyOf(&[
        OneOf(&["minute", "hour", "day", "week", "month", "total"]),
        Raw(r#"{"type": "string", "pattern": "^rolling *[0-9]+[smhd]$"}"#),
    ]));
    /// The limit, in `unit`.
    "limit": Required(&DECIMAL);
    /// With `each: user` and a window of an hour or more: the limits of single end users, by the 16 hexadecimal digits of
    /// their hashes. Range: 0 to 1024.
    "user_limits": MapOf(&DECIMAL);
    /// The zone whose midnight starts a `day`, `week` or `month`. Default: `UTC`.
    "time_zone": TEXT;
    /// `strict` makes a request wait for credit, and rejects it once the budget is spent. `soft` serves it and leaves
    /// enforcement to `thresholds`. Default: `strict`.
    "mode": OneOf(&["strict", "soft"]);
    /// Soft only: how much each edge may spend without credit while it has no session with central. 0 sets no limit. Default: `0`.
    "overdraft": DECIMAL;
    /// Actions at given shares of the limit. Not for rolling windows.
    "thresholds": List(&THRESHOLD);
    /// How long an edge should be able to keep spending without central. A longer horizon leaves more credit unused at
    /// edges. Range: 1 to 3600000. Default: `60000`.
    "horizon_ms": INTEGER;
    /// The outage of central that standing credit (kept by edges between requests) is sized for. 0 keeps none. Range: 0
    /// to 3600000. Default: 10 × `horizon_ms`, at most 3600000.
    "standing_ms": INTEGER;
    /// When a request's hold does not fit: `queue` waits; `lower_cap` lowers the output limit first; `auto` first fits
    /// the hold to a share of the budget, then waits, and lowers the limit if it can never fit or the queue is slow. Default: `auto`.
    "when_short": WHEN_SHORT.shape;
};

const THRESHOLD: Shape = Object(fields! {
    /// Share of the limit from which the action applies. Range: 0.001 to 10.
    "at": Required(&DECIMAL);
    /// The action. `downgrade` needs at least one of `cheapest`, `output_cap` and `features_off`.
    "do": Required(&OneOf(&["warn", "downgrade", "refuse"]));
    /// Allows only the cheapest of the route's models. Default: `false`.
    "cheapest": BOOLEAN;
    /// Limits output tokens.
    "output_cap": INTEGER;
    /// Features to turn off.
    "features_off": List(&FEATURE.shape);
    /// Keys exempt from the threshold.
    "except_keys": TEXTS;
    /// Tenants exempt from the threshold.
    "except_tenants": TEXTS;
});

pub(super) fn budget(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", unreserved);
    let scope = scope(fields);
    let unit = fields.required("unit", unit);
    let window = fields.required("window", window);
    let zone = fields.or("time_zone", zone, BudgetTimeZone::default());
    let limit = fields.required("limit", number);
    let horizon_ms = fields.or("horizon_ms", whole, DEFAULT_HORIZON_MS);
    let credit = credit(fields);
    let limit = unit.zip(limit).and_then(|(unit, limit)| {
        amount(unit, &limit).map_err(|message| fields.invalid("limit", message)).ok()
    });
    let user_limits = user_limits(fields, unit);
    let mode = mode(fields, unit);
    let thresholds = fields.mappings("thresholds", threshold);
    // Without these, the budget would cover other calls, or never act.
    fields.reject_blank(&[
        "tenant",
        "app",
        "key",
        "scenario",
        "model",
        "provider",
        "tenant_label",
        "each",
        "thresholds",
    ]);
    let unit = unit?;
    let limit = limit?;
    // The ID is assigned when the change is applied.
    let id = BudgetId(0);
    let name = name?;
    let scope = scope?;
    let window = window?;
    let zone = zone?;
    let horizon_ms = horizon_ms?;
    let mode = mode?;
    let thresholds = thresholds?;
    let credit = credit?;
    if zone != BudgetTimeZone::default() && !matches!(window, Window::Day | Window::Week | Window::Month) {
        fields.invalid("time_zone", "only applies to `day`, `week` and `month` windows".to_owned());
        return None;
    }
    if matches!(window, Window::Rolling { .. }) && !thresholds.is_empty() {
        let message = "a rolling budget cannot have thresholds; put them on a budget of a minute, hour, day, week or month";
        fields.invalid("thresholds", message);
        return None;
    }
    Some(CatalogObject::Budget(Budget {
        id,
        name,
        scope,
        unit,
        window,
        zone,
        limit,
        mode,
        thresholds,
        horizon_ms,
        credit,
        user_limits: user_limits?,
    }))
}

fn user_limits(fields: &mut FieldReader<'_, '_>, unit: Option<Unit>) -> Option<BTreeMap<UserHash, Amount>> {
    let mut limits = BTreeMap::new();
    for (user, limit) in fields.entries("user_limits", text, number)? {
        let Some(hash) = u64::from_str_radix(&user, 16).ok().filter(|hash| user.len() == 16 && *hash != 0)
        else {
            fields.invalid("user_limits", "name each user by the hash that `portolan usage --by user` shows");
            return None;
        };
        let limit = amount(unit?, &limit).map_err(|message| fields.invalid("user_limits", message)).ok()?;
        limits.insert(UserHash(hash), limit);
    }
    Some(limits)
}

fn credit(fields: &mut FieldReader<'_, '_>) -> Option<CreditPolicy> {
    let when_short = fields.or("when_short", WHEN_SHORT.parse, WhenShort::Auto);
    let standing_ms = fields.optional("standing_ms", standing_ms);
    Some(CreditPolicy { when_short: when_short?, standing_ms: standing_ms? })
}

const WHEN_SHORT: Scalar<WhenShort> = choice!(WhenShort, "a policy", either);

fn standing_ms(value: &SettingValue) -> Result<u32, String> {
    match whole(value)? {
        ms if ms <= MAX_STANDING_MS => Ok(ms),
        _longer => Err(format!("must lie between 0 (no standing credit) and {MAX_STANDING_MS} (an hour)")),
    }
}

fn scope(fields: &mut FieldReader<'_, '_>) -> Option<BudgetScope> {
    let overhead = fields.or("overhead", flag, false);
    let shadow = fields.or("shadow", flag, false);
    let scope = match (call_scope(fields)?, shadow?) {
        (scope, false) => scope,
        (BudgetScope::Model(None, model), true) => BudgetScope::Shadow(model),
        (_other, true) => {
            fields
                .invalid("shadow", "pays for the copies that one model gets; set `model` and no other scope");
            return None;
        }
    };
    match (scope, overhead?) {
        (scope, false) => Some(scope),
        (BudgetScope::Provider(provider), true) => Some(BudgetScope::Overhead(provider)),
        (_other, true) => {
            let message = "only providers bill failed attempts; set `provider` and no other scope";
            fields.invalid("overhead", message.to_owned());
            None
        }
    }
}

fn call_scope(fields: &mut FieldReader<'_, '_>) -> Option<BudgetScope> {
    let tenant = fields.optional("tenant", word::<TenantName>);
    let app = fields.optional("app", word::<Name>);
    let key = fields.optional("key", word::<Name>);
    let scenario = fields.optional("scenario", word::<Name>);
    let model = fields.optional("model", word::<ModelName>);
    let provider = fields.optional("provider", word::<Name>);
    let label = callers::labels(fields, "tenant_label");
    let mesh = fields.or("mesh", flag, false);
    let each = fields.or("each", is_user, false)?;
    let mut label = label?;
    let mesh = mesh?;
    if mesh || !label.is_empty() {
        let others = (tenant?, app?, key?, scenario?, model?, provider?);
        if each || label.len() != usize::from(!mesh) || others != (None, None, None, None, None, None) {
            let message = "set `mesh: true`, or `tenant_label` with one label, and no other scope";
            fields.invalid(if mesh { "mesh" } else { "tenant_label" }, message);
            return None;
        }
        return Some(BudgetScope::Tenants(label.pop_first()));
    }
    if each {
        return match (tenant?, app?, key?, scenario?, model?, provider?) {
            (Some(tenant), app, None, None, None, None) => Some(BudgetScope::EachUser(tenant, app)),
            _other => {
                fields.missing(
                    "tenant",
                    "a per-user budget needs `tenant`, or `tenant` and `app`, and no other scope",
                );
                None
            }
        };
    }
    match (tenant?, app?, key?, scenario?, model?, provider?) {
        (Some(tenant), None, None, None, None, None) => Some(BudgetScope::Tenant(tenant)),
        (Some(tenant), Some(app), None, None, None, None) => Some(BudgetScope::App(tenant, app)),
        (None, None, Some(key), None, Some(model), None) => Some(BudgetScope::KeyModel((key, model))),
        (None, None, Some(key), None, None, None) => Some(BudgetScope::Key(key)),
        (Some(tenant), None, None, Some(scenario), None, None) => {
            Some(BudgetScope::Scenario(tenant, scenario))
        }
        (tenant, None, None, None, Some(model), None) => Some(BudgetScope::Model(tenant, model)),
        (None, None, None, None, None, Some(provider)) => Some(BudgetScope::Provider(provider)),
        _other => {
            let message = "set the budget's scope: `tenant`; or `tenant` and `app`; or `tenant` and `scenario`; or `key` \
                        alone; or `model`, alone or with `tenant` or `key`; or `provider`, `tenant_label` or `mesh` alone";
            fields.missing("tenant", message);
            None
        }
    }
}

fn unreserved(value: &SettingValue) -> Result<Name, String> {
    let name = word(value)?;
    if accounts::is_reserved(&name) {
        return Err(format!(
            "{name:?} is reserved for a provider's rate limit; set `limits` on the provider, or choose another name"
        ));
    }
    Ok(name)
}

fn is_user(value: &SettingValue) -> Result<bool, String> {
    match text(value)?.as_str() {
        "user" => Ok(true),
        other => Err(format!("{other:?} is not supported; expected user")),
    }
}

/// Parses `strict`, or `soft` with the overdraft that one edge may use while central is unreachable.
fn mode(fields: &mut FieldReader<'_, '_>, unit: Option<Unit>) -> Option<BudgetMode> {
    let soft = fields.or("mode", is_soft, false);
    let given = fields.optional("overdraft", number);
    let soft = soft?;
    let given = given?;
    let unit = unit?;
    let overdraft = match given.as_deref().map(|digits| amount(unit, digits)) {
        None => Amount::ZERO,
        Some(Ok(overdraft)) => overdraft,
        Some(Err(message)) => {
            fields.invalid("overdraft", message);
            return None;
        }
    };
    if given.is_some() && !soft {
        fields.invalid("overdraft", "a strict budget is never overdrawn; set `mode: soft`, or leave it out");
        return None;
    }
    Some(if soft { BudgetMode::Soft { overdraft } } else { BudgetMode::Strict })
}

fn is_soft(value: &SettingValue) -> Result<bool, String> {
    match text(value)?.as_str() {
        "strict" => Ok(false),
        "soft" => Ok(true),
        other => Err(format!("{other:?} is not a mode; expected strict or soft")),
    }
}

fn threshold(fields: &mut FieldReader<'_, '_>) -> Option<Threshold> {
    let at_per_mille = fields.required("at", share);
    let action = fields.required("do", action_name);
    let output_cap = fields.optional("output_cap", whole);
    let cheapest = fields.or("cheapest", flag, false);
    let off = fields.list("features_off", FEATURE.parse);
    let except_keys = fields.list("except_keys", word);
    let except_tenants = fields.list("except_tenants", word);
    let output_cap = output_cap?;
    let cheapest = cheapest?;
    let off = off?.unwrap_or_default();
    let is_cheaper = output_cap.is_some() || cheapest || !off.is_empty();
    let action = match action? {
        ActionName::Warn => ThresholdAction::Warn,
        ActionName::Refuse => ThresholdAction::Refuse,
        ActionName::Downgrade if off.is_empty() => {
            ThresholdAction::Downgrade { output_cap: output_cap.map(Tokens), cheapest }
        }
        ActionName::Downgrade => {
            ThresholdAction::Restrict { output_cap: output_cap.map(Tokens), cheapest, off }
        }
    };
    match action {
        ThresholdAction::Downgrade { .. } if !is_cheaper => {
            fields.missing(
                "cheapest",
                "`downgrade` needs `cheapest: true`, `output_cap`, `features_off`, or several of them",
            );
            return None;
        }
        ThresholdAction::Warn | ThresholdAction::Refuse if is_cheaper => {
            fields.invalid("do", "`output_cap`, `cheapest` and `features_off` belong to `downgrade`");
            return None;
        }
        ThresholdAction::Downgrade { .. }
        | ThresholdAction::Restrict { .. }
        | ThresholdAction::Warn
        | ThresholdAction::Refuse => {}
    }
    Some(Threshold {
        at_per_mille: at_per_mille?,
        action,
        except_keys: except_keys?.unwrap_or_default(),
        except_tenants: except_tenants?.unwrap_or_default(),
    })
}

const FEATURE: Scalar<CallFeature> = choice!(CallFeature, "a feature that can be turned off", either);

/// A share of the limit, in thousandths.
fn share(value: &SettingValue) -> Result<u16, String> {
    let wrong = || "must be a share of the limit above 0 and at most 10, such as 0.8".to_owned();
    let nano = decimal::dollars(&number(value)?).map_err(|_no_number| wrong())?;
    match u16::try_from(nano.0 / 1_000_000) {
        Ok(share) if (1..=10_000).contains(&share) => Ok(share),
        Ok(_) | Err(_) => Err(wrong()),
    }
}

/// A threshold's action as named in YAML, before it is combined with its settings into a `ThresholdAction`.
enum ActionName {
    Warn,
    Downgrade,
    Refuse,
}

fn action_name(value: &SettingValue) -> Result<ActionName, String> {
    match text(value)?.as_str() {
        "warn" => Ok(ActionName::Warn),
        "downgrade" => Ok(ActionName::Downgrade),
        "refuse" => Ok(ActionName::Refuse),
        other => Err(format!("{other:?} is not a threshold action; expected warn, downgrade or refuse")),
    }
}

fn amount(unit: Unit, digits: &str) -> Result<Amount, String> {
    match unit {
        Unit::NanoUsd => decimal::dollars(digits).map(|limit| Amount(limit.0)),
        Unit::Tokens | Unit::InputTokens | Unit::OutputTokens | Unit::Requests => digits
            .parse()
            .map(Amount)
            .map_err(|_not_whole| format!("must be a whole number of the budget's unit, not {digits}")),
    }
}

fn unit(value: &SettingValue) -> Result<Unit, String> {
    match text(value)?.as_str() {
        "usd" => Ok(Unit::NanoUsd),
        "tokens" => Ok(Unit::Tokens),
        "input_tokens" => Ok(Unit::InputTokens),
        "output_tokens" => Ok(Unit::OutputTokens),
        "requests" => Ok(Unit::Requests),
        other => Err(format!(
            "{other:?} is not a unit; expected usd, tokens, input_tokens, output_tokens or requests"
        )),
    }
}

fn window(value: &SettingValue) -> Result<Window, String> {
    match text(value)?.as_str() {
        "minute" => Ok(Window::Minute),
        "hour" => Ok(Window::Hour),
        "day" => Ok(Window::Day),
        "week" => Ok(Window::Week),
        "month" => Ok(Window::Month),
        "total" => Ok(Window::Total),
        other => rolling(other).ok_or_else(|| {
            format!(
                "{other:?} is not a window; expected minute, hour, day, week, month, total, or a rolling window such as \
                 `rolling 90s`, `rolling 5m`, `rolling 24h`, `rolling 30d`"
            )
        }),
    }
}

/// Parses a rolling window of at most a year, such as `rolling 5m`.
fn rolling(text: &str) -> Option<Window> {
    let span = text.strip_prefix("rolling")?.trim_start();
    let (digits, unit) = span.split_at_checked(span.len().checked_sub(1)?)?;
    let each: u32 = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        "d" => 86_400,
        _other => return None,
    };
    let seconds = digits.parse::<u32>().ok()?.checked_mul(each)?;
    (1..=MAX_ROLLING_WINDOW_S).contains(&seconds).then_some(Window::Rolling { seconds })
}

/// A time zone by its name in the time zone database, with its offsets.
pub(super) fn zone(value: &SettingValue) -> Result<BudgetTimeZone, String> {
    let name = text(value)?;
    zones::zone(&name)
        .ok_or_else(|| format!("{name:?} is not a time zone; use an IANA name, such as Europe/Berlin"))
}
