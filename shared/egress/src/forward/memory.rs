//! A memory budget for the bodies that a node buffers. It bounds memory regardless of the number of clients.
//!
//! Bytes are reserved before they are stored and released when the last clone of the body is dropped. An eighth of the
//! budget is set aside for small bodies, so that a few large uploads cannot lock everyone out.
//!
//! A tenant's share is a dynamic threshold (Choudhury and Hahne, 1998): it may use three quarters of what the other
//! tenants leave, so some budget always remains. Its first body may use all that is free. The budget also works for
//! units other than bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fmt, mem};

use base::TenantName;
use bytes::Bytes;
use runtime::Lock;

use super::spare::{MIN_SPARE_BYTES, SpareBuffers, reusable_capacity};

/// Bodies up to this size may use the reserve. Most requests are smaller.
const SMALL_BODY_BYTES: usize = 64 * 1024;

/// The budget divided by this is reserved for small bodies.
const SMALL_RESERVE_DIVISOR: usize = 8;

/// Spare buffers take at most the budget divided by this, in addition to the budget.
const SPARE_DIVISOR: usize = 16;

/// A body gets a spare buffer once its announced length divided by this has arrived, so that an announcement alone
/// reserves nothing.
const ARRIVED_DIVISOR: usize = 32;

/// Without a spare buffer, a body below [`MAX_WHOLE_BYTES`] gets its whole announced length once that divided by this
/// has arrived. The buffer of a longer one doubles.
const WHOLE_DIVISOR: usize = 8;
const MAX_WHOLE_BYTES: usize = 1024 * 1024;

/// A tenant may use at most this multiple of the free budget.
const TENANT_PER_FREE: usize = 3;

/// Idle tenants are pruned when the table has doubled and has at least this many entries.
const MIN_TENANTS_TO_PRUNE: usize = 1_024;

/// The memory budget is exhausted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the memory budget for bodies is exhausted")]
pub struct MemoryFullError;

/// A limit on buffered bytes. Cheap to clone; clones share the budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    inner: Arc<MemoryBudgetState>,
    /// The tenant's reserved bytes, if this handle is scoped to a tenant.
    tenant: Option<Arc<AtomicUsize>>,
}

/// A memory budget's limit and current use, in bytes, shared by all of its handles.
#[derive(Debug)]
struct MemoryBudgetState {
    limit: usize,
    held: AtomicUsize,
    tenants: Lock<TenantMemory>,
    spare: Lock<SpareBuffers>,
}

/// The bytes of the memory budget that each tenant holds.
#[derive(Debug, Default)]
struct TenantMemory {
    held: BTreeMap<TenantName, Arc<AtomicUsize>>,
    /// Number of tenants after the last pruning.
    active: usize,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        let space = MemoryBudgetState {
            limit,
            held: AtomicUsize::new(0),
            tenants: Lock::default(),
            spare: Lock::default(),
        };
        Self { inner: Arc::new(space), tenant: None }
    }

    /// Returns a handle to the same budget that limits `tenant` to its share.
    pub fn for_tenant(&self, tenant: &TenantName) -> Self {
        let mut tenants = self.inner.tenants.lock();
        let held = tenants.held.get(tenant).cloned().unwrap_or_else(|| tenants.add(tenant));
        Self { inner: Arc::clone(&self.inner), tenant: Some(held) }
    }

    /// Reserves `amount` until the result is dropped.
    ///
    /// # Errors
    /// [`MemoryFullError`] if it does not fit.
    pub fn reserve(&self, amount: usize) -> Result<BodyBuffer, MemoryFullError> {
        let mut taken = self.buffer();
        taken.reserve(amount).map(|()| taken)
    }

    /// Bytes currently reserved.
    pub fn used(&self) -> usize {
        self.inner.held.load(Ordering::Relaxed)
    }

    /// Creates an empty buffer that is charged to this budget.
    pub fn buffer(&self) -> BodyBuffer {
        let reservation = MemoryReservation { budget: self.clone(), bytes: 0 };
        BodyBuffer { reservation, first: Bytes::new(), joined: Vec::new(), announced: usize::MAX }
    }

    /// Creates an empty buffer for `len` bytes of text.
    ///
    /// # Errors
    /// [`MemoryFullError`] if they do not fit.
    pub fn text_buffer(&self, len: usize) -> Result<TextBuffer, MemoryFullError> {
        let mut reservation = self.reserve(len)?.reservation;
        let spare = reservation.take_spare(len).and_then(|empty| String::from_utf8(empty).ok());
        let text = spare.unwrap_or_else(|| String::with_capacity(reusable_capacity(len)));
        Ok(TextBuffer { reservation, text })
    }
}

impl TenantMemory {
    fn add(&mut self, tenant: &TenantName) -> Arc<AtomicUsize> {
        if self.held.len() >= MIN_TENANTS_TO_PRUNE.max(2 * self.active) {
            self.held.retain(|_tenant, held| Arc::strong_count(held) > 1);
            self.active = self.held.len();
        }
        Arc::clone(self.held.entry(tenant.clone()).or_default())
    }
}

/// Bytes reserved from a budget, released on drop.
#[derive(Debug)]
struct MemoryReservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl MemoryReservation {
    /// Grows the reservation to `total` bytes.
    fn grow_to(&mut self, total: usize) -> Result<(), MemoryFullError> {
        let Some(more) = total.checked_sub(self.bytes).filter(|more| *more > 0) else { return Ok(()) };
        let grown = |held| self.used_after_growth(held, total);
        let taken = self.budget.inner.held.try_update(Ordering::Relaxed, Ordering::Relaxed, grown);
        taken.map_err(|_held| MemoryFullError)?;
        if let Some(tenant) = &self.budget.tenant {
            tenant.fetch_add(more, Ordering::Relaxed);
        }
        self.bytes = total;
        Ok(())
    }

    /// Takes and reserves a spare buffer for `len` bytes, if there is one and it fits the budget.
    fn take_spare(&mut self, len: usize) -> Option<Vec<u8>> {
        if len < MIN_SPARE_BYTES {
            return None;
        }
        let spare = self.budget.inner.spare.lock().take(len);
        spare.filter(|buffer| self.grow_to(buffer.capacity()).is_ok())
    }

    /// Keeps the buffer of a large body for a later one.
    fn keep_spare(&self, buffer: Vec<u8>) {
        let budget = &self.budget.inner;
        let max_bytes = self.budget.inner.limit / SPARE_DIVISOR;
        if (MIN_SPARE_BYTES..=max_bytes).contains(&buffer.capacity()) {
            let excess = budget.spare.lock().put(buffer, max_bytes);
            drop(excess);
        }
    }

    /// Returns the budget's usage after growing this reservation to `total`, or `None` if that is not allowed.
    fn used_after_growth(&self, held: usize, total: usize) -> Option<usize> {
        let limit = self.budget.inner.limit;
        let ceiling = if total <= SMALL_BODY_BYTES { limit } else { limit - limit / SMALL_RESERVE_DIVISOR };
        let held = held.checked_add(total.saturating_sub(self.bytes))?;
        let free = ceiling.checked_sub(held)?;
        let of_tenant = self.budget.tenant.as_ref().map_or(0, |tenant| tenant.load(Ordering::Relaxed));
        let other_bodies = of_tenant.saturating_sub(self.bytes);
        // Add one, so that a very small budget can be used in full.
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

/// Collects the chunks of a body under a memory budget. A single chunk, the common case, is not copied.
#[derive(Debug)]
pub struct BodyBuffer {
    reservation: MemoryReservation,
    first: Bytes,
    joined: Vec<u8>,
    /// The length that the sender announced. A new buffer reserves no more in advance.
    announced: usize,
}

impl BodyBuffer {
    /// Checks that a body of this length would fit now. Reserves nothing, because the bytes may never arrive.
    ///
    /// # Errors
    /// [`MemoryFullError`] if it does not fit.
    pub fn announce(&mut self, len: usize) -> Result<(), MemoryFullError> {
        self.announced = len;
        self.reservation
            .used_after_growth(self.reservation.budget.used(), len)
            .map(drop)
            .ok_or(MemoryFullError)
    }

    /// Reserves `len` bytes in total.
    ///
    /// # Errors
    /// [`MemoryFullError`] if they do not fit.
    pub fn reserve(&mut self, len: usize) -> Result<(), MemoryFullError> {
        self.reservation.grow_to(len)
    }

    /// Bytes received so far.
    pub fn len(&self) -> usize {
        self.first.len().max(self.joined.len())
    }

    /// Whether no bytes were received.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// [`MemoryFullError`] if the chunk does not fit. Earlier chunks are kept.
    pub fn push(&mut self, chunk: Bytes) -> Result<(), MemoryFullError> {
        let len = self.len().saturating_add(chunk.len());
        if self.is_empty() {
            self.reservation.grow_to(len)?;
            self.first = chunk;
            return Ok(());
        }
        if len > self.joined.capacity() && !self.move_to_spare(len) {
            let is_near = self.announced < MAX_WHOLE_BYTES && len >= self.announced / WHOLE_DIVISOR;
            let wanted = if is_near { self.announced } else { self.announced.min(self.len() * 2) };
            // Grow in large steps to limit copying. Fall back to the exact size if the budget does not allow that.
            self.reservation
                .grow_to(len.max(wanted))
                .or_else(|MemoryFullError| self.reservation.grow_to(len))?;
            let reserved = self.reservation.bytes;
            let capacity = if reserved == self.announced { reusable_capacity(reserved) } else { reserved };
            self.joined.reserve_exact(capacity - self.joined.len());
            if self.joined.is_empty() {
                self.joined.extend_from_slice(&mem::take(&mut self.first));
            }
        }
        // A body that is longer than announced may still fit its buffer.
        self.reservation.grow_to(len)?;
        self.joined.extend_from_slice(&chunk);
        Ok(())
    }

    /// Moves the bytes so far into a spare buffer for the whole announced body, if there is one and it fits the budget.
    fn move_to_spare(&mut self, len: usize) -> bool {
        if !(self.announced / ARRIVED_DIVISOR..=self.announced).contains(&len) {
            return false;
        }
        let Some(mut buffer) = self.reservation.take_spare(self.announced) else { return false };
        buffer.extend_from_slice(&mem::take(&mut self.first));
        buffer.extend_from_slice(&self.joined);
        self.joined = buffer;
        true
    }

    /// Returns the body. Its reservation is released when the last clone is dropped.
    pub fn finish(self) -> Bytes {
        if self.is_empty() { Bytes::new() } else { Bytes::from_owner(ReservedBytes(self)) }
    }
}

/// A complete body together with its reservation.
struct ReservedBytes(BodyBuffer);

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        if self.0.joined.is_empty() { &self.0.first } else { &self.0.joined }
    }
}

impl Drop for ReservedBytes {
    fn drop(&mut self) {
        let BodyBuffer { reservation, joined, announced, .. } = &mut self.0;
        if joined.len() == *announced {
            reservation.keep_spare(mem::take(joined));
        }
    }
}

/// A text of a known length that is charged to a budget until it is dropped. `Debug` shows only its length. It holds a
/// `String`, so that readers need not validate its UTF-8.
pub struct TextBuffer {
    reservation: MemoryReservation,
    text: String,
}

impl fmt::Write for TextBuffer {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        self.reservation.grow_to(self.text.len() + more.len()).map_err(|MemoryFullError| fmt::Error)?;
        self.text.push_str(more);
        Ok(())
    }
}

impl AsRef<str> for TextBuffer {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl Drop for TextBuffer {
    fn drop(&mut self) {
        self.reservation.keep_spare(mem::take(&mut self.text).into_bytes());
    }
}

impl fmt::Debug for TextBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TextBuffer({} bytes)", self.text.len())
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;
    use crate::MemoryBudget;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn a_large_body_reuses_a_buffer_without_its_bytes_and_the_spares_are_bounded() {
        let budget = MemoryBudget::new(4 * MIB * SPARE_DIVISOR);
        let receive = |byte: u8, chunks: usize| {
            let mut body = budget.buffer();
            body.announce(chunks * MIB / 8).unwrap();
            (0..chunks).for_each(|_| body.push(vec![byte; MIB / 8].into()).unwrap());
            body.finish()
        };
        drop([receive(1, 16), receive(2, 16), receive(3, 16)]);
        assert_eq!(budget.used(), 0);
        let shorter = [receive(4, 15), receive(4, 15), receive(4, 15)];
        assert!(shorter.iter().all(|body| *body == vec![4; 15 * MIB / 8]));
        assert_eq!(budget.used(), (16 + 16 + 15) * MIB / 8);
    }

    #[test]
    fn a_growing_conversation_reuses_its_buffers_and_none_grows() {
        let budget = MemoryBudget::new(1024 * MIB);
        let frame = Bytes::from(vec![0; 64 * 1024]);
        let mut new_buffers = 0;
        for len in (530_000..1_000_000).step_by(10_000) {
            let mut body = budget.buffer();
            body.announce(len).unwrap();
            (0..2).for_each(|_| body.push(frame.clone()).unwrap());
            assert!(body.joined.capacity() >= len);
            // A spare buffer is charged by its capacity.
            new_buffers += usize::from(budget.used() == len);
            while body.len() < len {
                body.push(frame.slice(..frame.len().min(len - body.len()))).unwrap();
            }
            assert_eq!(body.finish().len(), len);
        }
        assert_eq!(new_buffers, 4);
    }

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
        let first = fill("first");
        let second = fill("second");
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

    #[test]
    fn a_text_is_charged_and_leaves_its_buffer_to_a_longer_one() {
        let budget = MemoryBudget::new(64 << 20);
        assert!(budget.text_buffer(64 << 20).is_err());
        let mut first = budget.text_buffer(500_000).unwrap();
        first.write_str(&"x".repeat(500_000)).unwrap();
        assert_eq!(budget.used(), 500_000);
        drop(first);
        let second = budget.text_buffer(520_000).unwrap();
        assert_eq!((second.text.len(), budget.used()), (0, 512 << 10));
    }
}
