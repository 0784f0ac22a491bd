//! The sentence that sums up a request. It names no provider or replica, so a tenant's members may read it.

use telemetry::recent::{RequestMark, RequestRow, RequestTimeline};
use wire::ledger::Outcome;

pub(super) fn sentence(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let first_byte = row.first_byte_us.map(|us| format!("{} to first byte", duration(us)));
    let cost = row.cost.filter(|cost| cost.0 > 0).map(|cost| cost.to_string());
    let parts: Vec<_> = [outcome(row, timeline)].into_iter().chain(first_byte).chain(cost).collect();
    parts.join("; ")
}

fn outcome(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let code = row.code.as_deref().map(|code| format!(" ({code})")).unwrap_or_default();
    match row.outcome {
        _any if row.marks.contains(&RequestMark::Replay) => {
            format!("Answered in {} with a stored response{code}", row.region)
        }
        _any if row.marks.contains(&RequestMark::Refused) => {
            let budget =
                timeline.and_then(|one| one.budget.as_ref()).map(|name| format!(" by the budget {name}"));
            let limit =
                timeline.and_then(|one| one.limit.as_ref()).map(|name| format!(" by the limit {name}"));
            format!("Refused in {}{}{code}", row.region, budget.or(limit).unwrap_or_default())
        }
        Outcome::Complete => format!("Served {}{}", place(row), earlier_failures(row, timeline)),
        Outcome::Failed if row.attempts > 1 => format!("Failed after {} attempts{code}", row.attempts),
        Outcome::Failed => format!("Failed{code}"),
        Outcome::Cut => format!("The response broke off{code}"),
        Outcome::CallerGone => "The client disconnected first".to_owned(),
        Outcome::Lost => "The outcome is unknown, because the edge crashed".to_owned(),
    }
}

fn place(row: &RequestRow) -> String {
    let path = row.served_by.as_deref().unwrap_or("local");
    match path.split_once(':') {
        Some(("peer", region)) => format!("in {region}"),
        Some((_relay, node)) => format!("by a provider through {node}"),
        None if path == "direct" => format!("by a provider from {}", row.region),
        None => format!("in {}", row.region),
    }
}

fn earlier_failures(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let mut hops = timeline.into_iter().flat_map(|one| &one.attempts).flat_map(|attempt| &attempt.hops);
    let cause =
        hops.find_map(|hop| Some(format!(" ({} at {})", hop.code.as_ref()?, hop.node))).unwrap_or_default();
    match row.attempts.saturating_sub(1) {
        0 => String::new(),
        1 => format!(" after a failed attempt{cause}"),
        failed => format!(" after {failed} failed attempts{cause}"),
    }
}

fn duration(us: u64) -> String {
    match us {
        ..10_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        10_000..10_000_000 => format!("{} ms", us / 1_000),
        _longer => format!("{} s", us / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use base::{NanoUsd, RequestId, WallMs};

    use super::*;

    #[test]
    fn the_sentence_gives_the_place_the_cause_the_first_byte_and_the_cost() {
        let blank =
            RequestRow::new(RequestId(1), WallMs::default(), "e".parse().unwrap(), "eu".parse().unwrap());
        let served = RequestRow {
            outcome: Outcome::Complete,
            served_by: Some("peer:us".to_owned()),
            attempts: 2,
            first_byte_us: Some(412_345),
            cost: Some(NanoUsd(3_100_000)),
            ..blank.clone()
        };
        assert_eq!(
            sentence(&served, None),
            "Served in us after a failed attempt; 412 ms to first byte; $0.0031"
        );

        let code = Some("budget_exceeded".to_owned());
        let refused = RequestRow { marks: vec![RequestMark::Refused], code, cost: Some(NanoUsd(0)), ..blank };
        let timeline = RequestTimeline { budget: "day".parse().ok(), ..RequestTimeline::default() };
        assert_eq!(sentence(&refused, Some(&timeline)), "Refused in eu by the budget day (budget_exceeded)");
    }
}
