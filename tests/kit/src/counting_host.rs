//! A real host that counts the calls which cost a system call or wake another thread.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use runtime::{
    BoxFuture, ByteStream, Disk, DiskFile, DiskLock, Host, HostNetwork, HostParts, OpenMode, StreamListener,
    TaskSpawner,
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::AbortHandle;

/// The calls that a host has made.
#[derive(Debug, Default)]
pub struct HostCalls {
    /// Writes to TCP sockets, and writes to files that are made without the blocking pool.
    pub writes: AtomicU64,
    /// Work given to the compute pool.
    pub computes: AtomicU64,
    /// Tasks started.
    pub spawns: AtomicU64,
    /// Polls of the tasks that serve client connections.
    pub polls: AtomicU64,
    /// Syncs of files.
    pub syncs: AtomicU64,
}

/// Returns a real host and its counters.
pub fn counting_host() -> (Host, Arc<HostCalls>) {
    let real = Host::real().parts().clone();
    let calls = Arc::<HostCalls>::default();
    let parts = HostParts {
        disk: Arc::new(Counting::new(Arc::clone(&real.disk), &calls)),
        net: Arc::new(Counting::new(Arc::clone(&real.net), &calls)),
        tasks: Arc::new(Counting::new(Arc::clone(&real.tasks), &calls)),
        ..real
    };
    (Host::from_parts(parts), calls)
}

#[derive(Debug)]
struct Counting<T> {
    inner: T,
    calls: Arc<HostCalls>,
}

impl<T> Counting<T> {
    fn new(inner: T, calls: &Arc<HostCalls>) -> Self {
        Self { inner, calls: Arc::clone(calls) }
    }
}

impl TaskSpawner for Counting<Arc<dyn TaskSpawner>> {
    fn spawn(&self, name: &'static str, mut task: BoxFuture<'static, ()>) -> AbortHandle {
        self.calls.spawns.fetch_add(1, Ordering::Relaxed);
        if name != "connection" {
            return self.inner.spawn(name, task);
        }
        let calls = Arc::clone(&self.calls);
        let counted = std::future::poll_fn(move |context| {
            calls.polls.fetch_add(1, Ordering::Relaxed);
            task.as_mut().poll(context)
        });
        self.inner.spawn(name, Box::pin(counted))
    }

    fn compute(&self, work: Box<dyn FnOnce() + Send>) {
        self.calls.computes.fetch_add(1, Ordering::Relaxed);
        self.inner.compute(work);
    }
}

impl HostNetwork for Counting<Arc<dyn HostNetwork>> {
    fn datagram(&self, at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.inner.datagram(at)
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>> {
        Box::pin(async move {
            Ok(Box::new(Counting::new(self.inner.listen(at).await?, &self.calls)) as Box<dyn StreamListener>)
        })
    }

    fn lookup<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.inner.lookup(host, port)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move {
            Ok(Box::new(Counting::new(self.inner.connect(host, port).await?, &self.calls)) as ByteStream)
        })
    }
}

impl StreamListener for Counting<Box<dyn StreamListener>> {
    fn accept(&self) -> BoxFuture<'_, io::Result<(ByteStream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, peer) = self.inner.accept().await?;
            Ok((Box::new(Counting::new(stream, &self.calls)) as ByteStream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

impl AsyncRead for Counting<ByteStream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for Counting<ByteStream> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, slices);
        self.calls.writes.fetch_add(u64::from(written.is_ready()), Ordering::Relaxed);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl Disk for Counting<Arc<dyn Disk>> {
    fn open<'a>(&'a self, path: &'a Path, mode: OpenMode) -> BoxFuture<'a, io::Result<Box<dyn DiskFile>>> {
        Box::pin(async move {
            Ok(Box::new(Counting::new(self.inner.open(path, mode).await?, &self.calls)) as Box<dyn DiskFile>)
        })
    }

    fn read<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Bytes>> {
        self.inner.read(path)
    }

    fn list<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.inner.list(dir)
    }

    fn create_dir_all<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.inner.create_dir_all(dir)
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.inner.rename(from, to)
    }

    fn remove<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.inner.remove(path)
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.inner.sync_dir(dir)
    }

    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn DiskLock>>> {
        self.inner.lock(path)
    }

    fn boot_id(&self) -> BoxFuture<'_, Option<String>> {
        self.inner.boot_id()
    }
}

impl DiskFile for Counting<Box<dyn DiskFile>> {
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.inner.write_at(offset, bytes)
    }

    fn write_now(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.calls.writes.fetch_add(1, Ordering::Relaxed);
        self.inner.write_now(offset, bytes)
    }

    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        self.inner.read_at(offset, len)
    }

    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>> {
        self.calls.syncs.fetch_add(1, Ordering::Relaxed);
        self.inner.sync_data()
    }

    fn set_len(&self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        self.inner.allocate(len)
    }

    fn size(&self) -> BoxFuture<'_, io::Result<u64>> {
        self.inner.size()
    }
}
