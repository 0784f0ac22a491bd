//! Detects entropy reads, tasks and panics that escaped the simulated hosts. Any of them fails the run.

use std::fmt;

use runtime::Lock;

/// Entropy reads, tasks and panics that escaped the hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaks {
    /// Entropy drawn while no host was running.
    pub draws: u64,
    /// Where tasks were spawned past `runtime::Host::spawn`.
    pub tasks: Vec<String>,
    /// Tasks that panicked, by machine and name.
    pub panics: Vec<String>,
}

impl Leaks {
    /// Whether nothing escaped.
    pub const fn is_empty(&self) -> bool {
        self.draws == 0 && self.tasks.is_empty() && self.panics.is_empty()
    }
}

impl fmt::Display for Leaks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} entropy draws outside of hosts", self.draws)?;
        if !self.tasks.is_empty() {
            write!(f, "; tasks spawned outside of hosts: {}", self.tasks.join(", "))?;
        }
        if !self.panics.is_empty() {
            write!(f, "; panics: {}", self.panics.join(", "))?;
        }
        Ok(())
    }
}

/// Collects leaks during a run.
#[derive(Debug, Default)]
pub(super) struct LeakCollector(Lock<Leaks>);

impl LeakCollector {
    pub(super) fn task(&self, spawned_at: String) {
        self.0.lock().tasks.push(spawned_at);
    }

    pub(super) fn panic(&self, machine: &str, task: &str) {
        self.0.lock().panics.push(format!("{task} on {machine}"));
    }

    pub(super) fn with_draws(&self, draws: u64) -> Leaks {
        Leaks { draws, ..self.0.lock().clone() }
    }
}
