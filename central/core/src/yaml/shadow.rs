//! Parsing and export of the `shadow` of a model or a route.

use base::NanoUsd;
use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, decimal, number, whole, word};
use wire::catalog::policy::shadow::ShadowTraffic;

/// [`decimal`] counts in billionths.
const BILLIONTHS_PER_MILLIONTH: u64 = 1_000;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ShadowTraffic> {
    let (model, per_million) = (fields.required("model", word), fields.required("share", share));
    let concurrency = fields.or("concurrency", concurrency, ShadowTraffic::DEFAULT_CONCURRENCY);
    Some(ShadowTraffic { model: model?, per_million: per_million?, concurrency: concurrency? })
}

fn share(value: &SettingValue) -> Result<u32, String> {
    let billionths =
        decimal::dollars(&number(value)?).ok().filter(|share| share.0 % BILLIONTHS_PER_MILLIONTH == 0);
    billionths
        .and_then(|share| u32::try_from(share.0 / BILLIONTHS_PER_MILLIONTH).ok())
        .filter(|share| (1..=ShadowTraffic::ALL_CALLS).contains(share))
        .ok_or_else(|| {
            "must be a share above 0 and at most 1, with up to six decimals, such as 0.05 for 5 %".to_owned()
        })
}

fn concurrency(value: &SettingValue) -> Result<u32, String> {
    let most = ShadowTraffic::MAX_CONCURRENCY;
    let copies = u32::try_from(whole::<u64>(value)?).ok().filter(|copies| (1..=most).contains(copies));
    copies.ok_or_else(|| format!("must lie between 1 and {most}"))
}

pub(super) fn to_json(settings: &ShadowTraffic) -> Value {
    let share = decimal::text(NanoUsd(u64::from(settings.per_million) * BILLIONTHS_PER_MILLIONTH));
    json!({"model": settings.model, "share": share, "concurrency": settings.concurrency})
}
