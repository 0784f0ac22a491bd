//! Runs an actor as a thread in its host's namespace. The thread has its own runtime, so stopping it resembles killing
//! a process. The actor's code is the same as in the simulator.

#![expect(
    clippy::disallowed_methods,
    reason = "real actors run on runtimes of their own, in threads of their own"
)]

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};

use runtime::{BoxFuture, ByteStream, Host, HostClock, HostNetwork, StreamListener, TaskSpawner};
use simulation_chaos::{ActorThread, ChaosError, Namespace};
use tokio::net::TcpSocket;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// Host addresses by name.
pub(super) type HostDirectory = Arc<BTreeMap<String, Ipv4Addr>>;

/// The thread and runtime of an actor, killed on drop.
#[derive(Debug)]
pub(super) struct ActorProcess {
    handle: Handle,
    /// The runtime ends when it goes.
    _end: oneshot::Sender<()>,
    /// The process stands still until it goes.
    paused: Option<mpsc::Sender<()>>,
    /// Dropped last, when the runtime has been told to end.
    _thread: ActorThread,
}

impl ActorProcess {
    /// Starts one in `namespace`, or at `private_addr`, with nothing to do, and gives its host, whose clock is `clock`.
    pub(super) fn start(
        (namespace, private_addr): (Option<&Namespace>, Option<Ipv4Addr>),
        clock: &Arc<dyn HostClock>,
        directory: &HostDirectory,
    ) -> Result<(Self, Host), ChaosError> {
        let (end, ended) = oneshot::channel::<()>();
        let (thread, handle) = ActorThread::start(namespace, move |tell, _ending| {
            let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
            tell(runtime.handle().clone());
            // It ends when the sender goes.
            let _gone = runtime.block_on(ended);
            runtime.shutdown_background();
        })?;
        let mut parts = Host::real().parts().clone();
        parts.clock = Arc::clone(clock);
        parts.tasks = Arc::new(RuntimeTasks(handle.clone()));
        parts.net = Arc::new(DirectoryNet { directory: Arc::clone(directory), private_addr, net: parts.net });
        Ok((Self { handle, _end: end, paused: None, _thread: thread }, Host::from_parts(parts)))
    }

    /// Lets it stand still: its one thread waits.
    pub(super) fn pause(&mut self) {
        let (go_on, waiting) = mpsc::channel();
        self.paused = Some(go_on);
        // The sender says nothing: it goes.
        drop(self.handle.spawn(async move {
            let _gone = waiting.recv();
        }));
    }

    pub(super) fn resume(&mut self) {
        self.paused = None;
    }
}

/// Spawns tasks on a runtime.
#[derive(Debug)]
struct RuntimeTasks(Handle);

impl TaskSpawner for RuntimeTasks {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> AbortHandle {
        self.0.spawn(task).abort_handle()
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.0.spawn_blocking(work));
    }
}

/// The system's network, with names resolved through a directory and an optional local address to bind.
#[derive(Debug)]
struct DirectoryNet {
    directory: HostDirectory,
    private_addr: Option<Ipv4Addr>,
    net: Arc<dyn HostNetwork>,
}

impl HostNetwork for DirectoryNet {
    fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.net.datagram(at)
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>> {
        let ip = self.private_addr.filter(|_| at.ip().is_unspecified()).map_or_else(|| at.ip(), Into::into);
        self.net.listen((ip, at.port()).into())
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move {
            match (self.directory.get(host), self.private_addr) {
                (Some(address), Some(private_addr)) => {
                    let socket = TcpSocket::new_v4()?;
                    socket.bind((private_addr, 0).into())?;
                    let stream = socket.connect((*address, port).into()).await?;
                    stream.set_nodelay(true)?;
                    Ok(Box::new(stream) as ByteStream)
                }
                (Some(address), None) => self.net.connect(&address.to_string(), port).await,
                (None, _) => self.net.connect(host, port).await,
            }
        })
    }

    fn lookup<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            match self.directory.get(host) {
                Some(address) => Ok(vec![SocketAddr::from((*address, port))]),
                None => self.net.lookup(host, port).await,
            }
        })
    }
}
