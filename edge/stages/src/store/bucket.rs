//! A client of the region's S3-compatible bucket. `rusty-s3` signs the requests, and the node's HTTP client sends them.
//!
//! A failed request triggers a probe. While the probe fails, every request fails at once. A [`layout`] that is too new
//! for this release fails the probe.

mod conditions;
pub mod export;
mod layout;
pub mod records;
mod retention;
pub mod tenants;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use base::{Mono, Name, WallMs};
use bytes::Bytes;
use edge_front::config::{BucketConfig, parse_key, signing_key};
use edge_front::rejection::BUCKET_UNAVAILABLE;
use edge_route::context::NodeContext;
use egress::{Credential, Egress, FetchPool};
use futures_util::future::try_join_all;
use http::header::{CONTENT_LENGTH, DATE, ETAG};
use http::{Request, Response};
use jiff::Timestamp;
use runtime::{BoxFuture, Host, Lock};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action as _};
use tokio::sync::{Notify, Semaphore, watch};
use wire::catalog::{Auth, CloudIdentity, Sigv4};
use wire::stored::BucketStatus;

use super::storage::{ListedObject, Object, Precondition};
use conditions::{Condition, ConditionForm};
use layout::{Layout, Migration};

/// Concurrent requests of one operation.
pub const WINDOW: usize = 16;
/// Concurrent requests of the node.
const MAX_REQUESTS: usize = 256;
const MAX_OBJECT_BYTES: usize = 512 << 20;
/// A listing ends after this many pages, of 1,000 keys each.
const MAX_PAGES: usize = 2_000;

/// The time for a request with its retries. Each MiB that it sends adds a second.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAYS_MS: [u64; 3] = [20, 100, 400];
/// Cloudflare R2 and Google Cloud Storage take one write of a key per second. A throttled request is repeated until its
/// timeout, after this many milliseconds and up to as many again.
const THROTTLE_DELAY_MS: u64 = 250;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A signature is valid for this many seconds before and after this node's time.
const MAX_SKEW_S: u64 = 300;
/// The file is read again after this long, so that a key can be rotated without a restart.
const FILE_TTL: Duration = Duration::from_secs(10);

/// The keys of one mesh and region in a bucket. Every error has the kind [`BUCKET_UNAVAILABLE`].
#[derive(Debug)]
pub struct Bucket {
    node: Arc<NodeContext>,
    config: BucketConfig,
    root: String,
    egress: Egress,
    pool: FetchPool,
    credentials: CredentialSource,
    slots: Semaphore,
    is_down: AtomicBool,
    failed: Notify,
    migrations: &'static [Migration],
    /// The layout as it was last read.
    layout: Lock<Option<Layout>>,
    /// Requests wait until the layout has been accepted, or the bucket is known to be down.
    is_checked: watch::Sender<bool>,
    /// The form of conditions that the probe has found to work. Conditional writes wait for it.
    form: watch::Sender<Option<ConditionForm>>,
    /// The `Date` of the latest response in Unix seconds.
    server_time: AtomicU64,
    registered: tenants::Registered,
}

/// A request about one key, or for a listing about one prefix.
#[derive(Clone, Copy)]
enum Action<'a> {
    Get,
    /// A read whose response has the object's generation.
    GetGeneration,
    Put(&'a Bytes, Option<&'a Condition>),
    Delete,
    /// Holds the continuation token.
    List(Option<&'a str>),
}

impl Action<'_> {
    fn timeout(self) -> Duration {
        let sent_mib = if let Self::Put(body, _) = self { body.len() as u64 / (1 << 20) } else { 0 };
        TIMEOUT + Duration::from_secs(sent_mib)
    }
}

impl Bucket {
    pub(super) fn new(node: &Arc<NodeContext>, config: &BucketConfig, mesh: &Name, egress: &Egress) -> Self {
        Self {
            node: Arc::clone(node),
            config: config.clone(),
            root: format!("{}{mesh}/{}/", config.prefix, node.region),
            egress: egress.clone(),
            pool: FetchPool::default(),
            credentials: CredentialSource::new(config),
            slots: Semaphore::new(MAX_REQUESTS),
            is_down: AtomicBool::new(false),
            failed: Notify::new(),
            migrations: layout::MIGRATIONS,
            layout: Lock::default(),
            is_checked: watch::Sender::new(false),
            form: watch::Sender::new(None),
            server_time: AtomicU64::new(u64::MAX),
            registered: tenants::Registered::default(),
        }
    }

    /// Fails while the bucket is known to be down.
    pub fn check(&self) -> io::Result<()> {
        if self.is_down.load(Ordering::Relaxed) { Err(BUCKET_UNAVAILABLE.into()) } else { Ok(()) }
    }

    /// The earlier of this node's time and the store's, so that one wrong clock expires nothing.
    pub fn now(&self) -> WallMs {
        let server = self.server_time.load(Ordering::Relaxed).saturating_mul(1_000);
        self.node.host.retention_wall().min(WallMs::from_millis(server))
    }

    pub async fn get(&self, key: &str) -> io::Result<Option<Object>> {
        let response = self.request(key, Action::Get).await?;
        Ok(response.map(|response| Object { etag: etag(&response), body: response.into_body() }))
    }

    /// Returns the new version, or `None` if the precondition failed. It may fail because of an earlier try of the
    /// same write.
    pub async fn put(
        &self,
        key: &str,
        body: &Bytes,
        only_if: Precondition<'_>,
    ) -> io::Result<Option<String>> {
        if matches!(only_if, Precondition::None) {
            return Ok(self.request(key, Action::Put(body, None)).await?.as_ref().map(etag));
        }
        self.in_turn(Box::pin(async move { self.put_if(key, body, only_if, self.form().await?).await })).await
    }

    pub async fn delete(&self, key: &str) -> io::Result<()> {
        self.request(key, Action::Delete).await.map(drop)
    }

    pub async fn get_all(&self, keys: &[String]) -> io::Result<Vec<Option<Object>>> {
        in_windows(keys, |key| self.get(key)).await
    }

    pub(crate) async fn put_all(&self, objects: &[(String, Bytes)]) -> io::Result<()> {
        in_windows(objects, |(key, body)| self.put(key, body, Precondition::None)).await.map(drop)
    }

    pub async fn delete_all(&self, keys: &[String]) -> io::Result<()> {
        in_windows(keys, |key| self.delete(key)).await.map(drop)
    }

    pub(crate) async fn delete_prefix(&self, prefix: &str) -> io::Result<()> {
        let keys: Vec<_> = self.list(prefix).await?.into_iter().map(|one| one.key).collect();
        self.delete_all(&keys).await
    }

    pub async fn list(&self, prefix: &str) -> io::Result<Vec<ListedObject>> {
        let mut all = Vec::new();
        let mut token = None::<String>;
        for _page in 0..MAX_PAGES {
            let response = self.request(prefix, Action::List(token.as_deref())).await?;
            token = parse_page(&self.root, response.unwrap_or_default().body(), &mut all)?;
            if token.is_none() {
                break;
            }
        }
        Ok(all)
    }

    /// Probes the bucket at the start and after each failure, and keeps `status` current.
    pub(super) async fn watch(&self, status: &Lock<Option<BucketStatus>>) {
        let url = format!("{}{}", self.config.location.0.base_url(), self.root);
        *status.lock() = Some(BucketStatus { url: url.clone(), error: None });
        loop {
            let error = self.probe().await.err().map(|error| error.to_string());
            if self.is_down.swap(error.is_some(), Ordering::Relaxed) != error.is_some() {
                log_change(&url, error.as_deref());
            }
            self.is_checked.send_replace(true);
            *status.lock() = Some(BucketStatus { url: url.clone(), error });
            self.node.host.sleep(PROBE_INTERVAL).await;
            if self.check().is_ok() {
                self.wait_for_failure().await;
            }
        }
    }

    /// Returns when a request has failed, or the layout can no longer be read or used.
    async fn wait_for_failure(&self) {
        while self.node.host.timeout(layout::CHECK_INTERVAL, self.failed.notified()).await.is_err() {
            if self.check_layout().await.is_err() {
                return;
            }
        }
    }

    async fn check_layout(&self) -> io::Result<()> {
        let response = self.send(layout::KEY, Action::Get).await?;
        let layout = Layout::parse(response.as_ref().map(|response| &**response.body()), self.migrations)?;
        *self.layout.lock() = Some(layout);
        self.is_checked.send_replace(true);
        Ok(())
    }

    /// Tries each permission, and both preconditions: without them, two edges could run one batch.
    async fn probe(&self) -> io::Result<()> {
        self.check_layout().await?;
        let key = format!("probes/{}", self.node.name);
        let form = self.probe_conditions(&key).await?;
        self.form.send_replace(Some(form));
        let page = self.send(&key, Action::List(None)).await?.unwrap_or_default();
        parse_page(&self.root, page.body(), &mut Vec::new())?;
        self.send(&key, Action::Get).await?;
        self.send(&key, Action::Delete).await.map(drop)
    }

    async fn request(&self, key: &str, action: Action<'_>) -> io::Result<Option<Response<Bytes>>> {
        self.in_turn(self.send(key, action)).await
    }

    /// Runs an operation once it has a slot, unless the bucket is down.
    async fn in_turn<T>(&self, operation: BoxFuture<'_, io::Result<T>>) -> io::Result<T> {
        self.check()?;
        let turn = async {
            drop(self.is_checked.subscribe().wait_for(|is_checked| *is_checked).await);
            self.slots.acquire().await
        };
        let slot = self.node.host.timeout(TIMEOUT, turn).await;
        let _slot = slot.map_err(|_elapsed| unavailable("the request waited too long for the bucket"))?;
        // The wait may have outlasted a probe.
        self.check()?;
        operation.await.inspect_err(|error| {
            tracing::debug!(%error, "a request to the bucket failed");
            self.failed.notify_one();
        })
    }

    /// `None` if the key does not exist, or the precondition fails.
    fn send<'a>(
        &'a self,
        key: &'a str,
        action: Action<'a>,
    ) -> BoxFuture<'a, io::Result<Option<Response<Bytes>>>> {
        Box::pin(async move {
            let host = &self.node.host;
            let mut why = "the request timed out";
            let retrying = async {
                let mut delays = RETRY_DELAYS_MS.into_iter();
                loop {
                    let delay = match Box::pin(self.send_once(key, action)).await {
                        Ok(response) if is_throttled(&response) => {
                            why = "the store keeps limiting the rate of requests";
                            THROTTLE_DELAY_MS + host.random_u64() % THROTTLE_DELAY_MS
                        }
                        sent => {
                            match (sent.and_then(|response| interpret(response, action)), delays.next()) {
                                (Err(_), Some(delay)) => delay,
                                (result, _) => return result,
                            }
                        }
                    };
                    host.sleep(Duration::from_millis(delay)).await;
                }
            };
            let result = host.timeout(action.timeout(), retrying).await;
            let result = result.unwrap_or_else(|_elapsed| Err(unavailable(why)));
            self.node.metrics.store.count_bucket_request(result.is_ok());
            result
        })
    }

    async fn send_once(&self, key: &str, action: Action<'_>) -> io::Result<Response<Bytes>> {
        let credentials =
            self.credentials.current(&self.node.host, &self.egress).await.map_err(unavailable)?;
        let request = self.sign(&format!("{}{key}", self.root), action, &credentials);
        let request = request.ok_or_else(|| unavailable("cannot build the request"))?;
        let call = self.egress.http().request(&self.config.location.1, request).pool(&self.pool);
        let response =
            call.timeout(action.timeout()).max_bytes(MAX_OBJECT_BYTES).send().await.map_err(unavailable)?;
        self.server_time.store(date(&response).unwrap_or(u64::MAX), Ordering::Relaxed);
        Ok(response)
    }

    fn sign(&self, key: &str, action: Action<'_>, credentials: &Credentials) -> Option<Request<Bytes>> {
        let from = (self.node.host.wall().as_millis() / 1_000).saturating_sub(MAX_SKEW_S);
        let from = Timestamp::from_second(i64::try_from(from).ok()?).ok()?;
        let s3 = &self.config.location.0;
        let signer = Some(credentials);
        let valid = Duration::from_secs(2 * MAX_SKEW_S);
        let head = match action {
            Action::Get => Request::get(s3.get_object(signer, key).sign_with_time(valid, &from).as_str()),
            Action::Delete => {
                Request::delete(s3.delete_object(signer, key).sign_with_time(valid, &from).as_str())
            }
            Action::List(token) => {
                let mut list = s3.list_objects_v2(signer);
                list.with_prefix(key);
                if let Some(token) = token {
                    list.with_continuation_token(token);
                }
                Request::get(list.sign_with_time(valid, &from).as_str())
            }
            Action::GetGeneration => {
                return self.sign_for_google("GET", key, Bytes::new(), None, credentials);
            }
            Action::Put(body, Some(Condition::Generation(number))) => {
                return self.sign_for_google("PUT", key, body.clone(), Some(*number), credentials);
            }
            Action::Put(body, condition) => {
                let mut head = Request::put(s3.put_object(signer, key).sign_with_time(valid, &from).as_str());
                if let Some(Condition::Header(name, value)) = condition {
                    head = head.header(name, value);
                }
                return head.header(CONTENT_LENGTH, body.len()).body(body.clone()).ok();
            }
        };
        head.body(Bytes::new()).ok()
    }
}

/// Runs a request for each item, [`WINDOW`] at a time, until one fails.
pub async fn in_windows<'a, I: Sync, T, F: Future<Output = io::Result<T>>>(
    items: &'a [I],
    request: impl Fn(&'a I) -> F,
) -> io::Result<Vec<T>> {
    let mut all = Vec::new();
    for window in items.chunks(WINDOW) {
        let requests: Vec<_> = window.iter().map(&request).collect();
        all.extend(try_join_all(requests).await?);
    }
    Ok(all)
}

pub fn unavailable(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(BUCKET_UNAVAILABLE, why.to_string())
}

fn is_throttled(response: &Response<Bytes>) -> bool {
    response.status() == 429 || (response.status() == 503 && error_code(response.body()) == Some("SlowDown"))
}

fn interpret(response: Response<Bytes>, action: Action<'_>) -> io::Result<Option<Response<Bytes>>> {
    if response.status().is_success() {
        return Ok(Some(response));
    }
    match (response.status().as_u16(), error_code(response.body()).unwrap_or_default(), action) {
        (
            404,
            "NoSuchKey",
            Action::Get | Action::GetGeneration | Action::Delete | Action::Put(_, Some(_)),
        )
        | (412, _, Action::Put(_, Some(_))) => Ok(None),
        (status, code, _) => Err(unavailable(format!("the store answered {status} {code}"))),
    }
}

fn log_change(url: &str, error: Option<&str>) {
    match error {
        Some(error) => tracing::error!(url, error, "the bucket is unavailable"),
        None => tracing::info!(url, "the bucket is available again"),
    }
}

/// Adds a page's objects below `root` to `all`, and returns the token of the next page.
fn parse_page(root: &str, xml: &[u8], all: &mut Vec<ListedObject>) -> io::Result<Option<String>> {
    let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(xml))
        .map_err(|_invalid| unavailable("the store's listing is not that of S3's ListObjectsV2"))?;
    for object in page.contents {
        let modified = object.last_modified.and_then(|time| u64::try_from(time.as_millisecond()).ok());
        let Some(key) = object.key.strip_prefix(root) else { continue };
        all.push(ListedObject {
            key: key.to_owned(),
            etag: object.etag.unwrap_or_default(),
            size: object.size.unwrap_or_default(),
            modified: WallMs::from_millis(modified.unwrap_or(u64::MAX)),
        });
    }
    Ok(page.next_continuation_token)
}

fn etag(response: &Response<Bytes>) -> String {
    response.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default().to_owned()
}

fn date(response: &Response<Bytes>) -> Option<u64> {
    let date = httpdate::parse_http_date(response.headers().get(DATE)?.to_str().ok()?).ok()?;
    Some(date.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// The rest of an error's body may repeat the request's signature and session token.
fn error_code(xml: &[u8]) -> Option<&str> {
    let (code, _rest) = str::from_utf8(xml).ok()?.split_once("<Code>")?.1.split_once('<')?;
    (code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(code)
}

/// The configured sources of a key.
#[derive(Debug)]
struct CredentialSource {
    file: Option<PathBuf>,
    /// The file's key, and when it was read.
    cached: Lock<Option<(Credentials, Mono)>>,
    identity: Option<Credential>,
}

impl CredentialSource {
    fn new(config: &BucketConfig) -> Self {
        let scope = Sigv4 { region: config.location.0.region().to_owned(), service: "s3".to_owned() };
        let identity = Credential::new(Auth::Identity(CloudIdentity::Aws(scope)), "");
        Self {
            file: config.credential_file.clone(),
            cached: Lock::default(),
            identity: config.cloud_identity.then_some(identity),
        }
    }

    /// The error is a message for the operator.
    async fn current(&self, host: &Host, egress: &Egress) -> Result<Credentials, String> {
        if let Some(file) = &self.file {
            return self.read_file(host, file).await;
        }
        let variables = host.environment();
        if let Some((id, secret)) =
            variables.get("AWS_ACCESS_KEY_ID").zip(variables.get("AWS_SECRET_ACCESS_KEY"))
        {
            return Ok(signing_key(id, secret, variables.get("AWS_SESSION_TOKEN")));
        }
        let identity = self.identity.as_ref().ok_or(
            "there is no key; set `bucket.credential_file`, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or `bucket.cloud_identity`",
        )?;
        parse_key(&identity.identity_token(egress).await?)
            .ok_or_else(|| "the role's key is invalid".to_owned())
    }

    async fn read_file(&self, host: &Host, file: &Path) -> Result<Credentials, String> {
        let cached = self.cached.lock().clone();
        if let Some((key, _read)) = cached.filter(|(_key, read)| host.now().since(*read) < FILE_TTL) {
            return Ok(key);
        }
        let key = BucketConfig::read_key(host, file).await?;
        *self.cached.lock() = Some((key.clone(), host.now()));
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><IsTruncated>true</IsTruncated><Contents><Key>r/a%407</Key><ETag>&#34;d4&#34;</ETag><Size>3</Size><LastModified>1970-01-01T00:00:02Z</LastModified></Contents><NextContinuationToken>t</NextContinuationToken><EncodingType>url</EncodingType></ListBucketResult>"#;

    #[test]
    fn a_listing_is_read_and_a_mutated_one_yields_no_more_than_it_holds() {
        let mut all = Vec::new();
        assert_eq!(parse_page("r/", PAGE.as_bytes(), &mut all).unwrap().as_deref(), Some("t"));
        let one = &all[0];
        assert_eq!((&*one.key, &*one.etag, one.size, one.modified.as_millis()), ("a@7", "\"d4\"", 3, 2_000));
        fuzzing::check(&[PAGE, "<Error><Code>NoSuchKey</Code></Error>"], |xml| {
            let mut all = Vec::new();
            drop(parse_page("r/", xml, &mut all));
            assert!(all.len() <= memchr::memmem::find_iter(xml, "Contents").count());
            assert!(error_code(xml).is_none_or(|code| code.len() <= 64));
        });
    }
}
