//! A test client: HTTP/1.1 or HTTP/2 over TLS with the mesh's CA, one connection per call.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use runtime::{ByteStream, Host};
use rustls::pki_types::ServerName;
use test_kit::{Connection, TestResponse, tls};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A client that trusts one CA.
#[derive(Clone, Debug)]
pub struct TestClient {
    tls: Arc<rustls::ClientConfig>,
    /// What the server's certificate must tell, where that is not the host of its URL.
    server: Option<ServerName<'static>>,
}

impl TestClient {
    /// A caller that trusts the authority in a PEM file and offers `alpn` (`h2`, `http/1.1`).
    pub fn trusting(ca: &Path, alpn: &[&str]) -> Self {
        Self { tls: tls::client_config(&fs::read_to_string(ca).unwrap(), None, alpn), server: None }
    }

    /// An operator whose certificate, key and authority are in `credentials`, who asks the central node `node`.
    pub fn operator(credentials: &Path, node: &str) -> Self {
        let [ca, certificate, key] = ["ca.pem", "node.pem", "node.key"]
            .map(|file| fs::read_to_string(credentials.join(file)).unwrap());
        let tls = tls::client_config(&ca, Some(&(certificate, key)), &[]);
        Self { tls, server: Some(ServerName::try_from(node.to_owned()).unwrap()) }
    }

    /// Sends a request to `url` (scheme, host and port) and gives the answer's head and its open body.
    ///
    /// # Errors
    /// What the connection said.
    pub async fn open(
        &self,
        url: &str,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ClientError> {
        let (host, port) = url.rsplit_once("//").unwrap().1.trim_end_matches('/').rsplit_once(':').unwrap();
        let stream = TcpStream::connect((host, port.parse::<u16>().unwrap())).await?;
        if url.starts_with("http://") {
            return send(Box::new(stream), false, request).await;
        }
        let of_host = || ServerName::try_from(host.to_owned()).unwrap();
        let name = self.server.clone().unwrap_or_else(of_host);
        let stream = TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?;
        let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        send(Box::new(stream), is_h2, request).await
    }

    /// Sends a request and reads the whole answer.
    ///
    /// # Errors
    /// What the connection said.
    pub async fn send(&self, url: &str, request: Request<Full<Bytes>>) -> Result<TestResponse, ClientError> {
        let response = self.open(url, request).await?;
        Ok(TestResponse::read(response).await?)
    }

    /// Posts JSON with a bearer key.
    ///
    /// # Errors
    /// What the connection said.
    pub async fn post(
        &self,
        url: &str,
        path: &str,
        key: &str,
        body: impl Into<Bytes>,
    ) -> Result<TestResponse, ClientError> {
        self.send(url, post(path, key, body)).await
    }
}

/// A call did not get a complete response.
pub type ClientError = Box<dyn std::error::Error + Send + Sync>;

/// A POST of JSON with a bearer key; an empty key sends none.
pub fn post(path: &str, key: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let mut request = Request::post(path).header("host", "mesh").header("content-type", "application/json");
    if !key.is_empty() {
        request = request.header("authorization", format!("Bearer {key}"));
    }
    request.body(Full::new(body.into())).unwrap()
}

/// A GET with a bearer key; an empty key sends none.
pub fn get(path: &str, key: &str) -> Request<Full<Bytes>> {
    let mut request = Request::get(path).header("host", "localhost");
    if !key.is_empty() {
        request = request.header("authorization", format!("Bearer {key}"));
    }
    request.body(Full::new(Bytes::new())).unwrap()
}

async fn send(
    stream: ByteStream,
    is_h2: bool,
    mut request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, ClientError> {
    let host = Host::real();
    let mut connection = if is_h2 {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned();
        *request.uri_mut() = format!("https://mesh{path}").parse()?;
        request.headers_mut().remove("host");
        Connection::http2(&host, stream).await?
    } else {
        Connection::http1(&host, stream).await?
    };
    Ok(connection.send(request).await?)
}
