//! Dispatches a shadow copy: one attempt that neither queues nor touches the retry budget.

use std::time::Duration;

use base::Code;
use wire::call::CallPurpose;

use super::{Dispatcher, StartedResponse, quotes};
use crate::pipeline::convert::repair::HistoryRepair;
use crate::pipeline::convert::{OutboundError, ParsedCall};
use crate::pipeline::routing::CallRoute;
use crate::pipeline::settle::CallState;

impl Dispatcher {
    /// Sends the copy. Its response stays in the target's API, because nobody reads it.
    ///
    /// # Errors
    /// The failure's code.
    pub(crate) async fn dispatch_once(
        &self,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> Result<StartedResponse, Code> {
        let (mut planned, _queue_timeout) = self.next(route).ok_or(Code::NoTarget)?;
        let bound = *route.bound(&planned.attempt.candidate).ok_or(Code::NoTarget)?;
        let repair = HistoryRepair::default();
        let written = call.write_on_pool(&self.host, &planned.attempt.candidate, &bound, repair).await;
        let target = (&planned.attempt, &bound);
        let mut outbound = self.outbound(state, call, target, Duration::ZERO, (repair, written)).map_err(
            |error| match error {
                OutboundError::DeadlineExceeded => Code::DeadlineExceeded,
                OutboundError::Unsupported(_) => Code::InvalidRequest,
            },
        )?;
        (outbound.head.purpose.0, outbound.translation) = (CallPurpose::Shadow, None);
        // A batch would share its attempts with clients' calls.
        outbound.head.batch.0 = None;
        let mut failed = match self.attempt(&mut planned, (outbound, &bound), call, route, state).await {
            Ok(started) => return Ok(started),
            Err(failed) => failed,
        };
        quotes::record_failure(&self.host, &mut failed, call, state).await;
        Err(failed.failure.code)
    }
}
