//! The version of the bucket's layout, and the migrations between versions.
//!
//! The object `layout` holds the version, and a bucket without it is at version 1. An edge reads it before its first
//! other request, and then at intervals. Any edge may run a migration, also while another does; the object changes only
//! by conditional writes, so its version never falls.

use std::io;
use std::time::Duration;

use runtime::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{Bucket, Object, Precondition, unavailable};

/// The first leads to version 2.
pub(super) const MIGRATIONS: &[Migration] = &[];

pub(super) const KEY: &str = "layout";
const FIRST_VERSION: usize = 1;

/// How often an edge reads the version.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The time that other edges get to read a new minimum version: an interval, and a probe whose requests are all slow.
const NOTICE_PERIOD: Duration = Duration::from_secs(60);

/// The step from one version to the next. Edges keep serving meanwhile, so they must read the objects of both.
#[derive(Debug)]
pub(super) struct Migration {
    /// The format level from which edges run it. Until then, an edge may return to an earlier release.
    level: u16,
    /// The version that a release must know to use the bucket once it has begun.
    min_version: usize,
    /// It may be cut short, repeated, run by several edges at once, or end late, so its writes must be conditional.
    run: for<'a> fn(&'a Bucket) -> BoxFuture<'a, io::Result<()>>,
}

/// The content of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    /// The last migration that has ended leads to this version.
    version: usize,
    /// The version that a release must know to use the bucket.
    min_version: usize,
}

impl Layout {
    const UNMARKED: Self = Self { version: FIRST_VERSION, min_version: FIRST_VERSION };

    /// Fails unless a release with these migrations can use the bucket.
    pub(super) fn parse(object: Option<&[u8]>, migrations: &[Migration]) -> io::Result<Self> {
        let Some(object) = object else { return Ok(Self::UNMARKED) };
        let layout = serde_json::from_slice::<Self>(object).ok().filter(|one| one.version >= FIRST_VERSION);
        let layout = layout.ok_or_else(|| {
            unavailable(format!(
                "the object `{KEY}` is not a version of the layout; restore it, or set another `prefix`"
            ))
        })?;
        let known = FIRST_VERSION + migrations.len();
        if layout.min_version > known {
            return Err(unavailable(format!(
                "a later release has migrated the bucket: its layout needs version {}, and this release knows \
                 versions up to {known}; upgrade this edge",
                layout.min_version
            )));
        }
        Ok(layout)
    }
}

impl Bucket {
    /// Runs each migration once the mesh has its level. Never returns.
    pub(in crate::store) async fn run_migrations(&self) {
        let mut has_warned = false;
        loop {
            self.node.host.sleep(CHECK_INTERVAL).await;
            let layout = *self.layout.lock();
            if layout.is_some_and(|layout| self.due_migration(layout).is_some())
                && let Err(error) = self.migrate().await
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "cannot migrate the bucket's layout; retrying");
            }
        }
    }

    async fn migrate(&self) -> io::Result<()> {
        loop {
            let object = self.get(KEY).await?;
            let layout = Layout::parse(object.as_ref().map(|object| &*object.body), self.migrations)?;
            let Some(migration) = self.due_migration(layout) else { return Ok(()) };
            if layout.min_version < migration.min_version {
                self.replace_layout(object, Layout { min_version: migration.min_version, ..layout }).await?;
                continue;
            }
            // Older edges must have stopped first. Another edge may have raised the minimum only just now.
            if migration.min_version > FIRST_VERSION {
                self.node.host.sleep(NOTICE_PERIOD).await;
            }
            (migration.run)(self).await?;
            self.replace_layout(object, Layout { version: layout.version + 1, ..layout }).await?;
        }
    }

    fn due_migration(&self, layout: Layout) -> Option<&'static Migration> {
        let next = self.migrations.get(layout.version.saturating_sub(FIRST_VERSION));
        next.filter(|migration| migration.level <= self.node.host.formats().in_force())
    }

    /// Does nothing if another edge has changed the object since it was `read`.
    async fn replace_layout(&self, read: Option<Object>, layout: Layout) -> io::Result<()> {
        let only_if =
            read.as_ref().map_or(Precondition::Absent, |object| Precondition::Version(&object.etag));
        if self.put(KEY, &serde_json::to_vec(&layout)?.into(), only_if).await?.is_some() {
            tracing::info!(
                version = layout.version,
                min_version = layout.min_version,
                "updated the bucket's layout"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
