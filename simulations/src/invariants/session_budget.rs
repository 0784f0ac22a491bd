//! A strict budget binds the sessions that were open before it: once their edges have it, model servers give them no more
//! responses than it pays for.

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::SESSION_BUDGET_CENTS;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let bound = evidence.history.session_responses.iter().filter(|response| response.is_under_budget);
    let describe = || format!("a response beyond the {SESSION_BUDGET_CENTS} that the budget pays for");
    summary("sessions", bound.skip(SESSION_BUDGET_CENTS).map(|response| (Some(response.at), describe())))
}

#[cfg(test)]
mod tests {
    use base::Mono;

    use super::*;
    use crate::history::SessionResponse;

    #[test]
    fn only_responses_under_the_budget_count_towards_it() {
        let mut evidence = Evidence::default();
        for (is_under_budget, count, violations) in
            [(false, 5, 0), (true, SESSION_BUDGET_CENTS, 0), (true, 1, 1)]
        {
            evidence.history.session_responses.extend(vec![
                SessionResponse {
                    at: Mono::ZERO,
                    is_under_budget
                };
                count
            ]);
            assert_eq!(judge(&evidence).len(), violations);
        }
    }
}
