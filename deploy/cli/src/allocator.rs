//! The memory allocator on Linux.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options, as a C string. Transparent huge pages would enlarge an idle node. At a limit on threads, jemalloc
/// would retry further background threads without a pause.
#[expect(unsafe_code, reason = "jemalloc declares this symbol as a weak pointer to a C string")]
#[unsafe(export_name = "malloc_conf")]
static OPTIONS: &[u8; 35] = b"thp:never,max_background_threads:1\0";
