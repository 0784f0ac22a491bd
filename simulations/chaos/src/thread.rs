//! Spawns the emulator's real-time thread, and threads that run actors inside a host.

use std::sync::mpsc;
use std::thread::JoinHandle;

use crate::{ChaosError, Namespace, namespace};

/// Above every normal process, below the kernel's own real-time threads.
const PRIORITY: libc::c_int = 10;

/// Gives the calling thread real-time priority, and says whether the kernel let it.
pub fn urgent() -> bool {
    let parameters = libc::sched_param { sched_priority: PRIORITY };
    // SAFETY: the kernel reads one `sched_param`, which outlives the call; 0 is the calling thread.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_FIFO, &raw const parameters) == 0 }
}

/// A thread that runs inside a host until it is signalled to stop.
#[derive(Debug)]
pub struct ActorThread {
    end: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The signal that stops an actor's thread.
#[derive(Debug)]
pub struct StopSignal(mpsc::Receiver<()>);

impl StopSignal {
    /// Blocks until the actor is to end.
    pub fn wait(&self) {
        // The sender says nothing: it goes.
        let _gone = self.0.recv();
    }
}

impl ActorThread {
    /// Starts a thread in `host`, or in the network of this process, that runs `work`, and waits for what `work` tells through the sender first.
    ///
    /// # Errors
    /// [`ChaosError`] when there is no thread, the host is gone, or `work` told nothing.
    pub fn start<T: Send + 'static>(
        host: Option<&Namespace>,
        work: impl FnOnce(&dyn Fn(T), &StopSignal) + Send + 'static,
    ) -> Result<(Self, T), ChaosError> {
        let (end, ending) = mpsc::channel();
        let (tell, told) = mpsc::channel();
        let name = host.map(|host| host.name().to_owned());
        let thread = std::thread::Builder::new().name(name.clone().unwrap_or_else(|| "actor".to_owned()));
        let thread = thread.spawn(move || {
            match name.as_deref().map_or(Ok(()), namespace::enter) {
                // Nobody listens any more when the one who started the thread is gone.
                Ok(()) => work(&|it| drop(tell.send(Ok(it))), &StopSignal(ending)),
                Err(error) => drop(tell.send(Err(error))),
            }
        });
        let thread = thread.map_err(ChaosError::kernel("starting a thread"))?;
        let actor = Self { end: Some(end), thread: Some(thread) };
        let told = told.recv().map_err(|_gone| ChaosError::Ended)??;
        Ok((actor, told))
    }
}

impl Drop for ActorThread {
    fn drop(&mut self) {
        self.end = None;
        if let Some(thread) = self.thread.take() {
            // What it did shows elsewhere.
            drop(thread.join());
        }
    }
}
