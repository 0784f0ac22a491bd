//! Admin API types for the request search. Both routes need `read_usage`, and work without a majority.
//!
//! `GET /v1/requests?q&from&to&limit&cursor` returns a [`RequestsResponse`]. Rows and timelines are defined in
//! `shared/telemetry/src/recent/record.rs`.
//!
//! - `q` has terms, separated by spaces, that must all match: a request id, `FIELD:VALUE`, `FIELD:ONE,OTHER`,
//!   `-FIELD:VALUE` to exclude, or `slower:500ms` (also `2s`). The fields are `request`, `tenant`, `app`, `key`, `user`,
//!   `user_hash`, `scenario`, `model`, `provider`, `region`, `edge`, `served_by`, `country`, `operation`, `rule`, `status`
//!   (also `4xx`), `outcome` (also `refused`), `code` and `is` (a mark, such as `is:retry`). A mistake gets 422.
//! - `from` and `to` bound the end time: Unix milliseconds, an RFC 3339 time, or an age such as `15m`. The default is
//!   the last hour. For a live tail, repeat the search and merge the rows by `request`.
//!
//! `GET /v1/requests/{request}`, or `/v1/calls/{request}`, returns a [`RequestResponse`]; 404 if nothing is known, and
//! 503 if nothing was found but an edge did not respond.

use base::{Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use telemetry::failures::FailureAttempt;
use telemetry::recent::{HistogramBucket, RequestRow, RequestTimeline};

use super::{ReceiptRow, RefusalResponse};

/// Response to `GET /v1/requests`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RequestsResponse {
    /// Newest first, by end time.
    pub requests: Vec<RequestRow>,
    /// The `cursor` for the next page; `None` on the last page. A page may be short, or empty, and still not be the last.
    pub next: Option<String>,
    /// The start of the searched range.
    pub from: WallMs,
    /// The end of the searched range.
    pub to: WallMs,
    /// The matches of all pages, oldest first, in at most 120 intervals.
    pub histogram: Vec<HistogramBucket>,
    /// The length of each interval in milliseconds.
    pub bucket_ms: u64,
    /// Whether a match stands for several requests, so that rows may be missing and the histogram may be an estimate.
    pub sampled: bool,
    /// Set if records of the range are no longer kept: results before this time are partial.
    pub kept_from: Option<WallMs>,
    /// Set if there were too many requests to count: the histogram is partial up to this time.
    pub counted_from: Option<WallMs>,
    /// The reason why the receipts were not searched, if they were not.
    pub notice: Option<String>,
    /// The edges that did not respond; only their requests with a receipt are listed.
    pub unresponsive: Vec<Name>,
    /// Matches that may not be sent to this central node's region.
    pub withheld: Vec<WithheldRequests>,
}

/// Records that stay at an edge because of their data residency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct WithheldRequests {
    /// The node that keeps them.
    pub node: Name,
    /// That node's region. A central node there can show them.
    pub region: RegionName,
    /// The number of records.
    pub count: u64,
}

/// The most detailed source that knows a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RequestSource {
    /// An edge's recent requests, with a timeline.
    Recent,
    /// An edge's failure log, with the attempts but no timeline.
    FailureLog,
    /// Only the receipt.
    Receipt,
}

/// Response to `GET /v1/requests/{request}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RequestResponse {
    /// One sentence, such as "Served in us after 1 failed attempt; 412 ms to first byte; $0.0031".
    pub summary: String,
    /// The origin of `request`.
    pub source: RequestSource,
    /// The reason why details are missing, such as sampling or data residency.
    pub notice: Option<String>,
    /// The request's main fields.
    pub request: RequestRow,
    /// Set if `source` is `recent`.
    pub timeline: Option<RequestTimeline>,
    /// The attempts, if `source` is `failure_log`.
    pub logged_attempts: Vec<FailureAttempt>,
    /// The gateway's reason for rejecting the request.
    pub message: Option<String>,
    /// Set if the request was authenticated and then refused: the limit or budget, with balances then and now.
    pub refusal: Option<RefusalResponse>,
    /// The request's receipts. They reach central about a second after the request ends.
    pub receipts: Vec<ReceiptRow>,
    /// The edges that did not respond; empty if an edge had the request.
    pub unresponsive: Vec<Name>,
}
