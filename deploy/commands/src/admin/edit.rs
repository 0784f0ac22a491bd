//! `portolan config delete` and `portolan config edit`, and what all configuration changes share: confirmation and output.

use base::Epoch;
use central_api::{ApplyRequest, ChangeResponse, EditRequest, PlanResponse, routes};
use central_core::plan::PlanAction;

use crate::args::{DeleteArgs, EditArgs, SetArgs};
use crate::client::AdminClient;
use crate::confirm::{confirm, will_ask};
use crate::failure::{CliError, CliResult};
use crate::out::{self, style};

/// Maximum number of objects that are listed before a question.
const MAX_LISTED: usize = 50;

pub fn delete(options: &DeleteArgs) -> CliResult {
    let request = request(&options.kind, options.names.clone(), Vec::new(), &options.edit);
    options.edit.report.run(async |admin| {
        print_edit(&confirmed_deletion(admin, request, options.confirm.yes).await?, &options.edit)
    })
}

/// Deletes objects. A person at a terminal sees them first, and is asked.
pub(crate) async fn confirmed_deletion(
    admin: &AdminClient,
    mut request: EditRequest,
    yes: bool,
) -> Result<ChangeResponse, CliError> {
    if !request.dry_run && will_ask(yes) {
        let trial = EditRequest { dry_run: true, ..request.clone() };
        let planned = admin.send(routes::DELETE_OBJECTS, &trial).await?;
        out::stderr_line(planned.text.trim_end());
        confirm(&format!("Delete from the mesh at {}?", admin.address()), false)?;
        request.base = Some(planned.epoch);
    }
    admin.send(routes::DELETE_OBJECTS, &request).await
}

pub fn set(options: &SetArgs) -> CliResult {
    let request = request(&options.kind, vec![options.name.clone()], options.fields.clone(), &options.edit);
    options
        .edit
        .report
        .run(async |admin| print_edit(&admin.send(routes::SET_FIELDS, &request).await?, &options.edit))
}

pub fn request(kind: &str, names: Vec<String>, fields: Vec<String>, options: &EditArgs) -> EditRequest {
    let note = options.note.clone();
    let base = options.base.map(Epoch);
    let dry_run = options.dry_run;
    EditRequest { kind: kind.to_owned(), names, fields, note, base, dry_run }
}

fn print_edit(changed: &ChangeResponse, options: &EditArgs) -> CliResult {
    print_change(changed, options.report.json)?;
    if options.dry_run {
        out::stderr_line("dry run: nothing was changed");
    }
    Ok(())
}

/// Asks before pruning removes anything. The request is then tied to the epoch whose plan was shown.
pub(crate) async fn confirm_prune(admin: &AdminClient, request: &mut ApplyRequest, yes: bool) -> CliResult {
    if !request.prune || !will_ask(yes) {
        return Ok(());
    }
    let PlanResponse { plan, faults, .. } = admin.send(routes::PLAN_FILES, &*request).await?;
    request.base.get_or_insert(plan.base);
    let removed: Vec<_> = plan.steps.iter().filter(|step| step.action == PlanAction::Remove).collect();
    // With faults, `apply` changes nothing and reports them.
    if removed.is_empty() || !faults.is_empty() {
        return Ok(());
    }
    removed.iter().take(MAX_LISTED).for_each(|step| out::stderr_line(format_args!("- {}", step.object)));
    if let more @ 1.. = removed.len().saturating_sub(MAX_LISTED) {
        out::stderr_line(format_args!("and {more} more"));
    }
    confirm(&format!("Apply the files, and delete these from the mesh at {}?", admin.address()), false)
}

pub(crate) fn print_change(changed: &ChangeResponse, as_json: bool) -> CliResult {
    out::report(as_json, changed, || {
        let text = changed.text.trim_end();
        print_plan(text);
        if changed.changed && !text.ends_with(ChangeResponse::NO_NEW_EPOCH) {
            out::line(format_args!("epoch {} is now active", changed.epoch));
        } else if text.is_empty() {
            out::line(format_args!("nothing to change; epoch {} remains active", changed.epoch));
        }
    })
}

/// Prints a plan without its summary, which is about epochs. A new object's fields are mostly defaults, so only its
/// address, its prices and its warnings are shown.
pub fn print_steps(text: &str) {
    let mut is_new = false;
    let is_shown = |line: &&str| {
        if let Some(field) = line.strip_prefix("    ") {
            let starts = ["!", "base_url:", "known_models:", "price.input:", "price.output:"];
            return !is_new || starts.iter().any(|start| field.starts_with(*start));
        }
        is_new = line.starts_with('+');
        line.starts_with(['+', '~', '-', '!'])
    };
    let steps: Vec<_> = text.lines().filter(is_shown).collect();
    print_plan(&steps.join("\n"));
    if steps.iter().all(|line| line.starts_with('!')) {
        out::line("nothing to change");
    }
}

/// Prints a plan, with its additions, changes and removals in colour.
pub(crate) fn print_plan(text: &str) {
    let styles =
        [("+ ", style::GOOD), ("~ ", style::WARNING), ("- ", style::BAD), ("    ! ", style::WARNING)];
    for line in text.lines() {
        match styles.into_iter().find(|(sign, _style)| line.starts_with(sign)) {
            Some((_sign, style)) => out::styled_line(style, line),
            None => out::line(line),
        }
    }
}
