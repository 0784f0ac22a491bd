//! The expiry of the certificates that listeners serve from files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::WallMs;
use runtime::Lock;

use super::{Gauge, metrics, unix_seconds};

metrics! {
    /// Metric handles of a node's certificate files. Cheap to clone.
    pub struct CertificateMetrics {
        expiry: Gauge[file] = "portolan_listener_certificate_expiry_timestamp_seconds",
            "End of the validity of a certificate that a listener serves from a file, in Unix time, by \
             file";
    }
    state {
        by_file: Arc<Lock<BTreeMap<String, WallMs>>>;
    }
}

impl CertificateMetrics {
    /// Sets the expiry of the certificate in use, which was read from `file`.
    pub fn set_expiry(&self, file: &Path, expires: WallMs) {
        self.expiry.with([&file.to_string_lossy()]).set(unix_seconds(expires));
        self.by_file.lock().insert(file.display().to_string(), expires);
    }

    /// The expiry and the file of the certificate that expires first.
    pub fn first_expiry(&self) -> Option<(WallMs, String)> {
        self.by_file.lock().iter().map(|(file, expires)| (*expires, file.clone())).min()
    }
}
