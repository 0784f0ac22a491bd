//! Merges the edges' replies and the matching receipts into one page, in which each request appears once.

use std::cmp::Reverse;

use base::WallMs;
use central_api as api;
use central_core::access::Reach;
use telemetry::recent::{RequestRow, SearchCursor, SearchQuery, SearchReply};
use usage_store::ReceiptMatches;
use wire::control::NodeAddr;

/// The results of the sources that have answered.
pub(super) struct MergedSearch {
    /// It keeps the newest `limit` rows and one more.
    response: api::RequestsResponse,
    limit: usize,
    /// The latest position at which a source stopped early. The page ends there.
    searched_to: Option<SearchCursor>,
    /// The time from which all edges have their refusals, which leave no receipt.
    refusals_from: WallMs,
}

impl MergedSearch {
    pub(super) fn new(query: &SearchQuery) -> Self {
        let response = api::RequestsResponse {
            from: query.from,
            to: query.to,
            histogram: query.empty_histogram(),
            bucket_ms: query.bucket_ms(),
            ..api::RequestsResponse::default()
        };
        Self { response, limit: query.limit, searched_to: None, refusals_from: WallMs::default() }
    }

    pub(super) fn add_edge(&mut self, edge: NodeAddr, reply: Option<SearchReply>) {
        let response = &mut self.response;
        let Some(reply) = reply else {
            response.unresponsive.push(edge.name);
            return;
        };
        for (sum, bucket) in response.histogram.iter_mut().zip(reply.histogram) {
            sum.complete = sum.complete.saturating_add(bucket.complete);
            sum.refused = sum.refused.saturating_add(bucket.refused);
            sum.failed = sum.failed.saturating_add(bucket.failed);
        }
        response.sampled |= reply.sampled;
        response.kept_from = response.kept_from.max(Some(reply.kept_from));
        response.counted_from = response.counted_from.max(reply.counted_from);
        if reply.withheld > 0 {
            response.withheld.push(api::WithheldRequests {
                node: edge.name,
                region: edge.region,
                count: reply.withheld,
            });
        }
        self.refusals_from = self.refusals_from.max(reply.logged_from.unwrap_or(reply.kept_from));
        self.searched_to = self.searched_to.max(reply.searched_to);
        self.add_rows(reply.rows);
    }

    /// Adds the receipts or the reason for their absence, cuts the page, and removes what a tenant's members may not see.
    pub(super) fn finish(
        mut self,
        receipts: Result<ReceiptMatches, &str>,
        reach: &Reach,
    ) -> api::RequestsResponse {
        match receipts {
            Ok(matches) => self.add_receipts(&matches),
            Err(notice) => self.response.notice = Some(notice.to_owned()),
        }
        let Self { mut response, limit, searched_to: mut next, .. } = self;
        response.requests.retain(|row| Some(row.position()) >= next);
        if response.requests.len() > limit {
            response.requests.truncate(limit);
            next = response.requests.last().map(RequestRow::position);
        }
        response.next = next.map(|cursor| cursor.to_string());
        response.kept_from = response.kept_from.filter(|kept| *kept > response.from);
        if *reach != Reach::Mesh {
            response.requests.iter_mut().for_each(|row| row.provider = None);
        }
        response.unresponsive.sort();
        response.withheld.sort_by(|one, other| one.node.cmp(&other.node));
        response
    }

    fn add_receipts(&mut self, matches: &ReceiptMatches) {
        let response = &mut self.response;
        for bucket in &mut response.histogram {
            let Some(counts) = matches.counts.get(&bucket.from) else { continue };
            // Both count the same requests. Edges know the latest ones first, but an estimate yields to a count.
            if response.sampled && matches.counted_from < Some(bucket.from) {
                (bucket.complete, bucket.failed) = (0, 0);
            }
            bucket.complete = bucket.complete.max(counts.complete);
            bucket.failed = bucket.failed.max(counts.failed);
        }
        response.kept_from = matches.kept_from.max(Some(self.refusals_from));
        response.counted_from = response.counted_from.max(matches.counted_from);
        let searched_to = matches.searched_to.map(|(ended, request)| SearchCursor { ended, request });
        self.searched_to = self.searched_to.max(searched_to);
        let mut rows: Vec<RequestRow> = Vec::new();
        for (edge, receipt) in &matches.receipts {
            let row = RequestRow::from_stored_receipt(receipt, edge.clone());
            match response.requests.iter_mut().chain(&mut rows).find(|known| known.request == row.request) {
                // The requests that a sampled row stood for now have rows of their own.
                Some(known) => known.weight = 1,
                None => rows.push(row),
            }
        }
        // A session has several receipts, so a full page of them can make a short page of rows.
        if let Some((_edge, last)) = matches.receipts.get(self.limit) {
            self.searched_to =
                self.searched_to.max(Some(SearchCursor { ended: last.at, request: last.request }));
        }
        self.add_rows(rows);
    }

    fn add_rows(&mut self, rows: Vec<RequestRow>) {
        let requests = &mut self.response.requests;
        requests.extend(rows);
        requests.sort_by_cached_key(|row| Reverse(row.position()));
        requests.dedup_by(|one, other| one.request == other.request);
        requests.truncate(self.limit + 1);
    }
}

#[cfg(test)]
mod tests {
    use base::{RequestId, Role};
    use usage_store::MatchCounts;
    use wire::ledger::{Receipt, ReceiptKind};

    use super::*;

    fn query() -> SearchQuery {
        SearchQuery { to: WallMs::from_millis(100), limit: 3, ..SearchQuery::default() }
    }

    fn edge(name: &str) -> NodeAddr {
        let name = name.parse().unwrap();
        let region = "eu".parse().unwrap();
        NodeAddr { name, role: Role::Edge, region, mesh: ([127, 0, 0, 1], 1).into() }
    }

    fn reply(ends: &[u64]) -> SearchReply {
        let row = |end: &u64| RequestRow {
            provider: "p".parse().ok(),
            status: Some(502),
            ..RequestRow::new(
                RequestId((*end).into()),
                WallMs::from_millis(*end),
                edge("e").name,
                edge("e").region,
            )
        };
        let mut histogram = query().empty_histogram();
        histogram[0].failed = ends.len() as u64;
        SearchReply { rows: ends.iter().map(row).collect(), histogram, ..SearchReply::default() }
    }

    fn receipts(ends: &[u64]) -> ReceiptMatches {
        let receipt = |end: &u64| {
            let request = RequestId((*end).into());
            let at = WallMs::from_millis(*end);
            (edge("e").name, Receipt::blank(ReceiptKind::Call, request, at, edge("e").region))
        };
        let counts = [(WallMs::default(), MatchCounts { complete: 0, failed: ends.len() as u64 })].into();
        ReceiptMatches { receipts: ends.iter().map(receipt).collect(), counts, ..ReceiptMatches::default() }
    }

    #[test]
    fn replies_are_merged_into_one_page_that_names_what_is_missing() {
        let mut merged = MergedSearch::new(&query());
        merged.add_edge(edge("a"), Some(reply(&[9, 4, 1])));
        merged.add_edge(edge("b"), None);
        merged.add_edge(edge("c"), Some(SearchReply { withheld: 5, ..reply(&[7, 2]) }));
        let response = merged.finish(Err("unreadable"), &Reach::Tenants(["acme".parse().unwrap()].into()));

        let rows: Vec<_> =
            response.requests.iter().map(|row| (row.ended.as_millis(), row.provider.is_some())).collect();
        assert_eq!(rows, [(9, false), (7, false), (4, false)]);
        assert_eq!(response.next, Some(format!("4.{}", RequestId(4))));
        assert_eq!(response.notice.as_deref(), Some("unreadable"));
        assert_eq!((response.histogram[0].failed, response.unresponsive), (5, vec![edge("b").name]));
        assert_eq!((response.withheld[0].node.as_str(), response.withheld[0].count), ("c", 5));
    }

    #[test]
    fn a_request_with_a_receipt_appears_once_with_the_details_of_its_edge() {
        let mut merged = MergedSearch::new(&query());
        let kept_from = WallMs::from_millis(8);
        let logged_from = Some(WallMs::default());
        merged.add_edge(edge("a"), Some(SearchReply { kept_from, logged_from, ..reply(&[9]) }));
        let response = merged.finish(Ok(receipts(&[9, 5])), &Reach::Mesh);

        let rows: Vec<_> = response.requests.iter().map(|row| (row.ended.as_millis(), row.status)).collect();
        assert_eq!(rows, [(9, Some(502)), (5, None)]);
        assert_eq!((response.histogram[0].failed, response.kept_from, response.next), (2, None, None));
    }

    #[test]
    fn a_page_ends_where_a_source_stopped_so_that_the_next_one_skips_nothing() {
        let mut merged = MergedSearch::new(&query());
        merged.add_edge(edge("a"), Some(reply(&[9, 2])));
        let searched_to = Some((WallMs::from_millis(6), RequestId(0)));
        let response = merged.finish(Ok(ReceiptMatches { searched_to, ..receipts(&[7]) }), &Reach::Mesh);
        assert_eq!((response.requests.len(), response.next), (2, Some(format!("6.{}", RequestId(0)))));
    }
}
