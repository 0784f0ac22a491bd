//! Parsing and export of the `shadow` of a model or a route.

use base::NanoUsd;
use settings::scalar::{MODEL_NAME, Scalar, between};
use settings::shape::DECIMAL;
use settings::shape::Shape::Type;
use settings::{SettingValue, decimal, number};
use wire::catalog::policy::ShadowTraffic;

/// [`decimal`] counts in billionths.
const BILLIONTHS_PER_MILLIONTH: u64 = 1_000;

const SHARE: Scalar<u32> = Scalar {
    shape: DECIMAL,
    parse: share,
    export: |per_million| decimal::text(NanoUsd(u64::from(*per_million) * BILLIONTHS_PER_MILLIONTH)).into(),
};

section! {
    pub(super) fn read(fields) -> ShadowTraffic as "shadow";
    /// The model that gets the copies; not a group, route or wildcard.
    model: required(Type("string").parsed_by(MODEL_NAME.parse));
    /// The share of requests that is sampled, above 0 and at most 1.
    per_million "share": required(SHARE);
    /// Maximum copies in flight to that model from one edge.
    concurrency: or_shown(
        range!(u32, 1, ShadowTraffic::MAX_CONCURRENCY, between, ""),
        ShadowTraffic::DEFAULT_CONCURRENCY
    );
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
