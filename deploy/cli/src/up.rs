//! `portolan up`: runs a real mesh on this machine, one process per node: three central nodes, edges in each region,
//! regional demo model servers, and one demo provider behind central.
//!
//! Children are started by re-running this executable. `up` waits until the mesh is ready, prints example commands, and
//! reports children that die. On shutdown it stops them gracefully and kills them after a timeout; if `up` itself is
//! killed, they stop on their own. It signals no other process.

mod children;
mod files;
mod layout;
mod ready;
mod summary;
mod traffic;
mod upstream;
mod wan;

use std::path::{Path, PathBuf};

use commands::args::Up;
use commands::failure::{CliError, CliResult};
use commands::{files as disk, out, process};
use runtime::{DiskLock, Host, StopToken};
use tempfile::TempDir;

use children::ChildProcesses;
use layout::LocalMeshLayout;
use upstream::DemoUpstream;

/// Marker file of a mesh directory. It prevents overwriting an unrelated directory.
const MARKER_FILE: &str = "portolan-up";

pub(crate) fn run(arguments: &Up) -> CliResult {
    process::block_on(async {
        let host = Host::real();
        let signals = process::signals(&host, false)?;
        let mut home = MeshDir::open(&host, arguments.data.as_deref()).await?;
        let layout = LocalMeshLayout::choose(&host, home.path(), arguments.port, &arguments.regions).await?;
        let layout = layout.with_edges(&host, arguments.edges).await?;
        let layout = if arguments.wan { layout.with_link_emulator(&host)? } else { layout };
        // The emulator must outlive the nodes, which use it while they drain.
        let _links = arguments.wan.then(|| wan::start(&layout)).transpose()?;
        let upstream = DemoUpstream::from_args(&commands::environment::node_host(), arguments).await?;
        let tokenizers = arguments.tokenizers.as_deref();
        let traces = arguments.traces.as_deref();
        let mut mesh = files::write(&host, &layout, upstream.as_ref(), tokenizers, traces)?;
        let traffic_rate = arguments.traffic.then_some(arguments.traffic_rate);
        if arguments.traffic {
            mesh.catalog.push_str(&traffic::catalog(&layout, &mesh.key, &mesh.provider_key));
            disk::write(&layout.path("demo.yaml"), &mesh.catalog, disk::ReadAccess::Owner)?;
        }
        let mut children = ChildProcesses::new(&layout, &mesh)?;
        let setup = MeshSetup { layout: &layout, mesh: &mesh, upstream: upstream.as_ref(), traffic_rate };
        let result = serve(&host, &setup, &mut children, &signals.stop).await;
        out::stderr_line("stopping the mesh; press Ctrl-C again to kill its processes…");
        children.stop(&host, &signals.force).await;
        // Remove `mesh.json` so that commands do not try to reach the stopped mesh.
        disk::remove(&layout.path(disk::MESH_INFO_FILE))?;
        if result.is_err() {
            home.keep();
        }
        result
    })
}

/// The layout, generated files and optional real upstream of the local mesh.
struct MeshSetup<'a> {
    layout: &'a LocalMeshLayout,
    mesh: &'a files::GeneratedFiles,
    upstream: Option<&'a DemoUpstream>,
    /// Requests per second of `--traffic`.
    traffic_rate: Option<u16>,
}

async fn serve(
    host: &Host,
    setup: &MeshSetup<'_>,
    children: &mut ChildProcesses,
    stop: &StopToken,
) -> CliResult {
    let started = host.now();
    let edges = setup.layout.edges.len();
    let demos = setup.layout.demos.len();
    out::stderr_line(format_args!("starting 3 central nodes, {edges} edges and {demos} demo model servers…"));
    children.start_all()?;
    let ready = tokio::select! {
        biased;
        () = stop.requested() => return Ok(()),
        death = children.next_exit() => return Err(death.failure()),
        ready = Box::pin(ready::wait(host, setup.layout, setup.mesh)) => ready,
    };
    let console = ready?;
    summary::mesh_info(setup.layout, setup.mesh, children, console.as_deref())?;
    let _traffic = setup.traffic_rate.map(|rate| {
        out::line(format_args!("Sending about {rate} requests per second from four demo customers."));
        traffic::start(host, setup.layout, &setup.mesh.key, rate)
    });
    summary::print_next_steps(setup.layout, setup.mesh, children, setup.upstream, host.now().since(started));
    summary::print_console(setup.layout, children, console.as_deref());
    // Scripts wait for this line, so it is the last.
    out::line(format_args!(
        "Logs and request records are in {}. Ctrl-C stops the mesh.",
        setup.layout.home().display()
    ));
    loop {
        tokio::select! {
            biased;
            () = stop.requested() => return Ok(()),
            death = children.next_exit() => out::stderr_line(death.report()),
        }
    }
}

/// The mesh's data directory: persistent with `--data`, otherwise temporary.
struct MeshDir {
    path: PathBuf,
    temp_dir: Option<TempDir>,
    _lock: Box<dyn DiskLock>,
}

impl MeshDir {
    async fn open(host: &Host, data: Option<&Path>) -> Result<Self, CliError> {
        let (path, temp_dir) = match data {
            Some(data) => (Self::claim(data)?, None),
            None => {
                let failed = |error| CliError::local(format!("cannot create a temporary directory: {error}"));
                let temp_dir = tempfile::Builder::new().prefix("portolan-").tempdir().map_err(failed)?;
                (temp_dir.path().to_owned(), Some(temp_dir))
            }
        };
        let lock = host.disk().lock(&path.join("lock")).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => {
                CliError::local(format!("another `portolan up` is running in {}", path.display()))
                    .hint("stop it, or choose another directory with --data")
            }
            _other => CliError::local(format!("cannot lock {}: {error}", path.join("lock").display())),
        })?;
        Ok(Self { path, temp_dir, _lock: lock })
    }

    /// Claims a directory that is new, empty, or from an earlier `portolan up`.
    fn claim(data: &Path) -> Result<PathBuf, CliError> {
        let hint = "choose a writable directory with --data";
        if disk::exists(data) && !disk::is_dir(data) {
            return Err(CliError::local(format!("{} is not a directory", data.display())).hint(hint));
        }
        if !disk::list(data)?.is_empty() && !disk::exists(&data.join(MARKER_FILE)) {
            let message = format!("{} is not empty and is not a mesh directory", data.display());
            return Err(CliError::local(message).hint("choose an empty or new directory with --data"));
        }
        disk::make_dir(data).map_err(|failure| failure.hint(hint))?;
        disk::write(&data.join(MARKER_FILE), "a mesh of `portolan up --data`\n", disk::ReadAccess::All)
            .map_err(|failure| failure.hint(hint))?;
        std::path::absolute(data).map_err(|error| CliError::local(format!("{}: {error}", data.display())))
    }

    fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps a temporary directory so that its logs can be inspected after a failure.
    fn keep(&mut self) {
        if let Some(temp_dir) = self.temp_dir.take() {
            out::stderr_line(format_args!("the mesh's files were kept in {}", temp_dir.keep().display()));
        }
    }
}
