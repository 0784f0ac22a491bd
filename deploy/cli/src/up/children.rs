//! Starts, watches and stops the mesh's child processes. No other process is ever signalled.
//!
//! Each child has its own process group, so Ctrl-C reaches only `up`, which then stops the children in order. Each
//! child also reads from a pipe that `up` holds open, so it stops on its own if `up` is killed.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use commands::failure::{CliError, CliResult};
use commands::files;
use futures_util::future::select_all;
use runtime::{Host, StopToken};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};

use super::files::GeneratedFiles;
use super::layout::{LocalMeshLayout, PROVIDER};

/// Time allowed for nodes to drain before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of log lines shown for a node that died.
const LOG_TAIL_LINES: usize = 6;

/// The child processes in start order. They stop in reverse order.
pub(super) struct ChildProcesses {
    executable: PathBuf,
    planned: Vec<ChildSpec>,
    running: Vec<RunningChild>,
}

/// The name, arguments and log file of a child process to be started.
struct ChildSpec {
    name: String,
    arguments: Vec<OsString>,
    log: PathBuf,
}

struct RunningChild {
    name: String,
    process: Child,
    /// Stored separately, because `Child::wait` closes the child's standard input.
    input: Option<ChildStdin>,
    log: PathBuf,
}

/// A child process that exited unexpectedly.
pub(super) struct ChildExit {
    name: String,
    status: String,
    log: PathBuf,
}

impl ChildProcesses {
    pub(super) fn new(layout: &LocalMeshLayout, generated: &GeneratedFiles) -> Result<Self, CliError> {
        let executable = std::env::current_exe().map_err(|error| {
            CliError::local(format!("cannot determine the path of this executable: {error}"))
        })?;
        let mut planned = Vec::new();
        for demo in &layout.demos {
            let mut arguments: Vec<OsString> = vec!["nodes".into(), "demo".into(), "--until-eof".into()];
            arguments.extend(["--listen".into(), demo.listen.to_string().into()]);
            arguments.extend(["--name".into(), demo.name.clone().into()]);
            arguments.extend(["--region".into(), demo.region.clone().into()]);
            if demo.region == PROVIDER {
                arguments.extend(["--key".into(), generated.provider_key.clone().into()]);
            }
            planned.push(ChildSpec { name: demo.name.clone(), arguments, log: layout.log(&demo.name) });
        }
        let centrals = layout.centrals.iter().map(|central| ("central", &central.name));
        let edges = layout.edges.iter().map(|edge| ("edge", &edge.name));
        for (role, name) in centrals.chain(edges) {
            let arguments =
                vec![role.into(), "--until-eof".into(), "--config".into(), layout.config(name).into()];
            planned.push(ChildSpec { name: name.clone(), arguments, log: layout.log(name) });
        }
        Ok(Self { executable, planned, running: Vec::new() })
    }

    /// Path of this executable, which the children run.
    pub(super) fn executable(&self) -> &Path {
        &self.executable
    }

    pub(super) fn start_all(&mut self) -> CliResult {
        for planned in std::mem::take(&mut self.planned) {
            self.running.push(self.start(planned)?);
        }
        Ok(())
    }

    fn start(&self, planned: ChildSpec) -> Result<RunningChild, CliError> {
        let mut process = Command::new(&self.executable)
            .args(&planned.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(files::append(&planned.log)?)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| CliError::local(format!("cannot start {}: {error}", planned.name)))?;
        let input = process.stdin.take();
        Ok(RunningChild { name: planned.name, process, input, log: planned.log })
    }

    /// The process ID of a node, or 0 if it is not running.
    pub(super) fn pid(&self, name: &str) -> u32 {
        let running = self.running.iter().find(|running| running.name == name);
        running.and_then(|running| running.process.id()).unwrap_or(0)
    }

    /// Waits for the next child to exit. Cancel safe; pends forever if no child is left.
    pub(super) async fn next_exit(&mut self) -> ChildExit {
        if self.running.is_empty() {
            return std::future::pending().await;
        }
        let waits = self.running.iter_mut().map(|running| Box::pin(running.process.wait()));
        let (status, at, others) = select_all(waits).await;
        drop(others);
        let dead = self.running.remove(at);
        let status = status.map_or_else(|error| error.to_string(), describe);
        ChildExit { name: dead.name, status, log: dead.log }
    }

    /// Stops all children gracefully, edges first. Kills those that time out, or all of them once `force` fires.
    pub(super) async fn stop(&mut self, host: &Host, force: &StopToken) {
        self.running.iter().for_each(RunningChild::resume);
        while let Some(first) = self.running.last() {
            // Edges drain while central still accepts their receipts, and central stops before its demo provider.
            let kind = kind_of(&first.name).to_owned();
            let from = self.running.iter().position(|running| kind_of(&running.name) == kind).unwrap_or(0);
            let mut stopping = self.running.split_off(from);
            for running in &mut stopping {
                running.request_stop();
            }
            let all =
                futures_util::future::join_all(stopping.iter_mut().map(|running| running.process.wait()));
            let stopped = tokio::select! {
                biased;
                stopped = host.timeout(STOP_TIMEOUT, all) => stopped.is_ok(),
                () = force.requested() => false,
            };
            if !stopped {
                for running in &mut stopping {
                    // Killing fails harmlessly if the process has already exited.
                    drop(running.process.kill().await);
                }
            }
        }
    }
}

impl RunningChild {
    /// Sends SIGCONT in case the process was paused to simulate an outage: a paused process cannot drain.
    fn resume(&self) {
        if let Some(pid) = self.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ended_meanwhile = kill_process(pid, Signal::CONT);
        }
    }

    /// Closes the child's standard input, which makes it drain and stop as on SIGTERM.
    fn request_stop(&mut self) {
        drop(self.input.take());
    }
}

impl ChildExit {
    /// The message for a child that died while the mesh was running.
    pub(super) fn report(&self) -> String {
        format!("{} died: {}; its log is {}{}", self.name, self.status, self.log.display(), self.log_tail())
    }

    /// The error for a child that died during startup.
    pub(super) fn failure(&self) -> CliError {
        let message = format!("{} died during startup: {}{}", self.name, self.status, self.log_tail());
        CliError::local(message).hint(format!(
            "see its log, {}; if its data is corrupt, start a new mesh with a different --data directory",
            self.log.display()
        ))
    }

    fn log_tail(&self) -> String {
        let log = files::read(&self.log).unwrap_or_default();
        let lines: Vec<_> =
            log.lines().rev().take(LOG_TAIL_LINES).map(|line| format!("\n    {line}")).collect();
        lines.into_iter().rev().collect()
    }
}

fn kind_of(name: &str) -> &str {
    name.split_once('-').map_or(name, |(kind, _region)| kind)
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _signal) => format!("exit code {code}"),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => status.to_string(),
    }
}
