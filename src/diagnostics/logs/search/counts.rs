//! Counts matching lines by the value of a field, in bounded memory.

use super::api::{Counts, Stream, ValueCount};
use super::lines::channel;
use super::merge::Found;
use crate::line::{Fields, Level};
use std::cmp::Reverse;
use std::collections::BTreeMap;

const MAX_VALUES: usize = 10_000;
const MAX_VALUE_BYTES: usize = 1024;

pub(super) struct Counter {
    field: String,
    by_value: BTreeMap<String, u64>,
    missing: u64,
    other: u64,
}

impl Counter {
    pub fn new(field: String) -> Self {
        Self { field, by_value: BTreeMap::new(), missing: 0, other: 0 }
    }

    pub fn add(&mut self, hit: &Found) {
        let Some(value) = self.value_of(hit) else {
            self.missing += 1;
            return;
        };

        if let Some(count) = self.by_value.get_mut(&value) {
            *count += 1;
        } else if self.by_value.len() < MAX_VALUES && value.len() <= MAX_VALUE_BYTES {
            self.by_value.insert(value, 1);
        } else {
            self.other += 1;
        }
    }

    fn value_of(&self, Found { info, line, .. }: &Found) -> Option<String> {
        let stream = || Stream::from(&**info);

        match self.field.as_str() {
            "level" => Some(Level::of(&line.text, channel(line.stderr)).name().to_owned()),
            "namespace" => stream().namespace,
            "workload" => stream().workload,
            "pod" => stream().pod,
            "container" => stream().container,
            "node" => Some(stream().node),
            path => {
                let fields = Fields::parse(&line.text)?;
                let value = fields.get(path.strip_prefix('.').unwrap_or(path))?;
                Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            }
        }
    }

    pub fn finish(self) -> Counts {
        let mut values: Vec<_> = self.by_value.into_iter().map(|(value, count)| ValueCount { value, count }).collect();
        values.sort_by_key(|entry| Reverse(entry.count));

        Counts { values, missing: self.missing, other: self.other }
    }
}
