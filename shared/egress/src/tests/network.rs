//! An in-memory network with scripted servers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, io};

use futures_util::FutureExt as _;
use runtime::{BoxFuture, ByteStream, Host, HostNetwork, HostParts, Lock, StreamListener};
use test_kit::{TestServer, listen};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Mutex, mpsc, watch};

/// Socket buffer size in bytes.
const BUFFER: usize = 8 * 1024;

/// Hosts on one network.
#[derive(Clone, Debug)]
pub(super) struct MemoryNetwork {
    host: Host,
}

/// One host's view of the network.
#[derive(Clone, Debug)]
struct MemoryNet {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    ports: Lock<BTreeMap<u16, mpsc::UnboundedSender<DuplexStream>>>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Shared")
    }
}

/// A port on which connections are never established.
pub(super) const BLACK_HOLE: u16 = 1;
/// The only name that resolves. Its address is private.
pub(super) const PRIVATE_NAME: &str = "vault.corp.example";

impl MemoryNetwork {
    pub(super) fn new() -> Self {
        let net = Arc::new(MemoryNet { shared: Arc::default() });
        Self { host: Host::from_parts(HostParts { net, ..Host::real().parts().clone() }) }
    }

    pub(super) fn host(&self) -> Host {
        self.host.clone()
    }
}

impl HostNetwork for MemoryNet {
    fn datagram(&self, _at: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn listen(&self, _at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn StreamListener>>> {
        Box::pin(async move {
            let (sender, streams) = mpsc::unbounded_channel();
            let mut ports = self.shared.ports.lock();
            let port = 1000 + u16::try_from(ports.len()).unwrap();
            ports.insert(port, sender);
            Ok(Box::new(Port { port, streams: Mutex::new(streams) }) as Box<dyn StreamListener>)
        })
    }

    fn lookup<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let found = (host == PRIVATE_NAME).then(|| vec![SocketAddr::from(([10, 0, 0, 1], port))]);
        Box::pin(async move { found.ok_or_else(|| io::Error::from(io::ErrorKind::Unsupported)) })
    }

    fn connect<'a>(&'a self, _host: &'a str, port: u16) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move {
            if port == BLACK_HOLE {
                std::future::pending::<()>().await;
            }
            let (near, far) = tokio::io::duplex(BUFFER);
            let sent = self.shared.ports.lock().get(&port).map(|listener| listener.send(far));
            match sent {
                Some(Ok(())) => Ok(Box::new(near) as ByteStream),
                Some(Err(_)) | None => Err(io::ErrorKind::ConnectionRefused.into()),
            }
        })
    }
}

#[derive(Debug)]
struct Port {
    port: u16,
    streams: Mutex<mpsc::UnboundedReceiver<DuplexStream>>,
}

impl StreamListener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(ByteStream, SocketAddr)>> {
        Box::pin(async move {
            let stream = self.streams.lock().await.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
            Ok((Box::new(stream) as ByteStream, self.local_addr()?))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, self.port).into())
    }
}

/// An action of a server after it has read a request.
#[derive(Clone, Debug)]
pub(super) enum Step {
    /// Sends bytes.
    Send(String),
    /// Sends these bytes without end.
    Endless(&'static str),
    /// Waits.
    Wait(Duration),
    /// Sends nothing more, and records when the peer closes the connection.
    Hang,
    /// Closes.
    Close,
}

/// A server that follows a script: the steps for each request, by its number from 0.
pub(super) struct FakeUpstream {
    server: TestServer,
    seen: Arc<ServerLog>,
}

#[derive(Default)]
struct ServerLog {
    requests: Lock<Vec<String>>,
    left: watch::Sender<usize>,
    written: AtomicUsize,
}

type Script = Arc<dyn Fn(usize, &str) -> Vec<Step> + Send + Sync>;

impl FakeUpstream {
    pub(super) async fn start(
        net: &MemoryNetwork,
        script: impl Fn(usize) -> Vec<Step> + Send + Sync + 'static,
    ) -> Self {
        Self::start_on(&net.host(), script).await
    }

    pub(super) async fn start_on(
        host: &Host,
        script: impl Fn(usize) -> Vec<Step> + Send + Sync + 'static,
    ) -> Self {
        Self::start_with(host, Arc::new(move |number, _request: &str| script(number))).await
    }

    /// Starts a server whose steps depend on the request.
    pub(super) async fn reading(
        net: &MemoryNetwork,
        script: impl Fn(&str) -> Vec<Step> + Send + Sync + 'static,
    ) -> Self {
        Self::start_with(&net.host(), Arc::new(move |_number, request: &str| script(request))).await
    }

    async fn start_with(host: &Host, script: Script) -> Self {
        let seen: Arc<ServerLog> = Arc::default();
        let log = Arc::clone(&seen);
        let own = host.clone();
        let serve = move |stream| follow(own.clone(), stream, Arc::clone(&log), Arc::clone(&script)).boxed();
        Self {
            server: TestServer::per_connection(host, listen(host).await, Box::new(serve)).detached(),
            seen,
        }
    }

    pub(super) fn url(&self) -> String {
        self.server.url()
    }

    pub(super) fn requests(&self) -> Vec<String> {
        self.seen.requests.lock().clone()
    }

    pub(super) fn connections(&self) -> usize {
        self.server.connections()
    }

    /// Bytes sent so far.
    pub(super) fn written(&self) -> usize {
        self.seen.written.load(Ordering::SeqCst)
    }

    /// Waits until the other side closed a connection in the middle of a call.
    pub(super) async fn left(&self) {
        let mut left = self.seen.left.subscribe();
        left.wait_for(|count| *count > 0).await.unwrap();
    }
}

async fn follow(host: Host, mut stream: ByteStream, seen: Arc<ServerLog>, script: Script) {
    while let Some(request) = request(&mut stream).await {
        let number = {
            let mut requests = seen.requests.lock();
            requests.push(request.clone());
            requests.len() - 1
        };
        for step in script(number, &request) {
            match step {
                Step::Send(text) => {
                    if stream.write_all(text.as_bytes()).await.is_err() {
                        seen.left.send_modify(|count| *count += 1);
                        return;
                    }
                    seen.written.fetch_add(text.len(), Ordering::SeqCst);
                }
                Step::Endless(text) => {
                    while stream.write_all(text.as_bytes()).await.is_ok() {
                        seen.written.fetch_add(text.len(), Ordering::SeqCst);
                        tokio::task::yield_now().await;
                    }
                    seen.left.send_modify(|count| *count += 1);
                    return;
                }
                Step::Wait(time) => host.sleep(time).await,
                Step::Hang => {
                    // Nothing more is sent, so that this ends when the other side closes.
                    drop(stream.read(&mut [0; 64]).await);
                    seen.left.send_modify(|count| *count += 1);
                    return;
                }
                Step::Close => return,
            }
        }
    }
}

/// The next request, its head and body; `None` at the end.
async fn request(stream: &mut ByteStream) -> Option<String> {
    let mut read = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&read).into_owned();
        if let Some((head, _body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length: usize = length.map_or(0, |length| length.parse().unwrap());
            let mut rest = vec![0; (head.len() + 4 + length).saturating_sub(read.len())];
            stream.read_exact(&mut rest).await.ok()?;
            read.extend_from_slice(&rest);
            return Some(String::from_utf8_lossy(&read).into_owned());
        }
        let mut piece = [0; 4096];
        match stream.read(&mut piece).await {
            Ok(length) if length > 0 => read.extend_from_slice(&piece[..length]),
            Ok(_) | Err(_) => return None,
        }
    }
}
