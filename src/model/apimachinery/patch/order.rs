//! Item order of lists merged by a strategic merge patch.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go`.

use serde_json::Value;
use std::collections::HashMap;

/// An item's identity: its merge key, or the scalar itself.
fn id<'a>(item: &'a Value, key: &str) -> Option<&'a Value> {
    if key.is_empty() { Some(item) } else { item.get(key) }
}

/// The first position of each item of a list.
pub(super) fn positions<'a>(list: &'a [Value], key: &str) -> HashMap<&'a Value, usize> {
    list.iter().enumerate().rev().filter_map(|(at, item)| Some((id(item, key)?, at))).collect()
}

/// Orders a merged list. Items in `order` follow that order; the others keep the server's. A server-only item goes
/// before the first listed item that it preceded on the server.
pub(super) fn interleave(merged: Vec<Value>, order: &[Value], server: &[Value], key: &str) -> Vec<Value> {
    let order = positions(order, key);
    let server = positions(server, key);

    let mut out = Vec::with_capacity(merged.len());
    let mut listed = Vec::new();
    let mut others = Vec::new();
    for item in merged {
        let [in_order, on_server] = [&order, &server].map(|list| list.get(id(&item, key)?).copied());
        match in_order {
            Some(at) => listed.push((at, on_server, item)),
            None => others.push((on_server.unwrap_or(usize::MAX), item)),
        }
    }

    listed.sort_by_key(|(at, ..)| *at);
    others.sort_by_key(|(at, _)| *at);

    let mut others = others.into_iter().peekable();
    for (_, on_server, item) in listed {
        while let Some((_, other)) = others.next_if(|(at, _)| on_server.is_some_and(|position| *at < position)) {
            out.push(other);
        }
        out.push(item);
    }
    out.extend(others.map(|(_, item)| item));

    out
}

/// Whether all `items` appear in `order`, in the same order.
pub(super) fn is_subsequence(items: &[Value], order: &[Value], key: &str) -> bool {
    let mut order = order.iter();
    items.iter().all(|item| order.any(|existing| id(existing, key) == id(item, key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn numbers(list: &[u8]) -> Vec<Value> {
        list.iter().map(|number| json!({ "name": number })).collect()
    }

    proptest! {
        #[test]
        fn interleave_preserves_both_orders(
            server in Just((0..8_u8).collect::<Vec<_>>()).prop_shuffle(),
            order in Just((4..12_u8).collect::<Vec<_>>()).prop_shuffle(), take in 0..8_usize,
        ) {
            let order = &order[..take];
            let added: Vec<u8> = order.iter().filter(|item| !server.contains(item)).copied().collect();
            let merged = numbers(&[server.clone(), added].concat());
            let out = interleave(merged.clone(), &numbers(order), &numbers(&server), "name");
            let names: Vec<u8> = out.iter().map(|item| u8::try_from(item["name"].as_u64().unwrap_or(99)).unwrap_or(99)).collect();

            let mut sorted = names.clone();
            sorted.sort_unstable();
            let mut all: Vec<u8> = server.iter().chain(order).copied().collect();
            all.sort_unstable();
            all.dedup();
            prop_assert_eq!(sorted, all, "no item is lost or duplicated");

            let listed: Vec<u8> = names.iter().filter(|item| order.contains(item)).copied().collect();
            prop_assert_eq!(listed, order);
            let others: Vec<u8> = names.iter().filter(|item| !order.contains(item)).copied().collect();
            let expected: Vec<u8> = server.iter().filter(|item| !order.contains(item)).copied().collect();
            prop_assert_eq!(others, expected);

            // An order that matches the server's moves nothing.
            let agreed: Vec<u8> = server.iter().filter(|item| order.contains(item)).copied().collect();
            let unmoved = interleave(numbers(&server), &numbers(&agreed), &numbers(&server), "name");
            prop_assert_eq!(unmoved, numbers(&server));
        }
    }

    #[test]
    fn patch_items_must_follow_set_element_order() {
        assert!(is_subsequence(&numbers(&[1, 3]), &numbers(&[1, 2, 3]), "name"));
        assert!(!is_subsequence(&numbers(&[3, 1]), &numbers(&[1, 2, 3]), "name"));
        assert!(!is_subsequence(&numbers(&[4]), &numbers(&[1, 2, 3]), "name"));
    }
}
