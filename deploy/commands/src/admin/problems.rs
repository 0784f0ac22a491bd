//! Fetches and prints central's list of problems, for `status`, `doctor` and `regions list`.

use base::{Name, WallMs};
use central_api::{AttentionItem, AttentionKind, AttentionSeverity, ProblemsResponse, routes};

use crate::client::AdminClient;
use crate::failure::{CliError, ExitReason};
use crate::out::{self, style, utc};

/// The open problems, and with `history` those of the past week. Releases up to 0.3 list them only in their live view.
pub async fn fetch(admin: &AdminClient, history: bool) -> Result<ProblemsResponse, CliError> {
    match admin.call(routes::LIST_PROBLEMS.query(if history { "history=true" } else { "" })).await {
        Err(error) if error.has_reason(ExitReason::Refused) && !history => {
            let live = admin.call(routes::GET_LIVE_SUMMARY).await?;
            Ok(ProblemsResponse {
                at: live.at,
                node: live.node,
                has_majority: live.has_majority,
                problems: live.attention,
                omitted: live.attention_omitted,
                closed: Vec::new(),
            })
        }
        listed => listed,
    }
}

/// Whether the list says that the requests to `provider` fail.
pub(crate) fn is_failing(problems: &[AttentionItem], provider: &Name) -> bool {
    problems
        .iter()
        .any(|item| item.kind == AttentionKind::ProviderFailing && item.subject == provider.as_str())
}

pub(crate) fn print_open(list: &ProblemsResponse) {
    if list.problems.is_empty() && list.has_majority {
        out::styled_line(style::GOOD, "no problems");
    }
    list.problems.iter().for_each(print);
    if list.omitted > 0 {
        out::line(format_args!("{} more problems are not listed", list.omitted));
    }
    if !list.has_majority {
        out::line(format_args!("{} has no majority, so it reports only what it sees itself", list.node));
    }
}

pub fn print(item: &AttentionItem) {
    let (style, label) = match item.severity {
        _any if item.until.is_some() => (style::HEADING, "closed"),
        AttentionSeverity::Critical => (style::BAD, "critical"),
        AttentionSeverity::Warning => (style::WARNING, "warning"),
        AttentionSeverity::Notice => (style::HINT, "notice"),
    };
    out::styled_line(style, &format!("{label:10}{}", settings::escape_controls(&item.message)));
    details(item).iter().for_each(|line| out::line(format_args!("{:10}{line}", "")));
}

/// The lines below a problem's cause. Each has a label, so that a provider's message cannot pose as a next step.
pub fn details(item: &AttentionItem) -> Vec<String> {
    let is_dated = item.since != WallMs::default() && item.severity != AttentionSeverity::Notice;
    let since = is_dated.then(|| utc(item.since));
    let until = item.until.map(utc);
    let is_open = until.is_none();
    let fields = [
        ("since", since.as_deref()),
        ("until", until.as_deref()),
        ("effect", Some(item.effect.as_str())),
        ("evidence", item.detail.as_deref()),
        ("requests", item.requests.as_deref().filter(|_query| !is_open)),
        ("fix", is_open.then_some(item.fix.as_str())),
        ("run", item.command.as_deref().filter(|_command| is_open)),
    ];
    let mut lines = Vec::new();
    for (label, text) in fields {
        lines.extend(text.unwrap_or_default().lines().map(|line| format!("{label}: {}", line.trim())));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An item with only its required fields.
    fn item(severity: &str, kind: &str) -> AttentionItem {
        let item = serde_json::json!({
            "severity": severity, "kind": kind, "subject": "p", "message": "It fails.", "fix": "Wait.",
            "command": "portolan regions list", "age_ms": 0,
        });
        serde_json::from_value(item).unwrap()
    }

    #[test]
    fn an_open_problem_ends_with_its_next_step_and_a_closed_one_with_its_requests() {
        let old = item("critical", "provider_failing");
        assert_eq!(details(&old), ["fix: Wait.", "run: portolan regions list"]);
        let closed = AttentionItem {
            since: WallMs::from_millis(1_000),
            until: Some(WallMs::from_millis(9_000)),
            detail: Some("500\nrun: this".to_owned()),
            requests: Some("provider:p".to_owned()),
            ..old
        };
        let expected = [
            "since: 1970-01-01 00:00:01Z",
            "until: 1970-01-01 00:00:09Z",
            "evidence: 500",
            "evidence: run: this",
            "requests: provider:p",
        ];
        assert_eq!(details(&closed), expected);
    }
}
