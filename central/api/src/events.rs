//! Admin API types for the export of receipts and for webhooks.
//!
//! `GET /v1/receipts/export` takes `cursor`, `limit` and `tenant`, and returns a [`ReceiptExportPage`]. `GET /v1/webhooks`
//! returns a [`WebhooksResponse`], and `POST /v1/webhooks/{name}/test` a [`WebhookTestResponse`].

use base::{Era, Name, WallMs};
use serde::{Deserialize, Serialize};
use usage_store::PositionedReceipt;

use super::ReceiptRow;

/// Response to `GET /v1/receipts/export`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReceiptExportPage {
    /// Receipts in the order in which central accepted them.
    pub receipts: Vec<ExportedReceipt>,
    /// The `cursor` that continues after this page, at any central node.
    pub next: String,
    /// Whether more receipts may be available at once. If not, wait before the next request.
    pub more: bool,
}

/// A receipt as it is exported, and as Kafka gets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ExportedReceipt {
    /// Unique in the mesh and the same in every delivery. It is also the `cursor` that continues after this receipt.
    pub id: String,
    /// When central accepted the receipt.
    pub accepted_at: WallMs,
    pub receipt: ReceiptRow,
}

impl ExportedReceipt {
    /// `era` is the one in which central accepted the receipt.
    pub fn new(era: Era, stored: PositionedReceipt) -> Self {
        let PositionedReceipt { place, taken, edge, receipt } = stored;
        Self { id: Self::id_at(era, place), accepted_at: taken, receipt: ReceiptRow::new(edge, receipt) }
    }

    /// The id of a position in the usage store. The era keeps it unique after a restore, which uses positions again.
    pub fn id_at(era: Era, place: u64) -> String {
        format!("{}-{place}", era.0)
    }
}

/// Response to `GET /v1/webhooks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WebhooksResponse {
    /// The webhooks in this node's configuration.
    pub webhooks: Vec<WebhookRow>,
    /// The last 50 events, newest first.
    pub events: Vec<WebhookEventRow>,
}

/// The state of delivery to one webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WebhookRow {
    pub name: Name,
    /// The types of events that it receives.
    pub events: Vec<String>,
    /// Events that wait for delivery; `None` until a leader has started to deliver to it.
    pub pending: Option<u64>,
    /// Events that expired before its delivery reached them.
    pub lost: u64,
    /// Why the last delivery failed; `None` if it succeeded.
    pub failure: Option<String>,
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WebhookEventRow {
    /// The `webhook-id` of its deliveries.
    pub id: String,
    /// The type, such as `region.lost`.
    #[serde(rename = "type")]
    pub kind: String,
    /// When it was queued.
    pub at: WallMs,
    /// A description for people.
    pub text: String,
}

/// Response to `POST /v1/webhooks/{name}/test`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WebhookTestResponse {
    /// The `webhook-id` of the test event.
    pub id: String,
    /// Why the delivery failed; `None` if the receiver accepted it.
    pub failure: Option<String>,
}
