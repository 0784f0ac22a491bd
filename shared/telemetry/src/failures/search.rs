//! Extends a search to the requests that memory no longer has, with a bounded amount of work.

use std::sync::Arc;

use base::{RequestId, TenantId, WallMs};

use super::details::{RowDetails, end_of};
use super::erase::OPENING;
use super::{FILES_PER_CLASS, FailureClass, FailureLog, FailureRecord};
use crate::recent::{MemoryCoverage, RequestRow, SearchCursor, SearchQuery, SearchReply};

/// The most records of one class that are parsed for a page.
const MAX_PARSED: usize = 20_000;
/// Beyond this many, no record is parsed only for the histogram.
const MAX_COUNTED: usize = 2_000;
/// An allowance for the time from a request's end until its record is written, in milliseconds.
const WRITE_MARGIN_MS: u64 = 60_000;

/// Whether a tenant's records may go to the reader's region; `None` if the tenant is deleted.
pub type TenantCheck = Arc<dyn Fn(&TenantId) -> Option<bool> + Send + Sync>;

/// One search in progress.
struct LogScan {
    query: SearchQuery,
    memory: MemoryCoverage,
    may_send: TenantCheck,
    reply: SearchReply,
    /// The number of parsed records of the current class.
    parsed: usize,
}

impl FailureLog {
    /// Adds the matches that `memory` lacks to its `reply`. Unreadable files are skipped. Returns `None` if the node
    /// is stopping.
    pub async fn search(
        &self,
        query: SearchQuery,
        (reply, memory): (SearchReply, MemoryCoverage),
        may_send: TenantCheck,
    ) -> Option<SearchReply> {
        let Some(state) = &self.0 else { return Some(reply) };
        let mut scan = LogScan { query, memory, may_send, reply, parsed: 0 };
        scan.reply.logged_from = Some(WallMs::default());
        for class in FailureClass::ALL {
            let from = scan.query.from;
            let upto = scan.query.to.min(scan.memory.kept_from(class));
            if upto < from {
                continue;
            }
            state.flush().await;
            let segments = state.segments(class).await.unwrap_or_default();
            if class == FailureClass::Refused && segments.len() >= FILES_PER_CLASS {
                scan.reply.logged_from = segments.first().map(|oldest| oldest.start);
            }
            scan.parsed = 0;
            for segment in segments.into_iter().rev() {
                if segment.start.as_millis().saturating_sub(WRITE_MARGIN_MS) > upto.as_millis() {
                    continue;
                }
                let Ok(file) = state.host.disk().read(&segment.path).await else { continue };
                let reading = move || (scan.read(class, &String::from_utf8_lossy(&file), upto), scan);
                let (goes_on, returned) = state.host.compute(reading).await.ok()?;
                scan = returned;
                if !goes_on || segment.start < from {
                    break;
                }
            }
        }
        Some(scan.reply)
    }
}

impl LogScan {
    /// Reads a file from its end. Returns whether older files are needed.
    fn read(&mut self, class: FailureClass, file: &str, upto: WallMs) -> bool {
        for line in file.lines().rev() {
            let Some(ended) = end_of(line).filter(|at| (self.query.from..=upto).contains(at)) else {
                continue;
            };
            let rows = &self.reply.rows;
            let is_page_full =
                rows.len() >= self.query.limit && rows.last().is_none_or(|row| row.ended > ended);
            let is_before_page = self.query.before.is_some_and(|cursor| ended > cursor.ended);
            let limit = if is_page_full || is_before_page { MAX_COUNTED } else { MAX_PARSED };
            if self.parsed < limit {
                self.parsed += 1;
                self.add(class, line);
                continue;
            }
            self.reply.counted_from = self.reply.counted_from.max(Some(ended));
            if is_before_page {
                continue;
            }
            let rest = SearchCursor { ended, request: RequestId(u128::MAX) };
            self.reply.searched_to = self.reply.searched_to.max((!is_page_full).then_some(rest));
            return false;
        }
        true
    }

    fn add(&mut self, class: FailureClass, line: &str) {
        let Some((row, tenant)) = parse(class, line) else { return };
        let position = row.position();
        if !self.query.matches(&row) || self.memory.has(position.request) {
            return;
        }
        let Some(may_send) = tenant.map_or(Some(true), |tenant| (self.may_send)(&tenant)) else { return };
        if !may_send {
            self.reply.withheld += 1;
            return;
        }
        self.query.count(&mut self.reply.histogram, &row);
        if self.query.before.is_none_or(|cursor| position < cursor) {
            let rows = &mut self.reply.rows;
            let index = rows.partition_point(|other| other.position() > position);
            rows.insert(index, row);
            rows.truncate(self.query.limit);
        }
    }
}

fn parse(class: FailureClass, line: &str) -> Option<(RequestRow, Option<TenantId>)> {
    // The record may follow a torn write on the same line.
    let line = line.get(line.rfind(OPENING)?..)?;
    let record: FailureRecord = serde_json::from_str(line).ok()?;
    let row = match RowDetails::read(line) {
        Some(details) => details.add_to(record.row()?),
        // It is no model request, or its receipt makes a better row.
        None if class != FailureClass::Refused => return None,
        None => record.row()?,
    };
    Some((row, record.tenant_id()))
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use runtime::{Host, StopHandle};

    use super::*;
    use crate::recent::{RecentClass, RecentLimits, RecentRequests, RequestMark, RequestTimeline};

    fn refusal(number: u64, tenant: &str, start: WallMs) -> (FailureRecord, RequestRow) {
        let at = WallMs::from_millis(start.as_millis() + number);
        let blank =
            FailureRecord::new(RequestId(number.into()), at, "e".parse().unwrap(), "eu".parse().unwrap());
        let record = FailureRecord { tenant: tenant.parse().ok(), status: 402, ..blank };
        let country = Some("DE".to_owned());
        let marks = vec![RequestMark::Refused];
        let row = RequestRow { country, marks, ..record.row().unwrap() };
        (record, row)
    }

    fn everything() -> SearchQuery {
        SearchQuery { to: WallMs::from_millis(u64::MAX), limit: 10, ..SearchQuery::default() }
    }

    #[tokio::test]
    async fn a_search_has_each_record_once_and_none_of_a_deleted_tenant_or_another_residency() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let (_stopper, stop) = StopHandle::new();
        let log = FailureLog::start(&host, dir.path().join("failures"), 1 << 20, Counter::default(), stop);
        let start = host.wall();
        let memory = RecentRequests::new(RecentLimits::default(), WallMs::from_millis(start.as_millis() + 5));
        log.record(FailureClass::Refused, || refusal(1, "acme", start).0);
        for (number, tenant) in [(2, "acme"), (3, "deleted"), (4, "resident"), (5, "acme"), (6, "acme")] {
            log.record_with_row(FailureClass::Refused, || refusal(number, tenant, start));
        }
        for row in [5, 6].map(|number| refusal(number, "acme", start).1) {
            memory.record(RecentClass::Refused, row, RequestTimeline::default(), None, Default::default());
        }
        let may_send: TenantCheck =
            Arc::new(|id: &TenantId| (id.name.as_str() != "deleted").then(|| id.name.as_str() == "acme"));
        let in_memory = (memory.search(&everything(), &"eu".parse().unwrap()), memory.coverage());

        let found = log.search(everything(), in_memory, may_send).await.unwrap();

        let numbers: Vec<_> = found.rows.iter().map(|row| row.position().request.0).collect();
        assert_eq!((numbers, found.withheld), (vec![6, 5, 2, 1], 1));
        assert_eq!(found.rows[2], refusal(2, "acme", start).1);
        assert_eq!(log.find(RequestId(2)).await, Some(refusal(2, "acme", start).0));
    }

    #[test]
    fn a_scan_that_stops_early_says_where_to_continue() {
        let line = |number| serde_json::to_string(&refusal(number, "acme", WallMs::default()).0).unwrap();
        let file = [1, 2, 3].map(line).join("\n");
        let read = |before, parsed| {
            let query = SearchQuery { before, ..everything() };
            let reply = SearchReply::default();
            let may_send: TenantCheck = Arc::new(|_id: &TenantId| Some(true));
            let mut scan = LogScan { query, memory: MemoryCoverage::default(), may_send, reply, parsed };
            scan.read(FailureClass::Refused, &file, everything().to);
            scan.reply
        };
        let first = read(None, MAX_PARSED - 1);
        let second = read(first.searched_to, MAX_COUNTED);
        assert_eq!((first.rows.len(), second.rows.len(), second.searched_to), (1, 2, None));
    }
}
