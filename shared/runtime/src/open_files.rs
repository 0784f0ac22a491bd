//! The process's limit of open files. Each client connection takes one, and so does each HTTP/1.1 request to an upstream.

use std::io;
use std::os::fd::RawFd;
use std::sync::LazyLock;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of files that every version of macOS allows: `OPEN_MAX`.
const MACOS_OPEN_MAX: u64 = 10_240;

/// The kernel's limit for one process. macOS reports no hard limit, but enforces this one. On Linux, the hard limit includes it.
static KERNEL_LIMIT: LazyLock<u64> = LazyLock::new(|| {
    if cfg!(target_os = "macos") {
        let limit = crate::sysctl::read("kern.maxfilesperproc").ok();
        limit.and_then(|text| text.parse().ok()).unwrap_or(MACOS_OPEN_MAX)
    } else {
        u64::MAX
    }
});

/// The soft limit to ask for if the hard one is unlimited, which not every kernel accepts as a soft limit.
const WITHOUT_HARD_LIMIT: u64 = 1 << 20;

/// Connections leave this many files, or an eighth of a low limit, to the logs and stores, whose failure ends the node.
const RESERVED: u64 = 256;

/// The highest limit that this process can give itself.
pub fn hard_limit() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(WITHOUT_HARD_LIMIT).min(*KERNEL_LIMIT)
}

/// Raises the soft limit to the hard limit.
pub fn raise() {
    let limits = getrlimit(Resource::Nofile);
    let wanted = hard_limit();
    if let Some(limit) = limits.current.filter(|limit| *limit < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limits })
    {
        tracing::warn!(%error, limit, "cannot raise the limit of open files; raise it with `ulimit -n`");
    }
}

/// Fails with `EMFILE` if a new socket has a reserved descriptor. The kernel assigns the lowest free one, so all others are
/// then in use.
pub(crate) fn check_reserve(socket: RawFd) -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(*KERNEL_LIMIT);
    let is_reserved = u64::from(socket.unsigned_abs()) >= limit - RESERVED.min(limit / 8);
    if is_reserved { Err(io::Error::from(Errno::MFILE)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_may_not_take_the_last_descriptor() {
        let limit = RawFd::try_from(getrlimit(Resource::Nofile).current.unwrap()).unwrap();
        assert!(check_reserve(limit / 2).is_ok());
        assert_eq!(Errno::from_io_error(&check_reserve(limit - 1).unwrap_err()), Some(Errno::MFILE));
    }
}
