//! What a node keeps for itself and when it ends pods, in the words of KubeletConfiguration.

use crate::duration;
use crate::quantity::Quantity;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Signals of eviction, as KubeletConfiguration names them.
pub const SIGNALS: [&str; 6] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
];

/// The kubelet's own `evictionHard`, but for the disks: it wants 10 and 15 % there, which on large ones is a lot of room for nobody.
const USUAL: [(&str, &str); 5] = [
    ("memory.available", "100Mi"),
    ("nodefs.available", "5%"),
    ("nodefs.inodesFree", "5%"),
    ("imagefs.available", "5%"),
    ("imagefs.inodesFree", "5%"),
];

/// What RuntimeClasses call a plain runtime.
const PLAIN_HANDLERS: [&str; 3] = ["crun", "runc", "youki"];

/// Texts by name: amounts by resource, or thresholds by signal.
pub type Texts = BTreeMap<String, String>;

/// The part of a host's configuration that a kubelet would have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct KubeletConfig {
    /// What the system needs, by resource: pods get the rest.
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub system_reserved: Texts,
    /// What raftsman itself needs, the same way.
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub kube_reserved: Texts,
    /// Below these, pods are ended at once: an amount or a percentage by signal. None when absent, as in
    /// configurations that are older than this; [`Self::usual`] is what new ones say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction_hard: Option<Texts>,
    /// Below these, pods are ended after a while.
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub eviction_soft: Texts,
    /// After how long, by signal (`1m30s`).
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub eviction_soft_grace_period: Texts,
    /// Most seconds that such a pod has to end.
    #[serde(skip_serializing_if = "is_zero")]
    pub eviction_max_pod_grace_period: u32,
    /// How much more than its threshold must be free until a signal counts as gone.
    #[serde(skip_serializing_if = "Texts::is_empty")]
    pub eviction_minimum_reclaim: Texts,
    /// How long a node is under pressure after its last sign of it; five minutes when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction_pressure_transition_period: Option<String>,
    /// How long pods have to end when the machine goes down, the masters being told; absent: each ends by its own grace, and
    /// nobody is told. The service manager must wait for longer (`TimeoutStopSec`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_grace_period: Option<String>,
    /// The part of it that critical pods have, after the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_grace_period_critical_pods: Option<String>,
    /// From so many percent of the images' disk on, images that nobody uses are removed, the longest unused first; 85 when absent,
    /// 100: never.
    #[serde(rename = "imageGCHighThresholdPercent", skip_serializing_if = "Option::is_none")]
    pub image_gc_high_threshold_percent: Option<u8>,
    /// Until no more than so many are in use; 80 when absent.
    #[serde(rename = "imageGCLowThresholdPercent", skip_serializing_if = "Option::is_none")]
    pub image_gc_low_threshold_percent: Option<u8>,
    /// An image that was in use or pulled more recently stays; two minutes when absent.
    #[serde(rename = "imageMinimumGCAge", skip_serializing_if = "Option::is_none")]
    pub image_minimum_gc_age: Option<String>,
    /// An image that nobody has used for longer goes, however much room there is; none when absent.
    #[serde(rename = "imageMaximumGCAge", skip_serializing_if = "Option::is_none")]
    pub image_maximum_gc_age: Option<String>,
    /// One image after the other is pulled. Unlike a kubelet, a node pulls several at a time when this is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serialize_image_pulls: Option<bool>,
    /// So many at a time; any number when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_parallel_image_pulls: Option<u32>,
    /// More handlers of RuntimeClasses that mean the built-in runtime. A kubelet has this of its runtime's configuration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtime_handlers: Vec<String>,
    /// Most pods on the node; 110 when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pods: Option<u32>,
    /// Sysctls that pods may set besides the safe ones: names, or prefixes that end in `*`. When absent, as in configurations
    /// that are older than this field, every namespaced one is allowed; [`Self::usual`] allows none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_unsafe_sysctls: Option<Vec<String>>,
}

/// When images go that nobody uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageCollection {
    /// From so many percent of the disk in use on.
    pub high: u8,
    /// Until so many are.
    pub low: u8,
    /// Whatever was used more recently stays.
    pub least_age: Duration,
    /// Whatever was not used for longer goes in any case.
    pub most_age: Option<Duration>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// An amount, or a part of what there is.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Threshold {
    /// So much.
    Amount(Quantity),
    /// So many hundredths.
    Percent(f64),
}

impl Threshold {
    /// `100Mi` or `10%`.
    pub fn parse(text: &str) -> Option<Self> {
        match text.strip_suffix('%') {
            Some(number) => {
                let percent = number.parse().ok().filter(|percent| (0.0..=100.0).contains(percent))?;
                Some(Self::Percent(percent))
            }
            None => text.parse().ok().filter(|amount: &Quantity| !amount.is_negative()).map(Self::Amount),
        }
    }

    /// What it comes to where there is so much in all.
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount) => u64::try_from(amount.value()).unwrap_or(0),
            // A part of a whole number is no larger than it.
            Self::Percent(percent) => ((capacity as f64) * percent / 100.0) as u64,
        }
    }
}

impl KubeletConfig {
    /// What a new host begins with.
    pub fn usual() -> Self {
        let hard = USUAL.map(|(signal, least)| (signal.to_owned(), least.to_owned())).into();
        Self { eviction_hard: Some(hard), allowed_unsafe_sysctls: Some(Vec::new()), ..Self::default() }
    }

    /// [`Self::eviction_hard`], if there is any.
    pub fn hard(&self) -> Texts {
        self.eviction_hard.clone().unwrap_or_default()
    }

    /// How long a node is under pressure after its last sign of it.
    pub fn transition(&self) -> Duration {
        let given = self.eviction_pressure_transition_period.as_deref().and_then(duration::parse);
        given.unwrap_or(Duration::from_secs(300))
    }

    /// When images go that nobody uses.
    pub fn image_collection(&self) -> ImageCollection {
        let read = |text: &Option<String>| text.as_deref().and_then(duration::parse);
        ImageCollection {
            high: self.image_gc_high_threshold_percent.unwrap_or(85),
            low: self.image_gc_low_threshold_percent.unwrap_or(80),
            least_age: read(&self.image_minimum_gc_age).unwrap_or(Duration::from_secs(120)),
            most_age: read(&self.image_maximum_gc_age).filter(|age| !age.is_zero()),
        }
    }

    /// The handlers of RuntimeClasses that the node has.
    pub fn handlers(&self) -> BTreeSet<&str> {
        self.runtime_handlers.iter().map(String::as_str).chain(PLAIN_HANDLERS).collect()
    }

    /// How many images are pulled at a time; `None`: any number.
    pub fn parallel_pulls(&self) -> Option<usize> {
        match self.serialize_image_pulls {
            Some(true) => Some(1),
            _ => self.max_parallel_image_pulls.and_then(|most| usize::try_from(most).ok()),
        }
    }

    /// How long ordinary pods have when the machine goes down, and how long critical ones have after that; `None`: nobody is told.
    pub fn shutdown(&self) -> Option<(Duration, Duration)> {
        let read = |text: &Option<String>| text.as_deref().and_then(duration::parse).unwrap_or_default();
        let (whole, critical) = (read(&self.shutdown_grace_period), read(&self.shutdown_grace_period_critical_pods));
        (!whole.is_zero()).then(|| (whole.saturating_sub(critical), critical.min(whole)))
    }

    /// What cannot be read or contradicts itself, with the field it is about.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (field, amounts) in [("systemReserved", &self.system_reserved), ("kubeReserved", &self.kube_reserved)] {
            let wrong = amounts.iter().filter(|(_, text)| text.parse::<Quantity>().map_or(true, Quantity::is_negative));
            problems.extend(wrong.map(|(name, text)| format!("kubelet.{field}.{name}: {text:?} is no amount")));
        }
        let thresholds = [
            ("evictionHard", self.eviction_hard.as_ref()),
            ("evictionSoft", Some(&self.eviction_soft)),
            ("evictionMinimumReclaim", Some(&self.eviction_minimum_reclaim)),
        ];
        for (field, (signal, text)) in thresholds
            .into_iter()
            .flat_map(|(field, texts)| texts.into_iter().flatten().map(move |entry| (field, entry)))
        {
            if !SIGNALS.contains(&signal.as_str()) {
                problems.push(format!("kubelet.{field}: {signal:?} is none of {}", SIGNALS.join(", ")));
            }
            if Threshold::parse(text).is_none() {
                problems.push(format!("kubelet.{field}.{signal}: {text:?} is neither an amount nor a percentage"));
            }
        }
        for signal in self.eviction_soft.keys() {
            if self.eviction_soft_grace_period.get(signal).is_none_or(|text| duration::parse(text).is_none()) {
                problems.push(format!("kubelet.evictionSoftGracePeriod.{signal}: say how long, as 1m30s"));
            }
        }
        let times = [
            ("evictionPressureTransitionPeriod", &self.eviction_pressure_transition_period),
            ("shutdownGracePeriod", &self.shutdown_grace_period),
            ("shutdownGracePeriodCriticalPods", &self.shutdown_grace_period_critical_pods),
            ("imageMinimumGCAge", &self.image_minimum_gc_age),
            ("imageMaximumGCAge", &self.image_maximum_gc_age),
        ];
        for (field, text) in times.into_iter().filter_map(|(field, text)| Some((field, text.as_ref()?))) {
            if duration::parse(text).is_none() {
                problems.push(format!("kubelet.{field}: {text:?} is no duration such as 1m30s"));
            }
        }
        let handlers = self.runtime_handlers.iter().filter(|name| !crate::format::dns_label(name).is_empty());
        problems
            .extend(handlers.map(|name| format!("kubelet.runtimeHandlers: {name:?} is no DNS label, as handlers are")));
        if self.max_pods == Some(0) {
            problems.push("kubelet.maxPods: at least 1; leave it out for 110".to_owned());
        }
        for pattern in self.allowed_unsafe_sysctls.iter().flatten() {
            let name = pattern.strip_suffix('*').unwrap_or(pattern);
            if name.contains('*') || crate::pod::sysctl_sharing(&Default::default(), name).is_none() {
                problems.push(format!(
                    "kubelet.allowedUnsafeSysctls: {pattern:?} is not a namespaced sysctl or a prefix of such, as net.core.*"
                ));
            }
        }
        let images = self.image_collection();
        if images.high > 100 || images.low >= images.high {
            problems.push(format!(
                "kubelet.imageGCLowThresholdPercent: {} must be less than imageGCHighThresholdPercent, {}, and that at most 100",
                images.low, images.high
            ));
        }
        if images.most_age.is_some_and(|most| most <= images.least_age) {
            problems.push("kubelet.imageMaximumGCAge: must be longer than imageMinimumGCAge".to_owned());
        }
        if self.max_parallel_image_pulls == Some(0) {
            problems.push("kubelet.maxParallelImagePulls: at least 1; leave it out for any number".to_owned());
        }
        if self.serialize_image_pulls == Some(true) && self.max_parallel_image_pulls.is_some_and(|most| most > 1) {
            problems.push("kubelet.maxParallelImagePulls: cannot be more than 1 with serializeImagePulls".to_owned());
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn thresholds_are_amounts_or_parts() {
        let of = |text: &str| Threshold::parse(text).map(|threshold| threshold.of(1000));
        assert_eq!([of("10%"), of("1Ki"), of("0%"), of("100%")], [Some(100), Some(1024), Some(0), Some(1000)]);
        assert_eq!([of("101%"), of("-1"), of("x%"), of("")], [None; 4]);
    }

    #[test]
    fn what_is_wrong_is_named() {
        let read = |text: &str| serde_yaml::from_str::<KubeletConfig>(text).unwrap().problems();
        assert_eq!(KubeletConfig::default().problems(), Vec::<String>::new());
        let good = "{evictionHard: {memory.available: 5%}, systemReserved: {cpu: 100m}, shutdownGracePeriod: 30s}";
        assert_eq!(read(good), Vec::<String>::new());
        let bad = "{evictionHard: {disk: 5%}, evictionSoft: {memory.available: much}, kubeReserved: {cpu: few}, shutdownGracePeriod: 30, runtimeHandlers: [No]}";
        let problems = read(bad).join("\n");
        for field in [
            "evictionHard: \"disk\"",
            "evictionSoft.memory.available: \"much\"",
            "evictionSoftGracePeriod",
            "kubeReserved.cpu",
            "runtimeHandlers: \"No\"",
            "shutdownGracePeriod",
        ] {
            assert!(problems.contains(field), "{field}: {problems}");
        }
    }

    #[test]
    fn images_go_as_with_a_kubelet() {
        let read = |text: &str| serde_yaml::from_str::<KubeletConfig>(text).unwrap();
        let usual = KubeletConfig::default().image_collection();
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        assert_eq!(usual, ImageCollection { high: 85, low: 80, least_age: minutes(2), most_age: None });
        let own = read("{imageGCHighThresholdPercent: 50, imageGCLowThresholdPercent: 0, imageMaximumGCAge: 1h}");
        assert_eq!((own.problems(), own.image_collection().most_age), (Vec::new(), Some(minutes(60))));
        for (text, field) in [
            ("{imageGCHighThresholdPercent: 80}", "imageGCLowThresholdPercent"),
            ("{imageGCHighThresholdPercent: 101}", "imageGCLowThresholdPercent"),
            ("{imageMaximumGCAge: 1m}", "imageMaximumGCAge"),
            ("{maxPods: 0}", "maxPods"),
            ("{allowedUnsafeSysctls: ['net.*', kernel.panic]}", "allowedUnsafeSysctls: \"kernel.panic\""),
            ("{serializeImagePulls: true, maxParallelImagePulls: 2}", "maxParallelImagePulls"),
        ] {
            let problems = read(text).problems();
            assert!(problems.len() == 1 && problems[0].contains(field), "{text}: {problems:?}");
        }
        let pulls =
            ["{}", "{serializeImagePulls: true}", "{maxParallelImagePulls: 3}"].map(|text| read(text).parallel_pulls());
        assert_eq!(pulls, [None, Some(1), Some(3)]);
    }

    #[test]
    fn critical_pods_have_the_end_of_the_time() {
        let of = |whole: &str, critical: &str| {
            let text = |text: &str| Some(text.to_owned());
            let config = KubeletConfig {
                shutdown_grace_period: text(whole),
                shutdown_grace_period_critical_pods: text(critical),
                ..KubeletConfig::default()
            };
            config.shutdown().map(|(ordinary, critical)| (ordinary.as_secs(), critical.as_secs()))
        };
        assert_eq!([of("30s", "10s"), of("5s", "10s"), of("0", "10s")], [Some((20, 10)), Some((0, 5)), None]);
        assert_eq!(KubeletConfig::default().shutdown(), None);
    }
}
