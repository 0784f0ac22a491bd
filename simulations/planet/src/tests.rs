//! Short runs on synthetic inputs, which need no data sets.

use std::time::Duration;

use clap::ValueEnum as _;
use workspace_hack as _;

use super::*;
use crate::fault::PlanetFault;
use crate::inputs::TraceEntry;
use crate::table::Estimate;

#[test]
fn a_seed_decides_a_run_under_every_policy() {
    let setup = RunSetup { seconds: 15, ..drill(PlanetFault::BlackHole) };
    for policy in Policy::value_variants() {
        assert!(lab().play(&setup, *policy, 1) == lab().play(&setup, *policy, 1), "{policy:?}");
    }
}

/// REQ SEC-2
#[test]
fn no_fault_sends_a_call_out_of_its_residency_group() {
    for fault in PlanetFault::value_variants() {
        let run =
            lab().play(&RunSetup { bound: 40, batch: 20, seconds: 30, ..drill(*fault) }, Policy::Portolan, 1);
        assert_eq!(run.strayed, 0, "{fault:?}");
        assert!(*fault != PlanetFault::GroupLost || run.failed() > 0);
    }
}

/// REQ PLC-6
#[test]
fn a_lost_region_is_found_soon_and_fails_no_call() {
    let run = lab().play(&drill(PlanetFault::BlackHole), Policy::Portolan, 1);
    assert_eq!((run.failed(), run.detected.len()), (0, 6));
    assert!(run.delay(run.detected.values().max()) <= 1.5);
    assert!(run.delay(run.verdict.as_ref()) <= 3.5);
    assert!(run.over(0.0..5.0) <= 1.0);
    assert!(lab().play(&drill(PlanetFault::BlackHole), Policy::Nearest, 1).failed() > 100);
}

/// REQ RES-8
#[test]
fn killed_instances_fail_no_call() {
    assert_eq!(lab().play(&drill(PlanetFault::InstancesKilled), Policy::Portolan, 1).failed(), 0);
}

#[test]
fn a_slow_region_is_avoided_though_it_reports_that_it_is_idle() {
    let over = |policy| lab().play(&drill(PlanetFault::Lying), policy, 1).over(20.0..50.0);
    assert!(over(Policy::Unhedged) < 0.5 && over(Policy::ArgMin) > 5.0);
}

/// REQ PLC-2, SIM-4
#[test]
fn the_tail_is_near_the_oracles_and_well_below_that_of_two_choices() {
    let tail =
        |policy| lab().play(&RunSetup { seconds: 120, ..RunSetup::default() }, policy, 1).percentile(99.0);
    let ours = tail(Policy::Portolan);
    assert!(ours < 1.2 * tail(Policy::Oracle) && ours < 0.7 * tail(Policy::PeakEwma));
}

#[test]
fn queues_that_no_report_shows_do_not_feed_on_themselves() {
    let setup = RunSetup { load: 70, seconds: 300, fault_for: 300, ..drill(PlanetFault::NoReports) };
    assert!(lab().play(&setup, Policy::Portolan, 1).over(0.0..300.0) < 1.0);
}

#[test]
fn an_interval_is_students() {
    assert_eq!(Estimate::from_iter([1.0, 2.0, 3.0, 4.0, 5.0]).to_string(), "3.00 ± 1.96");
}

#[test]
fn missing_data_is_told_with_the_option_that_mends_it() {
    assert!(DataSets::load("nowhere".as_ref()).unwrap_err().to_string().contains("--data"));
}

fn drill(fault: PlanetFault) -> RunSetup {
    RunSetup { fault, load: 55, fault_at: 10, fault_for: 50, seconds: 60, ..RunSetup::default() }
}

fn lab() -> StudyRunner {
    let rtt =
        |from: u64, to: u64| Duration::from_millis(2 + 60 * from.abs_diff(to).min(6 - from.abs_diff(to)));
    let call = |index: u32| TraceEntry {
        input_length: 100 + index * index / 3,
        output_length: 10 + index * 37 % 400,
        ..TraceEntry::default()
    };
    let inputs = DataSets {
        longitudes: (0..6).map(|region| f64::from(region * 60)).collect(),
        rtts: (0..6).map(|from| (0..6).map(|to| rtt(from, to)).collect()).collect(),
        conversation: (0..100).map(call).collect(),
        ..DataSets::default()
    };
    StudyRunner { inputs, seeds: 1..2, policies: Vec::new(), plots: None }
}
