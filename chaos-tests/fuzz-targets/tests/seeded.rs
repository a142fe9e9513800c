//! Runs every target on its seed corpus and on deterministic mutations of it. `FUZZ_RUNS` sets the number of mutations
//! and `FUZZ_SEED` the first seed.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::ops::Range;
use std::path::Path;

/// Boundary values for the decoders.
const EDGE_CASES: &[&str] = &[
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

/// Picks a random alphanumeric run, or a single separator byte.
fn random_token(bytes: &[u8], rng: &mut StdRng) -> Range<usize> {
    let at = rng.random_range(0..=bytes.len());
    let before = bytes[..at].iter().rev().take_while(|byte| byte.is_ascii_alphanumeric()).count();
    let after = bytes[at..].iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
    at - before..bytes.len().min(at + after + usize::from(before + after == 0))
}

fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut StdRng) {
    let range = random_token(input, rng);
    let (range, new) = match rng.random_range(0..8) {
        0 => (range.start..input.len().min(range.start + 1), vec![rng.random()]),
        1 => (range.start..input.len().min(range.start + rng.random_range(1..40)), Vec::new()),
        2 => (range.clone(), input[range].repeat(rng.random_range(2..200))),
        3 => {
            (range, other.iter().skip(random_token(other, rng).start).take(rng.random_range(1..60)).copied().collect())
        }
        4 | 5 => (range, other[random_token(other, rng)].to_vec()),
        _ => (range, EDGE_CASES.choose(rng).unwrap().as_bytes().to_vec()),
    };
    input.splice(range, new);
}

fn run(name: &str, target: fn(&[u8]) -> bool) {
    let number = |variable: &str, default: u64| std::env::var(variable).map_or(default, |text| text.parse().unwrap());

    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds").join(name);
    let mut files: Vec<_> = dir.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let seeds: Vec<Vec<u8>> = files.iter().map(|file| std::fs::read(file).unwrap()).collect();

    for (file, seed) in files.iter().zip(&seeds) {
        assert!(
            raftsman_fuzz_targets::run(target, seed).0,
            "seed {} is rejected, so its mutations would cover little",
            file.display()
        );
    }

    let first = number("FUZZ_SEED", 0);
    for seed in first..first + number("FUZZ_RUNS", 500) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut input = seeds.choose(&mut rng).unwrap().clone();
        for _ in 0..rng.random_range(1..4) {
            mutate(&mut input, seeds.choose(&mut rng).unwrap(), &mut rng);
        }

        if std::panic::catch_unwind(|| raftsman_fuzz_targets::run(target, &input)).is_err() {
            let command = format!("FUZZ_SEED={seed} FUZZ_RUNS=1 cargo nextest run -p raftsman-fuzz-targets {name}");
            panic!("{}\nreproduce with: {command}", input.escape_ascii());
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
