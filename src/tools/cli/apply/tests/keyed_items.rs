use crate::apply::merge::KeyedItems;
use proptest::prelude::*;
use serde_json::{Value, json};

proptest! {
    #[test]
    fn lookup_matches_a_search(choices in prop::collection::vec(0..8_usize, 0..12)) {
        let keys = [json!(null), json!(1), json!(1.0), json!("1"), json!(0.0), json!(-0.0), json!([1]), json!({"a": 1})];
        let items: Vec<Value> =
            choices.iter().enumerate().map(|(position, choice)| json!({ "key": keys[*choice], "position": position })).collect();
        let list = json!(items);
        let keyed = KeyedItems::new(&list, "key");

        for key in &keys {
            prop_assert_eq!(keyed.get(key), items.iter().find(|item| item["key"] == *key).unwrap_or(&Value::Null));
        }
    }
}
