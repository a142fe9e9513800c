//! CPU and memory amounts, and their formatting.

use clap::ValueEnum;
use raftsman_apimachinery::quantity::Quantity;
use serde_json::Value;
use std::iter::Sum;

/// The resource to sort by.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum SortBy {
    Cpu,
    Memory,
}

/// An amount of CPU and memory.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    cpu: Quantity,
    memory: Quantity,
}

impl Usage {
    pub(super) fn from_resource_list(list: &Value) -> Self {
        let amount = |name: &str| list[name].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        Self { cpu: amount("cpu"), memory: amount("memory") }
    }

    pub(super) fn amount(self, by: SortBy) -> Quantity {
        match by {
            SortBy::Cpu => self.cpu,
            SortBy::Memory => self.memory,
        }
    }

    /// Millicores, as kubectl prints them.
    pub(super) fn cpu(self) -> String {
        format!("{}m", self.cpu.milli_value())
    }

    /// Whole MiB.
    pub(super) fn memory(self) -> String {
        format!("{}Mi", self.memory.value() >> 20)
    }

    /// This amount as a percentage of `total`.
    pub(super) fn percent_of(self, total: Self, by: SortBy) -> String {
        let used = i128::from(self.amount(by).milli_value());
        let total = i128::from(total.amount(by).milli_value());
        format!("{}%", if total > 0 { used * 100 / total } else { 0 })
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, item| Self { cpu: sum.cpu + item.cpu, memory: sum.memory + item.memory })
    }
}
