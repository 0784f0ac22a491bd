//! Loads the tokenizer files that models reference. Each is read once, on the compute pool, when a configuration names
//! it. Missing or invalid files are reported and retried.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::tokenizer::TokenizerRef;
use runtime::{Host, StopToken};
use telemetry::metrics::EdgeMetrics;
use tokens::{ContentDigest, FileTokenizer, Tokenizer, TokenizerLoadError};
use wire::catalog::Catalog;
use wire::control::MissingTokenizer;

use super::{TokenCounter, sha256};
use crate::snapshot::SnapshotStore;

const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Larger than any published tokenizer: Gemma's is 33 MB.
const MAX_FILE_BYTES: usize = 128 * 1024 * 1024;

/// The load result of each tokenizer file, by the name that models use.
#[derive(Clone, Debug, Default)]
pub(super) struct TokenizerFiles(BTreeMap<String, Result<Tokenizer, TokenizerFileError>>);

/// The reason why a tokenizer file is unavailable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum TokenizerFileError {
    #[error("it is not a valid tokenizer name")]
    InvalidName,
    #[error("it cannot be read: {0}")]
    Io(String),
    #[error("it is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    #[error("its digest differs from the configured one")]
    DigestMismatch,
    #[error("it cannot be used: {0}")]
    Unusable(TokenizerLoadError),
    #[error("loading it was aborted")]
    Aborted,
}

impl TokenizerFileError {
    fn hint(&self, name: &str, dir: &Path) -> String {
        let name = name.split('@').next().unwrap_or_default();
        let file = dir.join(format!("{name}.json"));
        let file = file.display();
        match self {
            Self::InvalidName => {
                "correct the models' `tokenizer`: it must name a file or a built-in tokenizer".to_owned()
            }
            Self::Io(_why) => {
                format!("put the model's tokenizer.json there, readable by the node: {file}")
            }
            Self::DigestMismatch => format!(
                "install the file with the configured digest, or configure this file's digest in its models: {file}"
            ),
            Self::TooLarge | Self::Unusable(_) => {
                format!(
                    "check it with `portolan config tokenizer` and replace it: {file}; or remove `tokenizer` from its models"
                )
            }
            Self::Aborted => "no action needed: it will be loaded again".to_owned(),
        }
    }
}

impl TokenizerFiles {
    pub(super) fn find(&self, name: &str) -> Option<Tokenizer> {
        self.0.get(name)?.as_ref().ok().cloned()
    }

    fn missing(&self, dir: &Path) -> Vec<MissingTokenizer> {
        let missing = self.0.iter().filter_map(|(name, file)| Some((name, file.as_ref().err()?)));
        missing
            .map(|(name, error)| MissingTokenizer {
                name: name.clone(),
                error: error.to_string(),
                hint: error.hint(name, dir),
            })
            .collect()
    }
}

impl TokenCounter {
    /// Keeps the referenced tokenizers loaded from `dir` until `stop`.
    pub async fn watch_files(
        self,
        host: Host,
        dir: PathBuf,
        snapshots: SnapshotStore,
        metrics: EdgeMetrics,
        stop: StopToken,
    ) {
        let mut changes = snapshots.watch();
        while !stop.is_requested() {
            let missing = self.read_files(&host, &dir, snapshots.load().catalog()).await;
            metrics.tokenizers_missing.set(i64::try_from(missing).unwrap_or(i64::MAX));
            let again = async {
                match missing {
                    0 => std::future::pending().await,
                    _some => host.sleep(RETRY_INTERVAL).await,
                }
            };
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = changes.next() => {}
                () = again => {}
            }
        }
    }

    /// The tokenizers that are unavailable.
    pub fn missing(&self) -> Arc<Vec<MissingTokenizer>> {
        self.0.missing.load_full()
    }

    /// Loads the tokenizers that `catalog` references and that are not loaded yet. Returns the number still
    /// unavailable.
    pub async fn read_files(&self, host: &Host, dir: &Path, catalog: &Catalog) -> usize {
        let before = self.0.files.load_full();
        let named = catalog.models.values().filter_map(|model| model.tokenizer.as_deref());
        let mut files = TokenizerFiles::default();
        for name in named.filter(|name| Tokenizer::from_name(name).is_none()) {
            let file = match (files.0.get(name), before.0.get(name)) {
                (Some(_twice), _) => continue,
                (None, Some(Ok(known))) => Ok(known.clone()),
                (None, known) => {
                    let read = read(host, dir, name, &before).await;
                    log_change(name, dir, &read, known);
                    read
                }
            };
            files.0.insert(name.to_owned(), file);
        }
        let missing = files.missing(dir);
        self.0.files.store(Arc::new(files));
        let count = missing.len();
        self.0.missing.store(Arc::new(missing));
        count
    }
}

/// Logs a file's load result if it changed.
fn log_change(
    name: &str,
    dir: &Path,
    read: &Result<Tokenizer, TokenizerFileError>,
    before: Option<&Result<Tokenizer, TokenizerFileError>>,
) {
    match read {
        Ok(_tokenizer) => tracing::info!(tokenizer = name, "tokenizer loaded"),
        Err(error) if before.is_none_or(|before| before != read) => tracing::warn!(
            tokenizer = name, mend = error.hint(name, dir), %error,
            "tokenizer unavailable; input of its models is bounded by byte length"
        ),
        Err(_logged) => {}
    }
}

async fn read(
    host: &Host,
    dir: &Path,
    name: &str,
    known: &TokenizerFiles,
) -> Result<Tokenizer, TokenizerFileError> {
    let Ok(TokenizerRef::File { name, digest }) = name.parse() else {
        return Err(TokenizerFileError::InvalidName);
    };
    let path = dir.join(format!("{name}.json"));
    let json = host.disk().read(&path).await.map_err(|error| TokenizerFileError::Io(error.to_string()))?;
    if json.len() > MAX_FILE_BYTES {
        return Err(TokenizerFileError::TooLarge);
    }
    let same: Vec<_> = known.0.values().filter_map(|file| file.as_ref().ok().cloned()).collect();
    let reading = host.compute(move || vocabulary(&json, digest, &same));
    reading.await.unwrap_or(Err(TokenizerFileError::Aborted))
}

fn vocabulary(
    json: &[u8],
    wanted: Option<ContentDigest>,
    known: &[Tokenizer],
) -> Result<Tokenizer, TokenizerFileError> {
    let digest = sha256(json);
    if wanted.is_some_and(|wanted| wanted != digest) {
        return Err(TokenizerFileError::DigestMismatch);
    }
    // Two names may refer to the same file.
    let same = known.iter().find(|known| known.id() == tokens::TokenizerId::File(digest));
    let read = || FileTokenizer::read(json, digest).map(|read| Tokenizer::File(Arc::new(read)));
    same.cloned().map_or_else(read, Ok).map_err(TokenizerFileError::Unusable)
}
