//! The quota of a tenant's objects, which keeps its admin from filling the configuration of the whole mesh.
//!
//! It is checked when a change is planned. Mints that are in progress at once can therefore exceed it by their number.

use base::TenantName;
use wire::catalog::{AdminRole, Catalog};

use super::{ChangeAuthority, Denial, SecretOrigin};
use crate::catalog::IndexedCatalog;

/// The quota of a tenant without `max_objects`: 2% of the objects that a configuration may have.
const DEFAULT_MAX_OBJECTS: u32 = 10_000;

/// The average size that a quota allows for an object, in bytes. A minted key with its budget takes less than one.
const BYTES_PER_OBJECT: usize = 1_024;

/// Whether a tenant's quota allows one more object.
pub(crate) fn has_room(catalog: &IndexedCatalog, tenant: &TenantName) -> bool {
    let quota = catalog.tenants.get(tenant).and_then(|tenant| tenant.policy.max_objects);
    let objects = catalog.tenant_sizes_in(catalog).of(tenant).objects;
    u32::try_from(objects).is_ok_and(|objects| objects < quota.unwrap_or(DEFAULT_MAX_OBJECTS))
}

/// Refuses a change that adds to a tenant of its author beyond the quota. A tenant that is over it may shrink.
pub(super) fn check(
    author: &ChangeAuthority,
    current: &Catalog,
    next: &Catalog,
    secrets: SecretOrigin,
) -> Result<(), Denial> {
    let sizes = author.indexed.tenant_sizes_in(next);
    let administered = author.grants.iter().filter(|grant| grant.role == AdminRole::Admin);
    for tenant in administered.filter_map(|grant| next.tenants.get(grant.tenant.as_ref()?)) {
        let quota = tenant.policy.max_objects.unwrap_or(DEFAULT_MAX_OBJECTS);
        let max_objects = usize::try_from(quota).unwrap_or(usize::MAX);
        let after = sizes.of(&tenant.name);
        let max_bytes = max_objects.saturating_mul(BYTES_PER_OBJECT);
        if after.objects <= max_objects && after.bytes <= max_bytes {
            continue;
        }
        let before = author.indexed.tenant_sizes_in(current).of(&tenant.name);
        // A rotation adds the replaced secret to its key, and is never refused.
        let is_rotation = secrets == SecretOrigin::Generated && after.objects == before.objects;
        let excess = if after.objects > max_objects.max(before.objects) {
            format!("{} apps, keys, budgets and role bindings, and its quota is {max_objects}", after.objects)
        } else if after.bytes > max_bytes.max(before.bytes) && !is_rotation {
            format!("{} bytes of objects, and its quota is {max_bytes}", after.bytes)
        } else {
            continue;
        };
        return Err(Denial::Forbidden(format!(
            "tenant {} would have {excess}; delete unused objects, such as expired and revoked keys, or ask an admin \
             of the mesh to raise the tenant's `max_objects`",
            tenant.name
        )));
    }
    Ok(())
}
