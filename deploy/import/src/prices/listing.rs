//! A catalogue's entry for one model, in a form that all catalogues share, and the rules for trusting its price.

use std::collections::BTreeSet;

use commands::exact_json::nano;
use serde_json::Value;

use super::rates::{ONE, RateKey, RateTable, scale};

/// Maximum rates in one price. The largest in the public catalogues has about 50.
const MAX_RATES: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct Listing {
    /// The catalogue's name for the model.
    pub(crate) id: String,
    pub(crate) context: Option<u64>,
    pub(crate) output_cap: Option<u64>,
    pub(crate) is_embedding: bool,
    pub(crate) price: ListedPrice,
    /// Announced prices, each with its start in RFC 3339.
    pub(crate) scheduled: Vec<(String, ListedPrice)>,
}

/// The treatment of a catalogue's cost field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The rate of this `price` field, once multiplied by this power of ten.
    Rate(&'static str, i8),
    /// Tokens that the gateway counts under this field, so that its rate must be at least as high.
    Floor(&'static str, i8),
    /// A discount, or a feature that the gateway drops from requests because it has no price.
    Ignored,
    Unknown,
}

/// The doubts about a price that the operator has overruled.
#[derive(Clone, Copy, Debug, Default)]
pub struct PriceConsent {
    pub(crate) zero: bool,
    pub partial: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ListedPrice {
    rates: RateTable,
    /// Each with the catalogue's name for it.
    floors: Vec<(RateKey, u64, String)>,
    /// A surcharge on all token rates, in billionths.
    pub(super) factor: Option<u64>,
    /// The hours of a discount, and its rates.
    pub(super) off_peak: Option<(Vec<String>, Box<Self>)>,
    /// The charges that `price` cannot express.
    unexpressed: BTreeSet<String>,
    invalid: BTreeSet<String>,
}

/// A price that can be applied.
#[derive(Clone, Debug)]
pub struct AcceptedPrice {
    /// The rates that the catalogue gives.
    pub(super) listed: RateTable,
    /// The same with estimates for the gaps in tiers.
    pub(crate) complete: RateTable,
    /// The hours of a discount, and the rates then.
    pub(super) off_peak: Option<(Vec<String>, RateTable)>,
    pub(crate) notes: BTreeSet<String>,
}

impl ListedPrice {
    /// Adds the cost field `name` to the tier of `at`. Of two values for one rate, the higher counts.
    pub(super) fn add(&mut self, name: &str, meaning: Meaning, at: RateKey, value: &Value) {
        let (field, exponent) = match meaning {
            _absent if value.is_null() => return,
            Meaning::Rate(field, exponent) | Meaning::Floor(field, exponent) => (field, exponent),
            Meaning::Unknown if nano(value, 0) != Some(0) => {
                self.unexpressed.insert(name.to_owned());
                return;
            }
            Meaning::Unknown | Meaning::Ignored => return,
        };
        let is_full = self.rates.0.len() + self.floors.len() >= MAX_RATES;
        let Some(rate) = nano(value, exponent).filter(|_rate| !is_full) else { return self.reject(name) };
        if matches!(meaning, Meaning::Floor(..)) {
            self.floors.push((RateKey { field, ..at }, rate, name.to_owned()));
        } else {
            let known = self.rates.0.entry(RateKey { field, ..at }).or_default();
            *known = rate.max(*known);
        }
    }

    /// Records a field whose value cannot be read.
    pub(super) fn reject(&mut self, name: &str) {
        self.invalid.insert(name.to_owned());
    }

    /// A field whose value cannot be read.
    pub(super) fn invalid_field(&self) -> Option<&String> {
        self.invalid.first()
    }

    pub(super) fn base_rate(&self, field: &'static str) -> Option<u64> {
        self.rates.listed(RateKey::base(field))
    }

    pub fn is_empty(&self) -> bool {
        self.rates.0.is_empty() && self.unexpressed.is_empty() && self.invalid.is_empty()
    }

    /// The price, or the reason why the model must stay without one. A strict budget rejects a model without a price,
    /// whereas a price that is too low would let it be overspent.
    pub fn accept(&self, generates_text: bool, consent: PriceConsent) -> Result<AcceptedPrice, String> {
        let join = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(", ");
        if !self.invalid.is_empty() {
            return Err(format!("the value of {} is not valid", join(&self.invalid)));
        }
        for field in ["input", "output"].into_iter().take(1 + usize::from(generates_text)) {
            match self.rates.0.get(&RateKey::base(field)) {
                None => return Err(format!("no {field} price per token is listed")),
                Some(0) if !consent.zero => {
                    return Err(format!(
                        "the {field} price is 0; if that is true, confirm it with --allow-zero"
                    ));
                }
                Some(_rate) => {}
            }
        }
        let mut notes = BTreeSet::new();
        if !self.unexpressed.is_empty() {
            let names = join(&self.unexpressed);
            if !consent.partial {
                return Err(format!(
                    "`price` cannot express {names}; --allow-partial imports the other rates"
                ));
            }
            notes.insert(format!("budgets do not count {names}"));
        }
        let mut listed = self.rates.clone();
        // Catalogues also write 0 for a rate that they do not know.
        listed.0.retain(|_key, rate| *rate > 0 || consent.zero);
        let complete = self.adjusted(listed.clone().completed(), &mut notes);
        listed.0 = complete.0.clone().into_iter().filter(|(key, _rate)| listed.0.contains_key(key)).collect();
        if listed != complete {
            notes.insert("rates that a tier does not list are estimated from the standard rates".to_owned());
        }
        let off_peak = self.off_peak.as_ref().and_then(|(hours, discount)| {
            let mut rates = complete.clone();
            // Reasoning that costs as much as other output gets the same discount.
            rates.0.retain(|key, rate| {
                key.field != "reasoning"
                    || complete.listed(RateKey { field: "output", ..*key }) != Some(*rate)
            });
            rates.0.extend(discount.accept(generates_text, consent).ok()?.listed.0);
            Some((hours.clone(), rates))
        });
        Ok(AcceptedPrice { listed, complete, off_peak, notes })
    }

    fn adjusted(&self, mut table: RateTable, notes: &mut BTreeSet<String>) -> RateTable {
        for (floor, rate, name) in &self.floors {
            let tiers = table.0.keys().map(|key| RateKey { field: floor.field, ..*key });
            let covered =
                |key: &RateKey| ["", key.service].contains(&floor.service) && key.above >= floor.above;
            for key in tiers.filter(covered).collect::<BTreeSet<_>>() {
                if table.charged(key).is_none_or(|charged| charged < *rate) && *rate > 0 {
                    table.0.insert(key, *rate);
                    notes.insert(format!("{} is raised to cover {name}", floor.field));
                }
            }
        }
        if let Some(factor) = self.factor.filter(|factor| *factor > ONE) {
            let token_rates = table.0.iter_mut().filter(|(key, _rate)| key.field != "web_search");
            token_rates.for_each(|(_key, rate)| *rate = scale(*rate, factor, ONE));
            notes.insert("the rates include the surcharge for a regional endpoint".to_owned());
        }
        table
    }
}
