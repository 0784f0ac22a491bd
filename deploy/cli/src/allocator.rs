//! The memory allocator on Linux, for Rust and for SQLite.
//!
//! It does not replace the process's `malloc`. jemalloc reads the clock while it starts, and would deadlock with a
//! preloaded library that allocates there, such as libfaketime.

#![expect(unsafe_code, reason = "jemalloc and SQLite are configured through their C interfaces")]

use std::ffi::{c_int, c_void};
use std::ptr;

use rusqlite::ffi as sqlite;
use tikv_jemalloc_sys as jemalloc;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options, which it declares as a weak pointer to a C string. Transparent huge pages would enlarge an idle
/// node. At a limit on threads, jemalloc would retry further background threads without a pause. One arena for two
/// cores, instead of the default of eight, saves about 2.5 MB a node in `soak.py`.
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 53] = b"thp:never,max_background_threads:1,narenas_ratio:0.5\0";

/// Makes SQLite allocate with jemalloc, so that its page cache fragments no second heap. `main` calls this first.
pub(crate) fn configure_sqlite() {
    let methods = sqlite::sqlite3_mem_methods {
        xMalloc: Some(allocate),
        xFree: Some(jemalloc::free),
        xRealloc: Some(reallocate),
        xSize: Some(usable_size),
        xRoundup: Some(round_up),
        xInit: Some(initialize),
        xShutdown: None,
        pAppData: ptr::null_mut(),
    };
    // SAFETY: no other thread uses SQLite yet, and it copies `methods`.
    let status = unsafe { sqlite::sqlite3_config(sqlite::SQLITE_CONFIG_MALLOC, &raw const methods) };
    debug_assert_eq!(status, sqlite::SQLITE_OK);
}

extern "C" fn allocate(size: c_int) -> *mut c_void {
    // SAFETY: any size is valid.
    usize::try_from(size).map_or(ptr::null_mut(), |size| unsafe { jemalloc::malloc(size) })
}

unsafe extern "C" fn reallocate(block: *mut c_void, size: c_int) -> *mut c_void {
    // SAFETY: SQLite passes a live block of this allocator, and a size above zero.
    usize::try_from(size).map_or(ptr::null_mut(), |size| unsafe { jemalloc::realloc(block, size) })
}

unsafe extern "C" fn usable_size(block: *mut c_void) -> c_int {
    // SAFETY: SQLite passes a live block of this allocator.
    let size = unsafe { jemalloc::malloc_usable_size(block) };
    c_int::try_from(size).unwrap_or(c_int::MAX)
}

const extern "C" fn round_up(size: c_int) -> c_int {
    size.saturating_add(7) & !7
}

const extern "C" fn initialize(_data: *mut c_void) -> c_int {
    sqlite::SQLITE_OK
}
