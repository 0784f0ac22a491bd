//! The warning of `portolan config plan` about the objects that a reload of `portolan serve` would remove.

use central_api::{ApplyRequest, routes};
use central_core::tenants::retention::GRACE_PERIOD;

use super::directory::{ServeDirectory, read_json};
use super::reconcile::{EPOCH_NOTE, ObjectNames, removals};
use crate::args::AdminArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, ExitReason};
use crate::{context, out};

/// Maximum number of listed objects other than tenants, which are all listed.
const MAX_LISTED: usize = 50;

/// Prints to standard error what `serve` would remove if `files` were its files. Prints nothing for other meshes.
pub(crate) async fn warn_of_removals(admin: &AdminClient, reach: &AdminArgs, files: &ApplyRequest) {
    match find_removals(admin, reach, files).await {
        Ok(removed) => print_removals(&removed),
        Err(failure) => out::stderr_line(format_args!(
            "warning: a reload of `portolan serve` removes what its files no longer define. Cannot list those objects: {}",
            failure.message()
        )),
    }
}

async fn find_removals(
    admin: &AdminClient,
    reach: &AdminArgs,
    files: &ApplyRequest,
) -> Result<ObjectNames, CliError> {
    let Some(path) = context::mesh_directory(reach)? else {
        // Only the data directory records which objects the files own.
        let epochs = admin.call(routes::LIST_EPOCHS).await.unwrap_or_default();
        if epochs.iter().any(|epoch| epoch.note == EPOCH_NOTE) {
            return Err(CliError::local("that needs --mesh DIR, on the gateway's machine"));
        }
        return Ok(ObjectNames::new());
    };
    let owned: Option<ObjectNames> = read_json(&ServeDirectory::at(&path)?.applied())?;
    let Some(owned) = owned else { return Ok(ObjectNames::new()) };
    match removals(admin, files, &owned).await {
        // A reload refuses such files.
        Err(failure) if failure.has_reason(ExitReason::Invalid) => Ok(ObjectNames::new()),
        found => found,
    }
}

fn print_removals(removed: &ObjectNames) {
    if removed.is_empty() {
        return;
    }
    out::stderr_line(
        "warning: if these are all the files of `portolan serve`, its next reload or start removes these objects \
         (`apply` without --prune keeps them):",
    );
    let (tenants, others): (Vec<&String>, Vec<&String>) =
        removed.iter().partition(|name| name.starts_with("tenant "));
    for name in tenants {
        out::stderr_line(format_args!(
            "- {name}: its files, batches, stored responses and logs are erased unless it returns within {} days",
            GRACE_PERIOD.as_secs() / 86_400
        ));
    }
    for name in others.iter().take(MAX_LISTED) {
        out::stderr_line(format_args!("- {name}"));
    }
    if let more @ 1.. = others.len().saturating_sub(MAX_LISTED) {
        out::stderr_line(format_args!("and {more} more"));
    }
}
