//! Applies the files of `portolan serve` at the start, on SIGHUP and for `portolan reload`.
//!
//! If valid files cannot be applied, the last configuration serves, because the remedy usually needs a running gateway.
//! Their revocations take effect, the failure is reported, and they are tried again until they apply.

use std::time::Duration;

use base::{Backoff, Epoch};
use commands::admin::identities;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::gateway::reconcile::{ConfigFiles, current_epoch};
use tokio::signal::unix::Signal;

use super::state::{ReloadRecord, RunningInfo};
use super::{Gateway, QUORUM_TIMEOUT, request};

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Limits the changes in `mesh.json`, which every command reads.
const MAX_REPORTED_LINES: usize = 200;
const RETRIES: Backoff = Backoff { first: Duration::from_secs(1), cap: Duration::from_secs(30) };

/// The files as they were last read, and how far they are applied.
pub(crate) struct Reloader<'a> {
    gateway: &'a Gateway<'a>,
    config: ConfigFiles,
    pending: PendingWork,
    error: Option<String>,
    /// The changes of the latest application.
    changes: String,
    joins_enabled: bool,
}

/// The part of the files that a retry has to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingWork {
    /// They are applied, or only an edit can make them valid.
    Nothing,
    AllButRevocations,
    All,
}

impl<'a> Reloader<'a> {
    pub(crate) const fn new(gateway: &'a Gateway<'a>, config: ConfigFiles) -> Self {
        Self {
            gateway,
            config,
            pending: PendingWork::All,
            error: None,
            changes: String::new(),
            joins_enabled: gateway.state.joined.is_some(),
        }
    }

    /// The reason why the files are not applied.
    pub(crate) fn error(&self) -> Option<String> {
        self.error.clone()
    }

    /// Returns the epoch that the edge must have before it serves; `None` if central cannot tell.
    ///
    /// # Errors
    /// Only if the files are invalid by themselves, or no earlier configuration exists.
    pub(crate) async fn start(&mut self) -> Result<Option<Epoch>, CliError> {
        let gateway = self.gateway;
        // A machine that joined has no files, so it has nothing to retry or report.
        if gateway.state.joined.is_some() {
            self.pending = PendingWork::Nothing;
            return Ok(gateway
                .host
                .timeout(QUORUM_TIMEOUT, Box::pin(self.wait_for_leader()))
                .await
                .ok()
                .flatten());
        }
        let before = tokio::select! {
            biased;
            epoch = Box::pin(self.wait_for_leader()) => epoch,
            () = gateway.host.sleep(QUORUM_TIMEOUT), if gateway.state.edge.is_some() => {
                self.report(Some("central has no majority".to_owned()));
                return Ok(None);
            }
        };
        match self.apply().await {
            Ok(epoch) => Ok(Some(epoch)),
            Err(failure) if self.config.is_cause_of(&failure) => Err(failure),
            Err(failure) if before != Some(Epoch(0)) => Ok(self.fall_back(&failure).await.or(before)),
            // Process managers do not retry the exit code of invalid files.
            Err(failure) if gateway.has_vault && self.config.refers_to_vault() => {
                Err(CliError::local(failure.message()))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Reads the files again at each request, and retries those that are not applied.
    pub(crate) async fn run(mut self, mut hangups: Signal, mut info: RunningInfo) -> ! {
        let gateway = self.gateway;
        let mut delay = RETRIES.first;
        loop {
            let mut began = None;
            let is_due = tokio::select! {
                biased;
                () = request::next(gateway.host, gateway.dir, &mut hangups) => {
                    (delay, began) = (RETRIES.first, Some(gateway.host.wall()));
                    self.read_files()
                }
                () = gateway.host.sleep(delay), if self.pending != PendingWork::Nothing => {
                    delay = RETRIES.after(delay);
                    self.config.read_secrets();
                    self.pending == PendingWork::All
                        || self.config.may_apply(&gateway.admin, gateway.dir).await.unwrap_or(false)
                }
            };
            if is_due && let Err(failure) = self.apply().await {
                self.fall_back(&failure).await;
            }
            info.reload_error = self.error();
            if let Some((began, record)) = began.zip(info.last_reload.as_mut()) {
                *record = ReloadRecord { began, text: std::mem::take(&mut self.changes) };
            }
            if let Err(failure) = info.save(gateway.dir) {
                tracing::warn!("{}", failure.message());
            }
        }
    }

    /// Returns whether the files could be read.
    fn read_files(&mut self) -> bool {
        // Each reload logs its result, also if that is the same.
        self.error = None;
        match ConfigFiles::read(&self.gateway.arguments.files) {
            Ok(config) => (self.config, self.pending) = (config, PendingWork::All),
            Err(failure) => {
                self.pending = PendingWork::Nothing;
                self.report(Some(failure.message().to_owned()));
            }
        }
        self.pending == PendingWork::All
    }

    /// Returns the epoch in force; `None` if central refuses to tell it.
    async fn wait_for_leader(&self) -> Option<Epoch> {
        loop {
            match current_epoch(&self.gateway.admin).await {
                Err(failure) if failure.has_reason(ExitReason::Unreachable) => {
                    self.gateway.host.sleep(LEADER_POLL_INTERVAL).await;
                }
                answered => return answered.ok(),
            }
        }
    }

    async fn apply(&mut self) -> Result<Epoch, CliError> {
        self.enable_joins().await?;
        let (epoch, changes) = Box::pin(self.config.apply(&self.gateway.admin, self.gateway.dir)).await?;
        self.pending = PendingWork::Nothing;
        self.changes = changes.lines().take(MAX_REPORTED_LINES).collect::<Vec<_>>().join("\n");
        if changes.lines().nth(MAX_REPORTED_LINES).is_some() {
            self.changes.push_str("\n! and more; see `portolan config history`");
        }
        self.report(None);
        Ok(epoch)
    }

    /// Applies the files' revocations and reports `failure`. Returns the epoch that has them.
    async fn fall_back(&mut self, failure: &CliError) -> Option<Epoch> {
        let revoked = Box::pin(self.config.apply_revocations(&self.gateway.admin, self.gateway.dir)).await;
        let mut why = failure.message().to_owned();
        self.pending = match &revoked {
            Ok(_epoch) => PendingWork::AllButRevocations,
            Err(refusal) if refusal.has_reason(ExitReason::Invalid) => PendingWork::Nothing,
            Err(_unavailable) => PendingWork::All,
        };
        if revoked.is_err() {
            why.push_str("\nany revocations in the files are not in force either");
        } else {
            why = why.replacen(
                "nothing was changed",
                "only revocations take effect, because of these errors",
                1,
            );
        }
        self.report(Some(why));
        revoked.ok()
    }

    fn report(&mut self, error: Option<String>) {
        if let Some(why) = error.as_ref().filter(|_why| error != self.error) {
            tracing::error!("the configuration was not reloaded, and the previous one stays in force: {why}");
        }
        self.gateway.health.set_files(error.as_deref());
        self.error = error;
    }

    /// Lets central sign the certificates of nodes that join, once per start. Unless the mesh is new or `--advertise`
    /// is given, the operator's own choice of a signing CA stands.
    async fn enable_joins(&mut self) -> CliResult {
        let Gateway { arguments, admin, dir, .. } = self.gateway;
        if !self.joins_enabled && (arguments.advertise.is_some() || current_epoch(admin).await? == Epoch(0)) {
            match identities::delegate(admin, &dir.ca(), None).await {
                Err(failure) if failure.has_reason(ExitReason::Unreachable) => return Err(failure),
                Err(failure) => tracing::warn!("other nodes cannot join by token: {}", failure.message()),
                Ok(_changed) => {}
            }
        }
        self.joins_enabled = true;
        Ok(())
    }
}
