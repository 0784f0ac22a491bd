//! The leader's task that drops the daily partitions that are past their retention.

use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use central_consensus::Consensus;
use central_core::usage_store::{StorePhase, UsageStoreCommand};
use usage_store::DAY_MS;
use usage_store::PrunePolicy;

use super::publisher::commit;
use super::schema::Table;
use super::{ClickHouseStore, ReadScope, Tables};
use crate::usage::{UsageError, UsageService};

const PRUNE_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long published rows stay in the inbox at least, in milliseconds. It covers the difference between nodes' clocks.
const INBOX_MARGIN_MS: u64 = DAY_MS / 4;

impl ClickHouseStore {
    /// Never returns.
    pub(super) async fn run_retention(self: Arc<Self>, usage: UsageService, consensus: Consensus) {
        loop {
            self.host.sleep(PRUNE_INTERVAL).await;
            if consensus.is_leader()
                && let Err(why) = self.prune(&consensus, &usage.retention_policy(&consensus)).await
            {
                tracing::warn!(%why, "cannot drop old usage from ClickHouse; the user needs `ALTER DELETE` on its tables");
            }
        }
    }

    pub(super) async fn prune(&self, consensus: &Consensus, policy: &PrunePolicy) -> Result<(), UsageError> {
        let (scope, oldest_staged) = consensus.read(|state| {
            (ReadScope::of(state), state.usage_store().staged.iter().map(|range| range.taken).min())
        });
        if scope.progress.phase != StorePhase::ClickHouse {
            return Ok(());
        }
        let tables = self.open(scope.progress.owner).await?;
        let now = consensus.wall().min(self.host.retention_wall());
        let inbox_from = oldest_staged.unwrap_or(now).min(now).as_millis().saturating_sub(INBOX_MARGIN_MS);
        for (table, from) in
            [(Table::Inbox, WallMs::from_millis(inbox_from)), (Table::Totals, policy.hours_from)]
        {
            for (day, _rows) in tables.days_before(table, from, "count()").await? {
                tables.drop_day(table, day).await?;
            }
        }
        let last_place = format!("maxIf(place, {})", scope.between(0, scope.progress.published));
        for (day, upto) in tables.days_before(Table::Receipts, policy.receipts_from, &last_place).await? {
            if policy
                .unexported
                .is_some_and(|held| upto > held.after && day >= held.from.as_millis() / DAY_MS)
            {
                break;
            }
            // Committed first, so that a cursor before it expires instead of skipping receipts.
            commit(consensus, UsageStoreCommand::Pruned { upto }).await?;
            tables.drop_day(Table::Receipts, day).await?;
        }
        Ok(())
    }
}

impl Tables<'_> {
    /// The days with rows that ended by `time`, in order, each with an aggregate of its rows.
    async fn days_before(
        &self,
        table: Table,
        time: WallMs,
        aggregate: &str,
    ) -> Result<Vec<(u64, u64)>, UsageError> {
        let query = format!(
            "SELECT toUInt64(toUInt16(day)), {aggregate} FROM {} WHERE day < '{}' GROUP BY day ORDER BY day",
            self.name(table),
            crate::usage::clickhouse::day(time)
        );
        let mut rows = self.select(query).await?;
        let mut days = Vec::new();
        while rows.has_more() {
            days.push((rows.number()?, rows.number()?));
        }
        Ok(days)
    }

    async fn drop_day(&self, table: Table, day: u64) -> Result<(), UsageError> {
        let date = crate::usage::clickhouse::day(WallMs::from_millis(day.saturating_mul(DAY_MS)));
        let statement = format!("ALTER TABLE {} DROP PARTITION '{date}'", self.name(table));
        self.store.post("", statement.into_bytes()).await.map(drop)
    }
}
