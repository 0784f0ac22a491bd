//! Registry data of a model beyond its price, traits and status.

use base::Rates;
use serde::{Deserialize, Serialize};

/// The highest value of [`RegistryEntry::retries`]. A call has at most six attempts.
pub const MAX_RETRIES: u8 = 5;

/// Registry data of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryEntry {
    /// A group tries its models of higher priority first.
    pub priority: i32,
    /// Maximum further attempts at this model after a failure; `None` leaves it to the retry policy.
    pub retries: Option<u8>,
    /// The operator's rating from 0 to 100, where a group gives none.
    pub quality: Option<u8>,
    /// The operator's name for the deployed build, shown to clients.
    pub build_version: Option<String>,
    /// The only unit that the price may charge for.
    pub billing_unit: Option<BillingUnit>,
    /// Of a wildcard model: the operator's statement that its price applies to every name that it matches.
    pub flat_price: bool,
    /// The model's use of the model catalogue.
    #[serde(default, with = "base::Since::<3>")]
    pub catalogue: super::listing::CatalogueUse,
}

/// A quantity that a price charges for.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum BillingUnit {
    Token,
    Image,
    Second,
    Call,
}

impl BillingUnit {
    /// All units.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in configuration files and model listings.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// Whether `rates` charge for this unit.
    pub fn is_charged_by(self, rates: &Rates) -> bool {
        match self {
            Self::Token => {
                let kinds = [
                    Some(rates.input),
                    Some(rates.output),
                    rates.cached_input,
                    rates.cache_write,
                    rates.cache_write_1h,
                    rates.audio_input,
                    rates.audio_output,
                    rates.reasoning,
                    rates.image_output,
                ];
                kinds
                    .into_iter()
                    .chain(rates.media.named().map(|(_name, rate)| rate))
                    .flatten()
                    .any(|rate| rate.0 > 0)
            }
            Self::Image => rates.image.0 > 0,
            Self::Second => rates.second.0 > 0,
            Self::Call => rates.call.0 > 0,
        }
    }
}
