//! Decides who may use the ids of objects stored at providers.
//!
//! All tenants share a provider's account, so the provider cannot tell them apart. An id passes if a response gave it
//! to this caller, or if an operator has granted it. An unknown id is refused, so losing a record never opens an object
//! to others.

use dialect::canon::ConversionError;
use dialect::view::ids::{MAX_IDS, RequestIds};
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use edge_route::convert::ParsedCall;

use crate::store::lookup::{Lookup, LookupError};
use crate::store::{MAX_ID_BYTES, ResponseStore};

/// The refusal of an id that the tenant may not use.
pub(super) fn refusal(ids: &RequestIds, store: &ResponseStore, id: &str) -> Rejection {
    store.metrics.count("id_refused");
    let hint = "names an object at the provider that your application did not create through this gateway; send the content itself, or ask your operator to list the id in the tenant's `provider_ids`";
    ConversionError::new(ids.named.get(id).cloned().unwrap_or_default(), hint).into()
}

/// Refuses an id that is neither the tenant's nor granted. Returns those that only a grant allows.
pub(super) async fn check(
    ids: &RequestIds,
    store: &ResponseStore,
    caller: &Caller,
    call: &ParsedCall,
) -> Result<Vec<String>, Rejection> {
    let resolved_route = call.resolved_route(caller);
    // Routing refuses an unknown model.
    let (Some(resolved_route), Some(storage)) = (resolved_route, caller.storage()) else {
        return Ok(Vec::new());
    };
    if ids.named.is_empty() {
        return Ok(Vec::new());
    }
    store.loaded().await;
    let owner = caller.owner();
    let is_local = |id: &String| store.get(&owner, id).is_some();
    if !caller.shares_providers() && !caller.is_end_user() {
        // The account is the tenant's own, so other edges are not asked about the many ids that none knows.
        let unknown: Vec<_> = ids.named.keys().filter(|id| !is_local(id)).cloned().collect();
        let foreign = Lookup::new(store, caller).foreign_nearby(unknown).await;
        return foreign.map_or(Ok(Vec::new()), |id| Err(refusal(ids, store, &id)));
    }
    if ids.named.len() > MAX_IDS {
        return Err(ConversionError::new(
            "",
            format!("A request may name at most {MAX_IDS} stored objects."),
        )
        .into());
    }
    let refuse = |id: &str| refusal(ids, store, id);
    if let Some(id) = ids.named.keys().find(|id| id.len() > MAX_ID_BYTES) {
        return Err(refuse(id));
    }
    if !caller.shares_providers() {
        let unknown: Vec<_> = ids.named.keys().filter(|id| !is_local(id)).cloned().collect();
        let foreign = Lookup::new(store, caller).foreign(&unknown, |id| storage.names(id)).await?;
        return foreign.map_or(Ok(Vec::new()), |id| Err(refuse(&id)));
    }
    let is_granted = |id: &String| resolved_route.candidates().any(|one| storage.is_granted(id, &one.model));
    let (granted, mut others): (Vec<_>, Vec<_>) =
        ids.named.keys().filter(|id| !is_local(id)).cloned().partition(is_granted);
    let mut lookup = Lookup::new(store, caller);
    lookup.find(others.clone()).await?;
    others.retain(|id| lookup.get(id).is_none());
    if let Some(unknown) = others.first() {
        let missing = lookup.missing();
        return Err(if missing == LookupError::NotFound { refuse(unknown) } else { missing.into() });
    }
    if let Some(foreign) = lookup.foreign(&granted, |id| storage.names(id)).await? {
        return Err(refuse(&foreign));
    }
    // The ids may be granted at different models.
    let is_usable =
        resolved_route.candidates().any(|one| granted.iter().all(|id| storage.is_granted(id, &one.model)));
    match granted.first() {
        Some(id) if !is_usable => Err(refuse(id)),
        Some(_) | None => Ok(granted),
    }
}
