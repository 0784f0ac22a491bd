//! Parsing and export of a tenant's `store_responses` and `provider_ids`.

use serde_json::{Value, json};
use settings::{FieldReader, SettingValue, flag, text, word};
use wire::catalog::storage::{IdGrant, TenantStorage};

/// Most ids in all grants of one tenant. A request's ids are compared with each.
const MAX_IDS: usize = 1_024;
const MAX_ID_BYTES: usize = 512;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<TenantStorage> {
    fields.reject_empty("store_responses");
    let stores = fields.or("store_responses", flag, true);
    let grants = fields.mappings("provider_ids", grant)?;
    if grants.iter().map(|grant| grant.ids.len()).sum::<usize>() > MAX_IDS {
        fields.invalid("provider_ids", format!("may list at most {MAX_IDS} ids"));
    }
    Some(TenantStorage { discards_responses: !stores?, grants })
}

fn grant(fields: &mut FieldReader<'_, '_>) -> Option<IdGrant> {
    // Without these, a grant covers every model.
    fields.reject_empty("provider");
    fields.reject_empty("model");
    let (provider, model) = (fields.optional("provider", word), fields.optional("model", word));
    let Some(ids) = fields.list("ids", pattern)?.filter(|ids| !ids.is_empty()) else {
        fields.missing("ids", "is required; list ids such as `vs_123`, or prefixes such as `file-*`");
        return None;
    };
    Some(IdGrant { provider: provider?, model: model?, ids })
}

fn pattern(value: &SettingValue) -> Result<String, String> {
    let pattern = text(value)?;
    if pattern.is_empty() {
        return Err("is empty; give an id, or a prefix followed by `*`".to_owned());
    }
    if pattern.len() > MAX_ID_BYTES {
        return Err(format!("may have at most {MAX_ID_BYTES} bytes"));
    }
    if pattern.strip_suffix('*').unwrap_or(&pattern).contains('*') {
        return Err("may have `*` only at its end".to_owned());
    }
    Ok(pattern)
}

pub(super) fn grants_json(storage: &TenantStorage) -> Option<Value> {
    let one = |grant: &IdGrant| json!({"provider": grant.provider, "model": grant.model, "ids": grant.ids});
    (!storage.grants.is_empty()).then(|| storage.grants.iter().map(one).collect())
}
