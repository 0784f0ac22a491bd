//! Opens a usage store and appends receipts to it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use base::{GenerationCache, Name, Revision, ServiceTier, UserHash, WallMs};
use rusqlite::{Connection, OpenFlags, OptionalExtension as _, params};
use wire::ledger::{Charge, Receipt};

use crate::coverage::Coverage;
use crate::dimensions::{self, Dimensions};
use crate::packs::{self, Packer};
use crate::schema::{self, PLACE_BITS};
use crate::sums::{HourlySums, to_sql_int};
use crate::{EntryReceipts, ReceiptTotal, RevisionRange, UsageStoreError};

/// Maximum number of cached ids of dimension combinations, and of edges.
const MAX_CACHED_IDS: usize = 65_536;
/// The cache of ids is emptied at this interval, so that deleted keys do not stay in it for days.
const ID_CACHE_PERIOD_MS: u64 = 600_000;
/// More than the number of statements that the writer caches.
const CACHED_STATEMENTS: usize = 32;

/// The location of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreLocation {
    /// A database file, with two auxiliary files beside it.
    File(PathBuf),
    /// In memory; lost when the process ends.
    Memory,
}

/// The usage store of one node. A file has one writer at a time.
#[derive(Debug)]
pub struct UsageStore {
    pub(crate) connection: UsageReader,
    pub(crate) coverage: Coverage,
    /// Receipts of entries up to this one are pruned; `base` holds their sums.
    pub(crate) pruned: Revision,
    pub(crate) ids: IdCache,
    pub(crate) packer: Packer,
}

/// Caches the database ids of dimension combinations and edges.
#[derive(Debug)]
pub(crate) struct IdCache {
    dims: GenerationCache<Dimensions, i64>,
    edges: GenerationCache<Name, i64>,
    /// The number of the period in which the cache was last emptied.
    period: u64,
}

/// A connection for querying a store.
#[derive(Debug)]
pub struct UsageReader(pub(crate) Connection);

impl UsageStore {
    /// Opens or creates the store at `location`.
    ///
    /// # Errors
    /// [`UsageStoreError`]. A corrupt file, or one from a newer build, is never written to.
    pub fn open(location: &StoreLocation) -> Result<Self, UsageStoreError> {
        let mut connection = match location {
            StoreLocation::File(path) => Connection::open(path)?,
            StoreLocation::Memory => Connection::open_in_memory()?,
        };
        schema::for_writing(&connection)?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
        schema::prepare(&mut connection)?;
        let (coverage, pruned) = coverage(&connection)?;
        Ok(Self {
            connection: UsageReader(connection),
            coverage,
            pruned,
            ids: IdCache::default(),
            packer: Packer::default(),
        })
    }

    /// The last log entry that this store knows of.
    pub const fn head(&self) -> Revision {
        self.coverage.head
    }

    /// Entries up to the head whose receipts this store lacks, in order.
    pub fn missing(&self) -> &[RevisionRange] {
        &self.coverage.missing
    }

    /// Receipts of entries up to this one are pruned; their sums are retained.
    pub const fn pruned(&self) -> Revision {
        self.pruned
    }

    /// Atomically and durably stores `batches`, which are all receipts of the entries in `span`, in order. Entries that
    /// the store already has are skipped, and those between its head and `span` become missing. Returns the number of
    /// new receipts.
    ///
    /// # Errors
    /// [`UsageStoreError`]; the store is unchanged.
    pub fn append(
        &mut self,
        span: RevisionRange,
        batches: &[EntryReceipts],
    ) -> Result<usize, UsageStoreError> {
        let lacking = self.coverage.lacking(&span);
        let coverage = self.coverage.with(&span);
        if coverage == self.coverage {
            return Ok(0);
        }
        let fresh: Vec<&EntryReceipts> =
            batches.iter().filter(|batch| lacking.iter().any(|part| part.contains(batch.revision))).collect();
        let written = self.write(&fresh, &coverage);
        if written.is_err() {
            // Ids assigned in a rolled-back transaction are invalid.
            self.ids = IdCache::default();
        }
        let count = written?;
        self.coverage = coverage;
        Ok(count)
    }

    fn write(&mut self, batches: &[&EntryReceipts], coverage: &Coverage) -> Result<usize, UsageStoreError> {
        let transaction = self.connection.0.transaction()?;
        let mut sums = HourlySums::default();
        let mut count = 0;
        if let Some(newest) = batches.last() {
            self.ids.expire(newest.taken);
            let mut insert = ReceiptInserter::new(&transaction, &mut self.ids)?;
            for batch in batches {
                for (place, (edge, receipt)) in (first_place(batch.revision)..).zip(&*batch.receipts) {
                    let taken = to_sql_int(batch.taken.as_millis());
                    let dims = insert.receipt(place, taken, edge, receipt)?;
                    sums.add(receipt.at.as_millis(), dims, &ReceiptTotal::of(receipt), taken);
                    count += 1;
                }
            }
        }
        sums.write(&transaction, "hours")?;
        if let Some(now) = batches.iter().map(|batch| to_sql_int(batch.taken.as_millis())).max() {
            sums.hours().into_iter().try_for_each(|hour| packs::invalidate(&transaction, hour, now))?;
            self.packer.step(&transaction, now, count)?;
        }
        save(&transaction, coverage, self.pruned)?;
        transaction.commit()?;
        Ok(count)
    }

    /// The store's own connection, for queries.
    pub const fn view(&self) -> &UsageReader {
        &self.connection
    }
}

impl UsageReader {
    /// Opens a connection to the store in the file `path`, for queries concurrent with writes.
    ///
    /// # Errors
    /// [`UsageStoreError`].
    pub fn open(path: &Path) -> Result<Self, UsageStoreError> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        schema::for_reading(&connection)?;
        Ok(Self(connection))
    }
}

impl Default for IdCache {
    fn default() -> Self {
        Self {
            dims: GenerationCache::with_capacity(MAX_CACHED_IDS),
            edges: GenerationCache::with_capacity(MAX_CACHED_IDS),
            period: 0,
        }
    }
}

impl IdCache {
    fn expire(&mut self, now: WallMs) {
        let period = now.as_millis() / ID_CACHE_PERIOD_MS;
        if period != self.period {
            *self = Self { period, ..Self::default() };
        }
    }

    /// The id of `dims`, which is assigned if it has none.
    pub(crate) fn dims(&mut self, connection: &Connection, dims: Dimensions) -> Result<i64, UsageStoreError> {
        if let Some(known) = self.dims.get(&dims) {
            return Ok(known);
        }
        let mut find = connection.prepare_cached(
            "SELECT id FROM dims WHERE kind = ? AND tenant = ? AND app = ? AND key = ? AND model = ? AND provider = ?
             AND region = ? AND served_by = ? AND operation = ? AND outcome = ? AND code = ? AND provider_key = ?
             AND scenario = ? AND requested_model = ? AND rule = ? AND rollout = ? AND arm = ? AND tool = ? AND cache = ?
             AND environment = ? AND labels = ? AND tags = ?",
        )?;
        let tenant = dims.tenant.to_string();
        let found = find.query_row(dims.columns(&tenant), |row| row.get(0));
        let id = match found.optional()? {
            Some(id) => id,
            None => {
                let columns = dimensions::COLUMNS;
                let values = ["?"; dimensions::COUNT].join(", ");
                let insert = format!("INSERT INTO dims ({columns}) VALUES ({values})");
                connection.execute(&insert, dims.columns(&tenant))?;
                connection.last_insert_rowid()
            }
        };
        self.dims.insert(dims, id);
        Ok(id)
    }

    fn edge(&mut self, connection: &Connection, edge: &Name) -> Result<i64, UsageStoreError> {
        if let Some(known) = self.edges.get(edge) {
            return Ok(known);
        }
        connection.execute("INSERT INTO edges (name) VALUES (?) ON CONFLICT DO NOTHING", [edge.as_str()])?;
        let find = "SELECT id FROM edges WHERE name = ?";
        let id = connection.query_row(find, [edge.as_str()], |row| row.get(0))?;
        self.edges.insert(edge.clone(), id);
        Ok(id)
    }
}

/// The position of the first counter in [`receipt_columns`].
pub(crate) const FIRST_COUNTER: usize = 17;

/// The columns of a receipt besides its edge and its dimensions, in the order in which they are written and read.
pub(crate) fn receipt_columns() -> String {
    let counters: Vec<_> = base::Usage::COUNTERS.iter().map(|counter| counter.name).collect();
    format!(
        "place, taken, at, request, attempts, estimated, cost, charges, price_from, user, service_tier, saved,
         prompt_cache_saved, tool_uses, reported_cost, unpriced, all_tags, {}",
        counters.join(", ")
    )
}

/// Writes receipts in one transaction.
struct ReceiptInserter<'a> {
    connection: &'a Connection,
    statement: rusqlite::CachedStatement<'a>,
    ids: &'a mut IdCache,
    charges: String,
}

impl<'a> ReceiptInserter<'a> {
    fn new(connection: &'a Connection, ids: &'a mut IdCache) -> Result<Self, UsageStoreError> {
        let columns = receipt_columns();
        let values = vec!["?"; columns.split(',').count()].join(", ");
        let statement = connection.prepare_cached(&format!(
            "INSERT INTO receipts (edge, dims, {columns}) VALUES (?, ?, {values})"
        ))?;
        Ok(Self { connection, statement, ids, charges: String::new() })
    }

    /// Inserts a receipt and returns the id of its dimensions.
    fn receipt(
        &mut self,
        place: i64,
        taken: i64,
        edge: &Name,
        receipt: &Receipt,
    ) -> Result<i64, UsageStoreError> {
        let dims = self.ids.dims(self.connection, Dimensions::of(receipt))?;
        let edge = self.ids.edge(self.connection, edge)?;
        encode_charges(&receipt.charges, &mut self.charges);
        let usage = &receipt.usage;
        let tool_uses = Some(usage.tool_uses).filter(|uses| *uses != base::ToolUses::NONE);
        let own = params![
            edge,
            dims,
            place,
            taken,
            to_sql_int(receipt.at.as_millis()),
            receipt.request.0.to_be_bytes(),
            receipt.attempts,
            receipt.estimated,
            to_sql_int(receipt.cost.0),
            &self.charges,
            receipt.price_from.map(|from| to_sql_int(from.as_millis())),
            receipt.user.map(user_number),
            tier_column(usage),
            receipt.routing.saved.map_or(0, |saved| to_sql_int(saved.0)),
            receipt.routing.prompt_cache_saved,
            tool_uses.and_then(|uses| serde_json::to_string(&uses).ok()),
            usage.reported_cost.map(|cost| to_sql_int(cost.0)),
            receipt.routing.unpriced,
            receipt.routing.all_tags.as_str(),
        ];
        for (value, number) in own.iter().zip(1_usize..) {
            self.statement.raw_bind_parameter(number, value)?;
        }
        for (counter, number) in base::Usage::COUNTERS.iter().zip(own.len() + 1..) {
            self.statement.raw_bind_parameter(number, to_sql_int((counter.get)(usage)))?;
        }
        self.statement.raw_execute()?;
        Ok(dims)
    }
}

/// Ends the column `service_tier` of a receipt that has the regional surcharge. A column of its own would need a new format,
/// which the previous release could not open; these receipts exist only once no node can return to it.
pub(crate) const REGIONAL: &str = "+regional";

fn tier_column(usage: &base::Usage) -> Option<String> {
    let tier = usage.service_tier.map(ServiceTier::as_str);
    if usage.regional == Some(true) {
        Some([tier.unwrap_or_default(), REGIONAL].concat())
    } else {
        tier.map(str::to_owned)
    }
}

/// Converts a user's hash to the database's signed integer, bit for bit.
pub(crate) const fn user_number(user: UserHash) -> i64 {
    user.0.cast_signed()
}

/// Encodes charges as JSON: budget, window, amount and overrun of each.
fn encode_charges(charges: &[Charge], out: &mut String) {
    out.clear();
    out.push('[');
    for (at, charge) in charges.iter().enumerate() {
        let comma = if at == 0 { "" } else { "," };
        let Charge { budget, window, amount, overrun } = charge;
        // Writing to a string cannot fail.
        let _infallible = write!(out, "{comma}[{budget},{window},{},{}]", amount.0, overrun.0);
    }
    out.push(']');
}

/// The position of an entry's first receipt.
pub(crate) fn first_place(of: Revision) -> i64 {
    to_sql_int(of.0).saturating_mul(1 << PLACE_BITS)
}

/// The log entry that contains a position.
pub(crate) fn entry_of(place: i64) -> Revision {
    Revision((place >> PLACE_BITS).unsigned_abs())
}

pub(crate) fn coverage(connection: &Connection) -> Result<(Coverage, Revision), UsageStoreError> {
    let (head, pruned): (i64, i64) =
        connection.query_row("SELECT head, pruned FROM meta", (), |row| Ok((row.get(0)?, row.get(1)?)))?;
    let lost = crate::gaps::lost(connection)?.iter().map(|gap| gap.entries).collect();
    Ok((Coverage { head: revision(head), missing: missing(connection)?, lost }, revision(pruned)))
}

pub(crate) fn save(
    connection: &Connection,
    coverage: &Coverage,
    pruned: Revision,
) -> Result<(), UsageStoreError> {
    let mut update = connection.prepare_cached("UPDATE meta SET head = ?, pruned = ?")?;
    update.execute([to_sql_int(coverage.head.0), to_sql_int(pruned.0)])?;
    if missing(connection)? != coverage.missing {
        connection.execute("DELETE FROM missing", ())?;
        let mut insert = connection.prepare("INSERT INTO missing VALUES (?, ?)")?;
        for span in &coverage.missing {
            insert.execute([to_sql_int(span.after.0), to_sql_int(span.upto.0)])?;
        }
    }
    Ok(())
}

fn missing(connection: &Connection) -> Result<Vec<RevisionRange>, UsageStoreError> {
    let mut select = connection.prepare_cached("SELECT after, upto FROM missing ORDER BY after")?;
    let spans =
        select.query_map((), |row| Ok(RevisionRange::new(revision(row.get(0)?), revision(row.get(1)?))))?;
    Ok(spans.collect::<Result<_, _>>()?)
}

pub(crate) const fn revision(number: i64) -> Revision {
    Revision(number.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_ids_last_for_one_period_and_are_then_read_again() {
        let UsageStore { connection, mut ids, .. } = UsageStore::open(&StoreLocation::Memory).unwrap();
        let edge = "eu-1".parse().unwrap();
        let id = ids.edge(&connection.0, &edge).unwrap();
        ids.expire(WallMs::from_millis(ID_CACHE_PERIOD_MS - 1));
        assert_eq!(ids.edges.len(), 1);
        ids.expire(WallMs::from_millis(ID_CACHE_PERIOD_MS));
        assert!(ids.edges.is_empty());
        assert_eq!(ids.edge(&connection.0, &edge), Ok(id));
    }
}
