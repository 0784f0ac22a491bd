//! Bounds the number and the memory of an edge's shadow copies in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use runtime::Lock;
use wire::catalog::policy::shadow::ShadowTraffic;

use super::DropReason;

/// The largest request body that is copied, in bytes.
const MAX_BODY_BYTES: usize = 1 << 20;
/// The bytes of all copied bodies in flight.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// The copies in flight at one edge.
#[derive(Debug, Default)]
pub(crate) struct ShadowLoad(Arc<Lock<CopiesInFlight>>);

/// Counts of the copies in flight. A model without any has no entry.
#[derive(Debug, Default)]
struct CopiesInFlight {
    by_model: BTreeMap<ModelName, u32>,
    bytes: usize,
}

/// One copy's part of the load, which is released on drop.
#[derive(Debug)]
pub(super) struct ShadowSlot {
    load: Arc<Lock<CopiesInFlight>>,
    model: ModelName,
    bytes: usize,
}

impl ShadowLoad {
    /// Takes a slot for a copy whose body has `bytes`.
    pub(super) fn acquire(&self, settings: &ShadowTraffic, bytes: usize) -> Result<ShadowSlot, DropReason> {
        if bytes > MAX_BODY_BYTES {
            return Err(DropReason::TooLarge);
        }
        let mut load = self.0.lock();
        if load.by_model.get(&settings.model).is_some_and(|copies| *copies >= settings.concurrency)
            || load.by_model.values().sum::<u32>() >= ShadowTraffic::MAX_CONCURRENCY
            || load.bytes + bytes > MAX_TOTAL_BYTES
        {
            return Err(DropReason::Busy);
        }
        *load.by_model.entry(settings.model.clone()).or_default() += 1;
        load.bytes += bytes;
        Ok(ShadowSlot { load: Arc::clone(&self.0), model: settings.model.clone(), bytes })
    }
}

impl Drop for ShadowSlot {
    fn drop(&mut self) {
        let mut load = self.load.lock();
        load.bytes = load.bytes.saturating_sub(self.bytes);
        match load.by_model.get_mut(&self.model) {
            Some(copies) if *copies > 1 => *copies -= 1,
            Some(_) | None => _ = load.by_model.remove(&self.model),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_bounded_by_model_by_edge_and_by_memory() {
        let to = |model: &str, concurrency| ShadowTraffic {
            model: model.parse().unwrap(),
            per_million: 1,
            concurrency,
        };
        let load = ShadowLoad::default();
        let fill = |settings: &ShadowTraffic, bytes| -> Vec<ShadowSlot> {
            std::iter::from_fn(|| load.acquire(settings, bytes).ok()).collect()
        };
        let few = fill(&to("a", 2), 1);
        let many = fill(&to("b", 256), 1);
        assert_eq!((few.len(), many.len()), (2, 254));
        drop((few, many));
        assert_eq!(fill(&to("a", 256), MAX_BODY_BYTES).len(), 16);
        assert_eq!(load.acquire(&to("a", 1), MAX_BODY_BYTES + 1).err(), Some(DropReason::TooLarge));
        assert!(load.0.lock().by_model.is_empty());
    }
}
