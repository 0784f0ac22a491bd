//! Tests of rollouts in the replicated state.
