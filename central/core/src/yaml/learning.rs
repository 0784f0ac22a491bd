//! Parsing and export of a group's `learn` field.

use serde_json::json;
use settings::{FieldReader, SettingValue, whole};
use wire::catalog::Learning;

/// The most models of a learning group. More would each get too few calls to learn from.
const MAX_MODELS: usize = 32;

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    is_scored: bool,
    models: usize,
) -> Option<Option<Learning>> {
    let learning = fields.mapping("learn", |fields| {
        let default = Learning::default();
        let explore_percent = fields.or("explore_percent", explore_percent, default.explore_percent);
        let half_life_s = fields.or("half_life_s", half_life_s, default.half_life_s);
        Some(Learning { explore_percent: explore_percent?, half_life_s: half_life_s? })
    })?;
    if learning.is_some() && !is_scored {
        fields.missing("score", "is required with `learn`: its weights say what to optimize");
    }
    if learning.is_some() && models > MAX_MODELS {
        fields.invalid("learn", format!("allows at most {MAX_MODELS} models; split the group"));
    }
    Some(learning)
}

fn explore_percent(value: &SettingValue) -> Result<u8, String> {
    let percent = whole(value).ok().filter(|percent| *percent <= 50);
    percent.ok_or_else(|| "must be a whole number from 0 to 50".to_owned())
}

fn half_life_s(value: &SettingValue) -> Result<u32, String> {
    let seconds = whole(value).ok().filter(|seconds| (10..=604_800).contains(seconds));
    seconds.ok_or_else(|| "must be a whole number from 10 to 604800".to_owned())
}

pub(super) fn to_json(Learning { explore_percent, half_life_s }: Learning) -> serde_json::Value {
    json!({ "explore_percent": explore_percent, "half_life_s": half_life_s })
}
