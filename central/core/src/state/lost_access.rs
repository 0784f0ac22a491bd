//! Keeps a restore from giving access back to certificates: repeats the revocations that the backup lacks, and withholds
//! the default admin role from certificates whose role bindings it may lack.

use base::{Name, Role, WallMs};
use wire::identity::Revocation;

use super::ReplicatedState;
use crate::identities::{MAX_REVOCATIONS, RevokedIdentity};

impl ReplicatedState {
    /// Records that the role bindings made from `since` to `until` are lost. Operators' certificates that were issued in
    /// that period then need a binding, except those of `admins`.
    pub fn record_lost_bindings(&mut self, since: WallMs, until: WallMs, admins: Vec<Name>) {
        // A certificate states its time of issue in whole seconds.
        let since = WallMs::from_millis(since.as_millis() / 1_000 * 1_000);
        self.identities.lost_periods.push((since, until));
        self.identities.confirmed_admins.extend(admins);
    }

    /// Whether an operator's certificate must be refused, because it has no role binding and a restore may have lost one.
    #[must_use]
    pub fn may_have_lost_binding(&self, operator: &Name, issued: WallMs) -> bool {
        self.identities.lost_periods.iter().any(|(since, until)| (*since..*until).contains(&issued))
            && !self.identities.confirmed_admins.contains(operator)
            && self.catalog().role_bindings.values().all(|binding| !binding.certificates.contains(operator))
    }

    /// Repeats revocations of operators' certificates that a backup lacks. Returns whether one was new.
    pub fn revoke_operators(&mut self, at: WallMs, names: &[Name]) -> bool {
        let revocation =
            |name: &Name| Revocation { role: Role::Operator, node: name.clone(), readmitted: None };
        self.repeat_revocations(at, &names.iter().map(revocation).collect::<Vec<_>>(), at)
    }

    /// Adds the revocations of a list that was current at `as_of`, and returns whether one was new. None is lifted. They
    /// fill at most half of the state's list, so that an edge that reports invented names can still be revoked.
    pub fn repeat_revocations(&mut self, at: WallMs, revocations: &[Revocation], as_of: WallMs) -> bool {
        let mut has_changed = false;
        for revocation in revocations {
            if self.identities.revoked.len() < MAX_REVOCATIONS / 2 {
                has_changed |= self.repeat_revocation(at, revocation, as_of);
            }
        }
        has_changed
    }

    fn repeat_revocation(&mut self, at: WallMs, revocation: &Revocation, as_of: WallMs) -> bool {
        let (role, name) = (revocation.role, &revocation.node);
        let known = self.identities.revoked.get(&(role, name.clone())).copied();
        // If another node took the name after the list was current, the list refers to the former holder.
        if known.is_some_and(|known| known.readmitted.is_none() || known.at > as_of) {
            return false;
        }
        let Some(from) = revocation.readmitted else {
            return self.revoke_identity(at, role, name) == Ok(true);
        };
        let readmitted = Some(from.min(at));
        let is_member = role == Role::Central && self.is_member(name);
        if is_member || known.is_some_and(|known| known.readmitted >= readmitted) {
            return false;
        }
        // The record keeps the time of the join, so that another edge's later revocation of the new holder applies.
        self.identities
            .revoked
            .insert((role, name.clone()), RevokedIdentity { at: from.min(at), readmitted });
        true
    }
}
