//! Authorizes a change of configuration object by object.
//!
//! A denial depends only on what the author wrote and may see. The exception is a name that another tenant has taken,
//! because keys, budgets and role bindings have one namespace in the mesh.

use std::collections::BTreeSet;

use base::Name;
use wire::catalog::{AdminRole, BudgetScope, Catalog, CatalogObject, Change, Model, ObjectId};

use super::attributes::RuleAttributes;
use super::evasion::EvasionCheck;
use super::{Grants, Permission, Principal, Reach, is_visible, tenant_admin, tenant_of};
use crate::catalog::IndexedCatalog;
use crate::yaml::export_object;

/// The reason why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The author's roles do not permit it.
    #[error("{0}")]
    Forbidden(String),
    /// It names an object that does not exist, or that the author may not see.
    #[error("{0}")]
    NotFound(String),
    /// It needs a name that is taken, or would probably change access by mistake.
    #[error("{0}")]
    Conflict(String),
}

impl Denial {
    pub(super) fn hidden(id: &ObjectId) -> Self {
        Self::NotFound(format!("no {id}"))
    }

    pub(super) fn needs_mesh_admin(id: &ObjectId, action: &str) -> Self {
        Self::Forbidden(format!("{id}: only an admin of the mesh may {action}"))
    }
}

/// The source of the secrets of a change's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretOrigin {
    /// The author chose them.
    Chosen,
    /// Central generated them.
    Generated,
}

/// The author of a change, with the rights that the current configuration gives it.
#[derive(Clone, Debug)]
pub struct ChangeAuthority {
    pub principal: Principal,
    pub grants: Grants,
    /// The names of the operators' certificates that have no role without a binding, such as revoked ones.
    pub revoked: BTreeSet<Name>,
    /// The current or a slightly newer configuration, for its indexes.
    pub indexed: IndexedCatalog,
    /// As of that configuration or later.
    pub imposed: super::ImposedRestrictions,
}

impl ChangeAuthority {
    /// The tenants whose objects the author may see.
    pub fn reach(&self) -> Reach {
        self.grants.reach(Permission::ReadConfig)
    }

    /// Authorizes the change from `current` to `next`. The cost is proportional to their difference.
    ///
    /// # Errors
    /// The [`Denial`] of the first object that the author may not change.
    pub fn authorize(&self, current: &Catalog, next: &Catalog, secrets: SecretOrigin) -> Result<(), Denial> {
        self.authorize_with(current, next, BTreeSet::new(), secrets)
    }

    /// As [`Self::authorize`], and treats the objects `ids` as changed.
    pub(super) fn authorize_with(
        &self,
        current: &Catalog,
        next: &Catalog,
        mut ids: BTreeSet<ObjectId>,
        secrets: SecretOrigin,
    ) -> Result<(), Denial> {
        if !self.grants.is_mesh_admin() {
            ids.extend(current.changes_to(next).iter().map(Change::id));
            let attributes = RuleAttributes::of(next);
            let rules = tenant_admin::FieldRules::new(next, &self.indexed, &attributes, secrets);
            let mut evasion = EvasionCheck::new(&self.imposed, &self.indexed, &attributes);
            for id in &ids {
                self.authorize_object(id, current, next, &rules, &mut evasion)?;
            }
            super::quota::check(self, current, next, secrets)?;
        }
        if current.role_bindings == next.role_bindings {
            return Ok(());
        }
        self.check_own_roles(next)?;
        self.check_certificates(current, next)
    }

    fn authorize_object(
        &self,
        id: &ObjectId,
        current: &Catalog,
        next: &Catalog,
        rules: &tenant_admin::FieldRules<'_>,
        evasion: &mut EvasionCheck<'_>,
    ) -> Result<(), Denial> {
        let old = current.object(id);
        let new = next.object(id);
        if self.grants.allows(Permission::CorrectLedger) && is_financial(id, old.as_ref(), new.as_ref()) {
            return Ok(());
        }
        if let Some(new) = &new {
            self.check_ownership(next, new)?;
            rules.check(old.as_ref().filter(|old| tenant_of(current, old) == tenant_of(next, new)), new)?;
            let visible = old.as_ref().filter(|old| is_visible(&self.reach(), current, old));
            evasion.check(visible, new)?;
        }
        match old {
            Some(old) if is_visible(&self.reach(), current, &old) => {
                self.check_ownership(current, &old)?;
                self.imposed.check(&old, next)?;
                tenant_admin::check_narrows((current, &old), (next, new.as_ref()))?;
                if new.is_some() { Ok(()) } else { evasion.check_removal(&old) }
            }
            Some(_hidden) if new.is_some() => {
                Err(Denial::Conflict(format!("{id}: the name is not available; choose another")))
            }
            Some(_hidden) => Err(Denial::hidden(id)),
            None => Ok(()),
        }
    }

    /// Checks that `object` is of a kind that a tenant manages, and that the author administers its tenant.
    fn check_ownership(&self, catalog: &Catalog, object: &CatalogObject) -> Result<(), Denial> {
        let id = object.id();
        let tenant = tenant_of(catalog, object);
        let scope = if let CatalogObject::Budget(budget) = object { Some(&budget.scope) } else { None };
        let tenant = match (tenant.filter(|tenant| self.reach().includes(tenant)), tenant, scope) {
            (Some(visible), _, _) => visible,
            (None, _, Some(BudgetScope::Key(key) | BudgetScope::KeyModel((key, _)))) => {
                return Err(Denial::hidden(&ObjectId::Key(key.clone())));
            }
            (None, Some(hidden), _) => return Err(Denial::hidden(&ObjectId::Tenant(hidden.clone()))),
            (None, None, _) => return Err(Denial::needs_mesh_admin(&id, "change it")),
        };
        if !self.grants.administers(tenant) {
            return Err(Denial::Forbidden(format!("{id}: only an admin of tenant {tenant} may change it")));
        }
        let action = match (object, scope) {
            (CatalogObject::Tenant(_), _) => "change a tenant's own settings",
            (_, Some(BudgetScope::Tenant(_) | BudgetScope::Model(..))) => {
                "change a budget of a whole tenant or of a model"
            }
            // A binding narrows the certificate of a machine, which is an admin without one.
            (CatalogObject::RoleBinding(binding), _) if !binding.certificates.is_empty() => {
                "change a binding of certificates"
            }
            _other => return Ok(()),
        };
        Err(Denial::needs_mesh_admin(&id, action))
    }

    /// Refuses a change that takes an admin role from its author, so that one admin always remains.
    fn check_own_roles(&self, next: &Catalog) -> Result<(), Denial> {
        let after = Grants::of(&self.principal, next);
        if self.grants.iter().all(|grant| grant.role != AdminRole::Admin || after.covers(grant)) {
            return Ok(());
        }
        Err(Denial::Conflict(format!(
            "{} would lose its own admin role; keep a binding that gives it, or let another admin make the change",
            self.principal
        )))
    }

    /// Refuses to make a certificate an admin by removing its last binding, which is the usual way to end access.
    fn check_certificates(&self, current: &Catalog, next: &Catalog) -> Result<(), Denial> {
        let changed = current.role_bindings.diff(&next.role_bindings).filter_map(|binding| binding.old);
        let is_promoted = |name: &&Name| {
            !self.revoked.contains(*name)
                && next.role_bindings.values().all(|binding| !binding.certificates.contains(name))
                && !Grants::of(&Principal::Certificate(Name::clone(name)), current).is_mesh_admin()
        };
        let promoted = changed.flat_map(|binding| &binding.certificates).find(is_promoted);
        promoted.map_or(Ok(()), |name| {
            Err(Denial::Conflict(format!(
                "certificate {name} would have no role binding, and so be an admin; first revoke it with \
                 `portolan nodes revoke {name} --role operator`, or bind it to the role admin"
            )))
        })
    }

    /// Authorizes a rollback to `content`. A denial names no object that the author may not see.
    ///
    /// # Errors
    /// If the author may not change one of the objects that differ.
    pub fn authorize_rollback(&self, current: &Catalog, content: &Catalog) -> Result<(), Denial> {
        if self.grants.is_mesh_admin() {
            return Ok(());
        }
        // Central maintains parts of models and providers, and a rollback keeps those.
        let mut next = content.clone();
        for change in content.changes_to(current) {
            if let Change::Put(now @ (CatalogObject::Model(_) | CatalogObject::Provider(_))) = &change
                && content.object(&now.id()).is_some_and(|then| export_object(&then) == export_object(now))
            {
                next.apply(change);
            }
        }
        self.authorize(current, &next, SecretOrigin::Chosen).map_err(|denial| match self.reach() {
            Reach::Mesh => denial,
            Reach::Tenants(_) => Denial::Forbidden(
                "the rollback would change objects beyond your roles; change your own objects instead"
                    .to_owned(),
            ),
        })
    }
}

/// Whether the change is of a budget, or only of a model's price.
fn is_financial(id: &ObjectId, old: Option<&CatalogObject>, new: Option<&CatalogObject>) -> bool {
    let (Some(CatalogObject::Model(old)), Some(new @ CatalogObject::Model(model))) = (old, new) else {
        return matches!(id, ObjectId::Budget(_));
    };
    let repriced = CatalogObject::from(Model { price: model.price.clone(), ..Model::clone(old) });
    old.price != model.price && export_object(&repriced) == export_object(new)
}
