//! Tests of the wallet's handling of central's replies: late grants, overspent budgets and timeouts.

use std::time::Duration;

use base::{Amount, Mono, WindowId};
use wire::ledger::GrantRow;

use super::{ONE, START, flush, grant, grants, held, row, wallet};
use crate::wallet::{HoldDecision, HoldRejectReason, UNREACHABLE_AFTER, WaitId, Wallet};

const SECOND: Duration = Duration::from_secs(1);
const QUEUE: Duration = Duration::from_secs(20);

#[test]
fn a_late_grant_for_an_earlier_window_does_not_reopen_it() {
    let mut wallet = wallet();
    drop(wallet.request_hold(&[(ONE, Amount(10))], START));
    for window in [7, 3] {
        wallet.apply_grants(&grants(GrantRow { window: WindowId(window), ..row(ONE, 50) }), START);
        flush(&mut wallet);
    }
    let hold = held(&mut wallet, &[(ONE, Amount(10))]);
    assert_eq!(wallet.settle(hold, &[(ONE, Amount(10))]).charges[0].window, WindowId(7));
}

#[test]
fn remaining_credit_pays_only_for_what_centrals_figure_leaves_of_the_limit() {
    for (spent, pays) in [(995, true), (996, false), (1_001, false)] {
        let mut wallet = wallet();
        grant(&mut wallet, ONE, 100);
        let reply = GrantRow { spent: Amount(spent), remaining: Amount::ZERO, ..row(ONE, 100) };
        wallet.apply_grants(&grants(reply), START);
        let decision = wallet.request_hold(&[(ONE, Amount(5))], START);
        assert_eq!(matches!(decision, HoldDecision::Granted(_)), pays, "{spent}: {decision:?}");
    }
}

#[test]
fn a_call_that_central_cannot_fund_is_refused_as_unavailable_once_central_falls_silent() {
    let (mut wallet, id) = starved();
    let silent = START + UNREACHABLE_AFTER;
    assert_eq!(wallet.review(id, QUEUE, silent), None);
    assert_eq!(wallet.take_decided().remove(0).1.unwrap_err().reason, HoldRejectReason::Unavailable);
}

#[test]
fn each_reply_shows_that_central_is_still_reachable() {
    let (mut wallet, id) = starved();
    reply_without_credit(&mut wallet, START + 5 * SECOND);
    assert!(wallet.review(id, QUEUE, START + UNREACHABLE_AFTER + SECOND).is_some());
}

/// A wallet with a waiting call, whose request central has answered without credit.
fn starved() -> (Wallet, WaitId) {
    let mut wallet = wallet();
    wallet.tick(START);
    let HoldDecision::Wait { id, .. } = wallet.request_hold(&[(ONE, Amount(5))], START) else {
        panic!("it waits")
    };
    // The first reply only opens the window.
    reply_without_credit(&mut wallet, START);
    reply_without_credit(&mut wallet, START);
    (wallet, id)
}

fn reply_without_credit(wallet: &mut Wallet, now: Mono) {
    let acked_sequence = wallet.report(now).unwrap().rows[0].sequence;
    wallet.apply_grants(&grants(GrantRow { acked_sequence, ..row(ONE, 0) }), now);
}
