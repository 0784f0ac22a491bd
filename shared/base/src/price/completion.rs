//! Completes a price that an operator has typed from the list price of its model.

use super::{LongInputTier, Price, PriceVersion, Rates, ServicePrice, ratio};
use crate::{HostedTool, MediaInput, NanoUsd};

impl Price {
    /// This price with the rates, tiers and fees that it leaves out taken from `listed`. Token rates change in proportion to
    /// `input` or `output`. A version that is free, or that `kept` has, stays as it is.
    pub fn completed(&self, listed: &Self, kept: Option<&Self>) -> Self {
        let is_final = |version: &PriceVersion| {
            version.rates == Rates::default() || kept.is_some_and(|kept| kept.versions.contains(version))
        };
        let complete = |version: &PriceVersion| match listed.versions.first() {
            Some(listed) if !is_final(version) => version.completed(listed),
            Some(_) | None => version.clone(),
        };
        Self { versions: self.versions.iter().map(complete).collect() }
    }
}

impl PriceVersion {
    fn completed(&self, listed: &Self) -> Self {
        let mut version = self.clone();
        complete(&mut version.rates, &mut version.tiers, (&listed.rates, &listed.tiers));
        for own in &mut version.service_tiers {
            complete(&mut own.rates, &mut own.tiers, listed.rates_of(Some(own.tier)));
        }
        let omitted =
            listed.service_tiers.iter().filter(|service| self.service_price(service.tier).is_none());
        version.service_tiers.extend(omitted.map(|service| ServicePrice {
            tier: service.tier,
            rates: service.rates.changed_like(&listed.rates, &self.rates),
            tiers: changed_tiers(&service.tiers, &listed.rates, &self.rates),
        }));
        version.service_tiers.sort_by_key(|service| service.tier);
        let mut fees = listed.extras.clone();
        // Searches are charged by the query or by the response, and never both.
        fees.tools
            .retain(|tool, _fee| *tool != HostedTool::GroundedPrompt || self.rates.web_search.is_none());
        version.extras.inherit(&fees);
        version
    }
}

/// Completes the rates and the long-input tiers of one service tier.
fn complete(rates: &mut Rates, tiers: &mut Vec<LongInputTier>, listed: (&Rates, &[LongInputTier])) {
    let (listed_rates, listed_tiers) = listed;
    tiers.iter_mut().for_each(|tier| tier.rates = tier.rates.completed(listed_rates));
    if tiers.is_empty() {
        *tiers = changed_tiers(listed_tiers, listed_rates, rates);
    }
    *rates = rates.completed(listed_rates);
}

fn changed_tiers(tiers: &[LongInputTier], listed: &Rates, own: &Rates) -> Vec<LongInputTier> {
    tiers.iter().map(|tier| LongInputTier { rates: tier.rates.changed_like(listed, own), ..*tier }).collect()
}

impl Rates {
    fn completed(&self, listed: &Self) -> Self {
        let other = listed.changed_like(listed, self);
        Self {
            cached_input: self.cached_input.or(other.cached_input),
            cache_write: self.cache_write.or(other.cache_write),
            audio_input: self.audio_input.or(other.audio_input),
            reasoning: self.reasoning.or(other.reasoning),
            audio_output: self.audio_output.or(other.audio_output),
            cache_write_1h: self.cache_write_1h.or(other.cache_write_1h),
            image_output: self.image_output.or(other.image_output),
            media: MediaInput {
                image_input: self.media.image_input.or(other.media.image_input),
                video_input: self.media.video_input.or(other.media.video_input),
                cached_audio: self.media.cached_audio.or(other.media.cached_audio),
                cached_image: self.media.cached_image.or(other.media.cached_image),
            },
            ..other
        }
    }

    /// These rates, changed by the factors that lead from `listed` to `own`, and with the fees that `own` has.
    fn changed_like(&self, listed: &Self, own: &Self) -> Self {
        let scale =
            |to: NanoUsd, from: NanoUsd| move |rate| if from.0 == 0 { to } else { ratio(rate, to.0, from.0) };
        let fee = |own: NanoUsd, other: NanoUsd| if own.0 > 0 { own } else { other };
        Self {
            image: fee(own.image, self.image),
            second: fee(own.second, self.second),
            call: fee(own.call, self.call),
            web_search: own.web_search.or(self.web_search),
            ..self.mapped(scale(own.input, listed.input), scale(own.output, listed.output))
        }
    }
}
