//! Finds the rates and limits of a catalogue's entry that are more likely a mistake of units than true.

use std::ops::RangeInclusive;

use commands::exact_json::whole;

use super::configured::ConfiguredModel;
use super::listing::{ListedPrice, Listing, PriceConsent};
use super::rates::{ONE, RateKey, RateTable, dollars};

/// The largest factor between a value and the one that it replaces, or between a tier's rate and the standard one.
const MAX_FACTOR: u64 = 10;
/// Rates per million tokens, in nano-dollars. The public catalogues have $0.002 to $600.
const TOKEN_RATES: RangeInclusive<u64> = ONE / 1_000..=2_000 * ONE;
/// Fees per image, search or call, in nano-dollars.
const FEES: RangeInclusive<u64> = ONE / 1_000_000..=10 * ONE;
/// Contexts and output caps of models that write text. The public catalogues have 512 to 10,485,760.
const TOKEN_LIMITS: RangeInclusive<u64> = 256..=100_000_000;

/// The first implausible value that `listing` would give to `model`. It is compared with the `stored` rates, if they are a
/// catalogue's.
pub(super) fn fault(
    listing: &Listing,
    model: &ConfiguredModel,
    stored: Option<&RateTable>,
) -> Option<String> {
    let generates_text = model.generates_text() && !listing.is_embedding;
    let mut prices = listing.scheduled.iter().map(|(_from, price)| price).chain([&listing.price]);
    let unknown = RateTable::default();
    let limits = [("context", listing.context), ("output_cap", listing.output_cap)];
    let of_limit = |(name, limit): (&str, Option<u64>)| {
        let new = limit.filter(|_limit| generates_text)?;
        let old = model.fields.get(name).and_then(whole);
        // A listing fills in a missing limit, and lowers a catalogue's cap.
        match old {
            None => (!TOKEN_LIMITS.contains(&new)).then(|| format!("{name} would be {new}")),
            Some(old) => (name == "output_cap"
                && stored.is_some()
                && new < old
                && (is_far(old, new) || new < *TOKEN_LIMITS.start()))
            .then(|| format!("{name} would change from {old} to {new}")),
        }
    };
    prices
        .find_map(|price| of_price(price, generates_text, stored.unwrap_or(&unknown)))
        .or_else(|| limits.into_iter().find_map(of_limit))
}

fn of_price(price: &ListedPrice, generates_text: bool, stored: &RateTable) -> Option<String> {
    let Ok(accepted) = price.accept(generates_text, PriceConsent { zero: false, partial: true }) else {
        let is_lost = |field: &&'static str| {
            price.base_rate(field) == Some(0) && stored.listed(RateKey::base(field)) > Some(0)
        };
        return ["input", "output"]
            .into_iter()
            .find(is_lost)
            .map(|field| format!("{field} would change to $0"));
    };
    let mut tables =
        std::iter::once(&accepted.complete).chain(accepted.off_peak.as_ref().map(|(_hours, rates)| rates));
    tables.find_map(|table| {
        table.0.iter().find_map(|(key, rate)| of_rate(*key, *rate, stored, &accepted.complete))
    })
}

/// Compares a rate with the one that it replaces, else with the `standard` one of its kind, else with all known rates.
fn of_rate(key: RateKey, new: u64, stored: &RateTable, standard: &RateTable) -> Option<String> {
    let base = standard.listed(RateKey::base(key.field)).filter(|base| *base != new);
    let range = if key.direction().is_some() { TOKEN_RATES } else { FEES };
    match (stored.0.get(&key).filter(|old| **old > 0), base) {
        (Some(&old), _) => is_far(old, new)
            .then(|| format!("{key} would change from ${} to ${}", dollars(old), dollars(new))),
        (None, Some(base)) => is_far(base, new).then(|| {
            format!("{key} would be ${}, where the standard rate is ${}", dollars(new), dollars(base))
        }),
        (None, None) => (!range.contains(&new)).then(|| format!("{key} would be ${}", dollars(new))),
    }
}

fn is_far(one: u64, other: u64) -> bool {
    one.max(other) > one.min(other).saturating_mul(MAX_FACTOR)
}
