//! An edge's recent requests, kept in memory for central's search.

mod record;

pub use record::{
    HistogramBucket, RequestMark, RequestRow, RequestTimeline, TimelineAttempt, TimelineHold, TimelineHop,
};
