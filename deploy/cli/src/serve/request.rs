//! `portolan reload`, and the gateway's wait for it.
//!
//! The request is a file in the data directory. A signal could reach another program, if the recorded process ID is
//! stale or belongs to a container.

use std::time::Duration;

use commands::admin::{edit, objects};
use commands::args::ReportArgs;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::gateway::directory::ServeDirectory;
use commands::gateway::reconcile::current_epoch;
use commands::out::progress::show_wait;
use commands::{context, files, out};
use runtime::Host;
use tokio::signal::unix::Signal;

use super::state::RunningInfo;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits for SIGHUP or `portolan reload`.
pub(crate) async fn next(host: &Host, dir: &ServeDirectory, hangups: &mut Signal) {
    let path = dir.reload_request();
    while !(files::exists(&path) && files::remove(&path).is_ok()) {
        tokio::select! {
            biased;
            Some(()) = hangups.recv() => return,
            () = host.sleep(POLL_INTERVAL) => {}
        }
    }
}

pub(crate) fn reload(report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        let has_files = |dir: &ServeDirectory| {
            matches!(RunningInfo::load(dir), Ok(Some(RunningInfo { last_reload: Some(_), .. })))
        };
        let dir =
            context::mesh_directory(&report.reach)?.map(|path| ServeDirectory::at(&path)).transpose()?;
        let dir = dir.filter(has_files).ok_or_else(|| {
            CliError::local("only a `portolan serve` on this machine that was started with files can reload them")
                .hint("changes by commands and in the console need no reload; restart `serve` to use a new portolan.yaml, or load a file with `portolan config apply -f FILE`")
        })?;
        // A killed gateway leaves its description behind.
        current_epoch(admin).await?;
        let host = Host::real();
        let text = tokio::select! {
            biased;
            result = ask(&host, &dir) => result?,
            () = host.sleep(TIMEOUT) => {
                return Err(CliError::new(ExitReason::Unreachable, "the reload has not finished").hint("see the gateway's log"));
            }
            never = show_wait(&host, "reloading", host.now()) => match never {},
        };
        objects::await_edges(admin).await;
        if report.json {
            out::json(&serde_json::json!({"epoch": current_epoch(admin).await?, "text": text}));
        } else {
            edit::print_steps(&text);
        }
        Ok(())
    })
}

/// Requests a reload, and returns the changes of the first one that reads the files from now on.
async fn ask(host: &Host, dir: &ServeDirectory) -> Result<String, CliError> {
    let asked = host.wall();
    drop(files::append(&dir.reload_request())?);
    loop {
        host.sleep(POLL_INTERVAL / 5).await;
        let info = RunningInfo::load(dir)?.ok_or_else(|| CliError::local("the gateway has stopped"))?;
        let Some(record) = info.last_reload.filter(|record| record.began >= asked) else { continue };
        return match info.reload_error {
            Some(why) => Err(CliError::new(ExitReason::Invalid, why)
                .hint("the gateway still serves its previous configuration; correct this, and reload again")),
            None => Ok(record.text),
        };
    }
}
