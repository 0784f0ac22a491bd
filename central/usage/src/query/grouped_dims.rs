//! The combinations of dimensions that match a query's filter.

use std::collections::BTreeMap;

use rusqlite::Connection;

use super::{UsageQuery, visit_matching_dims};
use crate::{Dimensions, UsageStoreError};

/// Combinations that differ only in dimensions that the query does not group by share one entry.
#[derive(Debug, Default)]
pub(crate) struct GroupedDims {
    /// Each id with its index into `distinct`, sorted by id.
    ids: Vec<(i64, usize)>,
    pub(crate) distinct: Vec<Dimensions>,
}

impl GroupedDims {
    pub(crate) fn read(connection: &Connection, query: &UsageQuery) -> Result<Self, UsageStoreError> {
        let mut grouped = Self::default();
        let mut indexes = BTreeMap::new();
        visit_matching_dims(connection, &query.filter, |id, dims| {
            let values: Vec<String> = query.by.iter().map(|by| dims.stored(*by).to_owned()).collect();
            let index = *indexes.entry(values).or_insert_with(|| {
                grouped.distinct.push(dims);
                grouped.distinct.len() - 1
            });
            grouped.ids.push((id, index));
        })?;
        grouped.ids.sort_unstable();
        Ok(grouped)
    }

    /// `None` if the filter excludes the combination.
    pub(super) fn index_of(&self, id: i64) -> Option<usize> {
        let at = self.ids.binary_search_by_key(&id, |(id, _index)| *id).ok()?;
        self.ids.get(at).map(|(_id, index)| *index)
    }
}
