//! Running totals that count each receipt once, however often it is published.
//!
//! A row holds the total of one period and combination of dimensions *up to a position in the log*, and the table keeps
//! the row with the highest position. An update adds only the receipts after that position. A row is thus a function of
//! its position alone, so a repeated, partial or late insert does no harm, and two leaders need no lock.

use std::collections::{BTreeMap, BTreeSet};

use base::{Era, GenerationCache};
use ring::digest;
use usage_store::{Dimensions, ReceiptTotal};

use super::row_binary::{malformed, put_bytes, put_date, put_number};
use super::rows::{HOURS_PER_DAY, SUMS, dimension_columns, is_in_summary, put_total, read_total};
use super::schema::Table;
use super::{Tables, sql};
use crate::usage::UsageError;

/// Maximum number of totals that the leader remembers: about 30 MB.
const MAX_CACHED: usize = 200_000;
/// Totals per lookup. ClickHouse parses at most 256 KiB of a query.
const IDS_PER_LOOKUP: usize = 5_000;

/// The period and the dimensions of a total; the column `grain`. Each receipt counts in one total of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grain {
    /// An hour, by all dimensions.
    Detail = 0,
    /// An hour, by those of [`is_in_summary`].
    Hour = 1,
    /// A day, by the same.
    Day = 2,
}

impl Grain {
    /// The coarsest grain that has all of these dimensions.
    pub(super) fn of(dimensions: impl IntoIterator<Item = usage_store::Dimension>) -> Self {
        let needed = dimensions.into_iter().map(|dimension| match dimension {
            usage_store::Dimension::Hour => Self::Hour,
            other if other.is_time() || is_in_summary(other) => Self::Day,
            _detail => Self::Detail,
        });
        needed.min().unwrap_or(Self::Day)
    }
}

/// Identifies a total. Each era has its own, because positions are used again after a restore.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TotalKey {
    /// The last hour of the period. It comes first, so that totals sort by when they are complete.
    last_hour: u64,
    grain: Grain,
    era: Era,
    columns: Vec<u8>,
}

impl TotalKey {
    const fn first_hour(&self) -> u64 {
        if matches!(self.grain, Grain::Day) { self.last_hour + 1 - HOURS_PER_DAY } else { self.last_hour }
    }

    /// 96 bits of SHA-256. Clients choose tags, and must not be able to hit another tenant's total.
    fn id(&self) -> u128 {
        let mut hash = digest::Context::new(&digest::SHA256);
        for number in [self.last_hour, self.grain as u64, self.era.0.into()] {
            hash.update(&number.to_le_bytes());
        }
        hash.update(&self.columns);
        hash.finish().as_ref().iter().take(12).fold(0, |id, byte| (id << 8) | u128::from(*byte))
    }
}

/// Usage, and the position that it has or reaches.
type Placed = (u64, ReceiptTotal);

/// The stored totals that the leader knows, by id.
#[derive(Debug)]
pub(super) struct TotalCache(GenerationCache<u128, Placed>);

impl Default for TotalCache {
    fn default() -> Self {
        Self(GenerationCache::with_capacity(MAX_CACHED))
    }
}

/// Usage that is to be added to totals.
#[derive(Debug, Default)]
pub(super) struct TotalUpdates(BTreeMap<TotalKey, Vec<Placed>>);

impl TotalUpdates {
    /// Adds usage of one hour and combination of dimensions to its total of each grain.
    pub(super) fn add(&mut self, era: Era, hour: u64, dimensions: &Dimensions, usage: &[Placed]) {
        let end_of_day = hour - hour % HOURS_PER_DAY + (HOURS_PER_DAY - 1);
        for (grain, last_hour) in [(Grain::Detail, hour), (Grain::Hour, hour), (Grain::Day, end_of_day)] {
            let columns = dimension_columns(dimensions, grain != Grain::Detail);
            let parts = self.0.entry(TotalKey { last_hour, grain, era, columns }).or_default();
            match (parts.last_mut(), usage) {
                (Some((last, total)), [(place, more)]) if *last == *place => total.add(more),
                _other_places => parts.extend_from_slice(usage),
            }
        }
    }

    /// Removes the totals whose period ends before `hour`, and returns rows that replace what is stored of them.
    pub(super) fn take_rows_before(&mut self, hour: u64) -> Vec<u8> {
        let first_kept = TotalKey { last_hour: hour, grain: Grain::Detail, era: Era(0), columns: Vec::new() };
        let kept = self.0.split_off(&first_kept);
        let mut rows = Vec::new();
        for (key, parts) in std::mem::replace(&mut self.0, kept) {
            put_row(&mut rows, &key, key.id(), &advance(Placed::default(), &parts));
        }
        rows
    }
}

impl Tables<'_> {
    /// Applies updates, and returns the cache for the next ones. `cache` must include every receipt before them.
    pub(super) async fn update_totals(
        &self,
        updates: TotalUpdates,
        cache: TotalCache,
    ) -> Result<TotalCache, UsageError> {
        let hashing = self.compute(move || {
            let updates: Vec<_> = updates.0.into_iter().map(|(key, parts)| (key.id(), key, parts)).collect();
            // The step has its own copies, because its insertions may evict a total that it has yet to update.
            let totals: BTreeMap<u128, Placed> =
                updates.iter().filter_map(|(id, ..)| Some((*id, *cache.0.peek(id)?))).collect();
            let unknown = updates.iter().filter(|(id, ..)| !totals.contains_key(id));
            let unknown: Vec<_> = unknown.map(|(id, key, _parts)| (key.first_hour(), *id)).collect();
            Ok((updates, unknown, totals, cache))
        });
        let (updates, unknown, mut totals, mut cache) = hashing.await?;
        for some in unknown.chunks(IDS_PER_LOOKUP) {
            let mut rows = self.select(self.lookup(some)).await?;
            while rows.has_more() {
                let id = u128::from_str_radix(&rows.text()?, 16).map_err(|_invalid| malformed())?;
                let found = (rows.number()?, read_total(&mut rows)?);
                let known = totals.entry(id).or_default();
                if found.0 > known.0 {
                    *known = found;
                }
            }
        }
        let adding = self.compute(move || {
            let mut rows = Vec::new();
            for (id, key, parts) in updates {
                let total = advance(totals.get(&id).copied().unwrap_or_default(), &parts);
                put_row(&mut rows, &key, id, &total);
                cache.0.insert(id, total);
            }
            Ok((rows, cache))
        });
        let (rows, cache) = adding.await?;
        self.insert(Table::Totals, &rows).await?;
        Ok(cache)
    }

    /// The query for every stored row of some totals, each given by its first hour and id.
    fn lookup(&self, totals: &[(u64, u128)]) -> String {
        let hours: BTreeSet<u64> = totals.iter().map(|(hour, _id)| *hour).collect();
        format!(
            "SELECT id, place, {}, prompt_cache_saved_nano FROM {} WHERE hour IN ({}) AND id IN ({})",
            SUMS.join(", "),
            self.name(Table::Totals),
            sql::list(hours.iter().map(u64::to_string)),
            sql::list(totals.iter().map(|(_hour, id)| format!("'{id:024x}'"))),
        )
    }
}

/// Adds the parts that a total does not include yet.
fn advance((included, mut total): Placed, parts: &[Placed]) -> Placed {
    let mut upto = included;
    for (place, part) in parts {
        if *place > included || base::mutant!(PublishedTwice) {
            total.add(part);
            upto = upto.max(*place);
        }
    }
    (upto, total)
}

fn put_row(out: &mut Vec<u8>, key: &TotalKey, id: u128, (upto, total): &Placed) {
    put_date(out, key.last_hour / HOURS_PER_DAY);
    for number in [key.first_hour(), key.era.0.into(), *upto, key.grain as u64] {
        put_number(out, number);
    }
    put_bytes(out, format!("{id:024x}").as_bytes());
    out.extend_from_slice(&key.columns);
    put_total(out, total);
}
