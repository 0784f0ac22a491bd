//! An edge's request for the spend of some accounts. It sends their [`BudgetId`]s, and central answers with a
//! [`SpendReply`].

use base::{Amount, BudgetId, WindowId};
use serde::{Deserialize, Serialize};

/// Most accounts in one request. Central ignores further ones.
pub const MAX_ACCOUNTS: usize = 256;

/// An account's spend over all edges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSpend {
    /// The budget, or the end user's account of it.
    pub account: BudgetId,
    /// The ledger's open window.
    pub window: WindowId,
    /// In the budget's unit.
    pub spent: Amount,
}

/// One item per account; `None` from a node without a quorum, whose ledger may be old.
pub type SpendReply = Option<Vec<AccountSpend>>;
