//! Model prices: rates per kind of token and per unit, with variations for long inputs and service tiers, and versions
//! over time.
//!
//! Each token is charged once, at the rate of its kind. Products are 128 bits wide and their sum is rounded up once.

mod completion;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{HostedTool, MediaInput, NanoUsd, ServiceTier, Since, Tokens, Usage, WallMs};

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const MINUTES_PER_DAY: u64 = 24 * 60;
const MINUTE_MS: u64 = 60_000;
/// 1 January 1970 was a Thursday.
const FIRST_WEEKDAY: u64 = 3;

/// The rates of a call. A kind of token without its own rate costs the plain input or output rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    /// Nano-dollars per million input tokens.
    pub input: NanoUsd,
    /// Nano-dollars per million input tokens that the provider read from its cache; `None`: as `input`.
    pub cached_input: Option<NanoUsd>,
    /// Nano-dollars per million input tokens that the provider wrote to its cache; `None`: as `input`.
    pub cache_write: Option<NanoUsd>,
    /// Nano-dollars per million audio input tokens; `None`: as `input`.
    pub audio_input: Option<NanoUsd>,
    /// Nano-dollars per million output tokens.
    pub output: NanoUsd,
    /// Nano-dollars per million reasoning tokens; `None`: as `output`.
    pub reasoning: Option<NanoUsd>,
    /// Nano-dollars per million audio output tokens; `None`: as `output`.
    pub audio_output: Option<NanoUsd>,
    /// Nano-dollars per image in the call.
    pub image: NanoUsd,
    /// Nano-dollars per second of the attempt that responded, counted in milliseconds.
    pub second: NanoUsd,
    /// Nano-dollars per call, whatever its size.
    pub call: NanoUsd,
    /// Nano-dollars per million input tokens cached for one hour; `None`: twice `input`.
    #[serde(default, with = "Since::<2>")]
    pub cache_write_1h: Option<NanoUsd>,
    /// Nano-dollars per million output tokens of generated images; `None`: as `output`.
    #[serde(default, with = "Since::<2>")]
    pub image_output: Option<NanoUsd>,
    /// Nano-dollars per web search that the provider runs; `None`: searches have no price.
    #[serde(default, with = "Since::<2>")]
    pub web_search: Option<NanoUsd>,
    /// Nano-dollars per million tokens; `None`: as `input`, or as `cached_input` if they are cached.
    #[serde(default, with = "Since::<4>")]
    pub media: MediaInput<Option<NanoUsd>>,
}

/// Rates that apply to the whole call when its input is long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LongInputTier {
    /// The rates apply to calls with more input tokens than this.
    pub above: Tokens,
    pub rates: Rates,
}

/// The rates of one service tier other than the standard one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicePrice {
    pub tier: ServiceTier,
    /// Rates of calls that reach none of `tiers`.
    pub rates: Rates,
    /// Rates of calls with long inputs.
    pub tiers: Vec<LongInputTier>,
}

/// A model's price from a point in time on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriceVersion {
    /// The time at which this version takes effect.
    pub from: WallMs,
    /// Rates of calls that reach no tier.
    pub rates: Rates,
    /// Rates of calls with long inputs. The highest tier that a call reaches applies to the whole call.
    pub tiers: Vec<LongInputTier>,
    /// Rates of other service tiers, in the order of [`ServiceTier`]. A tier that is not listed costs as the standard one.
    #[serde(default, with = "Since::<2>")]
    pub service_tiers: Vec<ServicePrice>,
    /// The prices that are the same in every tier.
    #[serde(default, with = "Since::<3>")]
    pub extras: ExtraPrices,
    /// The only hours in which it applies; empty for all.
    #[serde(default, with = "Since::<4>")]
    pub hours: Vec<PriceHours>,
}

/// The fees of hosted tools, and the choice between the rates and the provider's own figure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraPrices {
    /// Nano-dollars per use.
    pub tools: BTreeMap<HostedTool, NanoUsd>,
    /// Whether a cost that the response reports is the charge; `None` leaves that to the provider's default.
    pub reported_cost: Option<bool>,
    /// Whether the rates are a provider's for unlisted models. An edge sets this in memory.
    #[serde(skip)]
    pub is_estimate: bool,
}

/// A model's price over time. Zero is a price (the model is free); an unknown price is the absence of a `Price`, or of
/// a version in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Price {
    /// The latest version that has started, and whose hours have come, is in effect.
    pub versions: Vec<PriceVersion>,
}

const MILLION: u128 = 1_000_000;

/// The token rates within one geography, in thousandths of the others: Anthropic's price of `inference_geo: us`.
const REGIONAL_PER_MILLE: u32 = 1_100;

impl Rates {
    /// The cost of `usage`, rounded up once and saturating. A token that the upstream reported as two kinds is charged
    /// as the first of them, in the order of the fields of [`Usage`].
    pub fn cost(&self, usage: &Usage) -> NanoUsd {
        if usage.regional == Some(true) {
            return self.scaled(REGIONAL_PER_MILLE).cost(&Usage { regional: None, ..*usage });
        }
        let for_an_hour = usage.cache_write_1h.min(usage.cache_write);
        let media = usage.media.map(|count| Tokens(count.into()));
        let cached_audio = media.cached_audio.min(usage.cached_input);
        let cached_image = media.cached_image.min(Tokens(usage.cached_input.0 - cached_audio.0));
        let input = split(
            usage.input,
            self.input,
            [
                (cached_audio, self.media.cached_audio.or(self.cached_input)),
                (cached_image, self.media.cached_image.or(self.cached_input)),
                (Tokens(usage.cached_input.0 - cached_audio.0 - cached_image.0), self.cached_input),
                (for_an_hour, Some(self.hour_rate())),
                (Tokens(usage.cache_write.0 - for_an_hour.0), self.cache_write),
                (usage.audio_input, self.audio_input),
                (media.image_input, self.media.image_input),
                (media.video_input, self.media.video_input),
            ],
        );
        let output = split(
            usage.output,
            self.output,
            [
                (usage.reasoning, self.reasoning),
                (usage.audio_output, self.audio_output),
                (usage.image_output, self.image_output),
            ],
        );
        let busy = times(usage.busy_ms.into(), self.second).saturating_mul(1_000);
        let by_the_million = input.saturating_add(output).saturating_add(busy);
        let total = by_the_million
            .div_ceil(MILLION)
            .saturating_add(times(usage.images.into(), self.image))
            .saturating_add(times(usage.web_searches.into(), self.web_search.unwrap_or_default()))
            .saturating_add(self.call.0.into());
        NanoUsd(u64::try_from(total).unwrap_or(u64::MAX))
    }

    /// The rate of cache writes that last one hour.
    fn hour_rate(&self) -> NanoUsd {
        self.cache_write_1h.unwrap_or_else(|| NanoUsd(self.input.0.saturating_mul(2)))
    }

    /// These rates with every token rate multiplied by `per_mille` thousandths, rounded up. Other rates are unchanged.
    fn scaled(&self, per_mille: u32) -> Self {
        let scale = |rate| ratio(rate, per_mille.into(), 1_000);
        self.mapped(scale, scale)
    }

    fn mapped(
        &self,
        input: impl Fn(NanoUsd) -> NanoUsd + Copy,
        output: impl Fn(NanoUsd) -> NanoUsd + Copy,
    ) -> Self {
        Self {
            input: input(self.input),
            cached_input: self.cached_input.map(input),
            cache_write: self.cache_write.map(input),
            audio_input: self.audio_input.map(input),
            output: output(self.output),
            reasoning: self.reasoning.map(output),
            audio_output: self.audio_output.map(output),
            cache_write_1h: self.cache_write_1h.map(input),
            image_output: self.image_output.map(output),
            media: self.media.map(|rate| rate.map(input)),
            ..*self
        }
    }

    /// Rates at which every input or output token costs as much as the most expensive kind. One-hour cache writes count
    /// only `with_hour`, because a request must ask for them.
    fn worst_case(&self, with_hour: bool) -> Self {
        let highest = |plain: NanoUsd, kinds: &[Option<NanoUsd>]| {
            kinds.iter().flatten().fold(plain, |highest, kind| highest.max(*kind))
        };
        let hour = with_hour.then(|| self.hour_rate());
        let input = highest(self.input, &[self.cached_input, self.cache_write, self.audio_input, hour]);
        let input = highest(input, &self.media.named().map(|(_name, rate)| rate));
        Self {
            input,
            media: Default::default(),
            cache_write_1h: Some(input),
            image_output: None,
            cached_input: None,
            cache_write: None,
            audio_input: None,
            output: highest(self.output, &[self.reasoning, self.audio_output, self.image_output]),
            reasoning: None,
            audio_output: None,
            ..*self
        }
    }
}

impl ExtraPrices {
    /// Fills in the settings that only `defaults` has. A tool's own fee also stands for its cheaper grades.
    pub fn inherit(&mut self, defaults: &Self) {
        self.reported_cost = self.reported_cost.or(defaults.reported_cost);
        let own = std::mem::replace(&mut self.tools, defaults.tools.clone());
        self.tools.retain(|tool, _fee| !own.contains_key(&tool.highest_grade()));
        self.tools.extend(own);
    }

    /// The fee of one use. A grade never costs more than the highest one, which the hold assumes.
    pub fn fee(&self, tool: HostedTool) -> Option<NanoUsd> {
        let highest = self.tools.get(&tool.highest_grade())?;
        Some(*self.tools.get(&tool).map_or(highest, |own| own.min(highest)))
    }

    /// The sum of the fees of `usage`, saturating.
    pub fn fees(&self, usage: &Usage) -> NanoUsd {
        let mut uses = usage.tool_uses;
        uses.set(HostedTool::GroundedPrompt, usage.web_searches.min(1).into());
        let fees =
            uses.used().map(|(tool, uses)| self.fee(tool).map_or(0, |fee| fee.0.saturating_mul(uses.into())));
        NanoUsd(fees.fold(0, u64::saturating_add))
    }
}

impl PriceVersion {
    /// The cost of `usage`.
    pub fn cost(&self, usage: &Usage) -> NanoUsd {
        self.reported_cost(usage)
            .unwrap_or_else(|| self.cost_at_rates(usage).saturating_add(self.extras.fees(usage)))
    }

    /// The cost that the provider reported, if this price charges it.
    pub fn reported_cost(&self, usage: &Usage) -> Option<NanoUsd> {
        usage.reported_cost.filter(|_cost| self.extras.reported_cost == Some(true))
    }

    /// Whether web searches have a price, by the query or by the response.
    pub fn prices_searches(&self) -> bool {
        self.rates.web_search.is_some() || self.extras.fee(HostedTool::GroundedPrompt).is_some()
    }

    fn cost_at_rates(&self, usage: &Usage) -> NanoUsd {
        let (rates, tiers) = self.rates_of(usage.service_tier);
        let reached = tiers.iter().filter(|tier| usage.input > tier.above);
        reached.max_by_key(|tier| tier.above).map_or(rates, |tier| &tier.rates).cost(usage)
    }

    /// The nano-dollars by which the upstream's prompt cache lowered the cost of `usage`. Negative if writing to the
    /// cache cost more than reading from it saved.
    pub fn prompt_cache_saving(&self, usage: &Usage) -> i64 {
        let uncached = Usage { cached_input: Tokens(0), cache_write: Tokens(0), ..*usage };
        let cost = |usage| i64::try_from(self.cost_at_rates(usage).0).unwrap_or(i64::MAX);
        if uncached == *usage { 0 } else { cost(&uncached) - cost(usage) }
    }

    /// The maximum cost of a call that uses at most `max_usage`, for any kinds of tokens and any long-input tier. It
    /// covers the standard service tier and that of `max_usage`, and one-hour cache writes if `max_usage` has any.
    pub fn upper_bound(&self, max_usage: &Usage) -> NanoUsd {
        let with_hour = max_usage.cache_write_1h > Tokens(0);
        let bound = |service| {
            let (rates, tiers) = self.rates_of(service);
            let reachable = tiers.iter().filter(|tier| max_usage.input > tier.above).map(|tier| &tier.rates);
            std::iter::once(rates)
                .chain(reachable)
                .map(|rates| rates.worst_case(with_hour).cost(max_usage))
                .max()
        };
        let at_rates = bound(None).max(max_usage.service_tier.and_then(|tier| bound(Some(tier))));
        at_rates.unwrap_or_default().saturating_add(self.extras.fees(max_usage))
    }

    /// The rates of a service tier, if it has its own.
    pub fn service_price(&self, tier: ServiceTier) -> Option<&ServicePrice> {
        self.service_tiers.iter().find(|price| price.tier == tier)
    }

    /// The standard token rates multiplied by `per_mille` thousandths, as the price of `tier`.
    pub fn scaled(&self, tier: ServiceTier, per_mille: u32) -> ServicePrice {
        let long =
            |long: &LongInputTier| LongInputTier { above: long.above, rates: long.rates.scaled(per_mille) };
        ServicePrice {
            tier,
            rates: self.rates.scaled(per_mille),
            tiers: self.tiers.iter().map(long).collect(),
        }
    }

    /// Sets the fee of a web search in every tier that has none.
    pub fn default_web_search(&mut self, fee: NanoUsd) {
        self.for_each_rates(|rates| rates.web_search = rates.web_search.or(Some(fee)));
    }

    fn for_each_rates(&mut self, change: impl Fn(&mut Rates)) {
        let services = self.service_tiers.iter_mut().map(|price| (&mut price.rates, &mut price.tiers));
        for (rates, tiers) in services.chain([(&mut self.rates, &mut self.tiers)]) {
            for rates in tiers.iter_mut().map(|tier| &mut tier.rates).chain([rates]) {
                change(rates);
            }
        }
    }

    /// Whether no token costs anything, in any tier.
    pub fn is_free_by_token(&self) -> bool {
        self.all_rates().all(|rates| rates.worst_case(true).input == NanoUsd(0)) && self.is_free_by_output()
    }

    /// Whether no output token costs anything, in any tier.
    pub fn is_free_by_output(&self) -> bool {
        self.all_rates().all(|rates| rates.worst_case(false).output == NanoUsd(0))
    }

    /// Whether calls are charged by how long they take.
    pub fn counts_seconds(&self) -> bool {
        self.all_rates().any(|rates| rates.second.0 > 0)
    }

    fn rates_of(&self, service: Option<ServiceTier>) -> (&Rates, &[LongInputTier]) {
        match service.and_then(|tier| self.service_price(tier)) {
            Some(price) => (&price.rates, &price.tiers),
            None => (&self.rates, &self.tiers),
        }
    }

    fn all_rates(&self) -> impl Iterator<Item = &Rates> {
        let services = self.service_tiers.iter().map(|price| (&price.rates, &price.tiers));
        let lists = std::iter::once((&self.rates, &self.tiers)).chain(services);
        lists.flat_map(|(rates, tiers)| tiers.iter().map(|tier| &tier.rates).chain([rates]))
    }
}

impl Price {
    /// A price without tiers or versions.
    pub fn flat(rates: Rates) -> Self {
        Self { versions: vec![PriceVersion { rates, ..PriceVersion::default() }] }
    }

    /// The version in effect at a given time; `None` before the first one.
    pub fn at(&self, instant: WallMs) -> Option<&PriceVersion> {
        let applies = |version: &&PriceVersion| {
            version.from <= instant
                && (version.hours.is_empty() || version.hours.iter().any(|hours| hours.contains(instant)))
        };
        match self.versions.as_slice() {
            [only] => Some(only).filter(applies),
            several => several.iter().filter(applies).max_by_key(|version| version.from),
        }
    }

    /// A time for which [`Price::at`] gives the same version as for `instant`: its start, or the minute's if the price has hours.
    pub fn version_time(&self, instant: WallMs) -> Option<WallMs> {
        let from = self.at(instant)?.from;
        let minute = WallMs::from_millis(instant.as_millis() / MINUTE_MS * MINUTE_MS);
        Some(if self.versions.iter().all(|version| version.hours.is_empty()) {
            from
        } else {
            from.max(minute)
        })
    }
}

/// The cost of `total` tokens, in millionths of a nano-dollar: each kind at its own rate, in order, and the rest at the
/// plain rate.
fn split<const N: usize>(total: Tokens, plain: NanoUsd, kinds: [(Tokens, Option<NanoUsd>); N]) -> u128 {
    let mut rest = total.0;
    let mut sum: u128 = 0;
    // Most calls have tokens of one or two kinds.
    for (count, rate) in kinds.into_iter().filter(|(count, _rate)| count.0 > 0) {
        let count = count.0.min(rest);
        rest -= count;
        sum = sum.saturating_add(times(count, rate.unwrap_or(plain)));
    }
    sum.saturating_add(times(rest, plain))
}

/// `rate` × `numerator` / `denominator`, rounded up.
fn ratio(rate: NanoUsd, numerator: u64, denominator: u64) -> NanoUsd {
    NanoUsd(u64::try_from(times(numerator, rate).div_ceil(denominator.into())).unwrap_or(u64::MAX))
}

fn times(count: u64, rate: NanoUsd) -> u128 {
    u128::from(count) * u128::from(rate.0)
}

/// A time of day on some days of the week, in UTC, such as `mon-fri 16:30-00:30`. Both ranges wrap around.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PriceHours {
    /// The first day and the last one; 0 is Monday.
    days: [u8; 2],
    /// The first minute and the one after the last. Equal ones stand for the whole day.
    minutes: [u16; 2],
}

impl PriceHours {
    fn contains(self, instant: WallMs) -> bool {
        let minutes = instant.as_millis() / MINUTE_MS;
        let is_within = |value: u64, start: u64, end: u64| {
            if start < end { start <= value && value < end } else { start <= value || value < end }
        };
        let [first, last] = self.days.map(u64::from);
        let [start, end] = self.minutes.map(u64::from);
        is_within((minutes / MINUTES_PER_DAY + FIRST_WEEKDAY) % 7, first, last + 1)
            && is_within(minutes % MINUTES_PER_DAY, start, end)
    }

    fn parse(text: &str) -> Option<Self> {
        let day = |name: &str| DAYS.iter().position(|day| day.eq_ignore_ascii_case(name))?.try_into().ok();
        let minute = |time: &str| {
            let (hour, minute) = time.split_once(':')?;
            let hour: u16 = hour.parse().ok()?;
            let minute: u16 = minute.parse().ok()?;
            (minute < 60 && (hour, minute) <= (24, 0)).then(|| hour % 24 * 60 + minute)
        };
        let (days, times) = match text.split_once(' ') {
            Some(both) => both,
            None if text.contains(':') => ("mon-sun", text),
            None => (text, "00:00-00:00"),
        };
        let (first, last) = days.split_once('-').unwrap_or((days, days));
        let (start, end) = times.trim().split_once('-')?;
        Some(Self { days: [day(first)?, day(last)?], minutes: [minute(start)?, minute(end)?] })
    }
}

impl FromStr for PriceHours {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text.trim())
            .ok_or("must be days, a time of day in UTC, or both, such as `mon-fri 16:30-00:30`")
    }
}

impl fmt::Display for PriceHours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, last] = self.days.map(|day| DAYS.get(usize::from(day)).copied().unwrap_or_default());
        let [start, end] = self.minutes.map(|minute| format!("{:02}:{:02}", minute / 60, minute % 60));
        write!(f, "{first}-{last} {start}-{end}")
    }
}

#[cfg(test)]
mod tests;
