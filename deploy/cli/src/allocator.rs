//! The memory allocator on Linux.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options, as a C string. Transparent huge pages would enlarge an idle node.
#[expect(unsafe_code, reason = "jemalloc declares this symbol as a weak pointer to a C string")]
#[unsafe(export_name = "malloc_conf")]
static OPTIONS: &[u8; 10] = b"thp:never\0";
