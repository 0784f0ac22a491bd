//! The combinations of dimensions that match a query's filter.

use std::collections::BTreeMap;

use rusqlite::Connection;

use super::{UsageQuery, visit_matching_dims};
use crate::{Dimension, Dimensions, UsageStoreError, sums};

/// Combinations share one entry if they belong to the same groups, and all or none of them count in `calls`.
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
            // Sets of tags are summed whole, and split afterwards.
            let text = |by: Dimension| if by == Dimension::Tag { dims.stored(by) } else { dims.text(by) };
            let values: Vec<String> = query.by.iter().map(|by| text(*by).to_owned()).collect();
            let index = *indexes.entry((values, sums::is_call(dims.kind))).or_insert_with(|| {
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
