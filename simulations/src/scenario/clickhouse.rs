//! The table `[clickhouse]`, which makes ClickHouse the usage store.

use serde::Deserialize;

use super::DurationRange;

/// The server's faults. Each range is a period from its start to its end, on the clock of the scenario's faults.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClickHouseSpec {
    /// It answers nothing.
    pub away: Vec<DurationRange>,
    /// It stores each insert and answers late, so that a node which dies then is between its insert and its commit.
    pub stalls: Vec<DurationRange>,
    /// Half of the inserts fail, having stored nothing, a part or everything, or storing it later.
    pub unreliable: Vec<DurationRange>,
}
