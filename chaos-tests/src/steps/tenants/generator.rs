//! Seeded parts for large objects.

use super::manifests::{main_container, script_pod};
use crate::environment::{self, SEED_VARIABLE};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::{SliceRandom, index};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::ops::RangeInclusive;

pub const MIB: usize = 1 << 20;
/// The longest value that a ConfigMap can hold under the key of [`Generator::data`].
pub const LARGEST_VALUE: usize = MIB - 4;

const DEFAULT_SEED: u64 = 1;
const NESTING_DEPTH: usize = 100;

pub struct Generator {
    random: StdRng,
}

impl Generator {
    /// Each step starts from the seed, so that it generates the same objects when it runs alone.
    pub fn seeded() -> Result<Self> {
        let seed = environment::number(SEED_VARIABLE)?.unwrap_or(DEFAULT_SEED);
        println!("        with {SEED_VARIABLE}={seed}");

        Ok(Self { random: StdRng::seed_from_u64(seed) })
    }

    pub fn number(&mut self, range: RangeInclusive<usize>) -> usize {
        self.random.random_range(range)
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        items.shuffle(&mut self.random);
    }

    /// Lowercase letters.
    pub fn text(&mut self, length: usize) -> String {
        let mut bytes = vec![0u8; length];
        self.random.fill(&mut bytes[..]);

        bytes.into_iter().map(|byte| char::from(b'a' + byte % 26)).collect()
    }

    /// Distinct DNS labels.
    pub fn names(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|index| format!("{}{index}", self.text(6))).collect()
    }

    /// A list with an item for each of [`Self::names`].
    pub fn items(&mut self, count: usize, item: impl Fn(&str) -> Value) -> Vec<Value> {
        self.names(count).iter().map(|name| item(name)).collect()
    }

    pub fn hosts(&mut self, count: usize, domain: &str) -> Vec<String> {
        self.names(count).iter().map(|name| format!("{name}.{domain}")).collect()
    }

    /// A map of empty values, such as labels.
    pub fn keys(&mut self, count: usize) -> Value {
        self.names(count).into_iter().map(|name| (name, "")).collect()
    }

    /// Distinct port numbers.
    pub fn ports(&mut self, count: usize) -> impl Iterator<Item = usize> + use<> {
        index::sample(&mut self.random, u16::MAX.into(), count).into_iter().map(|index| index + 1)
    }

    /// Distinct addresses, as CIDR blocks.
    pub fn blocks(&mut self, count: usize) -> impl Iterator<Item = String> + use<> {
        let hosts = index::sample(&mut self.random, 1 << 16, count);

        hosts.into_iter().map(|host| format!("198.18.{}.{}/32", host >> 8, host & 0xff))
    }

    /// A ConfigMap or a Secret with one value, whose length is rounded down so that it is valid base64.
    pub fn data(&mut self, size: usize) -> Value {
        json!({ "data": { "key": self.text(size - size % 4) } })
    }

    /// A pod with about this many fields and list items.
    pub fn pod(&mut self, app: &str, values: usize) -> Value {
        let mut pod = script_pod(app, "exec sleep 3600", &json!({ "memory": "128Mi", "ephemeral-storage": "64Mi" }));

        match self.number(0..=2) {
            0 => main_container(&mut pod)["args"] = self.names(values).into(),
            1 => {
                let variables = self.items(values / 3, |name| json!({ "name": name, "value": name }));
                main_container(&mut pod)["env"] = variables.into();
            }
            _ => pod["spec"]["hostAliases"] = json!([{ "ip": "127.0.0.1", "hostnames": self.names(values) }]),
        }

        pod
    }

    /// A pod that takes little of the quota, to which the caller adds what makes it expensive.
    pub fn small_pod(&mut self) -> Value {
        let mut pod = self.pod("small", 3);
        main_container(&mut pod)["resources"]["requests"] = json!({ "cpu": "1m" });
        pod
    }

    /// `kind` is `podAffinity` or `podAntiAffinity`.
    pub fn affine_pod(&mut self, kind: &str, terms: &[Value]) -> Value {
        let mut pod = self.small_pod();
        pod["spec"]["affinity"] = json!({ kind: { "requiredDuringSchedulingIgnoredDuringExecution": terms } });
        pod
    }

    /// Selects the pods of the generated ReplicaSet.
    pub fn service(&mut self, ports: usize) -> Value {
        let ports: Value = self.ports(ports).map(|port| json!({ "name": format!("p{port}"), "port": port })).collect();

        json!({ "spec": { "selector": { "app": "rs" }, "ports": ports } })
    }
}

/// A wildcard for `domain`, and for each of its subdomains down to [`nested_domain`].
pub fn nested_wildcards(domain: &str) -> Vec<String> {
    (0..NESTING_DEPTH).map(|depth| format!("*.{}{domain}", "a.".repeat(depth))).collect()
}

pub fn nested_domain(domain: &str) -> String {
    format!("{}{domain}", "a.".repeat(NESTING_DEPTH - 1))
}
