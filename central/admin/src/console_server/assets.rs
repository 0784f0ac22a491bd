//! The console's files: those in the executable, or those of a directory during development. Browsers revalidate each by
//! its `ETag`, so an upgrade takes effect at the next load.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::PathBuf;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY,
};
use http::{HeaderMap, HeaderName, StatusCode};
use include_dir::{Dir, include_dir};
use runtime::Host;
use tokio::sync::OnceCell;

static EMBEDDED: Dir<'static> = include_dir!("$CARGO_MANIFEST_DIR/../console/app");

const INDEX: &str = "index.html";

/// The files that are served.
#[derive(Debug)]
pub(crate) struct Assets {
    host: Host,
    /// Read at each request.
    directory: Option<PathBuf>,
    /// Compressed at the first request, so that an unused console costs no time and no memory.
    embedded: OnceCell<BTreeMap<String, Asset>>,
}

/// One file, in both codings.
#[derive(Clone, Debug)]
struct Asset {
    plain: Bytes,
    /// `None` unless it is smaller.
    gzip: Option<Bytes>,
    /// The quoted hash of the content.
    tag: String,
}

impl Assets {
    pub(crate) async fn open(host: &Host, directory: Option<PathBuf>) -> Result<Self, String> {
        if let Some(index) = directory.as_ref().map(|directory| directory.join(INDEX)) {
            let hint = "correct or remove `console.directory` and PORTOLAN_CONSOLE_DIR";
            let read = host.disk().read(&index).await;
            read.map_err(|error| format!("cannot read {}: {error}; {hint}", index.display()))?;
        }
        Ok(Self { host: host.clone(), directory, embedded: OnceCell::new() })
    }

    /// The response to a `GET` of `path`; `None` if there is no such file.
    pub(crate) async fn get(&self, path: &str, headers: &HeaderMap) -> Option<Response> {
        let name = file_name(path)?;
        let asset = match &self.directory {
            Some(directory) => {
                let content = self.host.disk().read(&directory.join(name)).await.ok()?;
                self.host.compute(move || Asset::new(content)).await.ok()?
            }
            None => {
                let all = self.embedded.get_or_try_init(|| self.host.compute(embedded)).await.ok()?;
                all.get(name)?.clone()
            }
        };
        Some(asset.respond(media_type(name), headers))
    }
}

impl Asset {
    fn new(plain: Bytes) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let gzip = encoder.write_all(&plain).and_then(|()| encoder.finish()).ok();
        let tag =
            format!("\"{}\"", HEXLOWER.encode(mesh::join::hash(&plain).0.get(..16).unwrap_or_default()));
        Self { gzip: gzip.filter(|gzip| gzip.len() < plain.len()).map(Bytes::from), plain, tag }
    }

    fn respond(self, media_type: &'static str, request: &HeaderMap) -> Response {
        // The tag is weak, because both codings have it.
        let tag = [(ETAG, format!("W/{}", self.tag))];
        let caching = [(CACHE_CONTROL, "no-cache"), (VARY, "accept-encoding")];
        if list(request, IF_NONE_MATCH).any(|known| known.trim_start_matches("W/") == self.tag) {
            return (StatusCode::NOT_MODIFIED, tag, caching, Body::empty()).into_response();
        }
        let gzip = self.gzip.filter(|_gzip| list(request, ACCEPT_ENCODING).any(accepts_gzip));
        let coding = gzip.is_some().then_some([(CONTENT_ENCODING, "gzip")]);
        (tag, caching, coding, [(CONTENT_TYPE, media_type)], Body::from(gzip.unwrap_or(self.plain)))
            .into_response()
    }
}

fn embedded() -> BTreeMap<String, Asset> {
    let mut assets = BTreeMap::new();
    let mut pending = vec![&EMBEDDED];
    while let Some(directory) = pending.pop() {
        pending.extend(directory.dirs());
        for file in directory.files() {
            assets.insert(file.path().display().to_string(), Asset::new(Bytes::from_static(file.contents())));
        }
    }
    assets
}

/// The relative name of the file at a request's path. It cannot leave the directory, or name a hidden file.
fn file_name(path: &str) -> Option<&str> {
    let is_plain = |segment: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        !segment.is_empty() && !segment.starts_with('.') && segment.bytes().all(is_allowed)
    };
    match path.strip_prefix('/')? {
        "" => Some(INDEX),
        name => name.split('/').all(is_plain).then_some(name),
    }
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        _other => "text/plain; charset=utf-8",
    }
}

/// The items of a header that is a list.
fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

/// Whether an item of `Accept-Encoding` names gzip with a weight above zero.
fn accepts_gzip(item: &str) -> bool {
    let (coding, weight) = item.split_once(';').unwrap_or((item, "1"));
    coding.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit: char| ('1'..='9').contains(&digit))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::path::{Component, Path};

    use super::*;

    #[test]
    fn every_embedded_file_has_a_path_and_the_same_content_in_both_codings() {
        let assets = embedded();
        assert!(assets.contains_key(INDEX));
        for (name, asset) in assets {
            assert_eq!(file_name(&format!("/{name}")), Some(name.as_str()));
            let Some(gzip) = asset.gzip else { continue };
            let mut decoded = Vec::new();
            flate2::read::GzDecoder::new(&gzip[..]).read_to_end(&mut decoded).unwrap();
            assert!(decoded == asset.plain, "{name}");
        }
    }

    #[test]
    fn no_path_leaves_the_directory() {
        for bad in ["", "//etc", "/../a", "/a/../b", "/%2e%2e/a", "/.git/config", "/a/", "/a\\b"] {
            assert_eq!(file_name(bad), None, "{bad}");
        }
        fuzzing::check(&["/pages/mesh.js", "/../a"], |given| {
            let name = str::from_utf8(given).ok().and_then(file_name).unwrap_or_default();
            assert!(Path::new(name).components().all(|part| matches!(part, Component::Normal(_))), "{name}");
        });
    }

    #[test]
    fn gzip_is_sent_only_if_it_is_accepted() {
        let accepted = ["gzip", "GZIP ;q=0.5", "gzip;q=0.0", "br", "x-gzip2"].map(accepts_gzip);
        assert_eq!(accepted, [true, true, false, false, false]);
    }

    #[tokio::test]
    async fn a_directory_is_read_at_each_request() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let open = || Assets::open(&host, Some(dir.path().to_owned()));
        assert!(open().await.unwrap_err().contains("index.html"));
        let index = dir.path().join(INDEX);
        let none = HeaderMap::new();
        runtime::write_atomic(host.disk().as_ref(), &index, "one".into()).await.unwrap();
        let assets = open().await.unwrap();
        let tag = assets.get("/", &none).await.unwrap().headers()[ETAG].clone();
        let known = HeaderMap::from_iter([(IF_NONE_MATCH, tag)]);
        assert_eq!(assets.get("/", &known).await.unwrap().status(), StatusCode::NOT_MODIFIED);
        runtime::write_atomic(host.disk().as_ref(), &index, "two".into()).await.unwrap();
        assert_eq!(assets.get("/", &known).await.unwrap().status(), StatusCode::OK);
        assert!(assets.get("/absent.js", &none).await.is_none());
    }
}
