//! The results of `portolan doctor`, and their output.

use std::fmt::Display;

use central_api::{AttentionItem, AttentionKind, AttentionSeverity};
use commands::admin::problems;
use commands::failure::{CliError, CliResult};
use commands::out;
use serde::Serialize;

/// The subject area of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Area {
    Configuration,
    Ports,
    Certificates,
    Clocks,
    Disk,
    Reachability,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(super) enum Severity {
    Ok,
    /// Needs attention, but the gateway works.
    Warning,
    Problem,
}

/// One line of the report.
#[derive(Debug, Serialize)]
struct Finding {
    check: &'static str,
    status: &'static str,
    message: String,
    /// `None` if the check passed.
    fix: Option<String>,
    /// The printed lines below the message.
    #[serde(skip)]
    details: Vec<String>,
}

/// The report: central's list, and then this machine's checks in their order.
#[derive(Debug, Default)]
pub(super) struct Findings {
    rows: Vec<Finding>,
    pub(super) listed: Vec<AttentionItem>,
}

impl Area {
    const fn of(kind: AttentionKind) -> Self {
        use AttentionKind as Kind;
        match kind {
            Kind::Clock => Self::Clocks,
            Kind::Storage => Self::Disk,
            Kind::Certificate => Self::Certificates,
            Kind::Budget
            | Kind::SpendSurge
            | Kind::Unpriced
            | Kind::KeySuspended
            | Kind::EdgeLagging
            | Kind::Placement
            | Kind::FilesNotApplied
            | Kind::VaultFailing
            | Kind::IntegrationUnusable
            | Kind::ConfigChange
            | Kind::Configuration => Self::Configuration,
            _other => Self::Reachability,
        }
    }

    const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl Severity {
    /// Deployments depend on the exit code, so warnings of load and those that a working mesh can have for days do not change it.
    const fn of(item: &AttentionItem) -> Self {
        use AttentionKind as Kind;
        match (item.severity, item.kind) {
            (AttentionSeverity::Notice, _)
            | (
                AttentionSeverity::Warning,
                Kind::Budget
                | Kind::SpendSurge
                | Kind::ModelSlow
                | Kind::ModelOverloaded
                | Kind::Unpriced
                | Kind::Latch
                | Kind::Dns
                | Kind::Certificate
                | Kind::EdgeLagging
                | Kind::Placement,
            ) => Self::Warning,
            _incident => Self::Problem,
        }
    }

    const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl Findings {
    /// Adds a finding. `fix` is dropped if the check passed.
    pub(super) fn add(&mut self, severity: Severity, area: Area, message: impl Display, fix: impl Display) {
        let fix = (severity != Severity::Ok).then(|| fix.to_string());
        self.rows.push(Finding {
            check: area.as_str(),
            status: severity.as_str(),
            message: message.to_string(),
            details: fix.iter().map(|fix| format!("fix: {fix}")).collect(),
            fix,
        });
    }

    /// Puts central's list before the other findings.
    pub(super) fn prepend(&mut self, listed: Vec<AttentionItem>) {
        let rows = listed.iter().map(|item| Finding {
            check: Area::of(item.kind).as_str(),
            status: Severity::of(item).as_str(),
            message: item.message.clone(),
            fix: Some(item.fix.clone()),
            details: problems::details(item),
        });
        self.rows.splice(..0, rows);
        self.listed = listed;
    }

    /// Whether central's list has a problem of this kind.
    pub(super) fn lists(&self, kind: AttentionKind) -> bool {
        self.listed.iter().any(|item| item.kind == kind)
    }

    pub(super) fn ok(&mut self, area: Area, message: impl Display) {
        self.add(Severity::Ok, area, message, "");
    }

    pub(super) fn warning(&mut self, area: Area, message: impl Display, fix: impl Display) {
        self.add(Severity::Warning, area, message, fix);
    }

    pub(super) fn problem(&mut self, area: Area, message: impl Display, fix: impl Display) {
        self.add(Severity::Problem, area, message, fix);
    }

    pub(super) fn problems(&self) -> usize {
        self.rows.iter().filter(|finding| finding.status == Severity::Problem.as_str()).count()
    }

    pub(super) fn print(&self, as_json: bool) -> CliResult {
        if as_json {
            let report = serde_json::json!({"problems": self.problems(), "mesh_problems": self.listed, "findings": self.rows});
            out::line(serde_json::to_string_pretty(&report).map_err(CliError::local)?);
            return Ok(());
        }
        for Finding { check, status, message, details, .. } in &self.rows {
            let mut lines = message.lines().map(str::trim);
            out::line(format_args!("{status:9}{check:15}{}", lines.next().unwrap_or_default()));
            lines
                .chain(details.iter().map(String::as_str))
                .for_each(|line| out::line(format_args!("{:24}{line}", "")));
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    #[test]
    fn the_list_comes_first_and_only_its_incidents_fail_the_check() {
        for (severity, kind, expected) in [
            ("critical", "certificate", 1),
            ("warning", "certificate", 0),
            ("warning", "member_unreachable", 1),
            ("warning", "budget", 0),
            ("warning", "spend_surge", 0),
            ("warning", "model_slow", 0),
            ("notice", "storage", 0),
        ] {
            let mut findings = Findings::default();
            findings.ok(Area::Ports, "the port is free");
            findings.prepend(vec![item(severity, kind)]);
            assert_eq!(findings.rows[0].message, "It fails.");
            assert_eq!(findings.problems(), expected, "{severity} {kind}");
        }
    }

    /// An item with only its required fields.
    pub(crate) fn item(severity: &str, kind: &str) -> AttentionItem {
        let item = serde_json::json!({
            "severity": severity, "kind": kind, "subject": "p", "message": "It fails.", "fix": "Wait.",
            "command": "portolan regions list", "age_ms": 0,
        });
        serde_json::from_value(item).unwrap()
    }
}
