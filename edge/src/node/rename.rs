//! Prepares the data of a stopped edge for its region's new name.

use std::io::{self, ErrorKind};
use std::path::Path;

use base::RegionName;
use edge_link::control::snapshot_path;
use edge_stages::store::disk::RecordFiles;
use runtime::Host;

/// Renames the region in the residencies of stored responses, and removes the saved configuration, by which the edge would
/// delete the content that only the old region may keep. It can be repeated.
///
/// # Errors
/// If a file in `data` cannot be read or replaced.
pub async fn rename_region(host: &Host, data: &Path, from: &RegionName, to: &RegionName) -> io::Result<()> {
    match host.disk().remove(&snapshot_path(data)).await {
        Ok(()) => host.disk().sync_dir(data).await?,
        Err(absent) if absent.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    RecordFiles::new(host, data).rename_region(from, to).await
}
