//! Tests queries for totals and receipts.

use super::*;

fn filled() -> UsageStore {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 90), &batches(span(0, 90))).unwrap();
    store
}

#[test]
fn groups_add_up() {
    let store = filled();
    let whole = sum(&all_totals(&store));
    assert_eq!(whole.calls, 90);
    for by in Dimension::ALL {
        let question = UsageQuery { by: vec![*by], ..UsageQuery::default() };
        assert_eq!(sum(&store.view().totals(&question).unwrap().groups), whole, "{by}");
    }
    let one = store.view().totals(&UsageQuery::default()).unwrap().groups;
    assert_eq!(one, [GroupTotal { total: whole, ..GroupTotal::default() }]);
}

#[test]
fn only_calls_count_as_calls_and_the_gateway_has_a_label_of_its_own() {
    let kinds = [ReceiptKind::Overhead, ReceiptKind::Call, ReceiptKind::Shadow, ReceiptKind::Crash];
    let receipts = kinds.map(|kind| {
        let mut one = Receipt { kind, cost: NanoUsd(1), outcome: Outcome::Failed, ..receipt(2) };
        if kind == ReceiptKind::Overhead {
            one.tenant = base::TenantName::mesh();
        }
        (word::<Name>("edge"), one)
    });
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 1), &[EntryReceipts { receipts: Arc::new(receipts.to_vec()), ..batch(1) }]).unwrap();
    for period in [Dimension::Hour, Dimension::Minute] {
        let question =
            UsageQuery { by: vec![word("label:team"), period], counts_failures: true, ..everything() };
        let groups = store.view().totals(&question).unwrap().groups;
        let totals: Vec<_> = groups
            .iter()
            .map(|one| (one.values[0].as_str(), one.total.calls, one.failed, one.total.cost))
            .collect();
        assert_eq!(totals, [("", 2, 2, 3), ("_mesh", 0, 0, 1)], "{period}");
    }
}

#[test]
fn filters_and_times_choose_what_counts() {
    let store = filled();
    let whole = sum(&all_totals(&store));
    let of = |filter: UsageFilter| {
        let question = UsageQuery { filter, ..UsageQuery::default() };
        sum(&store.view().totals(&question).unwrap().groups)
    };
    let tenant = |name: &str| UsageFilter {
        equal: vec![(Dimension::Tenant, name.to_owned())],
        ..UsageFilter::default()
    };
    let acme = of(tenant("acme"));
    let globex = of(tenant("globex"));
    assert_eq!(acme.cost + globex.cost, whole.cost);
    assert!(acme.calls > 0 && globex.calls > 0);
    let of_acme =
        |filter: UsageFilter| of(UsageFilter { tenants: Some(["acme".parse().unwrap()].into()), ..filter });
    assert_eq!((of_acme(UsageFilter::default()).calls, of_acme(tenant("globex")).calls), (acme.calls, 0));
    let none = of(UsageFilter { equal: vec![(Dimension::Model, String::new())], ..UsageFilter::default() });
    assert!(none.calls > 0 && none.calls < whole.calls);
    let middle = WallMs::from_millis(START + 20 * HOUR_MS + 1);
    let late = of(UsageFilter { since: Some(middle), ..UsageFilter::default() });
    let early = of(UsageFilter { until: Some(middle), ..UsageFilter::default() });
    assert_eq!(late.calls + early.calls, whole.calls);
}

#[test]
fn an_exact_period_has_only_its_own_receipts_by_the_minute() {
    let store = filled();
    let receipt = batch(7).receipts[0].1.clone();
    let at = receipt.at.as_millis();
    let minutes = |since: u64, until: u64| {
        let since = Some(WallMs::from_millis(since));
        let until = Some(WallMs::from_millis(until));
        let filter = UsageFilter { since, until, ..UsageFilter::default() };
        store
            .view()
            .totals(&UsageQuery { by: vec![Dimension::Minute], filter, ..UsageQuery::default() })
            .unwrap()
            .groups
    };
    let values = vec![format!("{:010}", at / 60_000)];
    assert_eq!(minutes(at, at + 1), [GroupTotal { values, total: ReceiptTotal::of(&receipt), failed: 0 }]);
    assert!(minutes(at - 1, at).is_empty());
    assert!(minutes(at + 1, at + 2).is_empty());
}

#[test]
fn receipts_are_found_by_request_and_listed_newest_first_page_by_page() {
    let store = filled();
    let wanted = batch(7).receipts[0].clone();
    assert_eq!(store.view().receipts_of(wanted.1.request, 10).unwrap(), [wanted]);
    let filter = UsageFilter {
        since: Some(WallMs::from_millis(START + HOUR_MS)),
        until: Some(WallMs::from_millis(START + 30 * HOUR_MS)),
        equal: vec![(Dimension::Tenant, "acme".to_owned())],
        ..UsageFilter::default()
    };
    let mut listing = ReceiptQuery { filter, after: None, limit: 4 };
    let mut found = Vec::new();
    loop {
        let page = store.view().list(&listing).unwrap();
        found.extend(page.receipts);
        listing.after = page.next;
        if page.next.is_none() {
            break;
        }
    }
    let fits = |receipt: &Receipt| {
        let at = receipt.at.as_millis();
        receipt.tenant.as_str() == "acme" && (START + HOUR_MS..START + 30 * HOUR_MS).contains(&at)
    };
    let all = batches(span(0, 90));
    let expected = all.iter().flat_map(|batch| batch.receipts.iter()).filter(|(_edge, one)| fits(one));
    assert_eq!(found.len(), expected.count());
    assert!(found.windows(2).all(|pair| pair[0].1.at >= pair[1].1.at));
}

#[test]
fn a_users_calls_are_listed_and_summed_from_receipts_as_long_as_these_are_kept() {
    let mut store = filled();
    let whole = sum(&all_totals(&store));
    let of = |store: &UsageStore, user: u64| {
        let filter = UsageFilter {
            users: [UserHash(1 << 63 | user), UserHash(1 << 62)].into(),
            ..UsageFilter::default()
        };
        let listing = ReceiptQuery { filter: filter.clone(), after: None, limit: 1_000 };
        let listed = store.view().list(&listing).unwrap().receipts;
        assert!(listed.iter().all(|(_edge, one)| one.user == Some(UserHash(1 << 63 | user))));
        let question = UsageQuery { by: Dimension::ALL.to_vec(), filter, ..UsageQuery::default() };
        let totals = store.view().totals(&question).unwrap();
        assert_eq!(sum(&totals.groups).cost, listed.iter().map(|(_edge, one)| one.cost.0).sum::<u64>());
        (sum(&totals.groups).calls, totals.kept_from)
    };
    let calls: u64 = (0..4).map(|user| of(&store, user).0).sum();
    let all = batches(span(0, 90));
    let all = all.iter().flat_map(|batch| batch.receipts.iter());
    let nobodys = all.filter(|(_edge, one)| one.user.is_none()).count();
    assert_eq!((calls + nobodys as u64, of(&store, 0).1), (whole.calls, None));
    let since = WallMs::from_millis(START + 10 * HOUR_MS + 1);
    let filter =
        UsageFilter { since: Some(since), users: [UserHash(1 << 63)].into(), ..UsageFilter::default() };
    let late = UsageQuery { by: vec![Dimension::Hour], filter, ..UsageQuery::default() };
    let hours = store.view().totals(&late).unwrap().groups;
    let first: u64 = hours[0].values[0].parse().unwrap();
    assert!(first >= since.as_millis() / HOUR_MS && hours.len() > 1);

    let receipts_from = batch(40).taken;
    let keep = PrunePolicy { receipts_from, hours_from: WallMs::from_millis(0), unexported: None };
    while store.prune(&keep).unwrap() {}
    assert!(of(&store, 0).0 < calls && sum(&all_totals(&store)) == whole);
    assert_eq!(of(&store, 0).1, Some(WallMs::from_millis(receipts_from.as_millis() + HOUR_MS)));
}

#[test]
fn weeks_start_on_monday_months_on_the_first_and_users_are_hashes() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    // Monday 2024-04-01 is day 19,814. The receipts end just before it, at its start, and on the next Sunday.
    let start = 19_814 * 24 * HOUR_MS;
    let ended = |(seed, at)| (word("edge"), Receipt { at: WallMs::from_millis(at), ..receipt(seed) });
    let receipts = [(1, start - 1), (5, start), (7, start + 167 * HOUR_MS)].map(ended).to_vec();
    let entry = EntryReceipts {
        revision: Revision(1),
        taken: WallMs::from_millis(start),
        receipts: Arc::new(receipts),
    };
    store.append(span(0, 1), &[entry]).unwrap();
    let calls = |by| {
        let groups =
            store.view().totals(&UsageQuery { by: vec![by], ..UsageQuery::default() }).unwrap().groups;
        groups.iter().map(|group| format!("{}={}", group.values[0], group.total.calls)).collect::<Vec<_>>()
    };
    assert_eq!(calls(Dimension::Week), ["0000019807=1", "0000019814=2"]);
    assert_eq!(calls(Dimension::Month), ["0000019783=1", "0000019814=2"]);
    assert_eq!(calls(Dimension::User), ["=1", "8000000000000001=2"]);
    assert_eq!(
        store.view().values(Dimension::Scenario, &UsageFilter::default()).unwrap(),
        ["support".to_owned()].into()
    );
}

#[test]
fn sums_stop_at_the_largest_number_instead_of_becoming_inexact() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    let mut large = receipt(2);
    large.cost = NanoUsd(u64::MAX);
    let entry = |revision| EntryReceipts {
        revision: Revision(revision),
        taken: large.at,
        receipts: Arc::new(vec![(word("edge"), large.clone())]),
    };
    store.append(span(0, 1), &[entry(1)]).unwrap();
    store.append(span(1, 2), &[entry(2)]).unwrap();
    assert_eq!(sum(&all_totals(&store)).cost, i64::MAX.unsigned_abs());
}

#[test]
fn old_hours_are_forgotten_once_nothing_came_into_them_for_as_long() {
    let mut store = filled();
    let far = WallMs::from_millis(START + 1_000 * HOUR_MS);
    let early = WallMs::from_millis(START + 10 * HOUR_MS);
    while store.prune(&PrunePolicy { receipts_from: far, hours_from: early, unexported: None }).unwrap() {}
    let left = store.view().totals(&UsageQuery { by: vec![Dimension::Hour], ..UsageQuery::default() });
    let left: Vec<u64> = left.unwrap().groups.iter().map(|group| group.values[0].parse().unwrap()).collect();
    let stays = |batch: &EntryReceipts| {
        let late = batch.taken >= early;
        batch.receipts.iter().any(|(_edge, one)| late || one.at >= early)
    };
    let all = batches(span(0, 90));
    let expected: std::collections::BTreeSet<u64> = all
        .iter()
        .filter(|batch| stays(batch))
        .flat_map(|batch| batch.receipts.iter().map(|(_edge, one)| one.at.as_millis() / HOUR_MS))
        .collect();
    assert!(left.iter().all(|hour| expected.contains(hour)), "{left:?} {expected:?}");
    while store.prune(&PrunePolicy { receipts_from: far, hours_from: far, unexported: None }).unwrap() {}
    assert_eq!(all_totals(&store), []);
    let dims: i64 = store.view().0.query_row("SELECT count(*) FROM dims", (), |row| row.get(0)).unwrap();
    assert_eq!(dims, 0);
}

#[test]
fn cache_hits_sum_their_savings_and_count_for_no_provider() {
    let with = |saved: Option<u64>| {
        let mut receipt = receipt(8);
        receipt.routing.saved = saved.map(NanoUsd);
        (word("edge"), receipt)
    };
    let receipts = Arc::new(vec![with(None), with(Some(0)), with(Some(30)), with(Some(12))]);
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 1), &[EntryReceipts { receipts, ..batch(1) }]).unwrap();
    let query = UsageQuery { by: vec![Dimension::Cache, Dimension::Provider], ..everything() };
    let groups = store.view().totals(&query).unwrap().groups;
    let rows: Vec<_> =
        groups.iter().map(|one| (one.values.join("/"), one.total.calls, one.total.saved)).collect();
    assert_eq!(rows, [("/vendor".to_owned(), 1, 0), ("hit/".to_owned(), 3, 42)]);
    let stored = store.view().receipts_of(receipt(8).request, 9).unwrap();
    let saved: Vec<_> =
        stored.iter().map(|(_edge, receipt)| receipt.routing.saved.map(|saved| saved.0)).collect();
    assert_eq!(saved, [None, Some(0), Some(30), Some(12)]);
}

#[test]
fn days_and_months_begin_at_local_midnight_also_within_an_hour() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    // 2024-04-01 is day 19,814.
    let before = |minutes: u64| WallMs::from_millis(19_814 * DAY_MS - minutes * MINUTE_MS);
    let receipts =
        [331, 330, 121, 120].map(|minutes| (word("edge"), Receipt { at: before(minutes), ..receipt(1) }));
    store.append(span(0, 1), &[EntryReceipts { receipts: Arc::new(receipts.to_vec()), ..batch(1) }]).unwrap();
    for (offset_minutes, expected) in [(330, [1, 3]), (120, [3, 1])] {
        let offsets = vec![(WallMs::default(), offset_minutes * 60)];
        let zone = wire::calendar::BudgetTimeZone { name: "Test".to_owned(), offsets };
        let query = UsageQuery { by: vec![Dimension::Month, Dimension::Day], zone, ..UsageQuery::default() };
        let groups = store.view().totals(&query).unwrap().groups;
        let found: Vec<_> = groups.iter().map(|group| (group.values.join(" "), group.total.calls)).collect();
        let periods = ["0000019783 0000019813", "0000019814 0000019814"].map(str::to_owned);
        assert_eq!(found, periods.into_iter().zip(expected).collect::<Vec<_>>());
    }
}

#[test]
fn only_a_period_that_needs_pruned_receipts_is_marked() {
    let mut store = filled();
    let far = WallMs::from_millis(START + 1_000 * HOUR_MS);
    let keep = PrunePolicy { receipts_from: far, hours_from: WallMs::default(), unexported: None };
    while store.prune(&keep).unwrap() {}
    let is_marked = |since: u64| {
        let filter = UsageFilter { since: Some(WallMs::from_millis(since)), ..UsageFilter::default() };
        store.view().totals(&UsageQuery { filter, ..UsageQuery::default() }).unwrap().kept_from.is_some()
    };
    assert_eq!([START, START + 1, START + 60 * HOUR_MS + 1].map(is_marked), [false, true, false]);
}

#[test]
fn earlier_usage_is_grouped_and_filtered_by_a_regions_new_name() {
    let store = filled();
    let filter = UsageFilter {
        equal: vec![(Dimension::Region, "west".to_owned())],
        renamed_regions: [(word("eu"), word("west"))].into(),
        ..UsageFilter::default()
    };
    let query = UsageQuery { by: vec![Dimension::Region], filter, ..UsageQuery::default() };
    let expected = GroupTotal { values: vec!["west".to_owned()], total: sum(&all_totals(&store)), failed: 0 };
    assert_eq!(store.view().totals(&query).unwrap().groups, [expected]);
}
