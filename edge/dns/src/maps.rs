//! The atlas and the chart in force: made from files beside the runtime's threads, and replaced whole or not at all.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use geo::{Atlas, Place};
use runtime::{Gone, Host};
use telemetry::metrics::GeoMetrics;
use zone::config::Region;
use zone::{Chart, RoundTrips};

use crate::files::{self, DATABASE, FileError, Mark, ROUND_TRIPS};

/// Between two looks at the files.
const LOOK: Duration = Duration::from_secs(2);

/// Where addresses are, by the databases in force. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Places(pub(crate) Arc<ArcSwap<Maps>>);

impl Places {
    /// Where an address is.
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Place {
        self.0.load().atlas.place(address)
    }
}

#[derive(Debug)]
pub(crate) struct Maps {
    atlas: Atlas,
    pub(crate) chart: Chart,
}

/// What maps are made from.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) host: Host,
    pub(crate) databases: Vec<PathBuf>,
    pub(crate) round_trips: Option<PathBuf>,
    pub(crate) regions: Vec<Region>,
}

impl Sources {
    /// Taken before the files are read, so that a change meanwhile is seen at the next look.
    pub(crate) async fn marks(&self) -> Vec<Mark> {
        let mut marks = Vec::new();
        for path in &self.databases {
            marks.push(files::mark(&self.host, path, DATABASE).await);
        }
        if let Some(path) = &self.round_trips {
            marks.push(files::mark(&self.host, path, ROUND_TRIPS).await);
        }
        marks
    }

    pub(crate) async fn load(&self) -> Result<Maps, FileError> {
        let round_trips = self.round_trips().await?;
        let mut atlas = Atlas::default();
        for path in &self.databases {
            let file = files::read(&self.host, path, DATABASE).await?;
            let both = self.compute(move || Atlas::read(&file).map(|next| atlas.over(&next))).await?;
            atlas = both.map_err(|source| FileError::Database(path.clone(), source))?;
        }
        self.compute(move || Maps { chart: Chart::new(&atlas, &round_trips), atlas }).await
    }

    /// Makes new maps whenever the files differ from those `tried` last.
    pub(crate) async fn follow(self, mut tried: Vec<Mark>, places: Places, metrics: GeoMetrics) {
        loop {
            self.host.sleep(LOOK).await;
            let marks = self.marks().await;
            if marks == tried {
                continue;
            }
            tried = marks;
            let loaded = self.load().await.map(|maps| places.0.store(Arc::new(maps)));
            metrics.refused.set(loaded.is_err().into());
            match loaded {
                Ok(()) => tracing::info!("new places of addresses are in force"),
                Err(error) => {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "places of addresses stay as they were"
                    );
                }
            }
        }
    }

    async fn round_trips(&self) -> Result<RoundTrips, FileError> {
        let (name, file) = match &self.round_trips {
            Some(path) => (path.display().to_string(), files::read(&self.host, path, ROUND_TRIPS).await?),
            None => Default::default(),
        };
        let regions = self.regions.clone();
        let parse = move || RoundTrips::parse(&name, &String::from_utf8_lossy(&file), &regions);
        self.compute(parse).await?.map_err(FileError::RoundTrips)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, FileError> {
        self.host.compute(work).await.map_err(|Gone| FileError::BrokenOff)
    }
}
