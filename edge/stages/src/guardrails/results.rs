//! Records the results of a call's guardrails, and turns them into errors for its client. Neither holds checked text.

use std::sync::Arc;

use base::Code;
use content::{ContentError, Place, RuleScanner};
use edge_front::rejection::Rejection;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use telemetry::record::{GuardrailRecord, GuardrailResult, GuardrailStage};

use super::CallPolicy;

/// The most rule names in one result. An external guard chooses its own.
const MAX_RULE_NAMES: usize = 128;

/// Counts the unread parts among a record's matches.
const UNREAD: &str = "_unread";

impl CallPolicy {
    /// Whether the response may be served again: every enforcing guardrail gave a verdict, and none blocked.
    pub(crate) fn is_cacheable(&self) -> bool {
        let is_enforced = |name| self.guardrails.iter().any(|one| one.name() == name && one.is_enforced());
        let results = self.results.lock();
        !results.iter().any(|one| one.result >= GuardrailResult::Error && is_enforced(&one.name))
    }

    /// Adds a check's result and its matches by rule.
    pub(super) fn record<'a>(
        &self,
        (guardrail, stage): (&CompiledGuardrail, GuardrailStage),
        result: GuardrailResult,
        matches: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        self.update((guardrail, stage), result, |record| {
            for (rule, count) in matches {
                if record.rules.len() < MAX_RULE_NAMES || record.rules.contains_key(rule) {
                    *record.rules.entry(rule.to_owned()).or_default() += count;
                }
            }
        });
    }

    /// Records that a check gave no verdict.
    pub(super) fn record_error(&self, check: (&CompiledGuardrail, GuardrailStage), reason: &str) {
        self.update(check, GuardrailResult::Error, |record| record.error = Some(reason.to_owned()));
    }

    /// Records that a check left `parts` unread.
    pub(super) fn record_unread(&self, check: (&CompiledGuardrail, GuardrailStage), parts: u64) {
        if parts > 0 {
            self.record(check, GuardrailResult::Unread, [(UNREAD, parts)]);
        }
    }

    /// Records the findings of a scanner with the rules of `guardrails`, and the `error` that ended its scan.
    ///
    /// # Errors
    /// [`Rejection`] if `error` refuses the call.
    pub(super) fn record_scan(
        &self,
        (guardrails, stage): (&[Arc<CompiledGuardrail>], GuardrailStage),
        scanner: &RuleScanner,
        error: Option<ContentError>,
    ) -> Result<(), Rejection> {
        for (guardrail, findings) in guardrails.iter().zip(scanner.findings()) {
            let result = match findings.blocked_by() {
                Some(_rule) => GuardrailResult::Blocked,
                None if findings.has_masked() => GuardrailResult::Masked,
                None if findings.is_empty() => GuardrailResult::Passed,
                None => GuardrailResult::Observed,
            };
            self.record((guardrail, stage), result, findings.iter().map(|one| (&*one.rule, one.count)));
            self.record_unread((guardrail, stage), scanner.unread_parts());
        }
        let Some(error) = error else { return Ok(()) };
        if error == ContentError::Unread
            && let Some(guardrail) = guardrails.iter().find(|one| one.options().blocks_unread)
        {
            return Err(self.refuse_unread((guardrail, stage), scanner.place()));
        }
        match scanner.blocked_by().and_then(|(set, rule)| Some((guardrails.get(set)?, rule))) {
            Some((guardrail, rule)) if matches!(error, ContentError::Blocked) => {
                Err(self.blocked((guardrail, stage), Some(rule), scanner.place()))
            }
            _no_block if matches!(error, ContentError::Document(_) | ContentError::Unmaskable) => {
                let mut all =
                    guardrails.iter().zip(scanner.findings()).filter(|(one, _found)| one.is_enforced());
                let is_cause =
                    |found: &guardrails::Findings| error != ContentError::Unmaskable || found.has_masked();
                let Some((guardrail, _found)) = all.find(|(_one, found)| is_cause(found)) else {
                    return self.record_content_error((guardrails, stage), error);
                };
                self.record((guardrail, stage), GuardrailResult::Blocked, []);
                Err(self.blocked((guardrail, stage), Some(&error.to_string()), scanner.place()))
            }
            _no_block => self.record_content_error((guardrails, stage), error),
        }
    }

    /// Records that `guardrails` could not read or edit a body.
    ///
    /// # Errors
    /// [`Rejection`] if one of them is enforced. `on_error` does not apply, since a client could provoke the error.
    pub(super) fn record_content_error(
        &self,
        (guardrails, stage): (&[Arc<CompiledGuardrail>], GuardrailStage),
        error: ContentError,
    ) -> Result<(), Rejection> {
        let reason = match error {
            ContentError::TooLarge { .. } => "too_large",
            _other => "uninspectable",
        };
        guardrails.iter().for_each(|guardrail| self.record_error((guardrail, stage), reason));
        let Some(enforced) = guardrails.iter().find(|guardrail| guardrail.is_enforced()) else {
            return Ok(());
        };
        self.record((enforced, stage), GuardrailResult::Blocked, []);
        let message =
            format!("The guardrail {} blocked the {}, because {error}.", enforced.name(), stage.as_str());
        Err(Rejection::new(Code::GuardrailBlocked, message))
    }

    /// Records a block for a part that the guardrail cannot read, and returns its error.
    pub(super) fn refuse_unread(
        &self,
        check: (&CompiledGuardrail, GuardrailStage),
        place: Place,
    ) -> Rejection {
        self.record(check, GuardrailResult::Blocked, []);
        self.blocked(check, Some("an image, a recording or a file that it cannot read"), place)
    }

    /// The error for content at `place` that a guardrail blocked.
    pub(super) fn blocked(
        &self,
        (guardrail, stage): (&CompiledGuardrail, GuardrailStage),
        rule: Option<&str>,
        mut place: Place,
    ) -> Rejection {
        let rule = rule.map(|rule| format!(" ({rule})")).unwrap_or_default();
        let cause = format!("The guardrail {} blocked the {}{rule}.", guardrail.name(), stage.as_str());
        let refuse = |remedy: &str| Rejection::new(Code::GuardrailBlocked, format!("{cause}{remedy}"));
        if let Place { field: "input", index: Some(index) } = place {
            place.index = index.checked_sub(self.stored_items.get().copied().unwrap_or_default());
            if place.index.is_none() {
                return refuse(" That content is in a stored turn; continue from an earlier response.")
                    .with_param("previous_response_id");
            }
        }
        match stage {
            GuardrailStage::Response => refuse(""),
            GuardrailStage::Request if place.field.is_empty() => {
                refuse(" Remove that content and send it again.")
            }
            GuardrailStage::Request => {
                refuse(&format!(" Remove that content from {place} and send it again."))
                    .with_param(place.to_string())
            }
        }
    }

    fn update(
        &self,
        (guardrail, stage): (&CompiledGuardrail, GuardrailStage),
        result: GuardrailResult,
        change: impl FnOnce(&mut GuardrailRecord),
    ) {
        let name = guardrail.name();
        let mut results = self.results.lock();
        if let Some(record) = results.iter_mut().find(|one| one.name == *name && one.stage == stage) {
            record.result = record.result.max(result);
            return change(record);
        }
        let mut record = GuardrailRecord { name: name.clone(), stage, result, rules: [].into(), error: None };
        change(&mut record);
        results.push(record);
    }
}

/// The error for a text that a guardrail failed to check.
pub(super) fn unavailable(
    (guardrail, stage): (&CompiledGuardrail, GuardrailStage),
    why: impl std::fmt::Display,
) -> Rejection {
    let name = guardrail.name();
    let stage = stage.as_str();
    let message = format!(
        "The guardrail {name} could not check the {stage}: {why}. Tell your operator if it persists."
    );
    Rejection::new(Code::GuardrailUnavailable, message)
}

/// The error for a scan that did not run to its end, as when the process shuts down.
pub(super) fn interrupted() -> Rejection {
    Rejection::new(Code::GuardrailUnavailable, "A guardrail's check was interrupted. Retry.")
}
