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
        let (mut map, mut model) = (SharedMap::new(), BTreeMap::new());
        for (first, count, value) in rounds {
            let (old_map, old_model) = (map.clone(), model.clone());
            for key in first..first + count {
                match value {
                    Some(value) => prop_assert_eq!(map.insert(key, value), model.insert(key, value)),
                    None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
            }
            map.get_mut(&count).into_iter().chain(model.get_mut(&count)).for_each(|value| *value += 1);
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
fn a_diff_compares_only_the_chunk_that_was_written() {
    #[derive(Clone)]
    struct Counted<'a>(&'a Cell<usize>);
    impl PartialEq for Counted<'_> {
        fn eq(&self, _other: &Self) -> bool {
            self.0.set(self.0.get() + 1);
            true
        }
    }
    let compared = Cell::new(0);
    let old: SharedMap<u32, _> = (0..20_000).map(|key| (key * 2, Counted(&compared))).collect();
    let mut new = old.clone();
    new.insert(777, Counted(&compared));
    assert_eq!(old.diff(&new).map(|one| *one.key).collect::<Vec<_>>(), [777]);
    assert!(compared.get() <= MAX_CHUNK_LEN, "{}", compared.get());
}
