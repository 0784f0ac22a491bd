//! The credit of a rolling budget during a long outage of central.

use super::*;

#[test]
fn only_rolling_credit_expires_including_the_rest_of_a_hold_until_central_grants_again() {
    let mut wallet = wallet();
    wallet.update_budgets([&Budget { window: Window::Rolling { seconds: 3_600 }, ..budget(ONE) }], []);
    grant(&mut wallet, ONE, 100);
    grant(&mut wallet, TWO, 100);
    let running = held(&mut wallet, &[(ONE, Amount(40))]);
    let free = |wallet: &Wallet| [ONE, TWO].map(|id| wallet.status(id).unwrap().free.0);
    wallet.detached();
    wallet.expire_credit(Duration::from_secs(3_599));
    assert_eq!(free(&wallet), [60, 100]);
    wallet.expire_credit(Duration::from_secs(3_600));
    assert_eq!(wallet.settle(running, &[(ONE, Amount(10))]).charges[0].amount, Amount(10));
    assert_eq!(free(&wallet), [0, 100]);
    flush(&mut wallet);
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation: FIRST });
    wallet.apply_grants(&grants(row(ONE, 130)), START);
    assert_eq!(free(&wallet), [30, 100]);
}
