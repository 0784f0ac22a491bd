//! Every exchange of one request and its reply between two nodes.
//!
//! An exchange has a stream of its own: the opening frame with its purpose, one `RPC_REQUEST` frame, and at most one
//! `RPC_REPLY` frame unless its description says more. The package `mesh` sends and serves them. Consensus, the requests
//! among central nodes, calls and subscriptions have protocols of their own.

use std::marker::PhantomData;

use base::{BudgetId, Epoch, Era, RequestId, TenantId};

use crate::call::CallFailure;
use crate::control::StreamPurpose;
use crate::explain::{RouteQuery, RouteReply};
use crate::feedback::Feedback;
use crate::idempotency::{ClaimRequest, ClaimResponse, ReplayRequest, ReplayedResponse};
use crate::identity::IdentityRequest;
use crate::ledger::ReceiptBatch;
use crate::playground::{RelayedReply, RelayedRequest};
use crate::refusal::RefusalRecord;
use crate::registration::{RegistrationRefusal, RegistrationRequest};
use crate::responses::StoreRequest;
use crate::siblings::{OfferedEntry, SiblingQuery};
use crate::spend::SpendReply;
use crate::stored::StoredRequest;
use crate::transfers::GivenCredit;
use crate::verification::{VerificationReply, VerificationRequest};

/// The declaration of an exchange, with the types of its request and reply.
#[derive(Debug)]
pub struct Exchange<Request, Reply> {
    pub purpose: StreamPurpose,
    messages: PhantomData<fn(Request) -> Reply>,
}

impl<Request, Reply> Exchange<Request, Reply> {
    const fn new(purpose: StreamPurpose) -> Self {
        Self { purpose, messages: PhantomData }
    }
}

/// The reply type of an exchange that has no reply frame.
#[derive(Debug)]
pub enum NoReply {}

/// An exchange whose messages are JSON. A node that cannot read the request sends no reply.
pub type JsonExchange = Exchange<String, String>;

// From an edge to a central node.

/// Claims an idempotency key, or concludes claims. The reply is `None` unless the request was committed.
pub const CLAIMS: Exchange<ClaimRequest, Option<ClaimResponse>> = Exchange::new(StreamPurpose::Claims);

/// [`IdentityRequest::Renew`]. The reply is the new certificate.
pub const RENEWAL: Exchange<IdentityRequest, Result<String, String>> =
    Exchange::new(StreamPurpose::Identity(()));

/// [`IdentityRequest::Deregister`]. The reply says whether the edge was removed.
pub const DEREGISTRATION: Exchange<IdentityRequest, Result<bool, String>> =
    Exchange::new(StreamPurpose::Identity(()));

/// Adds or removes a registered replica. The reply is the epoch that has the change.
pub const REGISTRATION: Exchange<RegistrationRequest, Result<Epoch, RegistrationRefusal>> =
    Exchange::new(StreamPurpose::Registration(()));

/// Reads the spend of some accounts.
pub const SPEND: Exchange<Vec<BudgetId>, SpendReply> = Exchange::new(StreamPurpose::Spend(()));

/// Delivers receipts, which the control session acknowledges.
pub const RECEIPTS: Exchange<ReceiptBatch, NoReply> = Exchange::new(StreamPurpose::Receipts(()));

/// Asks about tenants that a configuration lacks, or whose settings exclude content that the edge has. The reply lists
/// those for which that content may be erased, and is `None` unless the configuration is known to be current.
pub const ERASURE: Exchange<(Era, Epoch, Vec<TenantId>), Option<Vec<TenantId>>> =
    Exchange::new(StreamPurpose::Erasure(()));

// From a central node to an edge.

/// Finds why a call was refused. A second reply follows: the call's failure record as JSON,
/// in an `Option<String>`.
pub const REFUSAL: Exchange<RequestId, Option<RefusalRecord>> = Exchange::new(StreamPurpose::Refusal);

/// Verifies a model.
pub const VERIFICATION: Exchange<VerificationRequest, VerificationReply> =
    Exchange::new(StreamPurpose::Verification(()));

/// Explains how a call would be routed.
pub const ROUTE_QUERY: Exchange<RouteQuery, RouteReply> = Exchange::new(StreamPurpose::RouteQuery(()));

/// Makes a call for the console. The response's body follows in data frames.
pub const PLAYGROUND: Exchange<RelayedRequest, RelayedReply> = Exchange::new(StreamPurpose::Playground(()));

/// Searches recent requests. `telemetry::recent` defines the messages.
pub const REQUESTS: JsonExchange = Exchange::new(StreamPurpose::Requests(()));

/// Runs a [`crate::capture::CaptureCommand`], also at another central node.
pub const CAPTURE: JsonExchange = Exchange::new(StreamPurpose::Capture(()));

/// Answers a [`crate::edge_query::EdgeQuery`].
pub const EDGE_QUERY: JsonExchange = Exchange::new(StreamPurpose::EdgeQuery(()));

// From an edge to another.

/// Fetches the response for an idempotency key. Its body follows in data frames.
pub const REPLAY: Exchange<ReplayRequest, Option<ReplayedResponse>> = Exchange::new(StreamPurpose::Replay);

/// Operates on a resumable stream, a file or a batch. After `Ok`, the body follows in data frames.
pub const STORED: Exchange<StoredRequest, Result<(), CallFailure>> = Exchange::new(StreamPurpose::Stored);

/// Queries stored responses. A [`crate::responses::StoreReply`] can exceed a message, so it comes in data frames.
pub const RESPONSES: Exchange<StoreRequest, NoReply> = Exchange::new(StreamPurpose::Responses(()));

/// Passes a rating on. The reply says whether the edge knows the call.
pub const FEEDBACK: Exchange<Feedback, bool> = Exchange::new(StreamPurpose::Feedback(()));

/// [`SiblingQuery::CacheEntry`]. A further frame of the asking edge requests the body, which follows in data frames.
pub const SIBLING_CACHE: Exchange<SiblingQuery, Option<OfferedEntry>> =
    Exchange::new(StreamPurpose::Sibling(()));

/// [`SiblingQuery::McpSession`]. The reply is the exported session.
pub const SIBLING_SESSION: Exchange<SiblingQuery, Option<String>> = Exchange::new(StreamPurpose::Sibling(()));

/// [`SiblingQuery::Chunks`].
pub const SIBLING_CHUNKS: Exchange<SiblingQuery, NoReply> = Exchange::new(StreamPurpose::Sibling(()));

/// [`SiblingQuery::Credit`].
pub const SIBLING_CREDIT: Exchange<SiblingQuery, Vec<GivenCredit>> =
    Exchange::new(StreamPurpose::Sibling(()));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn each_exchange_keeps_its_purpose_code_and_first_level() {
        check(&REFUSAL, 5, 1);
        check(&CLAIMS, 6, 1);
        check(&REPLAY, 7, 1);
        check(&STORED, 8, 1);
        check(&RESPONSES, 15, 2);
        check(&RENEWAL, 16, 2);
        check(&DEREGISTRATION, 16, 2);
        check(&REGISTRATION, 18, 2);
        check(&VERIFICATION, 19, 2);
        check(&FEEDBACK, 20, 2);
        check(&ROUTE_QUERY, 21, 2);
        check(&SPEND, 22, 2);
        check(&PLAYGROUND, 23, 2);
        check(&REQUESTS, 24, 2);
        check(&CAPTURE, 25, 2);
        check(&EDGE_QUERY, 26, 2);
        check(&SIBLING_CACHE, 29, 3);
        check(&SIBLING_SESSION, 29, 3);
        check(&SIBLING_CHUNKS, 29, 3);
        check(&RECEIPTS, 30, 3);
        check(&ERASURE, 32, 5);
    }

    #[track_caller]
    fn check<Request, Reply>(exchange: &Exchange<Request, Reply>, code: u8, level: u8) {
        let opening = if level == 1 { vec![code] } else { vec![0xFF, level, code] };
        assert_eq!(codec::encode(&exchange.purpose).unwrap(), opening);
    }
}
