//! Every target on its seeds, and on mutations of them that follow from a number. `FUZZ_RUNS` and `FUZZ_SEED` ask for more and others.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use std::ops::Range;
use std::path::Path;

/// What stands at the edge of what readers take.
const EDGES: &[&str] = &[
    "",
    "0",
    "-1",
    "0.5",
    "1e400",
    "1e-400",
    "2147483648",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551616",
    "null",
    "true",
    "[]",
    "{}",
    "[null]",
    "\"\"",
    "\\u0000",
    "é",
    "\u{10ffff}",
    "%",
    "/",
    "..",
    "*",
];

/// A word, or the byte that stands between words, at a random place.
fn word(bytes: &[u8], draw: &mut StdRng) -> Range<usize> {
    let at = draw.random_range(0..=bytes.len());
    let before = bytes[..at].iter().rev().take_while(|byte| byte.is_ascii_alphanumeric()).count();
    let after = bytes[at..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
    at - before..bytes.len().min(at + after + usize::from(before + after == 0))
}

fn mutate(input: &mut Vec<u8>, other: &[u8], draw: &mut StdRng) {
    let place = word(input, draw);
    let (place, new) = match draw.random_range(0..8) {
        0 => (place.start..input.len().min(place.start + 1), vec![draw.random()]),
        1 => (place.start..input.len().min(place.start + draw.random_range(1..40)), Vec::new()),
        2 => (place.clone(), input[place].repeat(draw.random_range(2..200))),
        3 => (place, other.iter().skip(word(other, draw).start).take(draw.random_range(1..60)).copied().collect()),
        4 | 5 => (place, other[word(other, draw)].to_vec()),
        _ => (place, EDGES.choose(draw).unwrap().as_bytes().to_vec()),
    };
    input.splice(place, new);
}

fn run(name: &str, target: fn(&[u8]) -> bool) {
    let number =
        |variable: &str, otherwise: u64| std::env::var(variable).map_or(otherwise, |text| text.parse().unwrap());
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds").join(name);
    let mut files: Vec<_> = dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let seeds: Vec<Vec<u8>> = files.iter().map(|file| std::fs::read(file).unwrap()).collect();
    for (file, seed) in files.iter().zip(&seeds) {
        assert!(
            raftsman_fuzz_targets::run(target, seed).0,
            "{} is refused: its mutations would not get far",
            file.display()
        );
    }
    let first = number("FUZZ_SEED", 0);
    for seed in first..first + number("FUZZ_RUNS", 500) {
        let mut draw = StdRng::seed_from_u64(seed);
        let mut input = seeds.choose(&mut draw).unwrap().clone();
        for _ in 0..draw.random_range(1..4) {
            mutate(&mut input, seeds.choose(&mut draw).unwrap(), &mut draw);
        }
        if std::panic::catch_unwind(|| raftsman_fuzz_targets::run(target, &input)).is_err() {
            let again = format!("FUZZ_SEED={seed} FUZZ_RUNS=1 cargo nextest run -p raftsman-fuzz-targets {name}");
            panic!("{}\nagain: {again}", input.escape_ascii());
        }
    }
}

macro_rules! targets {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name), raftsman_fuzz_targets::$name);
        }
    )*};
}

targets!(json, yaml, protobuf, cbor, patch, selector, quantity, cel, rbac, token, spdy);
