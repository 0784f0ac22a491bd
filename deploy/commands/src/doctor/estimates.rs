//! Names the models whose recent requests had no listed price.

use std::collections::BTreeSet;

use central::api::ReceiptsResponse;
use usage_store::Dimension;

use super::findings::{Area, Findings};

/// Checks the newest receipts.
pub(super) fn check(newest: &ReceiptsResponse, findings: &mut Findings) {
    let mut seen = BTreeSet::new();
    for receipt in newest.receipts.iter().filter(|receipt| receipt.unpriced || receipt.cost.0 > 0) {
        if let Some(Some(model)) = receipt.values.get(&Dimension::Model)
            && seen.insert(model)
            && receipt.unpriced
        {
            let message = format!("model {model} has no listed price, so its cost is an estimate or unknown");
            let fix = "run `portolan models prices update --from litellm`, or give the model a `price`";
            findings.warning(Area::Configuration, message, fix);
        }
    }
}
