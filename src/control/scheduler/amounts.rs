//! Resource amounts: a node's allocatable and a pod's requests (upstream's `framework.Resource`).
//!
//! Mirrors Kubernetes' `pkg/scheduler/framework/types.go`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One amount per resource: CPU in millicores, everything else in whole units (bytes, devices, pods).
///
/// Each quantity fits 64 bits. Sums use 128, so that whatever is added can be subtracted again exactly. The standard
/// resources have their own fields, because they are read thousands of times per pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Amounts {
    cpu: i128,
    memory: i128,
    storage: i128,
    pods: i128,
    /// Extended resources and huge pages; none of them is zero.
    others: BTreeMap<Arc<str>, i128>,
}

/// Counted in millicores.
pub const CPU: &str = "cpu";
/// Bytes of memory.
pub const MEMORY: &str = "memory";
/// Bytes of the node's own disk.
pub const STORAGE: &str = "ephemeral-storage";
/// Number of pods.
pub const PODS: &str = "pods";

/// A parsed resource name, so that scoring thousands of nodes does not compare strings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceName {
    Cpu,
    Memory,
    Storage,
    Pods,
    /// An extended resource, or huge pages.
    Other(Arc<str>),
}

impl ResourceName {
    pub fn from_name(name: &str) -> Self {
        match name {
            CPU => Self::Cpu,
            MEMORY => Self::Memory,
            STORAGE => Self::Storage,
            PODS => Self::Pods,
            name => Self::Other(name.into()),
        }
    }
}

/// `part` as a percentage of `total`, rounded down.
pub fn percent(part: i128, total: i128) -> i64 {
    // 128-bit division takes ten times as long, and few amounts need it.
    match (i64::try_from(part.saturating_mul(100)), i64::try_from(total)) {
        (_, Ok(0)) => 0,
        (Ok(part), Ok(total)) => part / total,
        _ => i64::try_from(part.saturating_mul(100) / total).unwrap_or(i64::MAX),
    }
}

/// A quantity as an amount; an invalid one counts as zero.
pub fn amount(name: &str, quantity: &Quantity) -> i128 {
    let quantity: raftsman_apimachinery::quantity::Quantity = quantity.0.parse().unwrap_or_default();
    if name == CPU { quantity.milli_value() } else { quantity.value() }.into()
}

impl Amounts {
    /// From a `ResourceList`.
    pub fn from_list(list: Option<&BTreeMap<String, Quantity>>) -> Self {
        let mut amounts = Self::default();
        list.into_iter().flatten().for_each(|(name, quantity)| amounts.set(name, amount(name, quantity)));
        amounts
    }

    /// The amount of a resource; zero if it is absent.
    pub fn get(&self, name: &str) -> i128 {
        match name {
            CPU => self.cpu,
            MEMORY => self.memory,
            STORAGE => self.storage,
            PODS => self.pods,
            name => self.others.get(name).copied().unwrap_or(0),
        }
    }

    /// Like [`Self::get`], for a parsed name.
    pub fn get_by(&self, resource: &ResourceName) -> i128 {
        match resource {
            ResourceName::Cpu => self.cpu,
            ResourceName::Memory => self.memory,
            ResourceName::Storage => self.storage,
            ResourceName::Pods => self.pods,
            ResourceName::Other(name) => self.others.get(name).copied().unwrap_or(0),
        }
    }

    pub fn set(&mut self, name: &str, amount: i128) {
        match name {
            CPU => self.cpu = amount,
            MEMORY => self.memory = amount,
            STORAGE => self.storage = amount,
            PODS => self.pods = amount,
            name if amount == 0 => {
                self.others.remove(name);
            }
            name => {
                self.others.insert(name.into(), amount);
            }
        }
    }

    fn combine(&mut self, other: &Self, with: impl Fn(i128, i128) -> i128) {
        self.cpu = with(self.cpu, other.cpu);
        self.memory = with(self.memory, other.memory);
        self.storage = with(self.storage, other.storage);
        self.pods = with(self.pods, other.pods);

        for (name, amount) in &other.others {
            let sum = with(self.others.get(name).copied().unwrap_or(0), *amount);
            if sum == 0 {
                self.others.remove(name);
            } else {
                self.others.insert(name.clone(), sum);
            }
        }
    }

    /// Without extended resources that are counted elsewhere.
    pub fn without(&self, ignored: impl Fn(&str) -> bool) -> Self {
        let mut rest = self.clone();
        rest.others.retain(|name, _| !ignored(name));
        rest
    }

    pub fn add(&mut self, other: &Self) {
        self.combine(other, |current, more| current + more);
    }

    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, |current, less| current - less);
    }

    /// Sets each amount to the maximum of both.
    pub fn max_assign(&mut self, other: &Self) {
        self.combine(other, i128::max);
    }

    /// Whether these requests fit into `allocatable` minus `used`. For most nodes this is the only check.
    pub fn fits(&self, allocatable: &Self, used: &Self) -> bool {
        let fits = |requested: i128, allocatable: i128, used: i128| requested <= 0 || requested <= allocatable - used;
        fits(self.pods, allocatable.pods, used.pods)
            && fits(self.cpu, allocatable.cpu, used.cpu)
            && fits(self.memory, allocatable.memory, used.memory)
            && fits(self.storage, allocatable.storage, used.storage)
            && self.others.iter().all(|(name, requested)| fits(*requested, allocatable.get(name), used.get(name)))
    }

    /// The resources whose request exceeds `allocatable` minus `used`.
    pub fn insufficient(&self, allocatable: &Self, used: &Self) -> Vec<&str> {
        let common = [
            (PODS, self.pods, allocatable.pods, used.pods),
            (CPU, self.cpu, allocatable.cpu, used.cpu),
            (MEMORY, self.memory, allocatable.memory, used.memory),
            (STORAGE, self.storage, allocatable.storage, used.storage),
        ];
        let others =
            self.others.iter().map(|(name, requested)| (&**name, *requested, allocatable.get(name), used.get(name)));

        let is_insufficient = |(_, requested, allocatable, used): &(&str, i128, i128, i128)| {
            *requested > 0 && *requested > allocatable - used
        };
        common.into_iter().chain(others).filter(is_insufficient).map(|(name, ..)| name).collect()
    }
}
