//! Independent zstd frames. No frame refers to another, so its size reveals nothing about another request.

use std::cell::RefCell;

use zstd::zstd_safe::{self, CCtx, DCtx};

const LEVEL: i32 = 1;

thread_local! {
    // Creating a context costs more than compressing a few kilobytes.
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Returns `None` only if zstd lacks memory.
pub fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(bytes.len()));
    COMPRESSOR.with_borrow_mut(|context| context.compress(&mut frame, bytes, LEVEL)).ok()?;
    Some(frame)
}

/// Returns `None` if the frame is damaged or holds more than `max_bytes`. It never allocates more than that.
pub fn decompress(frame: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let len = usize::try_from(zstd_safe::get_frame_content_size(frame).ok()??).ok()?;
    let mut bytes = (len <= max_bytes).then(|| Vec::with_capacity(len))?;
    DECOMPRESSOR.with_borrow_mut(|context| context.decompress(&mut bytes, frame)).ok()?;
    Some(bytes)
}
