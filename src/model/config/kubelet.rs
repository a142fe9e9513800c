//! Node settings taken from KubeletConfiguration: reserved resources, eviction, image garbage collection, graceful
//! shutdown and the kubelet API.

use crate::NetworkConfig;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::sysctl::SysctlNamespace;
use raftsman_apimachinery::{duration, format};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Eviction signals, as KubeletConfiguration names them.
pub const EVICTION_SIGNALS: [&str; 6] = [
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "pid.available",
];

/// The kubelet's default `evictionHard`, except for disks: its 10% and 15% waste a lot of space on large disks.
const DEFAULT_EVICTION_HARD: [(&str, &str); 5] = [
    ("memory.available", "100Mi"),
    ("nodefs.available", "5%"),
    ("nodefs.inodesFree", "5%"),
    ("imagefs.available", "5%"),
    ("imagefs.inodesFree", "5%"),
];

/// RuntimeClass handlers that map to the built-in runtime.
const BUILT_IN_HANDLERS: [&str; 3] = ["crun", "runc", "youki"];

/// The first two addresses and the last of a node's subnet are not given to pods.
const RESERVED_POD_ADDRESSES: u32 = 3;

/// Without `shutdownGracePeriod`: ordinary pods get systemd's default stop timeout, and critical pods the default
/// `terminationGracePeriodSeconds`.
const DEFAULT_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(120);
const DEFAULT_CRITICAL_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Quantities by resource name, or thresholds by signal.
pub type StringMap = BTreeMap<String, String>;

/// `kubelet`: the KubeletConfiguration subset of a host's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct KubeletConfig {
    /// As the kubelet's `--cloud-provider`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_provider: Option<crate::CloudProvider>,
    /// Resources reserved for the system. Pods get the rest.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub system_reserved: StringMap,
    /// Resources reserved for raftsman itself.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub kube_reserved: StringMap,
    /// Hard eviction thresholds: a quantity or a percentage per signal. If unset, the defaults apply;
    /// an empty map means none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction_hard: Option<StringMap>,
    /// Soft eviction thresholds, which apply after a grace period.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub eviction_soft: StringMap,
    /// Grace period of each soft threshold (`1m30s`).
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub eviction_soft_grace_period: StringMap,
    /// Maximum termination grace period for soft evictions, in seconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub eviction_max_pod_grace_period: u32,
    /// How much must be free beyond a threshold before its signal clears.
    #[serde(skip_serializing_if = "StringMap::is_empty")]
    pub eviction_minimum_reclaim: StringMap,
    /// How long a pressure condition lasts after it was last observed. Defaults to five minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction_pressure_transition_period: Option<String>,
    /// Total time for pods to terminate when the machine shuts down; zero disables this. If set, all pods fail, as
    /// with a kubelet. If unset, pods have two minutes, and those that always restart run again after the boot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_grace_period: Option<String>,
    /// The part of the shutdown grace period that is reserved for critical pods, which terminate last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_grace_period_critical_pods: Option<String>,
    /// Image disk usage at which unused images are removed, least recently used first. Defaults to 85; 100 disables it.
    #[serde(rename = "imageGCHighThresholdPercent", skip_serializing_if = "Option::is_none")]
    pub image_gc_high_threshold_percent: Option<u8>,
    /// Disk usage at which image garbage collection stops. Defaults to 80.
    #[serde(rename = "imageGCLowThresholdPercent", skip_serializing_if = "Option::is_none")]
    pub image_gc_low_threshold_percent: Option<u8>,
    /// Images used or pulled more recently than this are kept. Defaults to two minutes.
    #[serde(rename = "imageMinimumGCAge", skip_serializing_if = "Option::is_none")]
    pub image_minimum_gc_age: Option<String>,
    /// Images unused for longer than this are removed regardless of disk usage. Disabled if unset.
    #[serde(rename = "imageMaximumGCAge", skip_serializing_if = "Option::is_none")]
    pub image_maximum_gc_age: Option<String>,
    /// Pull one image at a time. Unlike the kubelet, defaults to parallel pulls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serialize_image_pulls: Option<bool>,
    /// Maximum number of concurrent pulls. Unlimited if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_parallel_image_pulls: Option<u32>,
    /// Additional RuntimeClass handlers that map to the built-in runtime. The kubelet gets these from its runtime's
    /// configuration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtime_handlers: Vec<String>,
    /// Maximum number of pods on the node. Defaults to 110.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_pods: Option<u32>,
    /// Sysctls that pods may set besides the safe ones: names, or prefixes that end in `*`. None if unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_unsafe_sysctls: Option<Vec<String>>,
    /// Whether the node serves `pods/fault`. Defaults to false, except in local clusters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_faults: Option<bool>,
    /// Port of the kubelet API. Defaults to 10250. With 0, only the node port serves it, and only to client certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Serve the host's log directory at `/logs/` of the kubelet API. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_system_log_handler: Option<bool>,
    /// Port of kube-proxy's health check. Defaults to 10256; 0 disables it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_healthz_port: Option<u16>,
    /// Address of kube-proxy's metrics. Defaults to `127.0.0.1:10249`; port 0 disables it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_metrics_bind_address: Option<SocketAddr>,
}

/// When unused images are garbage collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageGcPolicy {
    /// Disk usage in percent at which collection starts.
    pub high: u8,
    /// Disk usage in percent at which it stops.
    pub low: u8,
    /// More recently used images are kept.
    pub min_age: Duration,
    /// Images unused for longer are always removed.
    pub max_age: Option<Duration>,
}

/// How long pods have to terminate when the machine shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownGracePeriods {
    pub ordinary: Duration,
    /// For critical pods, which terminate after the ordinary ones.
    pub critical: Duration,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// An eviction threshold: a quantity, or a percentage of capacity.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Threshold {
    Amount(Quantity),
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

    /// The absolute threshold for this capacity.
    pub fn resolve(self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount) => u64::try_from(amount.value()).unwrap_or(0),
            // The cast cannot overflow: the result is at most `capacity`.
            Self::Percent(percent) => ((capacity as f64) * percent / 100.0) as u64,
        }
    }
}

impl KubeletConfig {
    /// The settings written for a new host. They equal the defaults, but also hold after a rollback to release 0.2.0,
    /// which restricts nothing that is unset.
    pub fn for_new_host() -> Self {
        let hard = Self::default().hard_thresholds();
        Self { eviction_hard: Some(hard), allowed_unsafe_sysctls: Some(Vec::new()), ..Self::default() }
    }

    /// [`Self::eviction_hard`], or its default.
    pub fn hard_thresholds(&self) -> StringMap {
        let defaults = || DEFAULT_EVICTION_HARD.map(|(signal, threshold)| (signal.to_owned(), threshold.to_owned()));

        self.eviction_hard.clone().unwrap_or_else(|| defaults().into())
    }

    pub fn pressure_transition_period(&self) -> Duration {
        let configured = self.eviction_pressure_transition_period.as_deref().and_then(duration::parse);
        configured.unwrap_or(Duration::from_secs(300))
    }

    pub fn image_gc_policy(&self) -> ImageGcPolicy {
        let parse = |text: &Option<String>| text.as_deref().and_then(duration::parse);
        ImageGcPolicy {
            high: self.image_gc_high_threshold_percent.unwrap_or(85),
            low: self.image_gc_low_threshold_percent.unwrap_or(80),
            min_age: parse(&self.image_minimum_gc_age).unwrap_or(Duration::from_secs(120)),
            max_age: parse(&self.image_maximum_gc_age).filter(|age| !age.is_zero()),
        }
    }

    /// [`Self::max_pods`] or its default.
    pub fn pod_limit(&self) -> u32 {
        self.max_pods.unwrap_or(110)
    }

    /// [`Self::port`] or its default.
    pub fn api_port(&self) -> u16 {
        self.port.unwrap_or(10250)
    }

    pub fn serves_system_logs(&self) -> bool {
        self.enable_system_log_handler.unwrap_or(true)
    }

    /// [`Self::proxy_healthz_port`] or its default.
    pub fn proxy_health_port(&self) -> u16 {
        self.proxy_healthz_port.unwrap_or(10256)
    }

    /// [`Self::proxy_metrics_bind_address`] or its default.
    pub fn proxy_metrics_address(&self) -> SocketAddr {
        self.proxy_metrics_bind_address.unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 10249).into())
    }

    /// All RuntimeClass handlers that the node supports.
    pub fn handlers(&self) -> BTreeSet<&str> {
        self.runtime_handlers.iter().map(String::as_str).chain(BUILT_IN_HANDLERS).collect()
    }

    /// Maximum number of concurrent image pulls. `None` is unlimited.
    pub fn parallel_pulls(&self) -> Option<usize> {
        match self.serialize_image_pulls {
            Some(true) => Some(1),
            _ => self.max_parallel_image_pulls.and_then(|limit| usize::try_from(limit).ok()),
        }
    }

    /// `None` disables graceful node shutdown.
    pub fn shutdown_grace_periods(&self) -> Option<ShutdownGracePeriods> {
        let parse = |text: &Option<String>| text.as_deref().and_then(duration::parse);
        let (total, default_critical) = match parse(&self.shutdown_grace_period) {
            Some(total) => (total, Duration::ZERO),
            None => (DEFAULT_SHUTDOWN_GRACE_PERIOD, DEFAULT_CRITICAL_SHUTDOWN_GRACE_PERIOD),
        };
        let critical = parse(&self.shutdown_grace_period_critical_pods).unwrap_or(default_critical);

        (!total.is_zero())
            .then(|| ShutdownGracePeriods { ordinary: total.saturating_sub(critical), critical: critical.min(total) })
    }

    /// Checks that a node's subnet of each pod CIDR has an address for each of `maxPods` pods.
    pub(crate) fn validate_max_pods(&self, network: &NetworkConfig) -> Option<String> {
        let max_pods = self.max_pods?;
        network.pod_ranges().into_iter().find_map(|(range, prefix)| {
            let addresses = 1_u32.checked_shl(range.max_prefix_len().checked_sub(prefix)?.into())?;
            let capacity = addresses.saturating_sub(RESERVED_POD_ADDRESSES);
            (max_pods > capacity).then(|| {
                format!(
                    "kubelet.maxPods: {max_pods} is more than the {capacity} pod addresses in a node's /{prefix} of {range}; \
                     lower it, or lower network.nodePrefix"
                )
            })
        })
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        self.validate_reserved(&mut problems);
        self.validate_eviction(&mut problems);
        self.validate_durations(&mut problems);
        self.validate_pods(&mut problems);
        self.validate_images(&mut problems);

        problems
    }

    fn validate_reserved(&self, problems: &mut Vec<String>) {
        for (field, amounts) in [("systemReserved", &self.system_reserved), ("kubeReserved", &self.kube_reserved)] {
            let invalid =
                amounts.iter().filter(|(_, text)| text.parse::<Quantity>().map_or(true, Quantity::is_negative));
            problems.extend(
                invalid.map(|(name, text)| format!("kubelet.{field}.{name}: {text:?} is not a valid quantity")),
            );
        }
    }

    fn validate_eviction(&self, problems: &mut Vec<String>) {
        let thresholds = [
            ("evictionHard", self.eviction_hard.as_ref()),
            ("evictionSoft", Some(&self.eviction_soft)),
            ("evictionMinimumReclaim", Some(&self.eviction_minimum_reclaim)),
        ];
        for (field, (signal, text)) in thresholds
            .into_iter()
            .flat_map(|(field, entries)| entries.into_iter().flatten().map(move |entry| (field, entry)))
        {
            if !EVICTION_SIGNALS.contains(&signal.as_str()) {
                problems.push(format!("kubelet.{field}: {signal:?} is not one of {}", EVICTION_SIGNALS.join(", ")));
            }
            if Threshold::parse(text).is_none() {
                problems.push(format!("kubelet.{field}.{signal}: {text:?} is neither a quantity nor a percentage"));
            }
        }

        for signal in self.eviction_soft.keys() {
            if self.eviction_soft_grace_period.get(signal).is_none_or(|text| duration::parse(text).is_none()) {
                problems
                    .push(format!("kubelet.evictionSoftGracePeriod.{signal}: a duration such as 1m30s is required"));
            }
        }
    }

    fn validate_durations(&self, problems: &mut Vec<String>) {
        let durations = [
            ("evictionPressureTransitionPeriod", &self.eviction_pressure_transition_period),
            ("shutdownGracePeriod", &self.shutdown_grace_period),
            ("shutdownGracePeriodCriticalPods", &self.shutdown_grace_period_critical_pods),
            ("imageMinimumGCAge", &self.image_minimum_gc_age),
            ("imageMaximumGCAge", &self.image_maximum_gc_age),
        ];
        for (field, text) in durations.into_iter().filter_map(|(field, text)| Some((field, text.as_ref()?))) {
            if duration::parse(text).is_none() {
                problems.push(format!("kubelet.{field}: {text:?} is not a duration such as 1m30s"));
            }
        }
    }

    fn validate_pods(&self, problems: &mut Vec<String>) {
        let handlers = self.runtime_handlers.iter().filter(|name| !format::dns_label(name).is_empty());
        problems.extend(handlers.map(|name| format!("kubelet.runtimeHandlers: {name:?} is not a valid DNS label")));

        if self.max_pods == Some(0) {
            problems.push("kubelet.maxPods: must be at least 1; omit it for the default of 110".to_owned());
        }

        for pattern in self.allowed_unsafe_sysctls.iter().flatten() {
            let name = pattern.strip_suffix('*').unwrap_or(pattern);
            if name.contains('*') || SysctlNamespace::of(name).is_none() {
                problems.push(format!(
                    "kubelet.allowedUnsafeSysctls: {pattern:?} is not a namespaced sysctl or a prefix such as net.core.*"
                ));
            }
        }
    }

    fn validate_images(&self, problems: &mut Vec<String>) {
        let images = self.image_gc_policy();
        if images.high > 100 || images.low >= images.high {
            problems.push(format!(
                "kubelet.imageGCLowThresholdPercent: {} must be less than imageGCHighThresholdPercent ({}), which must be at most 100",
                images.low, images.high
            ));
        }
        if images.max_age.is_some_and(|limit| limit <= images.min_age) {
            problems.push("kubelet.imageMaximumGCAge: must be longer than imageMinimumGCAge".to_owned());
        }

        if self.max_parallel_image_pulls == Some(0) {
            problems.push("kubelet.maxParallelImagePulls: must be at least 1; omit it for no limit".to_owned());
        }
        if self.serialize_image_pulls == Some(true) && self.max_parallel_image_pulls.is_some_and(|limit| limit > 1) {
            problems.push("kubelet.maxParallelImagePulls: cannot be more than 1 with serializeImagePulls".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_quantity_and_percentage_thresholds() {
        let resolve = |text: &str| Threshold::parse(text).map(|threshold| threshold.resolve(1000));
        assert_eq!(
            [resolve("10%"), resolve("1Ki"), resolve("0%"), resolve("100%")],
            [Some(100), Some(1024), Some(0), Some(1000)]
        );
        assert_eq!([resolve("101%"), resolve("-1"), resolve("x%"), resolve("")], [None; 4]);
    }

    #[test]
    fn omitted_thresholds_are_the_defaults_and_empty_ones_stay_empty() {
        let thresholds = |text: &str| serde_yaml::from_str::<KubeletConfig>(text).unwrap().hard_thresholds();

        for omitted in ["{}", "{evictionHard: null}"] {
            assert_eq!(thresholds(omitted)["memory.available"], "100Mi");
            assert_eq!(thresholds(omitted)["nodefs.available"], "5%");
        }
        assert_eq!(thresholds("{evictionHard: {}}"), StringMap::new());
        assert_eq!(thresholds("{evictionHard: {pid.available: 1%}}").len(), 1);
    }

    #[test]
    fn validation_errors_name_their_field() {
        let parse = |text: &str| serde_yaml::from_str::<KubeletConfig>(text).unwrap().validate();
        assert_eq!(KubeletConfig::default().validate(), Vec::<String>::new());

        let good = "{evictionHard: {memory.available: 5%}, systemReserved: {cpu: 100m}, shutdownGracePeriod: 30s}";
        assert_eq!(parse(good), Vec::<String>::new());

        let bad = "{evictionHard: {disk: 5%}, evictionSoft: {memory.available: much}, kubeReserved: {cpu: few}, shutdownGracePeriod: 30, runtimeHandlers: [No]}";
        let problems = parse(bad).join("\n");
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
    fn image_settings_follow_kubelet() {
        let parse = |text: &str| serde_yaml::from_str::<KubeletConfig>(text).unwrap();
        let defaults = KubeletConfig::default().image_gc_policy();
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        assert_eq!(defaults, ImageGcPolicy { high: 85, low: 80, min_age: minutes(2), max_age: None });

        let custom = parse("{imageGCHighThresholdPercent: 50, imageGCLowThresholdPercent: 0, imageMaximumGCAge: 1h}");
        assert_eq!((custom.validate(), custom.image_gc_policy().max_age), (Vec::new(), Some(minutes(60))));

        for (text, field) in [
            ("{imageGCHighThresholdPercent: 80}", "imageGCLowThresholdPercent"),
            ("{imageGCHighThresholdPercent: 101}", "imageGCLowThresholdPercent"),
            ("{imageMaximumGCAge: 1m}", "imageMaximumGCAge"),
            ("{maxPods: 0}", "maxPods"),
            ("{allowedUnsafeSysctls: ['net.*', kernel.panic]}", "allowedUnsafeSysctls: \"kernel.panic\""),
            ("{serializeImagePulls: true, maxParallelImagePulls: 2}", "maxParallelImagePulls"),
        ] {
            let problems = parse(text).validate();
            assert!(problems.len() == 1 && problems[0].contains(field), "{text}: {problems:?}");
        }

        let pulls = ["{}", "{serializeImagePulls: true}", "{maxParallelImagePulls: 3}"]
            .map(|text| parse(text).parallel_pulls());
        assert_eq!(pulls, [None, Some(1), Some(3)]);
    }

    #[test]
    fn max_pods_must_fit_the_nodes_subnet_in_each_family() {
        let problems = |max_pods: u32, network: &str| {
            let text = format!(
                "{{cluster: c, clusterId: c, name: n1, roles: [node], address: 192.0.2.2, dataDir: /d, pki: {{dir: /p}}, \
                 masters: [{{name: m1, id: 1, address: 192.0.2.1}}], network: {network}, kubelet: {{maxPods: {max_pods}}}}}"
            );
            serde_yaml::from_str::<crate::HostConfig>(&text).unwrap().validate().join("\n")
        };

        assert_eq!(problems(253, "{}"), "");
        assert!(problems(254, "{}").starts_with("kubelet.maxPods: 254 is more than the 253 pod addresses"));
        assert_eq!(problems(509, "{nodePrefix: 23}"), "");

        let dual = "podCidr: '10.244.0.0/16,fd00:1::/56', serviceCidr: '10.96.0.0/16,fd00:2::/112'";
        assert_eq!(problems(253, &format!("{{{dual}}}")), "");
        assert!(problems(253, &format!("{{{dual}, nodePrefix: '24,121'}}")).contains("125 pod addresses"));
    }

    #[test]
    fn splits_shutdown_grace_period() {
        let periods = |total: &str, critical: &str| {
            let text = |text: &str| Some(text.to_owned());
            let config = KubeletConfig {
                shutdown_grace_period: text(total),
                shutdown_grace_period_critical_pods: text(critical),
                ..KubeletConfig::default()
            };
            config.shutdown_grace_periods().map(|periods| (periods.ordinary.as_secs(), periods.critical.as_secs()))
        };

        assert_eq!(
            [periods("30s", "10s"), periods("5s", "10s"), periods("0", "10s")],
            [Some((20, 10)), Some((0, 5)), None]
        );
        assert_eq!(periods("30s", ""), Some((30, 0)));

        let by_default = KubeletConfig::default().shutdown_grace_periods();
        assert_eq!(
            by_default,
            Some(ShutdownGracePeriods { ordinary: Duration::from_secs(90), critical: Duration::from_secs(30) })
        );
    }
}
