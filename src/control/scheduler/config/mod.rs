//! Parses and validates `KubeSchedulerConfiguration`, and provides its defaults.
//!
//! Mirrors Kubernetes' `pkg/scheduler/apis/config/validation/validation.go`.

mod arguments;
mod extender;
mod extension_points;
mod file;

pub use arguments::{AffinityWeights, CandidateLimits, PluginArgs};
pub use extender::{Extender, ExtenderTls};
pub use extension_points::PluginSettings;

use crate::plugins;
use file::{File, ProfileFile};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The scheduler of pods that set no `schedulerName`.
pub const DEFAULT_SCHEDULER_NAME: &str = "default-scheduler";

/// All profiles and their shared settings.
#[derive(Debug, Clone, PartialEq)]
pub struct Configuration {
    /// At least one.
    pub profiles: Vec<Profile>,
    pub extenders: Vec<Extender>,
    /// Delay after a pod's first failed attempt; doubles with each further one.
    pub initial_backoff: Duration,
    pub max_backoff: Duration,
}

/// A scheduling profile.
#[derive(Debug, Clone, PartialEq)]
pub struct Profile {
    /// `spec.schedulerName` of its pods.
    pub name: Arc<str>,
    /// `percentageOfNodesToScore`. If `None`, the percentage decreases with cluster size.
    pub percentage: Option<usize>,
    /// Settings per plugin, in the order of [`plugins::all`]; empty means the defaults.
    pub plugin_settings: Vec<PluginSettings>,
    /// Whether preemption is enabled.
    pub preempts: bool,
    /// `pluginConfig`.
    pub arguments: PluginArgs,
}

impl Default for Profile {
    fn default() -> Self {
        let percentage = None;
        let plugin_settings = Vec::new();
        let arguments = PluginArgs::default();
        Self { name: DEFAULT_SCHEDULER_NAME.into(), percentage, plugin_settings, preempts: true, arguments }
    }
}

impl Default for Configuration {
    fn default() -> Self {
        Self {
            profiles: vec![Profile::default()],
            extenders: Vec::new(),
            initial_backoff: Duration::from_millis(250),
            max_backoff: Duration::from_secs(10),
        }
    }
}

fn percentage(value: Option<i64>) -> Result<Option<usize>, String> {
    match value {
        None | Some(0) => Ok(None),
        Some(value @ 1..=100) => Ok(usize::try_from(value).ok()),
        Some(value) => Err(format!("percentageOfNodesToScore: {value} is not between 0 and 100")),
    }
}

fn profile(file: &ProfileFile, is_only: bool, global_percentage: Option<usize>) -> Result<Profile, Vec<String>> {
    let plugins = plugins::all(&PluginArgs::default());
    let names: Vec<&str> = plugins.iter().map(|plugin| plugin.name()).collect();
    let mut problems = extension_points::validate(&file.plugins, &names);

    let name = match file.scheduler_name.as_deref() {
        None | Some("") if is_only => DEFAULT_SCHEDULER_NAME,
        None | Some("") => {
            problems.push("schedulerName: required when there are multiple profiles".to_owned());
            ""
        }
        Some(name) => name,
    };

    let mut arguments = PluginArgs::default();
    let mut seen = BTreeSet::new();
    for config in &file.plugin_config {
        if !seen.insert(&config.name) {
            problems.push(format!("pluginConfig: duplicate entry for {}", config.name));
        }
        if let Err(error) = arguments.apply(&config.name, &config.args) {
            problems.push(format!("pluginConfig {}: {error}", config.name));
        }
    }

    let percentage = percentage(file.percentage_of_nodes_to_score).unwrap_or_else(|reason| {
        problems.push(reason);
        None
    });

    if !problems.is_empty() {
        return Err(problems);
    }

    let plugin_settings = plugins
        .iter()
        .map(|plugin| extension_points::settings(&file.plugins, plugin.name(), plugin.weight()))
        .collect();
    let preempts = extension_points::preempts(&file.plugins);
    Ok(Profile {
        name: name.into(),
        percentage: percentage.or(global_percentage),
        plugin_settings,
        preempts,
        arguments,
    })
}

impl Configuration {
    /// Parses a `KubeSchedulerConfiguration`.
    ///
    /// # Errors
    /// All validation errors, each with its field path.
    pub fn parse(json: &Value) -> Result<Self, Vec<String>> {
        let file: File = serde_json::from_value(json.clone()).map_err(|error| vec![error.to_string()])?;

        let mut problems = Vec::new();
        if file.kind != "KubeSchedulerConfiguration" || file.api_version != "kubescheduler.config.k8s.io/v1" {
            problems.push(format!(
                "found {} {}, expected kubescheduler.config.k8s.io/v1 KubeSchedulerConfiguration",
                file.api_version, file.kind
            ));
        }

        let mut config = Self::default();
        let mut seconds = |name: &str, value: Option<i64>, default: Duration| match value.map(u64::try_from) {
            None => default,
            Some(Ok(seconds @ 1..)) => Duration::from_secs(seconds),
            Some(_) => {
                problems.push(format!("{name}: must be greater than 0"));
                default
            }
        };
        config.initial_backoff =
            seconds("podInitialBackoffSeconds", file.pod_initial_backoff_seconds, config.initial_backoff);
        config.max_backoff = seconds("podMaxBackoffSeconds", file.pod_max_backoff_seconds, config.max_backoff);
        if config.max_backoff < config.initial_backoff {
            problems.push("podMaxBackoffSeconds: must not be less than podInitialBackoffSeconds".to_owned());
        }

        let global_percentage = percentage(file.percentage_of_nodes_to_score).unwrap_or_else(|reason| {
            problems.push(reason);
            None
        });

        let default = [ProfileFile::default()];
        let profiles = if file.profiles.is_empty() { &default[..] } else { &file.profiles[..] };
        config.profiles.clear();
        for (position, value) in profiles.iter().enumerate() {
            match profile(value, profiles.len() == 1, global_percentage) {
                Ok(profile) if config.profiles.iter().any(|other| other.name == profile.name) => {
                    problems.push(format!("profiles[{position}].schedulerName: duplicate name {:?}", profile.name));
                }
                Ok(profile) => config.profiles.push(profile),
                Err(errors) => {
                    problems.extend(errors.into_iter().map(|reason| format!("profiles[{position}].{reason}")))
                }
            }
        }

        problems.extend(extender::validate(&file.extenders));
        let managed = file.extenders.iter().flat_map(|extender| &extender.managed_resources);
        let ignored: Vec<String> =
            managed.filter(|resource| resource.ignored_by_scheduler).map(|resource| resource.name.clone()).collect();
        config.profiles.iter_mut().for_each(|profile| profile.arguments.ignored.extend(ignored.iter().cloned()));
        config.extenders = file.extenders;

        if problems.is_empty() { Ok(config) } else { Err(problems) }
    }
}

#[cfg(test)]
mod tests;
