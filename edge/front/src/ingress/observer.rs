//! Shows a streamed response body to a stage on its way to the client.

use bytes::Bytes;

use crate::ingress::{BodyEnd, ResponseBody, StallMonitor};

/// Sees each chunk of a body before the client does. It is dropped when the body ends or is dropped.
pub trait BodyObserver: Send + 'static {
    /// Returns the chunk to send on.
    fn on_chunk(&mut self, chunk: Bytes) -> Bytes;

    /// Called after the last chunk, unless the body was aborted or the client disconnected.
    fn on_complete(&mut self) {}
}

impl ResponseBody {
    /// Passes the body through `observer`. Observers see a chunk in the order in which they were added.
    pub fn observed(mut self, stall_monitor: &StallMonitor, mut observer: impl BodyObserver) -> Self {
        Self::streaming(stall_monitor, |sender| async move {
            loop {
                match self.next_chunk().await {
                    Ok(Some(chunk)) => sender.send(observer.on_chunk(chunk)).await,
                    Ok(None) => break,
                    Err(_aborted) => return BodyEnd::Aborted,
                }
            }
            observer.on_complete();
            BodyEnd::Complete
        })
    }
}
