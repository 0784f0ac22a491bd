//! `portolan backup restore`: writes a backup into the data directory of a stopped central node or `portolan serve`.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{Name, NodeId, Role};
use central::backup::{RestoreReport, RestoreTarget, VerifiedBackup};
use commands::args::backup::RestoreArgs;
use commands::confirm::confirm;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::gateway::directory::{ServeDirectory, node_name};
use commands::out::progress::ProgressLine;
use commands::{files, out, process};
use mesh::NodeCredentials;
use runtime::{DiskLock, Host};
use wire::control::NodeAddr;

use super::{describe, failure, verified};
use crate::node;
use crate::serve::state::ServeState;

/// Awaited edges that are listed by name.
const MAX_LISTED_EDGES: usize = 20;
/// Printed last, and also with `--json`: only the operator knows what happened to certificates after the backup.
const CERTIFICATES: &str = "\nwarning: operators have the roles that they had at the backup, so apply your role bindings. A \
    certificate that was revoked after the backup works until a node that knows of it reports. To exclude it from the start, \
    restore again with --revoke ROLE/NAME.";
/// The same below format level 5, where a certificate without a binding is an admin.
const IMPLIED_ADMINS: &str = "\nwarning: an operator's certificate that was issued after the backup is refused until a role \
    binding names it. Apply your bindings as an admin; a certificate that you issue from now on is one.\nA certificate that \
    was revoked after the backup works until a node that knows of it reports, and an older one that was bound to a role \
    only after the backup is an admin again. To exclude either from the start, restore again with --revoke ROLE/NAME.";

/// The node to restore to.
struct Destination {
    target: RestoreTarget,
    seal_keys: Option<PathBuf>,
    /// Set for `portolan serve`.
    serve: Option<ServeDirectory>,
}

pub(crate) fn run(arguments: &RestoreArgs) -> CliResult {
    let report = process::block_on(Box::pin(restore(&Host::real(), arguments)))?;
    if arguments.json {
        commands::admin::print_json(&report)?;
    } else if is_one_machine(&report, arguments) {
        show_briefly(&report, arguments);
        return Ok(());
    } else {
        show(&report, arguments);
    }
    let needs_bindings = base::Feature::CredentialSources.exists_at(report.level);
    out::stderr_line(if needs_bindings { CERTIFICATES } else { IMPLIED_ADMINS });
    Ok(())
}

async fn restore(host: &Host, arguments: &RestoreArgs) -> Result<RestoreReport, CliError> {
    let file = &arguments.file;
    let backup = verified(host, file).await?;
    let Destination { mut target, seal_keys, serve } = match (&arguments.config, &arguments.data) {
        (Some(config), _data) => central_node(host, config, &backup).await?,
        (None, Some(data)) => serve_directory(host, data, &backup).await?,
        (None, None) => return Err(CliError::new(ExitReason::Usage, "give --config or --data")),
    };
    target.keeps_tokens = arguments.keep_tokens;
    target.expires_keys = arguments.expire_keys;
    target.admins.extend_from_slice(&arguments.keep_admin);
    target.revoked.clone_from(&arguments.revoke);
    if target.revoked.contains(&(Role::Central, target.node.name.clone())) {
        let message = format!("--revoke names {}, the node that you are restoring to", target.node.name);
        return Err(
            CliError::new(ExitReason::Usage, message).hint("give this node a certificate under a new name")
        );
    }
    if !arguments.without_seal_keys {
        check_seal_keys(host, (file, &backup), seal_keys.as_deref()).await?;
    }
    let _lock = match &serve {
        Some(directory) => Some(lock(host, directory).await?),
        None => None,
    };
    if central::backup::has_data(host, &target.data).await {
        let manifest = &backup.summary.manifest;
        let data = target.data.display();
        let taken = out::utc(manifest.created);
        let question =
            format!("Replace the data in {data} with the state of mesh {} at {taken}?", manifest.mesh);
        confirm(&question, arguments.yes)?;
    }
    if let Some(directory) = &serve {
        ServeState::remember_region(host, directory, target.node.region.clone())?;
    }
    let is_unlisted = serve.is_some() && !backup.lists_applied_objects();
    let mut line = ProgressLine::new(host, "restoring");
    let mut progress = |done, size| line.update(done, Some(size));
    let restored = central::backup::restore(host, backup, &target, &mut progress).await;
    drop(line);
    let report = restored.map_err(|error| failure(file, &error))?;
    if is_unlisted {
        out::stderr_line(
            "warning: this backup does not list the objects of the files of `portolan serve`. If it has files, keys that you \
             deleted from them since will stay; find them with `portolan config plan --prune -f FILE`",
        );
    }
    warn_of_other_owner(serve.as_ref().map_or(&target.data, ServeDirectory::path));
    // Certificates state whole seconds, and one that is issued after this command must count as later than the restore.
    host.sleep(Duration::from_millis(1_000 - host.wall().as_millis() % 1_000)).await;
    Ok(report)
}

/// The restored files are private, so a node that runs as the directory's owner cannot read another user's.
fn warn_of_other_owner(dir: &Path) {
    let owner = rustix::fs::stat(dir).map(|stat| stat.st_uid);
    if let Some(owner) = owner.ok().filter(|owner| *owner != rustix::process::geteuid().as_raw()) {
        let dir = out::shell_quote(dir);
        out::stderr_line(format_args!(
            "warning: {dir} belongs to another user; before you start the node, run `chown -R {owner} {dir}/`"
        ));
    }
}

async fn central_node(host: &Host, file: &Path, backup: &VerifiedBackup) -> Result<Destination, CliError> {
    let config = node::central_config(file)?;
    let node = match config.members.iter().find(|member| member.id == config.id) {
        Some(member) => member.addr.clone(),
        None => {
            let credentials = NodeCredentials::load(host, &config.mesh.credentials).await;
            let identity = credentials.map_err(CliError::local)?.identity();
            let known =
                backup.member(&identity.node).filter(|_known| config.mesh.listen.ip().is_unspecified());
            let mesh = known.map_or(config.mesh.listen, |known| known.mesh);
            NodeAddr { name: identity.node, role: Role::Central, region: identity.region, mesh }
        }
    };
    let target = RestoreTarget::new(config.data, config.id, node);
    Ok(Destination { target, seal_keys: config.seal_keys, serve: None })
}

/// `portolan serve` is member 1 unless it has joined, and records its own address when it starts.
async fn serve_directory(host: &Host, data: &Path, backup: &VerifiedBackup) -> Result<Destination, CliError> {
    if central::backup::has_data(host, data).await {
        let message =
            format!("{} is the data directory of a central node, not of `portolan serve`", data.display());
        return Err(
            CliError::new(ExitReason::Usage, message).hint("restore to it with --config central.toml")
        );
    }
    let directory = ServeDirectory::at(data)?;
    let saved = ServeState::load(&directory)?;
    let own_name = |role| saved.as_ref().map_or_else(|| node_name(role), |saved| saved.node_name(role));
    let id = saved.as_ref().map_or(Some(NodeId(1)), ServeState::member_id).ok_or_else(|| {
        CliError::new(
            ExitReason::Usage,
            format!("{} belongs to a machine that is only an edge", data.display()),
        )
        .hint("restore to a member's directory, or to a new one")
    })?;
    let name = own_name(Role::Central)?;
    let region = match NodeCredentials::load(host, &directory.credentials(Role::Central)).await {
        Ok(credentials) => credentials.identity().region,
        Err(_new_directory) => match (&saved, backup.member(&name)) {
            (Some(saved), _member) => saved.region.clone(),
            (None, Some(member)) => member.region.clone(),
            (None, None) => "local".parse().map_err(CliError::local)?,
        },
    };
    let mesh =
        backup.member(&name).map_or_else(|| SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), |member| member.mesh);
    let node = NodeAddr { name, role: Role::Central, region, mesh };
    let mut target = RestoreTarget::new(directory.data(Role::Central), id, node);
    // `serve` applies its files with this certificate, which it reissues by itself.
    target.admins.push(own_name(Role::Operator)?);
    // A new directory has the names of the first machine, which may have been replaced.
    for role in [Role::Central, Role::Edge, Role::Operator] {
        target.readmitted.push((role, own_name(role)?));
    }
    Ok(Destination { target, seal_keys: Some(directory.seal_keys()), serve: Some(directory) })
}

async fn check_seal_keys(
    host: &Host,
    (file, backup): (&Path, &VerifiedBackup),
    keys: Option<&Path>,
) -> CliResult {
    let lost = "If they are lost, add --without-seal-keys and apply every provider credential again";
    match keys {
        Some(keys) => backup.check_seal_keys(host, keys).await.map_err(|error| {
            let hint = format!("put the sealing keys of the backed-up mesh into {}. {lost}", keys.display());
            failure(file, &error).hint(hint)
        }),
        None if backup.summary.seal_keys.is_empty() => Ok(()),
        None => {
            let message =
                format!("{} has sealed credentials, but this node has no `seal_keys`", file.display());
            let hint = format!("set `seal_keys` to the sealing keys of the backed-up mesh. {lost}");
            Err(CliError::new(ExitReason::Invalid, message).hint(hint))
        }
    }
}

async fn lock(host: &Host, directory: &ServeDirectory) -> Result<Box<dyn DiskLock>, CliError> {
    let shown = directory.path().display();
    files::make_private_dir(directory.path())?;
    host.disk().lock(&directory.lock()).await.map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => CliError::local(format!("`portolan serve` is running in {shown}"))
            .hint("stop it first; nothing was changed"),
        _other => CliError::local(format!("cannot write to {shown}: {error}")),
    })
}

/// Whether a gateway of `portolan serve` waits for no other edge, and no option about access needs a report.
fn is_one_machine(report: &RestoreReport, arguments: &RestoreArgs) -> bool {
    let is_own = |edge: &Name| node_name(Role::Edge).is_ok_and(|own| own == *edge);
    arguments.data.is_some()
        && report.awaited_edges.iter().all(is_own)
        && report.backup.missing_entries == 0
        && !(arguments.expire_keys || arguments.keep_tokens)
}

fn show_briefly(report: &RestoreReport, arguments: &RestoreArgs) {
    let taken = out::utc(report.backup.manifest.created);
    out::line(format_args!(
        "restored {}: the configuration, keys and spending of {taken}\n\
         Later changes are lost, so revoke or pause again any key, certificate or role that you withdrew since.\n\
         Check the later spending with `portolan budgets list`, and add what is missing with `portolan budgets correct`.\n\
         Admin, join and registration tokens have ended; create new ones.",
        arguments.file.display()
    ));
    if let Some(dir) = &report.replaced {
        out::line(format_args!(
            "The former data is in {}; delete that when the gateway works.",
            dir.display()
        ));
    }
    out::line("Next: start `portolan serve` on this directory, and keep the former gateway stopped.");
}

fn show(report: &RestoreReport, arguments: &RestoreArgs) {
    out::line(format_args!("restored {}", arguments.file.display()));
    describe(&report.backup);
    out::line(format_args!(
        "The mesh is now in era {} at epoch {} and level {}. This node is member {}, the only one.",
        report.era, report.epoch, report.level, report.member
    ));
    if let Some(dir) = &report.replaced {
        out::line(format_args!("Its former data is in {}; delete that when the mesh works.", dir.display()));
    }
    let taken = out::utc(report.backup.manifest.created);
    out::line(format_args!("\nThe backup does not know what happened after {taken}:"));
    let minted = if arguments.expire_keys {
        format!(
            "  - {} minted keys have expired. Renew each with `portolan keys rotate NAME --expires-in TIME`.",
            report.expired_keys
        )
    } else {
        "  - If no edge that ran since is left, restore again with --expire-keys, which ends every minted key.".to_owned()
    };
    for line in [
        "  - Revoked keys work again, except those that an edge reports when it attaches. Revoke the others again.",
        "  - The same holds for keys that were deleted, rotated or given an earlier expiry.",
        "  - Keys that were paused since work again.",
        minted.as_str(),
        "  - Spending is recovered as far as edges and this node's former data know it. The receipts that central accepted since are lost.",
        "  - Credit that an edge held then, and no longer remembers, stays reserved: see `portolan budgets ledger check`.",
        "  - New keys, budgets, provider credentials and other changes are lost. Apply your files again.",
        "  - Certificates that were revoked since are valid again, unless this node or an edge that attaches knows of it.",
        "  - Role bindings, issuers and their deny-lists are those of the backup. Apply your files again.",
        if arguments.keep_tokens {
            "  - Join and registration tokens that were revoked since are valid again, and so are admin tokens. Revoke them again."
        } else {
            "  - All join and registration tokens are revoked, so are all admin tokens, and registered replicas are removed. Create new tokens, or restore again with --keep-tokens."
        },
    ] {
        out::line(line);
    }
    if !report.awaited_edges.is_empty() {
        let mut names: Vec<&str> =
            report.awaited_edges.iter().take(MAX_LISTED_EDGES).map(Name::as_str).collect();
        names.extend(
            (report.awaited_edges.len() > MAX_LISTED_EDGES).then_some("more (see `portolan status`)"),
        );
        out::line(format_args!(
            "\nStrict budgets grant no credit until these edges attach: {}.",
            names.join(", ")
        ));
        out::line(
            "For one that is gone, run `portolan nodes delete EDGE` once it has expired, or else `portolan budgets leases lost EDGE --reason WHY`.",
        );
    }
    if arguments.data.is_some() {
        return out::line(
            "\nNext: start `portolan serve` on this directory. Keep any former central nodes stopped.",
        );
    }
    out::line(
        "\nNext: keep the former members stopped and start this node. Add other central nodes with empty data directories and new ids.",
    );
}
