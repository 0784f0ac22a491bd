//! Downloads the managed zone's GeoIP database into the data directory. Only a valid download replaces the file, which
//! the name server then reloads.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use bytes::Bytes;
use edge_pipeline::services::Edge;
use egress::HttpClient;
use geo::GeoDatabase;
use runtime::{AbortOnDrop, Host, Lock, OpenMode, write_atomic};
use wire::dns::DnsProblem;

const REFRESH_INTERVAL: Duration = Duration::from_secs(86_400);
/// The delay after a failed download, which doubles up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3_600);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// The limit of a database, before and after decompression.
const MAX_BYTES: usize = 256 << 20;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The local copy of the database.
pub(super) struct DatabaseCache {
    pub(super) path: PathBuf,
    /// The zone's URL, and the task that acts on it.
    task: Option<(Option<String>, AbortOnDrop<()>)>,
    failure: Arc<Lock<Option<String>>>,
}

impl DatabaseCache {
    pub(super) fn new(data: &Path) -> Self {
        Self { path: data.join("geo-database"), task: None, failure: Arc::default() }
    }

    /// Keeps a copy of `url`, or deletes the copy. Returns the failure of the last download.
    pub(super) fn follow(&mut self, edge: &Edge, url: Option<&str>) -> Option<DnsProblem> {
        if self.task.as_ref().is_none_or(|(known, _task)| known.as_deref() != url) {
            self.failure = Arc::default();
            let download = Download {
                host: edge.host.clone(),
                http: edge.dispatcher.egress().http(),
                path: self.path.clone(),
                stamp: self.path.with_extension("source"),
            };
            let url = url.map(str::to_owned);
            let task = edge.host.spawn("geo-database", download.run(url.clone(), Arc::clone(&self.failure)));
            self.task = Some((url, task.abort_on_drop()));
        }
        self.failure.lock().as_ref().map(|why| DnsProblem {
            message: format!("{} cannot download the GeoIP database: {why}", edge.node.name),
            fix: "give `portolan dns enable --geo-database` the URL of an .mmdb or .mmdb.gz file, without a redirect".to_owned(),
        })
    }
}

struct Download {
    host: Host,
    http: HttpClient,
    path: PathBuf,
    /// The file with the time and URL of the last download.
    stamp: PathBuf,
}

impl Download {
    async fn run(self, url: Option<String>, failure: Arc<Lock<Option<String>>>) {
        let Some(url) = url else {
            // Usually neither exists.
            drop(self.host.disk().remove(&self.stamp).await);
            drop(self.host.disk().remove(&self.path).await);
            return;
        };
        let mut wait =
            self.age(&url).await.map_or(Duration::ZERO, |age| REFRESH_INTERVAL.saturating_sub(age));
        let mut retry = FIRST_RETRY_DELAY;
        loop {
            self.host.sleep(wait).await;
            let result = self.fetch(&url).await;
            wait = if result.is_ok() { REFRESH_INTERVAL } else { retry };
            retry = if result.is_ok() { FIRST_RETRY_DELAY } else { MAX_RETRY_DELAY.min(retry * 2) };
            *failure.lock() = result.err();
        }
    }

    /// The age of the copy, if there is one of `url`.
    async fn age(&self, url: &str) -> Option<Duration> {
        self.host.disk().open(&self.path, OpenMode::Read).await.ok()?;
        let stamp = self.host.disk().read(&self.stamp).await.ok()?;
        let (at, source) = str::from_utf8(&stamp).ok()?.split_once(' ')?;
        let at = WallMs::from_millis(at.parse().ok()?);
        (source == url).then(|| self.host.wall().since(at))
    }

    async fn fetch(&self, url: &str) -> Result<(), String> {
        let call = self.http.get(url).timeout(DOWNLOAD_TIMEOUT).max_bytes(MAX_BYTES);
        let body = call.success().await.map_err(|error| error.to_string())?;
        let file = self
            .host
            .compute(move || unpack(body))
            .await
            .map_err(|_aborted| "it was not read".to_owned())??;
        let stamp = Bytes::from(format!("{} {url}", self.host.wall().as_millis()));
        for (path, bytes) in [(&self.path, file), (&self.stamp, stamp)] {
            let written = write_atomic(self.host.disk().as_ref(), path, bytes).await;
            written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// Decompresses and validates a download.
fn unpack(mut file: Bytes) -> Result<Bytes, String> {
    if file.starts_with(&GZIP_MAGIC) {
        let mut plain = Vec::new();
        let read = flate2::read::GzDecoder::new(&*file).take(MAX_BYTES as u64 + 1).read_to_end(&mut plain);
        if read.map_err(|error| format!("invalid gzip data: {error}"))? > MAX_BYTES {
            return Err(format!("it is larger than {} MiB", MAX_BYTES >> 20));
        }
        file = plain.into();
    }
    GeoDatabase::read(&file).map_err(|error| error.to_string())?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use geo::testing::{country, database};

    use super::*;

    #[test]
    fn only_a_whole_database_is_accepted_with_or_without_gzip() {
        let plain = database(&[("11.0.0.0/8", country("JP"))]);
        let mut packed = Vec::new();
        flate2::read::GzEncoder::new(&*plain, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        for file in [plain.clone(), packed].map(Bytes::from) {
            assert!(unpack(file.slice(..file.len() / 2)).is_err());
            assert_eq!(unpack(file).unwrap(), plain);
        }
    }
}
