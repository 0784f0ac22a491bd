//! Parsing and export of a tenant's `store_responses` and `provider_ids`.

use settings::scalar::{MODEL_NAME, NAME, Scalar};
use settings::shape::Shape::Required;
use settings::shape::{BOOLEAN, TEXTS};
use settings::{SettingValue, flag, text};
use wire::catalog::storage::{IdGrant, TenantStorage};

/// Most ids in all grants of one tenant. A request's ids are compared with each.
const MAX_IDS: usize = 1_024;
const MAX_ID_BYTES: usize = 512;

const NEGATED_FLAG: Scalar<bool> =
    Scalar { shape: BOOLEAN, parse: |value| Ok(!flag(value)?), export: |stored| (!stored).into() };

section! {
    pub(super) fn read(fields) -> TenantStorage;
    { fields.reject_empty("store_responses"); }
    /// Whether edges store its requests to `/v1/responses` and their responses.
    discards_responses "store_responses": or(NEGATED_FLAG, false);
    /// Objects at providers that it may use although they were made outside the gateway.
    grants "provider_ids": each(IdGrant, grant);
    {
        if grants.as_ref()?.iter().map(|grant| grant.ids.len()).sum::<usize>() > MAX_IDS {
            fields.invalid("provider_ids", format!("may list at most {MAX_IDS} ids"));
        }
    }
}

section! {
    fn grant(fields) -> IdGrant;
    {
        // Without these, a grant covers every model.
        fields.reject_empty("provider");
        fields.reject_empty("model");
    }
    /// Restricts the grant to this provider's models. Default: all.
    provider: optional(NAME);
    /// Restricts the grant to this model. Default: all.
    model: optional(MODEL_NAME);
    /// Whole ids, or prefixes that end in `*`. At most 1,024 per tenant.
    ids: custom(Required(&TEXTS), fields.list("ids", pattern).map(Option::unwrap_or_default), |ids| ids);
    {
        if ids.as_ref()?.is_empty() {
            fields.missing("ids", "is required; list ids such as `vs_123`, or prefixes such as `file-*`");
        }
    }
}

fn pattern(value: &SettingValue) -> Result<String, String> {
    let pattern = text(value)?;
    if pattern.is_empty() {
        return Err("is empty; give an id, or a prefix followed by `*`".to_owned());
    }
    if pattern.len() > MAX_ID_BYTES {
        return Err(format!("may have at most {MAX_ID_BYTES} bytes"));
    }
    if pattern.trim_suffix('*').contains('*') {
        return Err("may have `*` only at its end".to_owned());
    }
    Ok(pattern)
}
