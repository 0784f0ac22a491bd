//! Tests of scheduling by prefix: the chain, the index, and simulated regions.

#![cfg(test)]

mod healthy_day;
mod index;
mod region;
mod scheduling;
mod silence;
mod workloads;
