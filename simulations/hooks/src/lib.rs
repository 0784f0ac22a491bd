//! Replaces the C library's entropy and clocks on simulation threads.
//!
//! The hooks cover `getrandom`, `getentropy`, `syscall` and `clock_gettime`. On a thread that runs a simulation, hash
//! seeds, TLS keys and nonces come from the running host's random stream, and standard clocks show simulated time.
//! Other threads, and all other uses of `syscall`, reach the real C library. The hooks never allocate or lock, because
//! they run inside allocators and during thread start-up.
//!
//! Only the simulator's executables link this package. It is also built as a shared library that is preloaded into real
//! processes to step their wall clock.

#![cfg(target_os = "linux")]

mod interpose;
mod random;
mod steps;

use std::cell::Cell;

pub use random::Random;
pub use steps::{ClockOffset, STEPS};

thread_local! {
    static STATE: HookState = const { HookState::new() };
}

/// Per-thread state of the hooks.
struct HookState {
    on: Cell<bool>,
    stream: Cell<Option<Random>>,
    stray: Cell<Random>,
    mono_ns: Cell<u64>,
    wall_ns: Cell<u64>,
    draws: Cell<u64>,
    stray_draws: Cell<u64>,
}

impl HookState {
    const fn new() -> Self {
        Self {
            on: Cell::new(false),
            stream: Cell::new(None),
            stray: Cell::new(Random::new(0)),
            mono_ns: Cell::new(0),
            wall_ns: Cell::new(0),
            draws: Cell::new(0),
            stray_draws: Cell::new(0),
        }
    }
}

/// Number of times a thread read entropy through the C library.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntropyDraws {
    /// Draws answered from a host's stream.
    pub hosted: u64,
    /// Draws made while no host was running: they tie the result to something other than the hosts.
    pub stray: u64,
}

/// Makes the calling thread a simulated one, for ever. Draws outside of hosts come from a stream of `seed`.
pub fn enter(seed: u64) {
    STATE.with(|state| {
        state.stray.set(Random::new(seed));
        state.on.set(true);
    });
}

/// Puts the stream of the host that starts running in place, and gives back the one that was there.
pub fn swap(stream: Option<Random>) -> Option<Random> {
    STATE.with(|state| state.stream.replace(stream))
}

/// Sets what the standard clocks of this thread show, in nanoseconds since their epochs.
pub fn set_time(mono_ns: u64, wall_ns: u64) {
    STATE.with(|state| {
        state.mono_ns.set(mono_ns);
        state.wall_ns.set(wall_ns);
    });
}

/// Nanoseconds that this thread's monotonic clock shows.
pub fn mono_ns() -> u64 {
    STATE.with(|state| state.mono_ns.get())
}

/// Counts of this thread since [`enter`] or the last [`forget_draws`].
pub fn draws() -> EntropyDraws {
    STATE.with(|state| EntropyDraws { hosted: state.draws.get(), stray: state.stray_draws.get() })
}

/// Starts the counts of this thread again.
pub fn forget_draws() {
    STATE.with(|state| {
        state.draws.set(0);
        state.stray_draws.set(0);
    });
}

/// Fills `bytes` when this thread is simulated, and says whether it did.
fn fill(bytes: &mut [u8]) -> bool {
    STATE
        .try_with(|state| {
            if !state.on.get() {
                return false;
            }
            if let Some(mut stream) = state.stream.get() {
                stream.fill(bytes);
                state.stream.set(Some(stream));
                state.draws.set(state.draws.get().saturating_add(1));
            } else {
                let mut stream = state.stray.get();
                stream.fill(bytes);
                state.stray.set(stream);
                state.stray_draws.set(state.stray_draws.get().saturating_add(1));
            }
            true
        })
        .unwrap_or(false)
}

/// Nanoseconds of the wall clock or the monotonic clock, when this thread is simulated.
fn time_ns(wall: bool) -> Option<u64> {
    STATE
        .try_with(|state| match (state.on.get(), wall) {
            (false, _) => None,
            (true, true) => Some(state.wall_ns.get()),
            (true, false) => Some(state.mono_ns.get()),
        })
        .unwrap_or(None)
}
