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
const SMALL: usize = 64 * 1024;

/// The part of the room that only small bodies use.
const KEPT: usize = 8;

/// A tenant holds at most this many times what remains free.
const TENANT_PER_FREE: usize = 3;

/// Idle tenants are forgotten when the table has doubled, and has at least this many.
const TENANTS_KEPT: usize = 1_024;

/// There is no room for more bytes now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no more bodies can be held at once")]
pub struct Full;

/// Room for bodies. Cheap to clone; all clones are the same room.
#[derive(Clone, Debug)]
pub struct Room {
    space: Arc<Space>,
    /// Bytes that the tenant holds, in a tenant's share.
    tenant: Option<Arc<AtomicUsize>>,
}

#[derive(Debug)]
struct Space {
    limit: usize,
    held: AtomicUsize,
    tenants: Lock<Tenants>,
}

#[derive(Debug, Default)]
struct Tenants {
    held: BTreeMap<TenantName, Arc<AtomicUsize>>,
    /// Their number after idle ones were last forgotten.
    active: usize,
}

impl Room {
    /// Room for `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        let space = Space { limit, held: AtomicUsize::new(0), tenants: Lock::default() };
        Self { space: Arc::new(space), tenant: None }
    }

    /// The same room, of which `tenant` gets no more than its share.
    #[must_use]
    pub fn share(&self, tenant: &TenantName) -> Self {
        let mut tenants = self.space.tenants.lock();
        let held = tenants.held.get(tenant).cloned().unwrap_or_else(|| tenants.add(tenant));
        Self { space: Arc::clone(&self.space), tenant: Some(held) }
    }

    /// Takes `amount` of the room until the result is dropped.
    ///
    /// # Errors
    /// [`Full`] when it does not fit.
    pub fn take(&self, amount: usize) -> Result<Gathering, Full> {
        let mut taken = self.gather();
        taken.expect(amount).map(|()| taken)
    }

    /// Bytes held now.
    #[must_use]
    pub fn held(&self) -> usize {
        self.space.held.load(Ordering::Relaxed)
    }

    /// A body of which nothing has arrived.
    #[must_use]
    pub fn gather(&self) -> Gathering {
        let held = Held { room: self.clone(), bytes: 0 };
        Gathering { held, first: Bytes::new(), all: Vec::new(), announced: usize::MAX }
    }
}

impl Tenants {
    fn add(&mut self, tenant: &TenantName) -> Arc<AtomicUsize> {
        if self.held.len() >= TENANTS_KEPT.max(2 * self.active) {
            self.held.retain(|_tenant, held| Arc::strong_count(held) > 1);
            self.active = self.held.len();
        }
        Arc::clone(self.held.entry(tenant.clone()).or_default())
    }
}

/// Bytes taken of a room; given back on drop.
#[derive(Debug)]
struct Held {
    room: Room,
    bytes: usize,
}

impl Held {
    /// Takes what is missing to `total`.
    fn cover(&mut self, total: usize) -> Result<(), Full> {
        let Some(more) = total.checked_sub(self.bytes).filter(|more| *more > 0) else { return Ok(()) };
        let grown = |held| self.grown(held, total);
        let taken = self.room.space.held.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown);
        taken.map_err(|_held| Full)?;
        if let Some(tenant) = &self.room.tenant {
            tenant.fetch_add(more, Ordering::Relaxed);
        }
        self.bytes = total;
        Ok(())
    }

    /// The room's `held` bytes after this has grown to `total`; `None` when it may not.
    fn grown(&self, held: usize, total: usize) -> Option<usize> {
        let limit = self.room.space.limit;
        let ceiling = if total <= SMALL { limit } else { limit - limit / KEPT };
        let held = held.checked_add(total.saturating_sub(self.bytes))?;
        let free = ceiling.checked_sub(held)?;
        let of_tenant = self.room.tenant.as_ref().map_or(0, |tenant| tenant.load(Ordering::Relaxed));
        let beside = of_tenant.saturating_sub(self.bytes);
        // One more than is free, so that a room of very few places can be filled.
        let share = free.saturating_add(1).saturating_mul(TENANT_PER_FREE);
        (beside == 0 || beside.saturating_add(total) <= share).then_some(held)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.room.space.held.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(tenant) = &self.room.tenant {
            tenant.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// A body as it arrives, piece by piece. Most are one piece: it is kept as it is.
#[derive(Debug)]
pub struct Gathering {
    held: Held,
    first: Bytes,
    all: Vec<u8>,
    /// Its length as its sender announced it; the buffer is not grown ahead beyond that.
    announced: usize,
}

impl Gathering {
    /// Checks that a body of this length fits now. No room is taken for bytes that may never come.
    ///
    /// # Errors
    /// [`Full`] when it does not fit.
    pub fn announce(&mut self, len: usize) -> Result<(), Full> {
        self.announced = len;
        self.held.grown(self.held.room.held(), len).map(drop).ok_or(Full)
    }

    /// Takes room for `len` bytes in all.
    ///
    /// # Errors
    /// [`Full`] when there is none.
    pub fn expect(&mut self, len: usize) -> Result<(), Full> {
        self.held.cover(len)
    }

    /// Bytes that arrived.
    #[must_use]
    pub fn len(&self) -> usize {
        self.first.len().max(self.all.len())
    }

    /// Whether nothing arrived.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a piece.
    ///
    /// # Errors
    /// [`Full`] when there is no room for it; what arrived before stays.
    pub fn push(&mut self, piece: Bytes) -> Result<(), Full> {
        let len = self.len().saturating_add(piece.len());
        if self.is_empty() {
            self.held.cover(len)?;
            self.first = piece;
            return Ok(());
        }
        if len > self.all.capacity() {
            // Doubled, so that a body of many pieces is copied few times; exact, when that is too much.
            self.held
                .cover(len.max(self.announced.min(self.len() * 2)))
                .or_else(|Full| self.held.cover(len))?;
            self.all.reserve_exact(self.held.bytes - self.all.len());
            if self.all.is_empty() {
                self.all.extend_from_slice(&std::mem::take(&mut self.first));
            }
        }
        self.all.extend_from_slice(&piece);
        Ok(())
    }

    /// The body; its room is given back when the last clone of it is dropped.
    #[must_use]
    pub fn finish(self) -> Bytes {
        let Self { held, first, all, .. } = self;
        let bytes = if all.is_empty() { first } else { Bytes::from(all) };
        if bytes.is_empty() { bytes } else { Bytes::from_owner(Body { bytes, _held: held }) }
    }
}

/// A body and the room that it takes.
struct Body {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for Body {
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
        let room = Room::new(MIB);
        for pieces in [&["abc"][..], &["a", "b", "c"], &["ab", "", "c"]] {
            let mut body = room.gather();
            for piece in pieces {
                body.push(Bytes::from_static(piece.as_bytes())).unwrap();
            }
            let body = body.finish();
            assert_eq!(body, "abc");
            assert!(room.held() >= 3);
            let slice = body.slice(1..);
            drop(body);
            assert!(room.held() >= 3);
            drop(slice);
            assert_eq!(room.held(), 0);
        }
    }

    #[test]
    fn a_tenant_holds_three_quarters_of_what_the_others_leave() {
        let room = Room::new(1_000);
        let fill = |tenant: &str| -> Vec<_> {
            std::iter::from_fn(|| room.share(&tenant.parse().unwrap()).take(1).ok()).collect()
        };
        let (first, second) = (fill("first"), fill("second"));
        assert_eq!((first.len(), second.len()), (750, 188));
        for idle in 0..3 * TENANTS_KEPT {
            assert!(room.share(&format!("t{idle}").parse().unwrap()).take(1).is_ok());
        }
        assert!(room.space.tenants.lock().held.len() <= TENANTS_KEPT);
        assert_eq!(fill("first").len(), 0, "a tenant that holds something is not forgotten");
        drop((first, second));
        assert_eq!(fill("second").len(), 750);
        assert_eq!(room.held(), 0);
    }

    #[test]
    fn an_announced_body_takes_room_only_as_it_arrives() {
        let room = Room::new(MIB);
        let mut body = room.gather();
        assert_eq!(body.announce(MIB), Err(Full));
        body.announce(3_000).unwrap();
        assert_eq!(room.held(), 0);
        for _piece in 0..3 {
            body.push(Bytes::from(vec![0; 1_000])).unwrap();
        }
        assert_eq!(room.held(), 3_000);
    }

    #[test]
    fn no_more_is_held_than_the_room_and_large_bodies_leave_some_to_small_ones() {
        let room = Room::new(MIB);
        let mut announced = room.gather();
        announced.expect(MIB / 2).unwrap();
        let mut growing = room.gather();
        let piece = Bytes::from(vec![0; 16 * 1024]);
        while growing.push(piece.clone()).is_ok() {
            assert!(room.held() <= MIB - MIB / KEPT);
        }
        assert!(room.held() > MIB - MIB / KEPT - piece.len(), "all of it is used");
        let small: Vec<_> = std::iter::from_fn(|| {
            let mut small = room.gather();
            small.push(piece.clone()).ok().map(|()| small)
        })
        .collect();
        assert!(small.len() >= MIB / KEPT / piece.len(), "{} small ones", small.len());
        assert!(room.held() <= MIB);
        drop((announced, growing, small));
        assert_eq!(room.held(), 0);
    }
}
