//! Reads the PDFs of a body off the worker threads, a few at a time, and keeps their texts for a conversation's next turns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::Mono;
use content::limits::MAX_DOCUMENTS_TEXT_BYTES;
use content::pdf::{self, PdfText};
use content::{ContentError, DocumentReader};
use edge_front::rejection::Rejection;
use edge_front::reuse::{Fingerprints, ResultTable};
use runtime::Lock;
use tokio::sync::Semaphore;

use super::{CallPolicy, Guardrails, results};

const CACHE_BYTES: usize = 128 << 20;
const IDLE_LIFETIME: Duration = Duration::from_secs(900);
/// The bodies whose PDFs are parsed at once.
const PARSERS: usize = 2;
/// The time for all PDFs of a body. What has been read by then is cached for its next try.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The bytes of known texts that work may take without a turn at a parser.
const MAX_UNQUEUED_BYTES: usize = 1 << 20;

/// Ends work that needs a turn at a parser. No client sees it.
pub(super) const NEEDS_PARSER: ContentError = ContentError::Document("has not been read yet");

type Reading = Result<Arc<PdfText>, ContentError>;

/// The node's texts of PDFs, and its turns to read more.
#[derive(Debug)]
pub(super) struct DocumentCache {
    pub(super) texts: ResultTable<Reading>,
    parsers: Arc<Semaphore>,
}

/// The PDFs of one body. Its rules and external guards share one reading of each.
pub(super) struct BodyDocuments {
    services: Arc<Guardrails>,
    /// `None` if nothing of the body may be kept.
    pub(super) fingerprints: Option<Arc<Fingerprints>>,
    parsed: Lock<BTreeMap<[u8; 32], Reading>>,
}

impl DocumentCache {
    pub(super) fn new() -> Self {
        Self {
            texts: ResultTable::new(CACHE_BYTES, IDLE_LIFETIME),
            parsers: Arc::new(Semaphore::new(PARSERS)),
        }
    }
}

impl BodyDocuments {
    pub(super) fn new(services: &Arc<Guardrails>, fingerprints: Option<Arc<Fingerprints>>) -> Arc<Self> {
        Arc::new(Self { services: Arc::clone(services), fingerprints, parsed: Lock::default() })
    }

    /// A reader that parses until `deadline`. Without one, it gives only known texts, and otherwise [`NEEDS_PARSER`].
    pub(super) fn reader(self: &Arc<Self>, deadline: Option<Mono>) -> DocumentReader {
        let documents = Arc::clone(self);
        let total = AtomicUsize::new(0);
        DocumentReader::new(move |base64| {
            let read = documents.read(base64, deadline)?;
            let bytes = total.fetch_add(read.text.len(), Ordering::Relaxed) + read.text.len();
            match deadline {
                None if bytes > MAX_UNQUEUED_BYTES => Err(NEEDS_PARSER),
                Some(_) if bytes > MAX_DOCUMENTS_TEXT_BYTES => Err(pdf::TOO_LARGE),
                _within => Ok(read),
            }
        })
    }

    fn read(&self, base64: &str, deadline: Option<Mono>) -> Reading {
        let texts = &self.services.documents.texts;
        let key = self.fingerprints.as_deref().map(|request| (request, request.key(&[base64.as_bytes()])));
        if let Some(known) = key.and_then(|(request, key)| texts.get(request, key)) {
            return known;
        }
        let hash = blake3::hash(base64.as_bytes()).into();
        if let Some(known) = self.parsed.lock().get(&hash) {
            return known.clone();
        }
        let deadline = deadline.ok_or(NEEDS_PARSER)?;
        let has_time = || self.services.node.host.now() < deadline;
        let read = pdf::read_base64(base64, &has_time);
        self.parsed.lock().insert(hash, read.clone());
        if let Some((request, key)) = key.filter(|_key| read.is_ok() || has_time()) {
            texts.insert(request, key, read.clone(), read.as_ref().map_or(0, |read| read.text.len()));
        }
        read
    }
}

impl CallPolicy {
    /// Runs `work` as [`Self::compute`] does. If it meets a new PDF, it is run again with a turn at a parser.
    pub(super) async fn compute_with_documents<T: Send + 'static, S: Send + 'static>(
        &self,
        (documents, size): (&Arc<BodyDocuments>, usize),
        work: impl Fn(DocumentReader) -> (Result<T, ContentError>, S) + Send + Sync + 'static,
    ) -> Result<(Result<T, ContentError>, S), Rejection> {
        let reader = documents.reader(None);
        let (done, work) = self.compute(size, move || (work(reader), work)).await?;
        if done.0.as_ref().err() != Some(&NEEDS_PARSER) {
            return Ok(done);
        }
        let host = &self.services.node.host;
        let turn = Arc::clone(&self.services.documents.parsers).acquire_owned().await;
        let reader = documents.reader(Some(host.now() + READ_TIMEOUT));
        let parsing = host.compute_for_request(move || {
            let _turn = turn;
            work(reader)
        });
        parsing.await.map_err(|_stopped| results::interrupted())
    }
}
