//! Wraps every task of a host. A task runs only while its process is alive and not paused, and the machine's entropy
//! and clocks are installed while the task is polled or dropped.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use runtime::BoxFuture;
use simulation_hooks::Random;

use super::clock::FrozenClockGuard;
use super::machine::{MachineInner, TaskAdmission};

/// What the standard monotonic clock shows when a run starts: not zero, so that subtracting a little is safe.
pub(super) const MONO_START_NS: u64 = 1_000_000_000_000;

thread_local! {
    static SPAWNING: Cell<bool> = const { Cell::new(false) };
    /// The machine whose task runs.
    static RUNNING: RefCell<Option<Arc<MachineInner>>> = const { RefCell::new(None) };
}

/// The machine whose task runs; empty outside of tasks.
pub(super) fn machine_name() -> String {
    RUNNING.with_borrow(|running| running.as_ref().map(|machine| machine.name.clone()).unwrap_or_default())
}

/// Marks the tasks that `spawn` starts as known to the engine.
pub(super) fn spawning<T>(spawn: impl FnOnce() -> T) -> T {
    let before = SPAWNING.replace(true);
    let spawned = spawn();
    SPAWNING.set(before);
    spawned
}

/// Whether a task that is being spawned is known to the engine.
pub(super) fn is_spawning() -> bool {
    SPAWNING.get()
}

/// One task of one process.
pub(super) struct ProcessTask {
    pub(super) machine: Arc<MachineInner>,
    pub(super) generation: u64,
    pub(super) id: u64,
    pub(super) name: &'static str,
    pub(super) work: Option<BoxFuture<'static, ()>>,
}

impl Future for ProcessTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let _turn = FrozenClockGuard::begin(&this.machine.clock);
        match this.machine.admit(this.generation, cx.waker()) {
            TaskAdmission::Run => {}
            TaskAdmission::Wait => return Poll::Pending,
            TaskAdmission::WaitUntil(free) => {
                this.machine.wake_when_free(free);
                return Poll::Pending;
            }
            TaskAdmission::Gone => return Poll::Ready(()),
        }
        let Some(work) = &mut this.work else { return Poll::Ready(()) };
        let _inside = MachineScope::enter(&this.machine, this.name);
        work.as_mut().poll(cx)
    }
}

impl Drop for ProcessTask {
    fn drop(&mut self) {
        self.machine.forget_task(self.id);
        let _inside = MachineScope::enter(&self.machine, self.name);
        drop(self.work.take());
    }
}

/// Gives the current thread the machine's entropy and clocks until dropped.
struct MachineScope<'a> {
    machine: &'a MachineInner,
    task: &'static str,
    before: Option<Random>,
    outside: Option<Arc<MachineInner>>,
    panicking_before: bool,
}

impl<'a> MachineScope<'a> {
    fn enter(machine: &'a Arc<MachineInner>, task: &'static str) -> Self {
        let since_start = machine.clock.world().as_nanos();
        let wall_ns = machine.clock.wall().as_millis().saturating_mul(1_000_000);
        simulation_hooks::set_time(MONO_START_NS.saturating_add(since_start), wall_ns);
        let before = simulation_hooks::swap(Some(machine.stream()));
        let outside = RUNNING.replace(Some(Arc::clone(machine)));
        Self { machine, task, before, outside, panicking_before: std::thread::panicking() }
    }
}

impl Drop for MachineScope<'_> {
    fn drop(&mut self) {
        if let Some(stream) = simulation_hooks::swap(self.before) {
            self.machine.keep_stream(stream);
        }
        RUNNING.set(self.outside.take());
        if std::thread::panicking() && !self.panicking_before {
            self.machine.shared.leaks.panic(&self.machine.name, self.task);
        }
    }
}
