//! Central's request that an edge explain how it would route a call.

use base::{Amount, BudgetId, Epoch, KeyHash, WallMs};
use serde::{Deserialize, Serialize};

/// The largest body that is explained, in bytes.
pub const MAX_BODY_BYTES: usize = 1024 * 1024;

/// A call to explain. The edge answers with a [`RouteReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteQuery {
    /// The hash of the key whose permissions and budgets apply.
    pub key: KeyHash,
    /// The requested name. It replaces the model in `body`.
    pub model: String,
    /// The request's path and query; `None` for the path of the model's first operation.
    pub path: Option<String>,
    /// The request's headers, as names and values.
    pub headers: Vec<(String, String)>,
    /// The request's JSON body; `None` for a minimal one.
    pub body: Option<String>,
    /// The client's country code; `None` for a client of unknown location.
    pub country: Option<String>,
    /// The arrival time, for rules and prices; `None` for now.
    pub at: Option<WallMs>,
    /// The edge waits briefly for a configuration that is at least this new.
    pub epoch: Epoch,
    /// Central's figures for the accounts of an earlier answer. A real call learns them when it requests credit.
    pub balances: Vec<AccountBalance>,
}

/// An account in central's ledger, in its budget's unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountBalance {
    /// The budget, or the end user's account of it.
    pub account: BudgetId,
    /// The window's limit.
    pub limit: Amount,
    /// The spend in the window.
    pub spent: Amount,
}

/// An edge's explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteAnswer {
    /// The explanation as JSON.
    pub json: String,
    /// The accounts that would pay.
    pub accounts: Vec<BudgetId>,
}

/// The explanation, or the reason why the query is invalid.
pub type RouteReply = Result<RouteAnswer, String>;
