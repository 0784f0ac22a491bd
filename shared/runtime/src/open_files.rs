//! The process's limit of open files. Each client connection takes one, and so does each HTTP/1.1 request to an upstream.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit to ask for if the hard one is unlimited, which not every kernel accepts as a soft limit.
const WITHOUT_HARD_LIMIT: u64 = 1 << 20;

/// The highest limit that this process can give itself.
#[must_use]
pub fn hard_limit() -> u64 {
    getrlimit(Resource::Nofile).maximum.unwrap_or(WITHOUT_HARD_LIMIT)
}

/// Raises the soft limit to the hard limit.
pub fn raise() {
    let (limits, wanted) = (getrlimit(Resource::Nofile), hard_limit());
    if let Some(limit) = limits.current.filter(|limit| *limit < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limits })
    {
        tracing::warn!(%error, limit, "cannot raise the limit of open files; raise it with `ulimit -n`");
    }
}
