//! Arithmetic on address and port ranges.

use crate::interface::{IpFamily, octets};
use ipnet::IpNet;
use std::net::IpAddr;

/// An inclusive range of addresses or ports, as numbers.
pub type Range = (u128, u128);

fn to_number(ip: IpAddr) -> u128 {
    octets(ip).into_iter().fold(0, |number, byte| (number << 8) | u128::from(byte))
}

/// Sorts the ranges and merges those that overlap or are adjacent.
pub fn merge(mut all: Vec<Range>) -> Vec<Range> {
    all.sort_unstable();
    let mut merged: Vec<Range> = Vec::new();
    for (first, last) in all {
        match merged.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged
}

/// Returns the ranges of `cidr` minus `except`; empty if `cidr` is of another family.
pub fn block_ranges(cidr: IpNet, except: &[IpNet], family: IpFamily) -> Vec<Range> {
    let range = |net: &IpNet| (to_number(net.network()), to_number(net.broadcast()));
    if IpFamily::of_cidr(cidr) != family {
        return Vec::new();
    }

    let (mut next, end) = range(&cidr);
    let mut remaining = Vec::new();
    let holes = except.iter().filter(|hole| IpFamily::of_cidr(**hole) == family).map(range).collect();
    for (first, last) in merge(holes) {
        if last < next {
            continue;
        }
        if first > end {
            break;
        }

        if first > next {
            remaining.push((next, first - 1));
        }
        if last >= end {
            return remaining;
        }
        next = last + 1;
    }

    remaining.push((next, end));
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn blocks_lose_their_exceptions() {
        let ranges_of = |cidr: &str, except: &[&str]| {
            let except: Vec<IpNet> = except.iter().map(|net| net.parse().unwrap()).collect();
            block_ranges(cidr.parse().unwrap(), &except, IpFamily::V4)
        };
        let ip = |text: &str| to_number(text.parse().unwrap());

        assert_eq!(ranges_of("10.0.0.0/24", &[]), [(ip("10.0.0.0"), ip("10.0.0.255"))]);
        assert_eq!(
            ranges_of("10.0.0.0/24", &["10.0.0.128/30", "10.0.0.0/30", "10.0.0.132/30", "10.0.0.252/30"]),
            [(ip("10.0.0.4"), ip("10.0.0.127")), (ip("10.0.0.136"), ip("10.0.0.251"))]
        );
        assert_eq!(ranges_of("10.0.0.0/24", &["10.0.0.0/24"]), []);
        assert_eq!(ranges_of("0.0.0.0/0", &["128.0.0.0/1"]), [(0, ip("127.255.255.255"))]);
        assert_eq!(ranges_of("fd00::/8", &[]), [], "the other family");

        let all = block_ranges("::/0".parse().unwrap(), &["8000::/1".parse().unwrap()], IpFamily::V6);
        assert_eq!(all, [(0, u128::MAX >> 1)]);
        assert_eq!(block_ranges("::/0".parse().unwrap(), &[], IpFamily::V6), [(0, u128::MAX)]);
    }

    proptest! {
        #[test]
        fn merged_ranges_hold_the_same_numbers(all in prop::collection::vec((0..60_u128, 0..9_u128), 0..12)) {
            let all: Vec<Range> = all.into_iter().map(|(first, length)| (first, first + length)).collect();
            let merged = merge(all.clone());
            let contains = |ranges: &[Range], number| ranges.iter().any(|(first, last)| (*first..=*last).contains(&number));
            prop_assert!((0..80).all(|number| contains(&all, number) == contains(&merged, number)));
            prop_assert!(merged.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
        }
    }
}
