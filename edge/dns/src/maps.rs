//! The current GeoIP data and proximity map. They are built off the async threads and replaced atomically.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use geo::{GeoDatabase, GeoLocation};
use runtime::{Host, JoinError};
use telemetry::metrics::GeoMetrics;
use zone::config::DnsRegion;
use zone::{ProximityMap, RttModel};

use crate::files::{self, DATABASE, Fingerprint, GeoFileError, ROUND_TRIPS};

/// Interval between checks for changed files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Looks up the location of an IP address in the current databases. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GeoLocator(pub(crate) Arc<ArcSwap<GeoMaps>>);

impl GeoLocator {
    /// The location of an address.
    #[must_use]
    pub fn locate(&self, address: IpAddr) -> GeoLocation {
        self.0.load().atlas.locate(address)
    }
}

/// A GeoIP database and a proximity map that are replaced together.
#[derive(Debug)]
pub(crate) struct GeoMaps {
    atlas: GeoDatabase,
    pub(crate) proximity: ProximityMap,
}

/// The inputs from which the maps are built.
#[derive(Debug)]
pub(crate) struct GeoSources {
    pub(crate) host: Host,
    pub(crate) databases: Vec<PathBuf>,
    pub(crate) round_trips: Option<PathBuf>,
    pub(crate) regions: Vec<DnsRegion>,
}

impl GeoSources {
    /// Call this before reading the files, so that a concurrent change is detected by the next check.
    pub(crate) async fn fingerprints(&self) -> Vec<Fingerprint> {
        let mut fingerprints = Vec::new();
        for path in &self.databases {
            fingerprints.push(files::fingerprint(&self.host, path, DATABASE).await);
        }
        if let Some(path) = &self.round_trips {
            fingerprints.push(files::fingerprint(&self.host, path, ROUND_TRIPS).await);
        }
        fingerprints
    }

    pub(crate) async fn load(&self) -> Result<GeoMaps, GeoFileError> {
        let round_trips = self.round_trips().await?;
        let mut atlas = GeoDatabase::default();
        for path in &self.databases {
            let file = files::read(&self.host, path, DATABASE).await?;
            let both =
                self.compute(move || GeoDatabase::read(&file).map(|next| atlas.with_fallback(&next))).await?;
            atlas = both.map_err(|source| GeoFileError::Database(path.clone(), source))?;
        }
        self.compute(move || GeoMaps { proximity: ProximityMap::new(&atlas, &round_trips), atlas }).await
    }

    /// Rebuilds the maps whenever the files differ from those last `tried`.
    pub(crate) async fn watch(self, mut tried: Vec<Fingerprint>, locator: GeoLocator, metrics: GeoMetrics) {
        loop {
            self.host.sleep(POLL_INTERVAL).await;
            let fingerprints = self.fingerprints().await;
            if fingerprints == tried {
                continue;
            }
            tried = fingerprints;
            let loaded = self.load().await.map(|maps| locator.0.store(Arc::new(maps)));
            metrics.refused.set(loaded.is_err().into());
            match loaded {
                Ok(()) => tracing::info!("reloaded the GeoIP data"),
                Err(error) => {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "failed to reload the GeoIP data; keeping the previous version"
                    );
                }
            }
        }
    }

    async fn round_trips(&self) -> Result<RttModel, GeoFileError> {
        let (name, file) = match &self.round_trips {
            Some(path) => (path.display().to_string(), files::read(&self.host, path, ROUND_TRIPS).await?),
            None => Default::default(),
        };
        let regions = self.regions.clone();
        let parse = move || {
            let lossy = |_not_text| String::from_utf8_lossy(&file).into_owned();
            RttModel::parse(
                &name,
                &runtime::decode_text(&file).map_or_else(lossy, |read| read.text),
                &regions,
            )
        };
        self.compute(parse).await?.map_err(GeoFileError::RoundTrips)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GeoFileError> {
        self.host.compute(work).await.map_err(|JoinError| GeoFileError::Aborted)
    }
}
