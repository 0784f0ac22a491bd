//! The result of settlement that the client is told: the cost, and the usage if it is an estimate.

use base::{NanoUsd, Usage};
use bytes::Bytes;
use dialect::ClientApi;
use edge_front::ingress::headers;
use http::HeaderValue;
use settings::decimal;

use super::OpenCall;
use super::bill::CallBill;

/// The charge of a settled call.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallCharge {
    /// The charged usage, if it is an estimate.
    pub estimate: Option<Usage>,
    /// The receipt's cost; `None` if the model has no price.
    cost: Option<NanoUsd>,
    /// Whether a stream ends with the cost. Gemini streams have no comments.
    has_comment: bool,
}

impl CallCharge {
    pub(super) fn of(open: &OpenCall, bill: &CallBill) -> Self {
        Self {
            estimate: bill.estimated.then_some(bill.usage),
            cost: (bill.price_from.is_some()
                || bill.usage.reported_cost.is_some()
                || open.response.replay_of.is_some())
            .then_some(bill.cost),
            has_comment: open.arrival.wants_cost && open.arrival.target.form.api != ClientApi::Gemini,
        }
    }

    /// The value of [`headers::COST`], in dollars.
    pub fn header(&self) -> Option<HeaderValue> {
        decimal::text(self.cost?).try_into().ok()
    }

    /// The comment with the cost that follows a stream's events, if the client asked for it.
    pub fn comment(&self) -> Option<Bytes> {
        let cost = self.cost.filter(|_cost| self.has_comment)?;
        Some(format!(": {}: {}\n\n", headers::COST, decimal::text(cost)).into())
    }
}
