//! The confirmation that a rollback needs before it gives access back, and the account of it in the response.

use central_core::access::WiderAccess;

use super::error::AdminError;

/// Maximum number of settings that a message names.
const MAX_LISTED: usize = 20;

/// The clause that ends the rollback's response; empty if it widens no access.
///
/// # Errors
/// A conflict if the rollback needs a confirmation that it lacks.
pub(super) fn confirm_wider_access(wider: WiderAccess, is_confirmed: bool) -> Result<String, AdminError> {
    let WiderAccess { to_confirm, to_report } = wider;
    if !is_confirmed && !to_confirm.is_empty() {
        return Err(AdminError::conflict(format!(
            "nothing was changed: the rollback would give back access that was taken away: {}; to keep the restrictions, \
             apply the earlier files with them; to lift them, add --restore-access (`restore_access` in the API)",
            list(&to_confirm)
        )));
    }
    let all = [to_confirm, to_report].concat();
    Ok(if all.is_empty() { String::new() } else { format!("; it gives back access: {}", list(&all)) })
}

fn list(settings: &[String]) -> String {
    let mut named: Vec<String> = settings.iter().take(MAX_LISTED).cloned().collect();
    let more = settings.len().saturating_sub(MAX_LISTED);
    named.extend((more > 0).then(|| format!("and {more} more")));
    named.join(", ")
}
