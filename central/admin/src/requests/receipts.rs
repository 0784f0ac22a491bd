//! The receipts' part in the request search. They have every admitted request, whatever became of its edge.

use base::{Code, UserHash, WallMs};
use central_core::ReplicatedState;
use central_services::usage::Freshness;
use telemetry::recent::{Condition, FilterField, RequestFilter, RequestMark, SearchQuery};
use usage_store::{Dimension, ReceiptMatches, ReceiptSearch, SearchCondition, SearchTerm};
use wire::catalog::Tenant;

use super::RECEIPTS_TIMEOUT;
use crate::AdminState;

const NOT_RECORDED: &str = "Receipts were not searched, because they have no country and none of the marks stream, fallback, \
                            replay, downgrade and continued.";
const UNREADABLE: &str = "The receipts cannot be read at this node, so only the edges were searched.";

/// Searches without asking a majority. An error is the response's notice.
pub(super) async fn search(
    admin: &AdminState,
    query: &SearchQuery,
    now: WallMs,
) -> Result<ReceiptMatches, &'static str> {
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let tenants = query.tenants.0.as_ref();
    let search = ReceiptSearch {
        terms: terms(&query.filter).ok_or(NOT_RECORDED)?,
        tenants: tenants
            .map(|names| names.iter().filter_map(|name| catalog.tenants.get(name)).map(Tenant::id).collect()),
        from: query.from,
        to: query.to,
        before: query.before.map(|cursor| (cursor.ended, cursor.request)),
        limit: query.limit,
        bucket_ms: query.bucket_ms(),
        skips_counts: false,
    };
    let store = admin.usage.queries(&admin.consensus, Freshness::Applied);
    let searching = admin.histograms.search(search, now, |search| store.search(search));
    admin.host.timeout(RECEIPTS_TIMEOUT, searching).await.ok().and_then(Result::ok).ok_or(UNREADABLE)
}

/// `None` if a term needs what receipts do not record.
fn terms(filter: &RequestFilter) -> Option<Vec<SearchTerm>> {
    let mut terms = Vec::new();
    for term in filter.terms() {
        let alternatives: Vec<Vec<SearchCondition>> =
            term.alternatives.iter().map(conditions).collect::<Option<_>>()?;
        terms.push(SearchTerm { is_negated: term.is_negated, any_of: alternatives.concat() });
    }
    Some(terms)
}

/// The conditions of which one holds for a receipt whose request meets `condition`.
fn conditions(condition: &Condition) -> Option<Vec<SearchCondition>> {
    Some(match condition {
        Condition::Text(field, value) => return text_conditions(*field, value),
        // A receipt has no status, so the usual one of its outcome or error code stands in.
        Condition::Status(lowest, highest) => {
            let statuses = *lowest..=*highest;
            let codes = Code::ALL.iter().filter(|code| statuses.contains(&code.status()));
            let outcomes = ["complete", "cut"].into_iter().filter(|_outcome| statuses.contains(&200));
            let answered = outcomes.map(|outcome| equal(Dimension::Outcome, outcome));
            codes.map(|code| SearchCondition::FailedWith(code.as_str())).chain(answered).collect()
        }
        Condition::Outcome(outcome) => {
            let name = serde_json::to_value(outcome).ok()?;
            vec![equal(Dimension::Outcome, name.as_str()?)]
        }
        Condition::SlowerThanUs(limit) => vec![SearchCondition::SlowerThanMs(limit / 1_000)],
        Condition::Mark(RequestMark::Refused) => Vec::new(),
        Condition::Mark(RequestMark::Retry) => vec![SearchCondition::Retried],
        Condition::Mark(RequestMark::Cache) => vec![SearchCondition::CachedInput],
        Condition::Mark(RequestMark::Shadow) => vec![equal(Dimension::Kind, "shadow")],
        Condition::Mark(_only_at_the_edge) => return None,
    })
}

fn text_conditions(field: FilterField, value: &str) -> Option<Vec<SearchCondition>> {
    let is = |dimension| equal(dimension, value);
    Some(match field {
        FilterField::Request => vec![SearchCondition::Request(value.parse().ok()?)],
        FilterField::UserHash => vec![SearchCondition::User(UserHash(u64::from_str_radix(value, 16).ok()?))],
        FilterField::Edge => vec![SearchCondition::Edge(value.to_owned())],
        FilterField::Model => vec![is(Dimension::Model), is(Dimension::RequestedModel)],
        FilterField::ServedBy => {
            vec![is(Dimension::ServedBy), SearchCondition::Prefix(Dimension::ServedBy, format!("{value}:"))]
        }
        FilterField::Tenant => vec![is(Dimension::Tenant)],
        FilterField::App => vec![is(Dimension::App)],
        FilterField::Key => vec![is(Dimension::Key)],
        FilterField::Scenario => vec![is(Dimension::Scenario)],
        FilterField::Provider => vec![is(Dimension::Provider)],
        FilterField::Region => vec![is(Dimension::Region)],
        FilterField::Operation => vec![is(Dimension::Operation)],
        FilterField::Rule => vec![is(Dimension::Rule)],
        FilterField::Code => vec![is(Dimension::Code)],
        FilterField::Country => return None,
    })
}

fn equal(dimension: Dimension, value: &str) -> SearchCondition {
    SearchCondition::Equal(dimension, value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(text: &str) -> Option<Vec<SearchTerm>> {
        terms(&RequestFilter::parse(text, &|name| Ok(vec![name.to_owned()])).unwrap())
    }

    #[test]
    fn a_term_becomes_conditions_on_receipts_unless_they_do_not_record_its_field() {
        let any_of = |text: &str| translate(text).unwrap().remove(0).any_of;
        assert_eq!(any_of("outcome:refused,caller_gone"), [equal(Dimension::Outcome, "caller_gone")]);
        assert_eq!(any_of("slower:2s"), [SearchCondition::SlowerThanMs(2_000)]);
        assert!(any_of("status:4xx").contains(&SearchCondition::FailedWith("rate_limited")));
        assert!(any_of("status:200").contains(&equal(Dimension::Outcome, "complete")));
        for text in ["tenant:acme -country:de", "is:retry,stream"] {
            assert_eq!(translate(text), None, "{text}");
        }
    }
}
