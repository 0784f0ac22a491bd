//! The response headers that report a call's rate limits and budgets.

use base::WallMs;
use dialect::ClientApi;
use edge_front::ingress::ResponseBody;
use edge_front::ingress::headers::BUDGET;
use edge_front::limits::RateLimitStatus;
use http::{HeaderValue, Response};

use crate::admission::AdmissionPermit;

/// What admission reports to the client, kept until the response starts.
#[derive(Debug)]
pub struct AdmissionHeaders {
    rate_limits: RateLimitStatus,
    notices: Vec<HeaderValue>,
    api: ClientApi,
    admitted: WallMs,
}

impl AdmissionHeaders {
    pub(crate) fn new(permit: &AdmissionPermit, api: ClientApi, admitted: WallMs) -> Self {
        Self { rate_limits: permit.rate_limits, notices: permit.notices.clone(), api, admitted }
    }

    pub fn add_to(self, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        let headers = response.headers_mut();
        self.rate_limits.add_headers(self.api, self.admitted, headers);
        // A fallback model has already set the notices of its own budgets.
        if !self.notices.is_empty() && !headers.contains_key(BUDGET) {
            headers.extend(self.notices.into_iter().map(|notice| (BUDGET, notice)));
        }
        response
    }
}
