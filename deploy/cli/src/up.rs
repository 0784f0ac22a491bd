//! `portolan up`: a real mesh on this machine, each node a process of its own: three central nodes, regions with
//! an edge each, demo model servers in regions and one behind central.
//!
//! It starts its children by running this executable again, waits until the mesh serves, says what to run next, and
//! reports children that die. When it stops, they stop: asked first, killed after a while, and by themselves when it is
//! killed. It touches no process but its own.

mod children;
mod files;
mod layout;
mod ready;
mod summary;
mod upstream;
mod wan;

use std::path::{Path, PathBuf};

use runtime::{DiskLock, Host, StopToken};
use tempfile::TempDir;

use crate::args::Up;
use crate::failure::{CliError, CliResult};
use crate::{files as disk, node, out};
use children::ChildProcesses;
use layout::LocalMeshLayout;
use upstream::DemoUpstream;

/// Marks a directory as a mesh's, so that no other directory is ever written over.
const MARKER_FILE: &str = "portolan-up";

pub(crate) fn run(arguments: &Up) -> CliResult {
    node::block_on(async {
        let host = Host::real();
        let signals = node::signals(&host, false)?;
        let mut home = MeshDir::open(&host, arguments.data.as_deref()).await?;
        let layout = LocalMeshLayout::choose(&host, home.path(), arguments.port, &arguments.regions).await?;
        let layout = if arguments.wan { layout.with_link_emulator(&host)? } else { layout };
        // Outlives the nodes, which drain over it.
        let _links = arguments.wan.then(|| wan::start(&layout)).transpose()?;
        let upstream = DemoUpstream::from_args(&host, arguments).await?;
        let (tokenizers, traces) = (arguments.tokenizers.as_deref(), arguments.traces.as_deref());
        let mesh = files::write(&host, &layout, upstream.as_ref(), tokenizers, traces)?;
        let mut children = ChildProcesses::new(&layout, &mesh)?;
        let setup = MeshSetup { layout: &layout, mesh: &mesh, upstream: upstream.as_ref() };
        let result = serve(&host, &setup, &mut children, &signals.stop).await;
        out::stderr_line("stopping every process of the mesh; Ctrl-C again kills them…");
        children.stop(&host, &signals.force).await;
        // Nobody shall look for a mesh that is gone.
        disk::remove(&layout.path(disk::MESH_INFO_FILE))?;
        if result.is_err() {
            home.keep();
        }
        result
    })
}

struct MeshSetup<'a> {
    layout: &'a LocalMeshLayout,
    mesh: &'a files::GeneratedFiles,
    upstream: Option<&'a DemoUpstream>,
}

async fn serve(
    host: &Host,
    setup: &MeshSetup<'_>,
    children: &mut ChildProcesses,
    stop: &StopToken,
) -> CliResult {
    let started = host.now();
    let (edges, demos) = (setup.layout.edges.len(), setup.layout.demos.len());
    out::stderr_line(format_args!("starting 3 central nodes, {edges} edges and {demos} demo model servers…"));
    children.start_all()?;
    let ready = tokio::select! {
        biased;
        () = stop.requested() => return Ok(()),
        death = children.next_exit() => return Err(death.failure()),
        ready = Box::pin(ready::wait(host, setup.layout, setup.mesh)) => ready,
    };
    ready?;
    summary::mesh_info(setup.layout, setup.mesh, children)?;
    summary::print_next_steps(setup.layout, setup.mesh, children, setup.upstream, host.now().since(started));
    loop {
        tokio::select! {
            biased;
            () = stop.requested() => return Ok(()),
            death = children.next_exit() => out::stderr_line(death.report()),
        }
    }
}

/// The mesh's directory: given and kept, or made for this run and removed after it.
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
                let failed = |error| CliError::local(format!("cannot make a temporary directory: {error}"));
                let temp_dir = tempfile::Builder::new().prefix("portolan-").tempdir().map_err(failed)?;
                (temp_dir.path().to_owned(), Some(temp_dir))
            }
        };
        let lock = host.disk().lock(&path.join("lock")).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::WouldBlock => {
                CliError::local(format!("another `portolan up` runs in {}", path.display()))
                    .hint("stop it, or choose another directory with --data")
            }
            _other => CliError::local(format!("cannot lock {}: {error}", path.join("lock").display())),
        })?;
        Ok(Self { path, temp_dir, _lock: lock })
    }

    /// Takes a directory that is new, empty, or this command's from before.
    fn claim(data: &Path) -> Result<PathBuf, CliError> {
        let hint = "choose a directory that you may write to with --data";
        if disk::exists(data) && !disk::is_dir(data) {
            return Err(CliError::local(format!("{} is not a directory", data.display())).hint(hint));
        }
        if !disk::list(data)?.is_empty() && !disk::exists(&data.join(MARKER_FILE)) {
            let message = format!("{} holds files of something else", data.display());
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

    /// Leaves a directory that was made for this run: its logs tell what went wrong.
    fn keep(&mut self) {
        if let Some(temp_dir) = self.temp_dir.take() {
            out::stderr_line(format_args!("the mesh's files are left in {}", temp_dir.keep().display()));
        }
    }
}
