//! Shortens the lists of a status to fit a screen: a long list keeps only the rows that need attention.

use base::Epoch;
use central_api::{BudgetRow, EdgeRow, KeyModelRow, KeyRow, ModelRow, StatusResponse};

/// Maximum number of rows shown per list.
const MAX_ROWS: usize = 12;

/// Percentage of its limit at which a budget needs attention.
const NEARLY_SPENT_PERCENT: u128 = 90;

/// Describes the rows that were omitted.
#[derive(Debug, Default)]
pub(super) struct OmittedRows {
    /// One line for each list that was shortened.
    counts: Vec<String>,
    /// Whether there are too many nodes for a table of round trips.
    pub(super) omits_links: bool,
}

impl OmittedRows {
    pub(super) fn shorten(status: &mut StatusResponse) -> Self {
        let mut summary = Self { counts: Vec::new(), omits_links: status.edges.len() > MAX_ROWS };
        let epoch = status.epoch;
        summary.list(
            &mut status.edges,
            "edges",
            "unavailable, draining, on an old epoch or missing a tokenizer",
            |edge| is_unhealthy(edge, epoch),
        );
        summary.list(&mut status.models, "models", "without a price or an upstream", is_unusable);
        summary.list(
            &mut status.budgets,
            "budgets",
            &format!("at least {NEARLY_SPENT_PERCENT} % spent"),
            is_nearly_spent,
        );
        let total = status.registered_replicas.len();
        if total > MAX_ROWS {
            summary.counts.push(format!("registered replicas: {total} (the first {MAX_ROWS} are shown)"));
            status.registered_replicas.truncate(MAX_ROWS);
        }
        summary.list(&mut status.verifications, "verified models", "blocked or with a problem", |row| {
            row.blocked || !row.problems.is_empty()
        });
        summary.list(&mut status.status_feeds, "status feeds", "in an outage or unreadable", |row| {
            row.outage.is_some() || row.error.is_some()
        });
        let is_throttled = |of: &KeyModelRow| of.suspended_ms.is_some() || of.spent_ms.is_some();
        summary.list(
            &mut status.keys,
            "provider keys, by central node",
            "suspended or throttled",
            |key: &KeyRow| {
                key.suspended_ms.is_some() || key.paced_ms.is_some() || key.models.iter().any(is_throttled)
            },
        );
        let keys = status.keys.iter_mut().enumerate();
        let mut of_models: Vec<_> = keys
            .flat_map(|(at, key)| std::mem::take(&mut key.models).into_iter().map(move |of| (at, of)))
            .collect();
        summary.list(&mut of_models, "provider keys, per model", "suspended or throttled", |(_at, of)| {
            is_throttled(of)
        });
        for (at, of) in of_models {
            if let Some(key) = status.keys.get_mut(at) {
                key.models.push(of);
            }
        }
        summary
    }

    /// The closing section; empty if no rows were omitted.
    pub(super) fn text(&self) -> String {
        if self.counts.is_empty() {
            return String::new();
        }
        format!("\nlong lists (`portolan status --all` shows every row)\n  {}\n", self.counts.join("\n  "))
    }

    fn list<T>(
        &mut self,
        rows: &mut Vec<T>,
        name: &str,
        condition: &str,
        needs_attention: impl Fn(&T) -> bool,
    ) {
        let total = rows.len();
        if total <= MAX_ROWS {
            return;
        }
        rows.retain(needs_attention);
        let shown =
            if rows.len() > MAX_ROWS { format!(" (the first {MAX_ROWS} are shown)") } else { String::new() };
        self.counts.push(format!("{name}: {total}, of which {} {condition}{shown}", rows.len()));
        rows.truncate(MAX_ROWS);
    }
}

fn is_unhealthy(edge: &EdgeRow, epoch: Epoch) -> bool {
    let is_behind = edge.epoch.is_none_or(|applied| applied < epoch);
    !edge.left && (is_behind || edge.draining || !edge.missing_tokenizers.is_empty())
}

const fn is_unusable(model: &ModelRow) -> bool {
    !model.priced || (model.replicas.is_empty() && model.provider.is_none() && !model.placed)
}

fn is_nearly_spent(budget: &BudgetRow) -> bool {
    u128::from(budget.spent.0) * 100
        >= u128::from(budget.total_limit.unwrap_or(budget.limit).0) * NEARLY_SPENT_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_list_stays_and_a_long_one_keeps_the_first_rows_that_need_attention() {
        let mut summary = OmittedRows::default();
        let mut shorten = |count: u32, every: u32| {
            let mut rows: Vec<u32> = (0..count).collect();
            summary.list(&mut rows, "budgets", "spent", |row| row % every == 0);
            rows
        };
        assert_eq!(shorten(12, 5).len(), 12);
        assert_eq!(shorten(13, 5), [0, 5, 10]);
        assert_eq!(shorten(10_000, 2).len(), 12);
        assert_eq!(
            summary.counts,
            ["budgets: 13, of which 3 spent", "budgets: 10000, of which 5000 spent (the first 12 are shown)"]
        );
    }
}
