//! Runs a node as a process: async runtime, logging and shutdown signals.

use std::error::Error;
use std::future::Future;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use base::Role;
use demo::DemoOptions;
use mesh::NodeCredentials;
use runtime::{Host, StopHandle, StopToken};
use telemetry::logs::Format;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{Demo, Node};
use crate::failure::{CliError, CliResult, ExitReason};
use crate::{files, out};

/// Runs `work` on a new runtime. Pending reads of standard input are abandoned afterwards.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::local(format!("cannot start the runtime: {error}")))?;
    let result = runtime.block_on(work);
    runtime.shutdown_timeout(Duration::from_millis(100));
    result
}

/// Runs an edge until it receives a shutdown signal.
pub(crate) fn edge(arguments: &Node) -> CliResult {
    with_logging(&arguments.log, arguments.log_json, || {
        let mut config = edge_config(&arguments.config)?;
        config.mesh.advertise = arguments.advertise.clone().or(config.mesh.advertise);
        block_on(async {
            let host = crate::environment::node_host();
            let stop = signals(&host, arguments.until_eof)?.stop;
            edge::node::run(host, config, stop).await.map_err(|error| failed(&error, error.hint()))
        })
    })
}

/// Runs a central node until it receives a shutdown signal.
pub(crate) fn central(arguments: &Node) -> CliResult {
    with_logging(&arguments.log, arguments.log_json, || {
        let mut config = central_config(&arguments.config)?;
        config.mesh.advertise = arguments.advertise.clone().or(config.mesh.advertise);
        block_on(async {
            let host = crate::environment::node_host();
            let stop = signals(&host, arguments.until_eof)?.stop;
            central::node::run(host, config, stop).await.map_err(|error| failed(&error, error.hint()))
        })
    })
}

/// Validates a node's configuration file and the files that it references, and reports all errors.
pub(crate) fn check(role: Role, file: &Path, as_json: bool) -> CliResult {
    let (credentials, data, referenced) = match role {
        Role::Edge => {
            let config = edge_config(file)?;
            let tls = config.ingress.into_iter().filter_map(|ingress| ingress.tls?.files().cloned());
            let tls = tls.flat_map(|tls| [tls.certificate, tls.key]);
            (config.mesh.credentials, config.data, tls.chain(config.upstream_ca_file).collect::<Vec<_>>())
        }
        Role::Central => {
            let config = central_config(file)?;
            let acme = config
                .acme
                .into_iter()
                .flat_map(|acme| [acme.authorities, acme.external_account.map(|account| account.key_file)]);
            let referenced =
                config.seal_keys.into_iter().chain(config.upstream_authorities).chain(acme.flatten());
            (config.mesh.credentials, config.data, referenced.collect())
        }
        Role::Operator => {
            return Err(CliError::new(
                ExitReason::Invalid,
                "operators have no configuration file; use edge or central",
            ));
        }
    };
    let mut faults: Vec<String> =
        referenced.iter().filter_map(|path| Some(files::read(path).err()?.message().to_owned())).collect();
    let loaded = block_on(async {
        NodeCredentials::load_node(&Host::real(), &credentials, &data)
            .await
            .map_err(|error| failed(&error, None))
    });
    match loaded.map(|credentials| credentials.identity()) {
        Ok(identity) if identity.role != role => {
            faults.push(format!(
                "{} holds the certificate of {identity}, which does not have the role {role}",
                credentials.display()
            ));
        }
        Ok(_identity) => {}
        Err(failure) => faults.push(failure.message().to_owned()),
    }
    if !faults.is_empty() {
        let message =
            format!("{} references files that cannot be used\n  {}", file.display(), faults.join("\n  "));
        let hint = "create certificates with `portolan pki issue` and `portolan pki listener`, and seal keys with `portolan pki seal-key`";
        return Err(CliError::new(ExitReason::Invalid, message).hint(hint));
    }
    if as_json {
        out::json(&serde_json::json!({"file": file.to_string_lossy(), "valid": true}));
    } else {
        out::line(format_args!("{} and the files that it references are valid", file.display()));
    }
    Ok(())
}

pub(crate) fn edge_config(file: &Path) -> Result<edge::config::Config, CliError> {
    edge::config::Config::parse(&file.display().to_string(), &files::read(file)?)
        .map_err(|error| CliError::new(ExitReason::Invalid, error))
}

pub(crate) fn central_config(file: &Path) -> Result<central::config::CentralConfig, CliError> {
    central::config::CentralConfig::parse(&file.display().to_string(), &files::read(file)?)
        .map_err(|error| CliError::new(ExitReason::Invalid, error))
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

/// Runs a node with logging enabled. A fatal error becomes the last log line.
pub(crate) fn with_logging(filter: &str, as_json: bool, run: impl FnOnce() -> CliResult) -> CliResult {
    let format = if as_json { Format::Json } else { Format::Text };
    let logs = telemetry::logs::init(format, filter).map_err(CliError::local)?;
    run().map_err(|failure| {
        logs.end_with(&failure.to_string());
        failure.reported()
    })
}

/// Runs a demo model server until it receives a shutdown signal.
pub(crate) fn demo(arguments: Demo) -> CliResult {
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

/// Shutdown requests from SIGTERM and SIGINT.
pub(crate) struct ShutdownSignals {
    /// The first signal requests a graceful shutdown.
    pub(crate) stop: StopToken,
    /// The second signal requests an immediate stop.
    pub(crate) force: StopToken,
}

/// Listens for SIGTERM and SIGINT and, with `until_eof`, for the end of standard input.
pub(crate) fn signals(host: &Host, until_eof: bool) -> Result<ShutdownSignals, CliError> {
    let failed = |error: io::Error| CliError::local(format!("cannot listen for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    let ((first, stop), (second, force)) = (StopHandle::new(), StopHandle::new());
    let of = host.clone();
    drop(host.spawn("signals", async move {
        tokio::select! {
            biased;
            _signal = terminate.recv() => {}
            _signal = interrupt.recv() => {}
            () = end_of_input(&of), if until_eof => {}
        }
        first.stop();
        tokio::select! {
            biased;
            _signal = terminate.recv() => {}
            _signal = interrupt.recv() => {}
        }
        second.stop();
    }));
    Ok(ShutdownSignals { stop, force })
}

async fn end_of_input(host: &Host) {
    let read = || {
        let mut buffer = [0; 64];
        // A read error also counts as the end of input.
        while let Ok(1..) = io::stdin().read(&mut buffer) {}
    };
    if let Err(runtime::JoinError) = host.compute(read).await {
        tracing::debug!("the task reading standard input was aborted");
    }
}
