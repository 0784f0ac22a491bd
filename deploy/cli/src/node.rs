//! Runs a node as a process: async runtime, logging and shutdown signals.

mod check;
pub(crate) mod paths;

use std::error::Error;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub(crate) use check::check;
use commands::args::{Demo, Node};
use commands::failure::{CliError, CliResult, ExitReason};
use commands::process::{block_on, signals};
use commands::{files, out};
use demo::DemoOptions;
use edge::node::NodeError;
use paths::ResolvedPaths;
use runtime::{Host, StopToken};
use telemetry::logs::Format;

/// Runs an edge until it receives a shutdown signal.
pub(crate) fn edge(arguments: &Node) -> CliResult {
    with_logging(&arguments.log, arguments.log_json, || {
        let mut config = edge_config(&arguments.config)?;
        config.mesh.advertise = arguments.advertise.clone().or(config.mesh.advertise);
        block_on(async {
            let host = commands::environment::node_host();
            let stop = signals(&host, arguments.until_eof)?.stop;
            let ended = edge::node::run(host, config, stop.clone()).await;
            unless_stopped(ended.map_err(|error| edge_failed(&error, error.hint())), &stop)
        })
    })
}

/// Runs a central node until it receives a shutdown signal.
pub(crate) fn central(arguments: &Node) -> CliResult {
    with_logging(&arguments.log, arguments.log_json, || {
        let mut config = central_config(&arguments.config)?;
        config.mesh.advertise = arguments.advertise.clone().or(config.mesh.advertise);
        block_on(async {
            let host = commands::environment::node_host();
            let stop = signals(&host, arguments.until_eof)?.stop;
            central::node::run(host, config, stop).await.map_err(|error| failed(&error, error.hint()))
        })
    })
}

/// `portolan usage store schema`.
pub(crate) fn print_tables(file: &Path, version: Option<u32>, as_json: bool) -> CliResult {
    let server = central_config(file)?.clickhouse;
    let server =
        server.ok_or_else(|| CliError::local(format!("{} has no [usage.clickhouse]", file.display())))?;
    let statements = central::usage::create_statements(&server, version);
    if as_json {
        out::json(&serde_json::json!({ "statements": statements }));
        return Ok(());
    }
    out::raw(&(statements.join(";\n\n") + ";\n"));
    Ok(())
}

pub(crate) fn edge_config(file: &Path) -> Result<edge::config::Config, CliError> {
    load_edge(file).map(|(config, resolved)| log_warnings(config, &resolved))
}

pub(crate) fn central_config(file: &Path) -> Result<central::config::CentralConfig, CliError> {
    load_central(file).map(|(config, resolved)| log_warnings(config, &resolved))
}

fn load_edge(file: &Path) -> Result<(edge::config::Config, ResolvedPaths), CliError> {
    let text = files::read(file)?;
    let mut config = edge::config::Config::parse(&file.display().to_string(), &text)
        .map_err(|error| invalid(file, &text, &error))?;
    let tokenizers_in_data = config.tokenizers == config.data.join("tokenizers");
    let resolved = paths::resolve(file, &text, paths::of_edge(&mut config))?;
    if tokenizers_in_data {
        config.tokenizers = config.data.join("tokenizers");
    }
    Ok((config, resolved))
}

fn load_central(file: &Path) -> Result<(central::config::CentralConfig, ResolvedPaths), CliError> {
    let text = files::read(file)?;
    let mut config = central::config::CentralConfig::parse(&file.display().to_string(), &text)
        .map_err(|error| invalid(file, &text, &error))?;
    let resolved = paths::resolve(file, &text, paths::of_central(&mut config))?;
    Ok((config, resolved))
}

fn invalid(file: &Path, text: &str, error: &dyn Error) -> CliError {
    let failure = CliError::new(ExitReason::Invalid, error);
    match commands::sources::paste_warning(&file.display().to_string(), text) {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// Logs the warnings about a configuration's paths, and returns the configuration.
pub(crate) fn log_warnings<T>(config: T, resolved: &ResolvedPaths) -> T {
    resolved.warnings.iter().for_each(|warning| tracing::warn!("{}", out::sanitize(warning)));
    config
}

/// Converts a node's error, with its chain of causes and an optional hint.
pub(crate) fn failed(error: &dyn Error, hint: Option<&str>) -> CliError {
    let mut message = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let text = inner.to_string();
        // Some errors already include their cause's message.
        if !message.contains(&text) {
            message.push_str(&format!(": {text}"));
        }
        cause = inner.source();
    }
    let failure = CliError::local(message);
    match hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}

/// As [`failed`], but an edge whose removal was cancelled restarts.
pub(crate) fn edge_failed(error: &NodeError, hint: Option<&str>) -> CliError {
    if matches!(error, NodeError::Resumed) { CliError::restart(error) } else { failed(error, hint) }
}

/// A shutdown signal prevents a restart.
pub(crate) fn unless_stopped(ended: CliResult, stop: &StopToken) -> CliResult {
    ended.or_else(|failure| if failure.restarts && stop.is_requested() { Ok(()) } else { Err(failure) })
}

/// Runs a node with logging enabled. A fatal error becomes the last log line. A restart keeps the process id.
pub(crate) fn with_logging(filter: &str, as_json: bool, run: impl FnOnce() -> CliResult) -> CliResult {
    let format = if as_json { Format::Json } else { Format::Text };
    let logs = telemetry::logs::init(format, filter).map_err(CliError::local)?;
    run().map_err(|failure| {
        logs.end_with(&failure.to_string());
        if failure.restarts
            && let Ok(executable) = std::env::current_exe()
        {
            let error = Command::new(executable).args(std::env::args_os().skip(1)).exec();
            return CliError::local(format!("cannot restart: {error}")).hint("start the node again");
        }
        failure.reported()
    })
}

/// Runs a demo model server until it receives a shutdown signal.
pub(crate) fn demo(arguments: Demo) -> CliResult {
    runtime::open_files::raise();
    let options = DemoOptions {
        listen: arguments.listen,
        name: arguments.name,
        region: arguments.region,
        key: arguments.key,
        first_token: Duration::from_millis(arguments.first_token_ms),
        tokens_per_s: arguments.tokens_per_s,
    };
    block_on(async {
        let host = Host::real();
        let stop = signals(&host, arguments.until_eof)?.stop;
        let listen = options.listen;
        let server = demo::DemoServer::bind(&host, options)
            .await
            .map_err(|error| CliError::local(format!("cannot listen at {listen}: {error}")))?;
        out::line(format_args!("http://{}", server.addr()));
        server.run(stop).await;
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::{Arc, Barrier};

    use futures_util::future::try_join_all;

    use super::*;

    #[test]
    #[cfg(tokio_unstable)]
    fn the_pool_has_a_thread_without_any_job() {
        let threads =
            block_on(async { Ok(tokio::runtime::Handle::current().metrics().num_blocking_threads()) });
        assert_eq!(threads.unwrap(), 1);
    }

    #[test]
    fn the_threads_of_a_burst_end_although_background_jobs_continue() {
        const BURST: usize = 8;
        thread_local!(static HELD: RefCell<Option<Arc<Barrier>>> = const { RefCell::new(None) });
        block_on(async {
            let host = Host::real();
            // Each thread holds a reference until it ends.
            let barrier = Arc::new(Barrier::new(BURST));
            let burst = (0..BURST).map(|_job| {
                let barrier = Arc::clone(&barrier);
                host.compute(move || {
                    barrier.wait();
                    HELD.set(Some(barrier));
                })
            });
            try_join_all(burst).await.unwrap();
            let background = async {
                while Arc::strong_count(&barrier) > BURST / 2 {
                    host.compute(|| ()).await.unwrap();
                    host.sleep(Duration::from_millis(200)).await;
                }
            };
            host.timeout(Duration::from_secs(60), background).await.expect("most threads have ended");
            Ok(())
        })
        .unwrap();
    }
}
