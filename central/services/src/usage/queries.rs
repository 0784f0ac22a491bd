//! The one interface for reading usage. It asks the store that the mesh uses, and both give the same answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, RequestId};
use central_consensus::Consensus;
use central_core::usage_store::{StorePhase, StoreProgress};
use egress::UpstreamTls;
use tokio::sync::SemaphorePermit;
use usage_store::{
    Dimension, ExportBatch, ExportLimits, ReceiptMatches, ReceiptPage, ReceiptQuery, ReceiptSearch,
    SearchCondition, TimeRange, Totals, UsageFilter, UsageQuery, UsageReader, UsageStoreError,
};
use wire::ledger::Receipt;

use super::clickhouse_store::{ClickHouseStore, ReadScope, Tables};
use super::export::ExportStatus;
use super::{ClickHouseConfig, ReportedModels, UsageError, UsageService};

/// A search of a range up to this length, such as the refresh of a live view, waits for no other.
const SHORT_RANGE: Duration = Duration::from_secs(120);
/// How long a query waits for the leader to publish the receipts that were acknowledged before it.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(8);
/// The same for a query that accepts an incomplete result, and while inserts fail.
const PARTIAL_PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);
/// Unpublished receipts of the embedded store are counted up to this many.
const MAX_BACKLOG_COUNT: u64 = 1_000_000;

/// The receipts that an answer must include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// All that were acknowledged before the query.
    Complete,
    /// Those of them that the store has.
    Partial,
    /// Those that this node has applied, if the store has them. It needs no majority.
    Applied,
    /// Whatever the store has now. It needs no majority.
    Now,
}

impl Freshness {
    /// The meaning of the admin API's parameter `partial`.
    pub const fn partial_if(is_partial: bool) -> Self {
        if is_partial { Self::Partial } else { Self::Complete }
    }
}

/// Reads the usage of the mesh. The methods are those of [`UsageReader`].
#[derive(Clone, Copy, Debug)]
pub struct UsageQueries<'a> {
    usage: &'a UsageService,
    consensus: &'a Consensus,
    freshness: Freshness,
    period: TimeRange,
}

/// One query's access to ClickHouse.
struct ClickHouseRead<'a> {
    tables: Tables<'a>,
    scope: ReadScope,
    _turn: SemaphorePermit<'a>,
}

impl UsageService {
    /// Adds the access to ClickHouse, if the configuration makes it the store.
    pub fn with_clickhouse(self, server: Option<(ClickHouseConfig, Option<UpstreamTls>)>) -> Self {
        let server = server.filter(|(config, _tls)| config.store.is_enabled);
        Self { clickhouse: server.map(|(config, tls)| ClickHouseStore::new(&self.host, config, tls)), ..self }
    }

    /// `None` unless this node's configuration makes ClickHouse the store.
    pub const fn clickhouse(&self) -> Option<&Arc<ClickHouseStore>> {
        self.clickhouse.as_ref()
    }

    pub const fn queries<'a>(&'a self, consensus: &'a Consensus, freshness: Freshness) -> UsageQueries<'a> {
        UsageQueries { usage: self, consensus, freshness, period: (None, None) }
    }

    /// The number of acknowledged receipts that ClickHouse's answers do not include yet.
    pub async fn unpublished(&self, consensus: &Consensus) -> u64 {
        let StoreProgress { published, logged_head, staged_count, .. } = progress(consensus);
        if published >= logged_head {
            return staged_count;
        }
        let logged = self.query_now(move |view| view.count_after(published, MAX_BACKLOG_COUNT)).await;
        staged_count.saturating_add(logged.unwrap_or_default())
    }

    /// Waits briefly until the totals of the replicated state include the staged receipts that this node has applied.
    pub async fn await_staged(&self, consensus: &Consensus) {
        if progress(consensus).staged_count > 0 {
            let _late = self.host.timeout(PARTIAL_PUBLISH_TIMEOUT, published(consensus)).await;
        }
    }

    /// The status of this node's inserts into ClickHouse as the store.
    pub(crate) fn clickhouse_status(&self, consensus: &Consensus) -> ExportStatus {
        if let Some(store) = self.clickhouse() {
            return store.status();
        }
        let is_needed = progress(consensus).phase >= StorePhase::Migrating;
        ExportStatus { failing: is_needed.then(|| not_configured().to_string()), ..ExportStatus::default() }
    }

    /// Why this node cannot use the mesh's tables in ClickHouse, if it needs them.
    pub async fn clickhouse_problem(&self, consensus: &Consensus) -> Option<String> {
        if let Some(why) = self.clickhouse_status(consensus).failing {
            return Some(why);
        }
        let store = self.clickhouse()?;
        let progress = progress(consensus);
        match self.host.timeout(PARTIAL_PUBLISH_TIMEOUT, Box::pin(store.check(&progress))).await {
            Ok(checked) => checked.err().map(|why| why.to_string()),
            Err(_late) => Some("ClickHouse does not respond".to_owned()),
        }
    }
}

impl<'a> UsageQueries<'a> {
    /// Narrows the period in which a gap of the embedded store matters.
    pub const fn during(self, period: TimeRange) -> Self {
        Self { period, ..self }
    }

    /// Each model has one name in the result, as [`ReportedModels`] gives it.
    pub async fn totals(self, mut query: UsageQuery) -> Result<Totals, UsageError> {
        self.add_renames(&mut query.filter);
        let position = query.by.iter().position(|by| *by == Dimension::Model);
        let models = position.map(|at| (at, self.models()));
        if let (Some((0, models)), Some(only)) = (&models, &mut query.only) {
            *only = only.iter().flat_map(|name| models.spellings(name)).collect();
        }
        let totals = match self.clickhouse().await? {
            Some(read) => {
                let limit = super::before(self.usage.host.wall(), self.usage.retention.receipts);
                Box::pin(read.tables.totals(&read.scope, query, limit)).await
            }
            None => self.embedded(move |view| view.totals(&query)).await,
        }?;
        let Some((at, models)) = models else { return Ok(totals) };
        let renaming = self.usage.host.compute(move || models.rename(totals, at));
        Ok(renaming.await.map_err(|_gone| UsageError::Stopping)??)
    }

    pub async fn values(
        self,
        dimension: Dimension,
        mut filter: UsageFilter,
    ) -> Result<BTreeSet<String>, UsageError> {
        self.add_renames(&mut filter);
        match self.clickhouse().await? {
            Some(read) => Box::pin(read.tables.values(dimension, &filter)).await,
            None => self.embedded(move |view| view.values(dimension, &filter)).await,
        }
    }

    pub async fn list(self, mut query: ReceiptQuery) -> Result<ReceiptPage, UsageError> {
        self.add_renames(&mut query.filter);
        match self.clickhouse().await? {
            Some(read) => Box::pin(read.tables.list(&query)).await,
            None => self.embedded(move |view| view.list(&query)).await,
        }
    }

    pub async fn receipts_of(
        self,
        request: RequestId,
        limit: usize,
    ) -> Result<Vec<(Name, Receipt)>, UsageError> {
        match self.clickhouse().await? {
            Some(read) => Box::pin(read.tables.receipts_of(request, limit)).await,
            None => self.embedded(move |view| view.receipts_of(request, limit)).await,
        }
    }

    pub async fn search(self, search: ReceiptSearch) -> Result<ReceiptMatches, UsageError> {
        match self.clickhouse().await? {
            Some(read) => Box::pin(read.tables.search(&read.scope, &search)).await,
            None => {
                let turns = Arc::clone(&self.usage.counting);
                let turn = if is_long_count(&search) { turns.acquire_owned().await.ok() } else { None };
                // The job holds the permit, because it goes on when its caller has left.
                let job = move |view: &UsageReader| {
                    let _turn = turn;
                    view.search(&search)
                };
                self.embedded(job).await
            }
        }
    }

    pub async fn export_batch(
        self,
        after: u64,
        upto: Option<u64>,
        limits: ExportLimits,
    ) -> Result<ExportBatch, UsageError> {
        if progress(self.consensus).phase != StorePhase::ClickHouse {
            // A batch ends before a gap, so only one at its start matters.
            let is_strict = self.freshness == Freshness::Complete;
            let lenient =
                Self { freshness: if is_strict { Freshness::Partial } else { self.freshness }, ..self };
            let batch = lenient.embedded(move |view| view.export_batch(after, upto, limits)).await;
            // A batch that was read while the mesh switched could move a cursor past staged receipts.
            if progress(self.consensus).phase != StorePhase::ClickHouse {
                let batch = batch?;
                if is_strict {
                    self.usage.check_export(&batch)?;
                }
                return Ok(batch);
            }
        }
        let read = Box::pin(self.open()).await?;
        Box::pin(read.tables.export_batch(&read.scope, (after, upto), limits)).await
    }

    pub(crate) async fn count_after(self, after: u64, max: u64) -> Result<u64, UsageError> {
        match self.clickhouse().await? {
            Some(read) => Box::pin(read.tables.count_after(&read.scope, after, max)).await,
            None => self.embedded(move |view| view.count_after(after, max)).await,
        }
    }

    /// The number of log entries whose receipts an answer may lack.
    pub fn missing_entries(self) -> u64 {
        let StoreProgress { phase, head, published, .. } = progress(self.consensus);
        match (phase, self.freshness) {
            (StorePhase::ClickHouse, Freshness::Partial) => {
                usage_store::entry(head).0.saturating_sub(usage_store::entry(published).0)
            }
            (StorePhase::ClickHouse, _other) => 0,
            _embedded => self.usage.missing_in(self.period),
        }
    }

    fn add_renames(self, filter: &mut UsageFilter) {
        filter.renamed_regions = self.consensus.read(|state| state.renamed_regions().clone());
        let is_model = |(of, name): &mut (Dimension, String)| *of == Dimension::Model && !name.is_empty();
        for (_model, name) in filter.equal.extract_if(.., is_model) {
            let mut names = self.models().spellings(&name);
            names.retain(|one| filter.models.as_ref().is_none_or(|required| required.contains(one)));
            filter.models = Some(names);
        }
    }

    fn models(self) -> ReportedModels {
        ReportedModels::of(&self.consensus.read(central_core::ReplicatedState::shared_catalog))
    }

    async fn embedded<T: Send + 'static>(
        self,
        query: impl FnOnce(&UsageReader) -> Result<T, UsageStoreError> + Send + 'static,
    ) -> Result<T, UsageError> {
        let answer = match self.freshness {
            Freshness::Now => return self.usage.query_now(query).await,
            Freshness::Applied => {
                // A store that cannot be written can still be read.
                drop(self.usage.flush(None).await);
                return self.usage.query_now(query).await;
            }
            other => {
                self.usage.query_period(self.consensus, other == Freshness::Partial, self.period, query).await
            }
        };
        if progress(self.consensus).phase != StorePhase::ClickHouse {
            return answer;
        }
        Err(UsageError::ClickHouse("the mesh has just switched to ClickHouse; repeat the query".to_owned()))
    }

    /// `None` if the mesh uses the embedded store.
    async fn clickhouse(self) -> Result<Option<ClickHouseRead<'a>>, UsageError> {
        if progress(self.consensus).phase != StorePhase::ClickHouse {
            return Ok(None);
        }
        Box::pin(self.open()).await.map(Some)
    }

    async fn open(self) -> Result<ClickHouseRead<'a>, UsageError> {
        let store = self.usage.clickhouse().ok_or_else(not_configured)?;
        let tables = store.open(progress(self.consensus).owner).await?;
        if matches!(self.freshness, Freshness::Complete | Freshness::Partial) {
            self.consensus.read_index().await?;
        }
        if self.freshness != Freshness::Now {
            let is_partial = self.freshness != Freshness::Complete;
            let at_leader = self.consensus.read(|state| state.usage_store().failure.clone());
            let failure = store.status().failing.or(at_leader);
            let timeout =
                if is_partial || failure.is_some() { PARTIAL_PUBLISH_TIMEOUT } else { PUBLISH_TIMEOUT };
            if self.usage.host.timeout(timeout, published(self.consensus)).await.is_err() && !is_partial {
                return Err(UsageError::ClickHouse(format!(
                    "ClickHouse does not have the newest {} receipts yet{}; see `portolan usage store status`, or \
                     accept incomplete results with partial=true",
                    self.usage.unpublished(self.consensus).await,
                    failure.map(|why| format!(" ({why})")).unwrap_or_default()
                )));
            }
        }
        let turn = store.readers.acquire().await.map_err(|_closed| UsageError::Stopping)?;
        Ok(ClickHouseRead { tables, scope: self.consensus.read(ReadScope::of), _turn: turn })
    }
}

/// Waits until the receipts that this node has applied by now are published.
async fn published(consensus: &Consensus) {
    let head = progress(consensus).head;
    let mut applied = consensus.applied();
    while progress(consensus).published < head {
        if applied.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn progress(consensus: &Consensus) -> StoreProgress {
    consensus.read(|state| state.usage_store().progress)
}

fn not_configured() -> UsageError {
    UsageError::ClickHouse(
        "the mesh keeps its usage in ClickHouse, but this node is not set up for it; give its central.toml the [usage] \
         settings of the others, with store = \"clickhouse\""
            .to_owned(),
    )
}

/// Whether a search may count very many receipts.
fn is_long_count(search: &ReceiptSearch) -> bool {
    let mut required = search.terms.iter().filter(|term| !term.is_negated);
    let is_by_id =
        required.any(|term| term.any_of.iter().all(|one| matches!(one, SearchCondition::Request(_))));
    !search.skips_counts && !is_by_id && search.to.since(search.from) > SHORT_RANGE
}
