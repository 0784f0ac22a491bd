//! Persists the format level in force, so that an edge that restarts without central keeps using it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::{Host, StopToken};
use tokio::sync::Notify;

fn path(data: &Path) -> PathBuf {
    data.join("level")
}

/// Restores the saved level.
pub(super) async fn restore(host: &Host, data: &Path) {
    match host.disk().read(&path(data)).await {
        Ok(bytes) => match std::str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok()) {
            Some(level) => drop(host.formats().raise(level)),
            None => {
                tracing::warn!("the saved format level is damaged; using the lowest until central answers");
            }
        },
        Err(absent) if absent.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot read the saved format level"),
    }
}

/// Saves the level in force each time `raised` is notified.
pub(super) fn start_saving(host: &Host, data: &Path, raised: Arc<Notify>, stop: &StopToken) {
    let changed = async move || raised.notified().await;
    let (own, dir) = (host.clone(), data.to_owned());
    let save = async move || write(&own, &dir).await;
    drop(host.spawn("level-file", runtime::keep_saved(host, &path(data), stop, changed, save)));
}

async fn write(host: &Host, data: &Path) -> std::io::Result<()> {
    host.disk().create_dir_all(data).await?;
    let text = format!("{}\n", host.formats().in_force());
    runtime::write_atomic(host.disk().as_ref(), &path(data), text.into()).await
}
