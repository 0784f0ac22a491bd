//! A test client for every HTTP version, and for raw bytes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quinn::crypto::rustls::QuicClientConfig;
use runtime::{ByteStream, Host, QuicRuntime};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;

use crate::ingress::quic;

/// The HTTP version and its transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Plain1,
    Plain2,
    Secure1,
    Secure2,
    Secure3,
}

pub(super) const ALL: [Transport; 5] =
    [Transport::Plain1, Transport::Plain2, Transport::Secure1, Transport::Secure2, Transport::Secure3];

/// A fully read response.
#[derive(Clone, Debug)]
pub(super) struct TestResponse {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl TestResponse {
    pub(super) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error} in {:?}", String::from_utf8_lossy(&self.body)))
    }

    /// Status and code of an error in OpenAI's shape, which every error must have, with a request id.
    pub(super) fn error(&self) -> (u16, String) {
        assert!(self.headers["x-request-id"].to_str().unwrap().starts_with("req_"));
        let error = &self.json()["error"];
        assert!(!error["message"].as_str().unwrap().is_empty());
        assert!(error["type"].is_string());
        (self.status.as_u16(), error["code"].as_str().unwrap().to_owned())
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8(self.body.to_vec()).unwrap()
    }
}

/// A client of the edge under test.
#[derive(Clone, Debug)]
pub(super) struct TestClient {
    host: Host,
    plain: SocketAddr,
    secure: SocketAddr,
    roots: Arc<rustls::RootCertStore>,
    key: &'static str,
    /// A certificate and its private key, in PEM.
    certificate: Option<(String, String)>,
}

impl TestClient {
    pub(super) fn new(host: &Host, plain: SocketAddr, secure: SocketAddr, authority: &str) -> Self {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
        Self { host: host.clone(), plain, secure, roots: Arc::new(roots), key: "sk-test", certificate: None }
    }

    pub(super) fn with_key(&self, key: &'static str) -> Self {
        Self { key, ..self.clone() }
    }

    pub(super) fn with_certificate(&self, certificate: (String, String)) -> Self {
        Self { certificate: Some(certificate), key: "", ..self.clone() }
    }

    fn tls(&self, alpn: &[u8]) -> rustls::ClientConfig {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(Arc::clone(&self.roots));
        let mut tls = match &self.certificate {
            Some((certificate, key)) => {
                let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
                builder
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap())
                    .unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        tls.alpn_protocols = vec![alpn.to_vec()];
        tls
    }

    pub(super) async fn stream(&self, over: Transport) -> ByteStream {
        self.try_stream(over).await.unwrap()
    }

    async fn try_stream(&self, over: Transport) -> std::io::Result<ByteStream> {
        let (at, alpn) = match over {
            Transport::Plain1 | Transport::Plain2 => (self.plain, None),
            Transport::Secure1 => (self.secure, Some(&b"http/1.1"[..])),
            Transport::Secure2 | Transport::Secure3 => (self.secure, Some(&b"h2"[..])),
        };
        let stream = self.host.connect(&at.ip().to_string(), at.port()).await?;
        match alpn {
            None => Ok(stream),
            Some(alpn) => {
                let connector = TlsConnector::from(Arc::new(self.tls(alpn)));
                let name = ServerName::try_from("localhost").unwrap();
                Ok(Box::new(connector.connect(name, stream).await?))
            }
        }
    }

    /// Whether the node presents a certificate that this client trusts.
    pub(super) async fn trusts(&self, over: Transport) -> bool {
        self.try_stream(over).await.is_ok()
    }

    /// Posts a chat call and reads the response.
    pub(super) async fn chat(&self, body: impl Into<Bytes>) -> TestResponse {
        self.over(Transport::Plain1, self.post("/v1/chat/completions", body)).await
    }

    pub(super) fn post(&self, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
        let request = Request::post(path).header("content-type", "application/json");
        let request = if self.key.is_empty() {
            request
        } else {
            request.header("authorization", format!("Bearer {}", self.key))
        };
        request.body(Full::new(body.into())).unwrap()
    }

    pub(super) fn get(&self, path: &str) -> Request<Full<Bytes>> {
        let mut request = self.post(path, "");
        *request.method_mut() = Method::GET;
        request.headers_mut().remove("content-type");
        request
    }

    /// Sends a request on a new connection and reads the whole response.
    pub(super) async fn over(&self, over: Transport, request: Request<Full<Bytes>>) -> TestResponse {
        if over == Transport::Secure3 {
            return self.over_http3(request).await;
        }
        let (head, body) = self.open(over, request).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        TestResponse { status: head.status, headers: head.headers, body }
    }

    /// Sends a request and returns the response with its body unread.
    pub(super) async fn open(
        &self,
        over: Transport,
        mut request: Request<Full<Bytes>>,
    ) -> Response<Incoming> {
        match over {
            Transport::Plain1 | Transport::Secure1 => {
                let io = TokioIo::new(self.stream(over).await);
                request.headers_mut().insert("host", "localhost".parse().unwrap());
                let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await.unwrap();
                drop(self.host.spawn("caller", async move { drop(connection.with_upgrades().await) }));
                sender.send_request(request).await.unwrap()
            }
            Transport::Plain2 | Transport::Secure2 | Transport::Secure3 => {
                *request.uri_mut() = format!("http://localhost{}", request.uri()).parse().unwrap();
                self.http2(over).await.send_request(request).await.unwrap()
            }
        }
    }

    /// A connection over HTTP/2.
    pub(super) async fn http2<B>(&self, over: Transport) -> http2::SendRequest<B>
    where
        B: Body<Data: Send, Error: std::error::Error + Send + Sync> + Send + Unpin + 'static,
    {
        let io = TokioIo::new(self.stream(over).await);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        drop(self.host.spawn("caller", async move { drop(connection.await) }));
        sender
    }

    async fn over_http3(&self, request: Request<Full<Bytes>>) -> TestResponse {
        let (mut stream, _connection) = self.begin_http3(request).await;
        let response = stream.recv_response().await.unwrap();
        let mut body = Vec::new();
        while let Some(mut data) = stream.recv_data().await.unwrap() {
            body.extend_from_slice(&data.copy_to_bytes(data.remaining()));
        }
        TestResponse { status: response.status(), headers: response.headers().clone(), body: body.into() }
    }

    /// Sends a request over HTTP/3 and returns its stream, with a guard that keeps the connection open.
    pub(super) async fn begin_http3(&self, request: Request<Full<Bytes>>) -> (Http3, Box<dyn Send>) {
        let (mut sender, connection) = self.http3().await;
        let stream = send_http3(&mut sender, request).await;
        (stream, Box::new((connection, sender)))
    }

    /// An HTTP/3 connection, with a guard that keeps it open.
    pub(super) async fn http3(&self) -> (Sender3, Box<dyn Send>) {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let socket = self.host.datagram(any).unwrap();
        let runtime = Arc::new(QuicRuntime(self.host.clone()));
        let endpoint = quinn::Endpoint::new_with_abstract_socket(
            quinn::EndpointConfig::default(),
            None,
            socket,
            runtime,
        )
        .unwrap();
        let crypto = QuicClientConfig::try_from(self.tls(b"h3")).unwrap();
        let config = quinn::ClientConfig::new(Arc::new(crypto));
        let connection = endpoint.connect_with(config, self.secure, "localhost").unwrap().await.unwrap();
        let quic = quic::H3Connection::new(connection, quic::StreamStopSignals::default());
        let (mut driver, sender) =
            h3::client::builder().send_grease(false).build::<_, _, Bytes>(quic).await.unwrap();
        let driving = self
            .host
            .spawn("caller", async move { drop(std::future::poll_fn(|cx| driver.poll_close(cx)).await) });
        (sender, Box::new((driving.abort_on_drop(), endpoint)))
    }

    /// Sends bytes on a fresh cleartext connection and reads until the node closes it, which it must `within` a time.
    pub(super) async fn raw(&self, bytes: &[u8], within: Duration) -> String {
        let mut stream = self.stream(Transport::Plain1).await;
        // The node may close the connection before all bytes are written.
        drop(stream.write_all(bytes).await);
        let mut read = Vec::new();
        // The node may close or reset; only the bytes before that matter.
        let closed = self.host.timeout(within, stream.read_to_end(&mut read)).await;
        drop(closed.unwrap_or_else(|late| {
            panic!("{late:?}: still open after {:?}", String::from_utf8_lossy(&read))
        }));
        String::from_utf8_lossy(&read).into_owned()
    }

    /// Sends bytes on a fresh cleartext connection and reads the first head that comes back.
    pub(super) async fn first_head(&self, bytes: &[u8]) -> String {
        let mut stream = self.stream(Transport::Plain1).await;
        stream.write_all(bytes).await.unwrap();
        read_head(&mut stream).await
    }
}

/// Sends a whole request on an HTTP/3 connection.
pub(super) async fn send_http3(sender: &mut Sender3, request: Request<Full<Bytes>>) -> Http3 {
    let (mut head, body) = request.into_parts();
    head.uri = format!("https://localhost{}", head.uri).parse().unwrap();
    let mut stream = sender.send_request(Request::from_parts(head, ())).await.unwrap();
    let body = body.collect().await.unwrap().to_bytes();
    if !body.is_empty() {
        stream.send_data(body).await.unwrap();
    }
    stream.finish().await.unwrap();
    stream
}

/// Reads up to the empty line that ends a head.
pub(super) async fn read_head(stream: &mut ByteStream) -> String {
    let mut read = Vec::new();
    while !read.ends_with(b"\r\n\r\n") {
        read.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(read).unwrap()
}

pub(super) type Http3 = h3::client::RequestStream<quic::H3BidiStream<Bytes>, Bytes>;

pub(super) type Sender3 = h3::client::SendRequest<quic::StreamOpener, Bytes>;
