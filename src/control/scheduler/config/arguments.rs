//! Plugin arguments (`pluginConfig`) and their defaults.
//!
//! Mirrors Kubernetes' `pkg/scheduler/apis/config/types_pluginargs.go` and
//! `pkg/scheduler/apis/config/validation/validation_pluginargs.go`.

use crate::amounts::ResourceName;
use crate::plugins::{MAX_NODE_SCORE, Scoring, ShapePoint, Strategy};
use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// Maximum score in a shape, as upstream. It is scaled to node scores of up to 100.
const MAX_SHAPE_SCORE: i64 = 10;
const SHAPE_FIELD: &str = "scoringStrategy.requestedToCapacityRatio.shape";

/// Why a plugin's arguments are invalid.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentError {
    #[error(transparent)]
    Decode(#[from] serde_json::Error),
    #[error("{plugin:?} takes no arguments")]
    NoArguments { plugin: String },
    #[error("{field}: {value} is not between 0 and {max}")]
    OutOfRange { field: String, value: i64, max: i64 },
    #[error("scoringStrategy.type: {name:?} is not one of LeastAllocated, MostAllocated, RequestedToCapacityRatio")]
    UnknownStrategy { name: String },
    #[error("{SHAPE_FIELD}: at least one point must be specified")]
    EmptyShape,
    #[error("{SHAPE_FIELD}: utilization values must be sorted in increasing order")]
    UnsortedShape,
    #[error("defaultingType: {name:?} is not one of System, List")]
    UnknownDefaultingType { name: String },
    #[error("defaultConstraints: requires defaultingType List instead of System")]
    ConstraintsWithSystemDefaults,
    #[error("defaultConstraints.labelSelector: must be empty; it is derived from the pod's Services and workload")]
    ConstraintSelector,
}

/// The plugin arguments of one profile.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PluginArgs {
    /// `NodeResourcesFit`: resources to ignore. A name that ends with `/` matches its whole group.
    pub ignored: Vec<String>,
    /// `NodeResourcesFit`: the scoring strategy.
    pub scoring: Scoring,
    /// `NodeResourcesBalancedAllocation`: resources to balance; CPU and memory if empty.
    pub balanced: Vec<ResourceName>,
    /// `NodeAffinity`: affinity added to every pod.
    pub added_affinity: Option<NodeAffinity>,
    /// `PodTopologySpread`: constraints for pods that set none; upstream's defaults if `None`.
    pub spread: Option<Vec<TopologySpreadConstraint>>,
    /// `InterPodAffinity`.
    pub affinity: AffinityWeights,
    /// `DefaultPreemption`: the minimum number of candidate nodes.
    pub candidates: CandidateLimits,
}

/// How the terms of existing pods affect the score of an incoming pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AffinityWeights {
    /// `hardPodAffinityWeight`.
    pub required: i64,
    /// `ignorePreferredTermsOfExistingPods`: existing pods' preferences count only for incoming pods that have terms of
    /// their own.
    pub ignore_existing_preferred: bool,
}

impl Default for AffinityWeights {
    fn default() -> Self {
        Self { required: 1, ignore_existing_preferred: false }
    }
}

/// How many preemption candidates to look for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateLimits {
    /// `minCandidateNodesPercentage`.
    pub percent: usize,
    /// `minCandidateNodesAbsolute`.
    pub min: usize,
}

impl Default for CandidateLimits {
    fn default() -> Self {
        Self { percent: 10, min: 100 }
    }
}

impl CandidateLimits {
    pub fn for_cluster(self, nodes: usize) -> usize {
        (nodes.saturating_mul(self.percent) / 100).max(self.min)
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct FitArgs {
    ignored_resources: Vec<String>,
    ignored_resource_groups: Vec<String>,
    scoring_strategy: Option<StrategyFile>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct StrategyFile {
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(default)]
    resources: Vec<ResourceSpec>,
    requested_to_capacity_ratio: Option<Ratio>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ResourceSpec {
    name: String,
    #[serde(default)]
    weight: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Ratio {
    #[serde(default)]
    shape: Vec<Point>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Point {
    utilization: i64,
    score: i64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct BalancedArgs {
    resources: Vec<ResourceSpec>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct NodeAffinityArgs {
    added_affinity: Option<NodeAffinity>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct SpreadArgs {
    default_constraints: Vec<TopologySpreadConstraint>,
    defaulting_type: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct PodAffinityArgs {
    hard_pod_affinity_weight: Option<i64>,
    ignore_preferred_terms_of_existing_pods: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct PreemptionArgs {
    min_candidate_nodes_percentage: Option<i64>,
    min_candidate_nodes_absolute: Option<i64>,
}

/// `bindTimeoutSeconds` is accepted and ignored: volume binding has no timeout.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct VolumeArgs {
    #[serde(rename = "bindTimeoutSeconds")]
    _bind_timeout_seconds: IgnoredAny,
}

fn parse_args<T: for<'de> Deserialize<'de>>(args: &Value) -> Result<T, serde_json::Error> {
    let mut args = args.clone();
    if let Some(fields) = args.as_object_mut() {
        fields.remove("apiVersion");
        fields.remove("kind");
    }
    if args.is_null() {
        args = Value::Object(serde_json::Map::new());
    }

    serde_json::from_value(args)
}

/// Checks that a value is in `0..=max`.
fn check_range(field: &str, value: i64, max: i64) -> Result<i64, ArgumentError> {
    if (0..=max).contains(&value) {
        Ok(value)
    } else {
        Err(ArgumentError::OutOfRange { field: field.to_owned(), value, max })
    }
}

fn resources(specs: &[ResourceSpec]) -> Result<Vec<(ResourceName, i64)>, ArgumentError> {
    let parse = |spec: &ResourceSpec| {
        let weight = check_range("resources.weight", spec.weight, 100)?.max(1);
        Ok((ResourceName::from_name(&spec.name), weight))
    };
    specs.iter().map(parse).collect()
}

fn scoring(file: &StrategyFile) -> Result<Scoring, ArgumentError> {
    let strategy = match file.kind.as_str() {
        "" | "LeastAllocated" => Strategy::LeastAllocated,
        "MostAllocated" => Strategy::MostAllocated,
        "RequestedToCapacityRatio" => Strategy::RequestedToCapacityRatio(shape(file)?),
        other => return Err(ArgumentError::UnknownStrategy { name: other.to_owned() }),
    };

    let resources = resources(&file.resources)?;
    let default = Scoring::default();
    Ok(Scoring { strategy, resources: if resources.is_empty() { default.resources } else { resources } })
}

fn shape(file: &StrategyFile) -> Result<Vec<ShapePoint>, ArgumentError> {
    let points = file.requested_to_capacity_ratio.as_ref().map(|ratio| &ratio.shape[..]).unwrap_or_default();
    if points.is_empty() {
        return Err(ArgumentError::EmptyShape);
    }

    let mut shape: Vec<ShapePoint> = Vec::new();
    for point in points {
        let utilization = check_range(&format!("{SHAPE_FIELD}.utilization"), point.utilization, 100)?;
        let score = check_range(&format!("{SHAPE_FIELD}.score"), point.score, MAX_SHAPE_SCORE)?;
        if shape.last().is_some_and(|previous| previous.utilization >= utilization) {
            return Err(ArgumentError::UnsortedShape);
        }

        shape.push(ShapePoint { utilization, score: score * (MAX_NODE_SCORE / MAX_SHAPE_SCORE) });
    }

    Ok(shape)
}

fn constraints(args: SpreadArgs) -> Result<Option<Vec<TopologySpreadConstraint>>, ArgumentError> {
    match args.defaulting_type.as_str() {
        "" | "System" if args.default_constraints.is_empty() => Ok(None),
        "" | "System" => Err(ArgumentError::ConstraintsWithSystemDefaults),
        "List" if args.default_constraints.iter().any(|constraint| constraint.label_selector.is_some()) => {
            Err(ArgumentError::ConstraintSelector)
        }
        "List" => Ok(Some(args.default_constraints)),
        other => Err(ArgumentError::UnknownDefaultingType { name: other.to_owned() }),
    }
}

impl PluginArgs {
    /// Applies one plugin's arguments.
    pub fn apply(&mut self, plugin: &str, args: &Value) -> Result<(), ArgumentError> {
        match plugin {
            "NodeResourcesFit" => {
                let args: FitArgs = parse_args(args)?;
                let groups = args.ignored_resource_groups.iter().map(|group| format!("{group}/"));
                self.ignored = args.ignored_resources.iter().cloned().chain(groups).collect();
                self.scoring = args.scoring_strategy.as_ref().map(scoring).transpose()?.unwrap_or_default();
            }
            "NodeResourcesBalancedAllocation" => {
                let args: BalancedArgs = parse_args(args)?;
                self.balanced = resources(&args.resources)?.into_iter().map(|(resource, _)| resource).collect();
            }
            "NodeAffinity" => self.added_affinity = parse_args::<NodeAffinityArgs>(args)?.added_affinity,
            "PodTopologySpread" => self.spread = constraints(parse_args(args)?)?,
            "InterPodAffinity" => {
                let args: PodAffinityArgs = parse_args(args)?;
                let required = args.hard_pod_affinity_weight.unwrap_or(AffinityWeights::default().required);
                let required = check_range("hardPodAffinityWeight", required, 100)?;

                self.affinity = AffinityWeights {
                    required,
                    ignore_existing_preferred: args.ignore_preferred_terms_of_existing_pods,
                };
            }
            super::extension_points::PREEMPTION => {
                let args: PreemptionArgs = parse_args(args)?;
                let default = CandidateLimits::default();
                let number = |name, value: Option<i64>, default: usize, max| {
                    let Some(value) = value else { return Ok(default) };
                    check_range(name, value, max).map(|number| usize::try_from(number).unwrap_or(default))
                };

                let percent = args.min_candidate_nodes_percentage;
                self.candidates = CandidateLimits {
                    percent: number("minCandidateNodesPercentage", percent, default.percent, 100)?,
                    min: number("minCandidateNodesAbsolute", args.min_candidate_nodes_absolute, default.min, i64::MAX)?,
                };
            }
            "VolumeBinding" => {
                parse_args::<VolumeArgs>(args)?;
            }
            other => return Err(ArgumentError::NoArguments { plugin: other.to_owned() }),
        }

        Ok(())
    }
}
