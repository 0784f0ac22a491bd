//! Lets the viewers of one live search share its result, so that their number does not matter to the edges.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use central_api::RequestsResponse;
use central_core::access::Reach;
use runtime::Lock;
use tokio::sync::OnceCell;

/// How long after its start a search is shared. The console polls at this interval, so it never gets a result twice.
const SHARED_FOR: Duration = Duration::from_secs(2);
/// The most searches that are shared. Further ones run alone.
const MAX_SEARCHES: usize = 32;

/// The live searches that began recently.
#[derive(Debug, Default)]
pub struct LiveSearches(Lock<Vec<LiveSearch>>);

#[derive(Debug)]
struct LiveSearch {
    parameters: Vec<(String, String)>,
    reach: Reach,
    started: Mono,
    result: Arc<OnceCell<RequestsResponse>>,
}

impl LiveSearches {
    /// The result of an equal search by a reader with equal rights. The first caller fills it.
    pub(super) fn result(
        &self,
        parameters: Vec<(String, String)>,
        reach: &Reach,
        now: Mono,
    ) -> Arc<OnceCell<RequestsResponse>> {
        let mut searches = self.0.lock();
        searches.retain(|search| now.since(search.started) < SHARED_FOR);
        if let Some(equal) =
            searches.iter().find(|search| search.parameters == parameters && search.reach == *reach)
        {
            return Arc::clone(&equal.result);
        }
        let result = Arc::default();
        if searches.len() < MAX_SEARCHES {
            searches.push(LiveSearch {
                parameters,
                reach: reach.clone(),
                started: now,
                result: Arc::clone(&result),
            });
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_shared_for_two_seconds_and_never_with_another_reader_or_query() {
        let searches = LiveSearches::default();
        let result = |query: &str, reach: &Reach, ms: u64| {
            searches.result(
                vec![("q".to_owned(), query.to_owned())],
                reach,
                Mono::default() + Duration::from_millis(ms),
            )
        };
        result("", &Reach::Mesh, 0).set(RequestsResponse::default()).unwrap();
        assert!(!result("key:a", &Reach::Mesh, 1).initialized());
        assert!(!result("", &Reach::Tenants(["acme".parse().unwrap()].into()), 1).initialized());
        assert!(result("", &Reach::Mesh, 1_999).initialized());
        assert!(!result("", &Reach::Mesh, 2_000).initialized());
    }
}
