//! The current GeoIP data and proximity map. They are built off the async threads and replaced atomically.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use base::RegionName;
use bytes::Bytes;
use geo::{GeoDatabase, GeoLocation};
use runtime::{Host, JoinError};
use telemetry::metrics::GeoMetrics;
use zone::config::{DnsConfig, DnsRegion};
use zone::{ProximityMap, RttModel};

use crate::LiveZone;
use crate::files::{self, DATABASE, Fingerprint, GeoFileError, ROUND_TRIPS};

/// Interval between checks for changed files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Looks up the location of an IP address in the current databases. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GeoLocator(pub(crate) Arc<ArcSwap<GeoDatabase>>);

impl GeoLocator {
    /// The location of an address.
    pub fn locate(&self, address: IpAddr) -> GeoLocation {
        self.0.load().locate(address)
    }
}

/// The files from which a node locates clients.
#[derive(Debug)]
pub struct GeoSources {
    pub(crate) host: Host,
    pub(crate) home: RegionName,
    databases: Vec<PathBuf>,
    pub(crate) round_trips: Option<PathBuf>,
    pub(crate) is_managed: bool,
}

/// The contents of the files.
#[derive(Debug, Default)]
pub(crate) struct GeoFiles {
    /// The versions that were last tried, which may have been refused.
    fingerprints: Vec<Fingerprint>,
    pub(crate) atlas: Arc<GeoDatabase>,
    round_trips: Bytes,
}

impl GeoFiles {
    /// Gives each region without a position that of its edges' addresses.
    pub(crate) fn locate(&self, mut config: DnsConfig) -> DnsConfig {
        for region in config.regions.iter_mut().filter(|region| region.point.is_none()) {
            let mut addresses = region.edges.iter().flat_map(|edge| &edge.addresses);
            region.point = addresses.find_map(|address| self.atlas.locate(*address).likely_point());
        }
        config
    }
}

impl GeoSources {
    /// The databases that the file of a node in the region `home` names.
    pub fn new(host: &Host, databases: &[PathBuf], home: &RegionName) -> Self {
        let databases = databases.to_vec();
        Self { host: host.clone(), home: home.clone(), databases, round_trips: None, is_managed: false }
    }

    /// The same for a managed zone. Its databases may be absent, and are loaded while it is served. Clients without a
    /// location get the node's own region.
    pub fn managed(self) -> Self {
        Self { is_managed: true, ..self }
    }

    async fn fingerprints(&self) -> Vec<Fingerprint> {
        let mut fingerprints = Vec::new();
        for path in &self.databases {
            fingerprints.push(files::fingerprint(&self.host, path, DATABASE).await);
        }
        if let Some(path) = &self.round_trips {
            fingerprints.push(files::fingerprint(&self.host, path, ROUND_TRIPS).await);
        }
        fingerprints
    }

    pub(crate) async fn load(&self) -> Result<GeoFiles, GeoFileError> {
        // Taken before the files are read, so that the next check detects a concurrent change.
        let fingerprints = self.fingerprints().await;
        let round_trips = match &self.round_trips {
            Some(path) => files::read(&self.host, path, ROUND_TRIPS).await?,
            None => Bytes::new(),
        };
        let mut atlas = GeoDatabase::default();
        for (path, fingerprint) in self.databases.iter().zip(&fingerprints) {
            if self.is_managed && fingerprint.is_none() {
                continue;
            }
            let file = files::read(&self.host, path, DATABASE).await?;
            let both =
                self.compute(move || GeoDatabase::read(&file).map(|next| atlas.with_fallback(&next))).await?;
            atlas = both.map_err(|source| GeoFileError::Database(path.clone(), source))?;
        }
        Ok(GeoFiles { fingerprints, atlas: Arc::new(atlas), round_trips })
    }

    /// Follows changes of the files and of the zone.
    pub(crate) async fn watch(
        self,
        mut files: GeoFiles,
        locator: GeoLocator,
        zone: Option<LiveZone>,
        metrics: GeoMetrics,
    ) {
        let mut changes = zone.as_ref().map(|zone| zone.wanted.subscribe());
        if let Some(changes) = &mut changes {
            changes.mark_changed();
        }
        loop {
            let fingerprints = self.fingerprints().await;
            if fingerprints != files.fingerprints {
                files.fingerprints = fingerprints;
                let loaded = self.reload(zone.as_ref()).await.map(|loaded| files = loaded);
                locator.0.store(Arc::clone(&files.atlas));
                metrics.refused.set(loaded.is_err().into());
                log_reload(loaded);
            }
            let Some((zone, changes)) = zone.as_ref().zip(changes.as_mut()) else {
                self.host.sleep(POLL_INTERVAL).await;
                continue;
            };
            if self.host.timeout(POLL_INTERVAL, changes.changed()).await.is_ok()
                && let Err(error) = self.update(zone, &files, false).await
            {
                tracing::warn!(%error, "cannot apply a change of the DNS zone");
            }
        }
    }

    async fn reload(&self, zone: Option<&LiveZone>) -> Result<GeoFiles, GeoFileError> {
        let files = self.load().await?;
        if let Some(zone) = zone {
            self.update(zone, &files, true).await?;
        }
        Ok(files)
    }

    /// Serves the zone's wanted configuration. The proximity map is rebuilt only for new files or other regions.
    async fn update(
        &self,
        zone: &LiveZone,
        files: &GeoFiles,
        are_files_new: bool,
    ) -> Result<(), GeoFileError> {
        let config = files.locate(zone.wanted.borrow().clone());
        let place = |region: &DnsRegion| (region.name.clone(), region.point);
        let has_same_regions = config.regions.iter().map(place).eq(zone.config().regions.iter().map(place));
        let mut proximity = Arc::clone(&zone.current.load().proximity);
        if are_files_new || !has_same_regions {
            proximity = self.proximity(files, &config).await?;
        }
        zone.install(config, proximity);
        Ok(())
    }

    pub(crate) async fn proximity(
        &self,
        files: &GeoFiles,
        config: &DnsConfig,
    ) -> Result<Arc<ProximityMap>, GeoFileError> {
        let name = self.round_trips.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let regions = config.regions.clone();
        let home = regions.iter().position(|region| self.is_managed && region.name == self.home);
        let atlas = Arc::clone(&files.atlas);
        let file = files.round_trips.clone();
        let build = move || {
            let text = runtime::decode_text(&file)
                .map_err(|error| vec![settings::SettingError::unplaced(format!("{name}:{error}"))])?;
            let model = RttModel::parse(&name, &text, &regions);
            model.map(|model| Arc::new(ProximityMap::new(&atlas, &model.with_home(home))))
        };
        self.compute(build).await?.map_err(GeoFileError::RoundTrips)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GeoFileError> {
        self.host.compute(work).await.map_err(|JoinError| GeoFileError::Aborted)
    }
}

fn log_reload(result: Result<(), GeoFileError>) {
    match result {
        Ok(()) => tracing::info!("reloaded the GeoIP data"),
        Err(error) => tracing::warn!(
            error = &error as &dyn std::error::Error,
            "failed to reload the GeoIP data; keeping the previous version"
        ),
    }
}
