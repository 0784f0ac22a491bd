//! An imitation of one S3 bucket in memory: objects, conditional writes and listings. It checks no signature.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::WallMs;
use bytes::Bytes;
use http::{Request, Response};
use percent_encoding::percent_decode_str;
use runtime::{Host, Lock};

use crate::{Body, Handler, body, response};

/// Few, so that most listings have several pages.
const PAGE_KEYS: usize = 7;

/// The objects of a bucket, and the ways in which it misbehaves.
#[derive(Debug, Default)]
pub struct TestBucket {
    /// Each object's content, version and time of writing.
    pub objects: BTreeMap<String, (Bytes, String, WallMs)>,
    /// If not 0, one write in this many takes effect and is answered with an error.
    pub fails_after_every: u64,
    pub ignores_preconditions: bool,
    pub vendor: Vendor,
    writes: u64,
    generations: BTreeMap<String, u64>,
}

/// The store whose documented or reported differences from Amazon S3 are imitated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Vendor {
    /// None.
    #[default]
    Amazon,
    /// One write of a key per second.
    Cloudflare,
    /// `If-Match` only without quotes.
    Ceph,
    /// One write of a key per second, and conditions only on generations and under Google's signature.
    Google,
}

impl TestBucket {
    /// Serves `bucket` under any name, in path style.
    pub fn handler(bucket: &Arc<Lock<Self>>, host: &Host) -> Handler {
        let bucket = Arc::clone(bucket);
        let host = host.clone();
        Handler::immediate(move |request| bucket.lock().respond(&request, host.wall()))
    }

    fn respond(&mut self, request: &Request<Bytes>, now: WallMs) -> Response<Body> {
        let key = decode(request.uri().path().splitn(3, '/').nth(2).unwrap_or_default());
        let written = self.objects.get(&key).map(|(_body, _version, at)| *at);
        if let Some(wanted) = request.headers().get("x-goog-if-generation-match") {
            let current = written.and_then(|_at| self.generations.get(&key).copied()).unwrap_or(0);
            if request.uri().query().is_some()
                || !request.headers()["authorization"].as_bytes().starts_with(b"GOOG4")
            {
                return error(400, "ExcessHeaderValues");
            } else if *wanted != current.to_string() {
                return error(412, "PreconditionFailed");
            }
        }
        let is_limited =
            matches!(self.vendor, Vendor::Cloudflare | Vendor::Google) && request.method() == "PUT";
        if is_limited && written.is_some_and(|at| now.since(at).as_secs() == 0) {
            return error(429, "TooManyRequests");
        }
        let mut response = self.execute(request, key.clone(), now);
        if let Some(generation) = self.generations.get(&key).filter(|_number| self.vendor == Vendor::Google) {
            response.headers_mut().insert("x-goog-generation", (*generation).into());
        }
        response
    }

    fn execute(&mut self, request: &Request<Bytes>, key: String, now: WallMs) -> Response<Body> {
        let is_conditional = !self.ignores_preconditions && self.vendor != Vendor::Google;
        let version = self.objects.get(&key).map(|(_body, version, _at)| version.clone());
        let header = |name: &str| request.headers().get(name).filter(|_value| is_conditional);
        let quote = if self.vendor == Vendor::Ceph { "\"" } else { "" };
        let if_match = header("if-match").map(|tag| format!("{quote}{}{quote}", tag.to_str().unwrap()));
        let if_absent = header("if-none-match").is_some();
        match (request.method().as_str(), version) {
            ("GET", _) if key.is_empty() => self.list(request.uri().query().unwrap_or_default()),
            ("GET", Some(version)) => versioned(self.objects[&key].0.clone(), &version),
            ("DELETE", _) => {
                self.objects.remove(&key);
                response(204, "text/xml", body::full(""))
            }
            ("PUT", Some(version))
                if if_absent || if_match.as_ref().is_some_and(|wanted| *wanted != version) =>
            {
                error(412, "PreconditionFailed")
            }
            ("PUT", version) if version.is_some() || if_match.is_none() => {
                self.writes += 1;
                self.generations.insert(key.clone(), self.writes);
                // As at Amazon, equal contents have equal versions.
                let digest = ring::digest::digest(&ring::digest::SHA256, request.body());
                let version =
                    format!("\"{:x}\"", u128::from_be_bytes(*digest.as_ref().first_chunk().unwrap()));
                self.objects.insert(key, (request.body().clone(), version.clone(), now));
                if self.writes.is_multiple_of(self.fails_after_every) {
                    error(500, "InternalError")
                } else {
                    versioned(Bytes::new(), &version)
                }
            }
            _absent => error(404, "NoSuchKey"),
        }
    }

    fn list(&self, query: &str) -> Response<Body> {
        let [prefix, from] = ["prefix=", "continuation-token="].map(|name| {
            decode(query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default())
        });
        let mut found =
            self.objects.iter().filter(|(key, _object)| key.starts_with(&prefix) && **key >= from);
        let mut xml = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#.to_owned();
        for (key, (body, version, at)) in found.by_ref().take(PAGE_KEYS) {
            let size = body.len();
            let at = jiff::Timestamp::from_millisecond(at.as_millis().try_into().unwrap()).unwrap();
            xml += &format!(
                "<Contents><Key>{key}</Key><ETag>{version}</ETag><Size>{size}</Size><LastModified>{at}</LastModified></Contents>"
            );
        }
        if let Some((next, _object)) = found.next() {
            xml += &format!("<NextContinuationToken>{next}</NextContinuationToken>");
        }
        response(200, "text/xml", body::full(xml + "</ListBucketResult>"))
    }
}

fn versioned(content: Bytes, version: &str) -> Response<Body> {
    Response::builder().header("etag", version).body(body::full(content)).unwrap()
}

fn error(status: u16, code: &str) -> Response<Body> {
    response(status, "text/xml", body::full(format!("<Error><Code>{code}</Code></Error>")))
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
