//! Tests of audit records.
