//! The reasons why steering chose one site and passed over others, for a traced call.

use base::{ModelName, RegionName};
use edge_core::decision::Reason;
use edge_core::plan::UpstreamPath;
use steering::ChoiceReason;
use wire::catalog::Model;

use super::{PlannedAttempt, SteeringContext};

/// A region or provider that a call did not use for a model.
#[derive(Debug)]
pub struct SkippedSite {
    pub model: ModelName,
    /// A region's name, or `provider`.
    pub place: String,
    pub reason: &'static str,
}

impl SteeringContext {
    /// Notes that a path is dropped. Returns `false`, as a filter of paths must for it.
    pub fn skip(
        &mut self,
        model: &Model,
        (path, home): (&UpstreamPath, &RegionName),
        reason: &'static str,
    ) -> bool {
        if let Some(skipped) = &mut self.skipped {
            let place = match path {
                UpstreamPath::Local => home.to_string(),
                UpstreamPath::Peer(link) => link.region.to_string(),
                UpstreamPath::Central(_) | UpstreamPath::Direct => "provider".to_owned(),
            };
            skipped.push(SkippedSite { model: model.name.clone(), place, reason });
        }
        false
    }
}

impl PlannedAttempt {
    /// The router's reason for the site; `None` if no router chose it.
    pub fn steering_reason(&self) -> Option<Reason> {
        let decision = self.steered.as_deref()?.decision;
        let predicted =
            |why| format!("{why}; first byte predicted in {} ms", decision.first_byte.as_millis());
        let detail = match decision.reason {
            ChoiceReason::Drawn => {
                predicted("the better of two draws from the traffic plan, or by proximity without one")
            }
            ChoiceReason::Challenger => predicted("clearly better now than the planned sites"),
            ChoiceReason::Affinity => predicted("has the conversation's prefix cached"),
            ChoiceReason::Exploration => predicted("has no recent samples"),
            ChoiceReason::Nearest => "the nearest healthy place that serves the model".to_owned(),
        };
        Some(Reason { code: decision.reason.as_str().to_owned(), detail })
    }
}
