//! How many bytes of bodies a node holds at once: a bound on memory that no number of callers passes.
//!
//! Bytes are taken before they are stored, and given back when the last who holds the body drops it. Bodies that grow
//! large leave an eighth of the room to small ones, so that a few who send much do not shut everyone out.
//!
//! A tenant's share is a dynamic threshold (Choudhury and Hahne, 1998): it may hold three quarters of what the other
//! tenants leave, so that some room always remains. Its first body may use all that is free. A room counts other units
//! than bytes just as well.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::TenantName;
use bytes::Bytes;
use runtime::Lock;

/// Up to this size a body may use the share that larger ones leave free. Most calls are smaller.
const SMALL_BODY_BYTES: usize = 64 * 1024;

/// The part of the room that only small bodies use.
const SMALL_RESERVE_DIVISOR: usize = 8;

/// A tenant holds at most this many times what remains free.
const TENANT_PER_FREE: usize = 3;

/// Idle tenants are forgotten when the table has doubled, and has at least this many.
const MIN_TENANTS_TO_PRUNE: usize = 1_024;

/// There is no room for more bytes now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no more bodies can be held at once")]
pub struct MemoryFullError;

/// Room for bodies. Cheap to clone; all clones are the same room.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    inner: Arc<BudgetInner>,
    /// Bytes that the tenant holds, in a tenant's share.
    tenant: Option<Arc<AtomicUsize>>,
}

#[derive(Debug)]
struct BudgetInner {
    limit: usize,
    held: AtomicUsize,
    tenants: Lock<TenantUsage>,
}

#[derive(Debug, Default)]
struct TenantUsage {
    held: BTreeMap<TenantName, Arc<AtomicUsize>>,
    /// Their number after idle ones were last forgotten.
    active: usize,
}

impl MemoryBudget {
    /// Room for `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        let space = BudgetInner { limit, held: AtomicUsize::new(0), tenants: Lock::default() };
        Self { inner: Arc::new(space), tenant: None }
    }

    /// The same room, of which `tenant` gets no more than its share.
    #[must_use]
    pub fn for_tenant(&self, tenant: &TenantName) -> Self {
        let mut tenants = self.inner.tenants.lock();
        let held = tenants.held.get(tenant).cloned().unwrap_or_else(|| tenants.add(tenant));
        Self { inner: Arc::clone(&self.inner), tenant: Some(held) }
    }

    /// Takes `amount` of the room until the result is dropped.
    ///
    /// # Errors
    /// [`MemoryFullError`] when it does not fit.
    pub fn reserve(&self, amount: usize) -> Result<BodyBuffer, MemoryFullError> {
        let mut taken = self.buffer();
        taken.reserve(amount).map(|()| taken)
    }

    /// Bytes held now.
    #[must_use]
    pub fn used(&self) -> usize {
        self.inner.held.load(Ordering::Relaxed)
    }

    /// A body of which nothing has arrived.
    #[must_use]
    pub fn buffer(&self) -> BodyBuffer {
        let reservation = MemoryReservation { budget: self.clone(), bytes: 0 };
        BodyBuffer { reservation, first: Bytes::new(), joined: Vec::new(), announced: usize::MAX }
    }
}

impl TenantUsage {
    fn add(&mut self, tenant: &TenantName) -> Arc<AtomicUsize> {
        if self.held.len() >= MIN_TENANTS_TO_PRUNE.max(2 * self.active) {
            self.held.retain(|_tenant, held| Arc::strong_count(held) > 1);
            self.active = self.held.len();
        }
        Arc::clone(self.held.entry(tenant.clone()).or_default())
    }
}

/// Bytes taken of a room; given back on drop.
#[derive(Debug)]
struct MemoryReservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl MemoryReservation {
    /// Takes what is missing to `total`.
    fn grow_to(&mut self, total: usize) -> Result<(), MemoryFullError> {
        let Some(more) = total.checked_sub(self.bytes).filter(|more| *more > 0) else { return Ok(()) };
        let grown = |held| self.used_after_growth(held, total);
        let taken = self.budget.inner.held.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown);
        taken.map_err(|_held| MemoryFullError)?;
        if let Some(tenant) = &self.budget.tenant {
            tenant.fetch_add(more, Ordering::Relaxed);
        }
        self.bytes = total;
        Ok(())
    }

    /// The room's `held` bytes after this has grown to `total`; `None` when it may not.
    fn used_after_growth(&self, held: usize, total: usize) -> Option<usize> {
        let limit = self.budget.inner.limit;
        let ceiling = if total <= SMALL_BODY_BYTES { limit } else { limit - limit / SMALL_RESERVE_DIVISOR };
        let held = held.checked_add(total.saturating_sub(self.bytes))?;
        let free = ceiling.checked_sub(held)?;
        let of_tenant = self.budget.tenant.as_ref().map_or(0, |tenant| tenant.load(Ordering::Relaxed));
        let other_bodies = of_tenant.saturating_sub(self.bytes);
        // One more than is free, so that a room of very few places can be filled.
        let share = free.saturating_add(1).saturating_mul(TENANT_PER_FREE);
        (other_bodies == 0 || other_bodies.saturating_add(total) <= share).then_some(held)
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.budget.inner.held.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(tenant) = &self.budget.tenant {
            tenant.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// A body as it arrives, piece by piece. Most are one piece: it is kept as it is.
#[derive(Debug)]
pub struct BodyBuffer {
    reservation: MemoryReservation,
    first: Bytes,
    joined: Vec<u8>,
    /// Its length as its sender announced it; the buffer is not grown ahead beyond that.
    announced: usize,
}

impl BodyBuffer {
    /// Checks that a body of this length fits now. No room is taken for bytes that may never come.
    ///
    /// # Errors
    /// [`MemoryFullError`] when it does not fit.
    pub fn announce(&mut self, len: usize) -> Result<(), MemoryFullError> {
        self.announced = len;
        self.reservation
            .used_after_growth(self.reservation.budget.used(), len)
            .map(drop)
            .ok_or(MemoryFullError)
    }

    /// Takes room for `len` bytes in all.
    ///
    /// # Errors
    /// [`MemoryFullError`] when there is none.
    pub fn reserve(&mut self, len: usize) -> Result<(), MemoryFullError> {
        self.reservation.grow_to(len)
    }

    /// Bytes that arrived.
    #[must_use]
    pub fn len(&self) -> usize {
        self.first.len().max(self.joined.len())
    }

    /// Whether nothing arrived.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a piece.
    ///
    /// # Errors
    /// [`MemoryFullError`] when there is no room for it; what arrived before stays.
    pub fn push(&mut self, chunk: Bytes) -> Result<(), MemoryFullError> {
        let len = self.len().saturating_add(chunk.len());
        if self.is_empty() {
            self.reservation.grow_to(len)?;
            self.first = chunk;
            return Ok(());
        }
        if len > self.joined.capacity() {
            // Doubled, so that a body of many pieces is copied few times; exact, when that is too much.
            self.reservation
                .grow_to(len.max(self.announced.min(self.len() * 2)))
                .or_else(|MemoryFullError| self.reservation.grow_to(len))?;
            self.joined.reserve_exact(self.reservation.bytes - self.joined.len());
            if self.joined.is_empty() {
                self.joined.extend_from_slice(&std::mem::take(&mut self.first));
            }
        }
        self.joined.extend_from_slice(&chunk);
        Ok(())
    }

    /// The body; its room is given back when the last clone of it is dropped.
    #[must_use]
    pub fn finish(self) -> Bytes {
        let Self { reservation, first, joined, .. } = self;
        let bytes = if joined.is_empty() { first } else { Bytes::from(joined) };
        if bytes.is_empty() {
            bytes
        } else {
            Bytes::from_owner(ReservedBytes { bytes, _reservation: reservation })
        }
    }
}

/// A body and the room that it takes.
struct ReservedBytes {
    bytes: Bytes,
    _reservation: MemoryReservation,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn pieces_come_out_as_one_body_and_its_room_comes_back_with_its_last_clone() {
        let room = MemoryBudget::new(MIB);
        for pieces in [&["abc"][..], &["a", "b", "c"], &["ab", "", "c"]] {
            let mut body = room.buffer();
            for chunk in pieces {
                body.push(Bytes::from_static(chunk.as_bytes())).unwrap();
            }
            let body = body.finish();
            assert_eq!(body, "abc");
            assert!(room.used() >= 3);
            let slice = body.slice(1..);
            drop(body);
            assert!(room.used() >= 3);
            drop(slice);
            assert_eq!(room.used(), 0);
        }
    }

    #[test]
    fn a_tenant_holds_three_quarters_of_what_the_others_leave() {
        let room = MemoryBudget::new(1_000);
        let fill = |tenant: &str| -> Vec<_> {
            std::iter::from_fn(|| room.for_tenant(&tenant.parse().unwrap()).reserve(1).ok()).collect()
        };
        let (first, second) = (fill("first"), fill("second"));
        assert_eq!((first.len(), second.len()), (750, 188));
        for idle in 0..3 * MIN_TENANTS_TO_PRUNE {
            assert!(room.for_tenant(&format!("t{idle}").parse().unwrap()).reserve(1).is_ok());
        }
        assert!(room.inner.tenants.lock().held.len() <= MIN_TENANTS_TO_PRUNE);
        assert_eq!(fill("first").len(), 0, "a tenant that holds something is not forgotten");
        drop((first, second));
        assert_eq!(fill("second").len(), 750);
        assert_eq!(room.used(), 0);
    }

    #[test]
    fn an_announced_body_takes_room_only_as_it_arrives() {
        let room = MemoryBudget::new(MIB);
        let mut body = room.buffer();
        assert_eq!(body.announce(MIB), Err(MemoryFullError));
        body.announce(3_000).unwrap();
        assert_eq!(room.used(), 0);
        for _piece in 0..3 {
            body.push(Bytes::from(vec![0; 1_000])).unwrap();
        }
        assert_eq!(room.used(), 3_000);
    }

    #[test]
    fn no_more_is_held_than_the_room_and_large_bodies_leave_some_to_small_ones() {
        let room = MemoryBudget::new(MIB);
        let mut announced = room.buffer();
        announced.reserve(MIB / 2).unwrap();
        let mut growing = room.buffer();
        let chunk = Bytes::from(vec![0; 16 * 1024]);
        while growing.push(chunk.clone()).is_ok() {
            assert!(room.used() <= MIB - MIB / SMALL_RESERVE_DIVISOR);
        }
        assert!(room.used() > MIB - MIB / SMALL_RESERVE_DIVISOR - chunk.len(), "all of it is used");
        let small: Vec<_> = std::iter::from_fn(|| {
            let mut small = room.buffer();
            small.push(chunk.clone()).ok().map(|()| small)
        })
        .collect();
        assert!(small.len() >= MIB / SMALL_RESERVE_DIVISOR / chunk.len(), "{} small ones", small.len());
        assert!(room.used() <= MIB);
        drop((announced, growing, small));
        assert_eq!(room.used(), 0);
    }
}
