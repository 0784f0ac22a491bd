//! Checks of this machine: ports, certificate files, the clock and the disk.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use base::WallMs;
use commands::out::utc;
use commands::{files, pki};
use mesh::NodeCredentials;
use mesh::pki::CertificateInfo;
use runtime::Host;
use rustix::fs::Access;

use super::findings::{Area, Findings, Severity};
use crate::serve::state::reachable;

/// Timeout of one connection attempt.
pub(super) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const EXPIRY_WARNING: Duration = pki::days_to_duration(14);
/// Below this much free space, in MiB, a node soon cannot write its logs.
const MIN_FREE_MIB: u64 = 256;
const LOW_FREE_MIB: u64 = 2_048;
/// A lower limit of open files allows fewer than 8,192 streams.
const LOW_OPEN_FILES: u64 = 16_384;

/// The transport of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

/// Whether a process holds the lock file.
pub(super) async fn is_locked(host: &Host, lock: &Path) -> bool {
    files::exists(lock)
        && host.disk().lock(lock).await.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Checks that a stopped node can bind a port, or that a running node has done so.
pub(super) async fn port(
    host: &Host,
    (purpose, protocol, at): (&str, Protocol, SocketAddr),
    is_running: bool,
    findings: &mut Findings,
) {
    if at.port() == 0 {
        return;
    }
    let shown = format!("{} {at} ({purpose})", if protocol == Protocol::Tcp { "TCP" } else { "UDP" });
    let bound = match protocol {
        Protocol::Tcp if is_running => {
            let local = reachable(at);
            let ip = local.ip().to_string();
            return match host.timeout(DIAL_TIMEOUT, host.connect(&ip, local.port())).await {
                Ok(Ok(_stream)) => findings.ok(Area::Ports, format!("{shown} accepts connections")),
                Ok(Err(_)) | Err(_) => findings.problem(
                    Area::Ports,
                    format!("the node is running, but {shown} accepts no connections"),
                    "restart the node if its address was changed, and check this machine's firewall",
                ),
            };
        }
        Protocol::Tcp => host.listen(at).await.map(drop),
        Protocol::Udp => host.datagram(at).map(drop),
    };
    let Err(error) = bound else {
        let severity = if is_running { Severity::Problem } else { Severity::Ok };
        return findings.add(
            severity,
            Area::Ports,
            format!("{shown} is free"),
            "restart the running node to bind it",
        );
    };
    let fix = match error.kind() {
        io::ErrorKind::AddrInUse if is_running => {
            return findings.ok(Area::Ports, format!("{shown} is bound"));
        }
        io::ErrorKind::AddrInUse => {
            format!("stop the program that `ss -lntup 'sport = :{}'` shows, or use another port", at.port())
        }
        io::ErrorKind::PermissionDenied => {
            let fix = "a port below 1024 needs root or CAP_NET_BIND_SERVICE; check that the node has it";
            return findings.warning(Area::Ports, format!("this user cannot bind {shown}"), fix);
        }
        _other => "use an address of this machine (`ip address` lists them), or 0.0.0.0".to_owned(),
    };
    findings.problem(Area::Ports, format!("cannot bind {shown}: {error}"), fix);
}

/// Checks the credentials in `dir` and their CA, and returns them if they can be used. A node's `data` directory may hold
/// a renewed certificate. `renew` tells how to get new credentials.
pub(super) async fn credentials(
    host: &Host,
    (dir, data): (&Path, Option<&Path>),
    renew: &str,
    findings: &mut Findings,
) -> Option<NodeCredentials> {
    let before = findings.problems();
    let ca_file = dir.join(mesh::CA_FILE);
    let file = dir.join(mesh::CERTIFICATE_FILE);
    if let Some(ca) = describe(&ca_file).ok().filter(|ca| ca.expires.since(host.wall()) < EXPIRY_WARNING) {
        validity(&ca_file, &ca, host.wall(), "run `portolan nodes pki rotate --authority`", findings);
    }
    secret(&dir.join(mesh::KEY_FILE), findings);
    let loaded = match data {
        Some(data) => NodeCredentials::load_node(host, dir, data).await,
        None => NodeCredentials::load(host, dir).await,
    };
    match loaded.as_ref().ok().and_then(|loaded| mesh::pki::describe(&loaded.certificate()).ok()) {
        Some(info) => validity(&file, &info, host.wall(), renew, findings),
        None => certificate(host, &file, renew, findings),
    }
    if let Err(error) = &loaded
        && findings.problems() == before
    {
        findings.problem(Area::Certificates, format!("{}: {error}", dir.display()), renew);
    }
    loaded.ok()
}

/// Checks the validity period of the first certificate in a PEM file.
pub(super) fn certificate(host: &Host, path: &Path, renew: &str, findings: &mut Findings) {
    match describe(path) {
        Ok(info) => validity(path, &info, host.wall(), renew, findings),
        Err(why) => findings.problem(Area::Certificates, why, renew),
    }
}

fn describe(path: &Path) -> Result<CertificateInfo, String> {
    let der = pki::first_certificate(path).map_err(|failure| failure.message().to_owned())?;
    mesh::pki::describe(&der).map_err(|error| format!("{}: {error}", path.display()))
}

fn validity(path: &Path, info: &CertificateInfo, now: WallMs, renew: &str, findings: &mut Findings) {
    let path = path.display();
    let until = utc(info.expires);
    let left = info.expires.since(now);
    if now < info.begins {
        let begins = utc(info.begins);
        let now = utc(now);
        let message = format!("{path} is valid only from {begins}, and this machine's clock says {now}");
        findings.problem(
            Area::Clocks,
            message,
            "synchronize the clocks of this machine and of the CA's with NTP",
        );
    } else if left.is_zero() {
        findings.problem(Area::Certificates, format!("{path} expired at {until}"), renew);
    } else {
        let severity = if left < EXPIRY_WARNING { Severity::Warning } else { Severity::Ok };
        findings.add(severity, Area::Certificates, format!("{path} is valid until {until}"), renew);
    }
}

/// Warns if every user of the machine has access to `path`.
pub(super) fn secret(path: &Path, findings: &mut Findings) {
    if rustix::fs::stat(path).is_ok_and(|stat| stat.st_mode & 0o007 != 0) {
        let shown = commands::out::shell_quote(path);
        findings.warning(
            Area::Disk,
            format!("every user has access to {shown}"),
            format!("chmod go-rwx {shown}"),
        );
    }
}

/// Checks that a data directory can be written or created, and that its file system has space.
pub(super) fn data_directory(dir: &Path, findings: &mut Findings) {
    let existing = dir.ancestors().find(|path| files::exists(path)).unwrap_or_else(|| Path::new("."));
    let shown = existing.display();
    if !files::is_dir(existing) {
        return findings.problem(
            Area::Disk,
            format!("{shown} is not a directory"),
            "choose another data directory",
        );
    }
    if let Err(error) = rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK) {
        let fix = "run this command as the node's user, or give that user a writable directory";
        findings.problem(Area::Disk, format!("cannot write to {shown}: {error}"), fix);
    }
    secret(dir, findings);
    if let Ok(space) = rustix::fs::statvfs(existing) {
        let free_mib = space.f_bavail.saturating_mul(space.f_frsize) >> 20;
        let severity = match free_mib {
            ..MIN_FREE_MIB => Severity::Problem,
            MIN_FREE_MIB..LOW_FREE_MIB => Severity::Warning,
            LOW_FREE_MIB.. => Severity::Ok,
        };
        let fix = "free or add space: a node that cannot write its logs refuses requests";
        findings.add(severity, Area::Disk, format!("{shown} has {free_mib} MiB free"), fix);
    }
}

/// Warns if the hard `limit` of open files of `who` is low. Nodes raise the soft limit themselves.
pub(super) fn open_files(who: &str, limit: u64, findings: &mut Findings) {
    if limit < LOW_OPEN_FILES {
        let message =
            format!("{who} has a hard limit of {limit} open files, enough for about {} streams", limit / 2);
        let fix = "raise it to 65536 or more: `LimitNOFILE=` in a systemd unit, `--ulimit nofile=` for a container, or `nofile` in /etc/security/limits.conf";
        findings.warning(Area::Ports, message, fix);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_a_problem_only_outside_its_validity() {
        let day = |number: u64| WallMs::from_millis(number * 86_400_000);
        let (subject, issuer, fingerprint, public_key) = Default::default();
        let info =
            CertificateInfo { subject, issuer, fingerprint, public_key, begins: day(10), expires: day(100) };
        for (now, problems, expected) in [
            (9, 1, r#"check: "clocks", status: "problem""#),
            (50, 0, r#"status: "ok""#),
            (90, 0, r#"status: "warning""#),
            (100, 1, "expired at 1970-04-11"),
        ] {
            let mut findings = Findings::default();
            validity(Path::new("node.pem"), &info, day(now), "renew", &mut findings);
            assert!(
                findings.problems() == problems && format!("{findings:?}").contains(expected),
                "{findings:?}"
            );
        }
    }
}
