//! The query parameters of lists and of changes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use settings::redact;

use super::error::AdminError;

/// Default and maximum number of items on a page.
pub(crate) const PAGE_LIMITS: (usize, usize) = (100, 1_000);

/// The parameters of a query that have not been taken yet.
#[derive(Debug)]
pub(crate) struct QueryReader {
    given: BTreeMap<String, String>,
    known: Vec<&'static str>,
}

impl QueryReader {
    /// Refuses a parameter that appears twice.
    pub(crate) fn new(pairs: Vec<(String, String)>) -> Result<Self, AdminError> {
        let mut given = BTreeMap::new();
        for (name, value) in pairs {
            if given.contains_key(&name) {
                return Err(AdminError::bad_request(format!("{:?} may appear only once", redact(&name))));
            }
            given.insert(name, value);
        }
        Ok(Self { given, known: Vec::new() })
    }

    /// Parses a parameter. An error does not quote the value, which may be a secret that was given by mistake.
    pub(crate) fn take<T: FromStr<Err: Display>>(
        &mut self,
        name: &'static str,
    ) -> Result<Option<T>, AdminError> {
        self.known.push(name);
        let parsed = self.given.remove(name).map(|value| value.parse::<T>()).transpose();
        parsed.map_err(|why| AdminError::bad_request(format!("{name}: {why}")))
    }

    /// Parses `limit`, the size of a page.
    pub(crate) fn page_limit(&mut self) -> Result<usize, AdminError> {
        let (default, max) = PAGE_LIMITS;
        let limit = self.take::<usize>("limit").ok().map(|given| given.unwrap_or(default));
        limit
            .filter(|limit| (1..=max).contains(limit))
            .ok_or_else(|| AdminError::bad_request(format!("limit: must be between 1 and {max}")))
    }

    /// Refuses the parameters that were not taken, since a mistyped filter would widen a list.
    pub(crate) fn finish(self) -> Result<(), AdminError> {
        let Some(name) = self.given.keys().next() else { return Ok(()) };
        let known = if self.known.is_empty() { "none".to_owned() } else { self.known.join(", ") };
        Err(AdminError::bad_request(format!("no parameter {:?}; expected {known}", redact(name))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(pairs: &[(&str, &str)]) -> Result<usize, String> {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let read = QueryReader::new(pairs).and_then(|mut query| {
            let limit = query.page_limit()?;
            query.finish().map(|()| limit)
        });
        read.map_err(|error| error.message())
    }

    #[test]
    fn a_parameter_is_known_given_once_and_in_range() {
        assert_eq!((limit(&[]), limit(&[("limit", "1000")])), (Ok(100), Ok(1_000)));
        for bad in ["0", "1001", "-1", "", "many"] {
            assert_eq!(limit(&[("limit", bad)]).unwrap_err(), "limit: must be between 1 and 1000");
        }
        assert_eq!(limit(&[("limit", "1"), ("limit", "1")]).unwrap_err(), "\"limit\" may appear only once");
        assert_eq!(limit(&[("size", "1")]).unwrap_err(), "no parameter \"size\"; expected limit");
    }
}
