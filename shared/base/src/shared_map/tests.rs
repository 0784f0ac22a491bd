//! `SharedMap` against `BTreeMap`.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn it_behaves_as_a_btree_map_and_clones_do_not_change(
        rounds in prop::collection::vec((0u16..900, 0u16..300, prop::option::of(0u8..3)), 1..25),
    ) {
        let mut map = SharedMap::new();
        let mut model = BTreeMap::new();
        for (first, count, value) in rounds {
            let old_map = map.clone();
            let old_model = model.clone();
            for key in first..first + count {
                match value {
                    Some(value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                    None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            map.get_mut(&count).into_iter().chain(model.get_mut(&count)).for_each(|value| *value += 1);
            *map.get_or_insert_default(&first) += 1;
            *model.entry(first).or_default() += 1;
            map.retain(|key, _value| key % 16 != count % 16);
            model.retain(|key, _value| key % 16 != count % 16);
            prop_assert!(map.iter().eq(&model) && old_map.iter().eq(&old_model));
            prop_assert!(map.iter_from(&count).eq(model.range(count..)));
            prop_assert_eq!((map.len(), map.get(&first)), (model.len(), model.get(&first)));
            let keys: BTreeSet<_> = old_model.keys().chain(model.keys()).collect();
            let all = keys.into_iter().map(|key| Difference { key, old: old_model.get(key), new: model.get(key) });
            prop_assert!(old_map.diff(&map).eq(all.filter(|one| one.old != one.new)));
        }
    }
}

#[test]
fn a_diff_compares_only_the_leaf_that_was_written() {
    #[derive(Clone)]
    struct Counted<'a>(&'a Cell<usize>);
    impl PartialEq for Counted<'_> {
        fn eq(&self, _other: &Self) -> bool {
            self.0.set(self.0.get() + 1);
            true
        }
    }
    let compared = Cell::new(0);
    let mut map = SharedMap::new();
    // Every key is inserted and then removed, in a scattered order, so that levels are added and dropped.
    for key in (0..4_000u32).map(|step| step * 777 % 2_000) {
        let old = map.clone();
        if map.remove(&key).is_none() {
            map.insert(key, Counted(&compared));
        }
        assert_eq!(old.diff(&map).map(|one| *one.key).collect::<Vec<_>>(), [key]);
        assert!(compared.replace(0) < node::MAX_NODE_LEN, "{key}");
    }
    assert_eq!((map.len(), map.iter().count()), (0, 0));
}

#[test]
fn writing_through_an_iterator_visits_entries_in_order_and_leaves_clones_alone() {
    let old: SharedMap<u32, u32> = (0..100).map(|key| (key, 0)).collect();
    let mut new = old.clone();
    new.values_mut().zip(0..).for_each(|(value, position)| *value = position);
    assert!(new.iter().all(|(key, value)| key == value) && old.values().all(|value| *value == 0));
}
