//! Consistency checks of personal keys, and of the limits of single end users.

use wire::catalog::{App, Budget, ObjectId, PERSONAL_APP, Window};

use super::{Checker, unknown_name_message};

/// Maximum number of groups, and of the values of claims.
const MAX_LISTED: usize = 256;
const MAX_REMOVED: usize = 4_096;
const MAX_USER_LIMITS: usize = 1_024;
const MAX_LIFETIME_S: u32 = 366 * 86_400;

impl Checker<'_> {
    pub(super) fn personal_keys(&mut self, id: &ObjectId, app: &App) {
        let Some(terms) = &app.personal_keys else { return };
        if app.name.as_str() != PERSONAL_APP {
            self.add(id, "name", format!("an app with `personal_keys` must be named {PERSONAL_APP}"));
        }
        if !self.catalog.issuers.contains_key(&terms.issuer) {
            self.add(
                id,
                "personal_keys.issuer",
                format!("no issuer {:?}; add it under `issuers`", terms.issuer),
            );
        }
        if terms.everyone != (terms.groups.is_empty() && terms.claims.is_empty()) {
            self.add(
                id,
                "personal_keys",
                "say who gets keys: either by `groups` or `claims`, or by `everyone`",
            );
        }
        if !(1..=MAX_LIFETIME_S).contains(&terms.lifetime_s) {
            self.add(
                id,
                "personal_keys.lifetime_s",
                format!("must lie between 1 and {MAX_LIFETIME_S} (366 days)"),
            );
        }
        self.at_most(id, "personal_keys.groups", terms.groups.len(), MAX_LISTED);
        self.at_most(id, "personal_keys.claims", terms.claims.values().map(Vec::len).sum(), MAX_LISTED);
        self.at_most(id, "personal_keys.removed", terms.removed.len(), MAX_REMOVED);
        for (at, name) in terms.models.iter().enumerate() {
            if !self.is_allowable_name(name) {
                self.add(id, format!("personal_keys.models[{at}]"), unknown_name_message(name));
            }
        }
    }

    pub(super) fn user_limits(&mut self, id: &ObjectId, budget: &Budget) {
        let is_rate = matches!(budget.window, Window::Minute | Window::Rolling { .. });
        if !budget.user_limits.is_empty() && (is_rate || !budget.is_per_user()) {
            self.add(id, "user_limits", "needs `each: user`, and the window hour, day, week, month or total");
        }
        self.at_most(id, "user_limits", budget.user_limits.len(), MAX_USER_LIMITS);
    }
}
