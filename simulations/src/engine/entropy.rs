//! A process's own entropy, separate from the entropy that libraries read through the C library.

use runtime::{Entropy, Lock};
use simulation_hooks::Random;

/// One random stream, consumed in the order of the process's calls.
#[derive(Debug)]
pub(super) struct ProcessEntropy(pub(super) Lock<Random>);

impl Entropy for ProcessEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill(bytes);
    }
}
