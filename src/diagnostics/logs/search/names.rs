//! The ways in which a query names pods: by a pattern, or by their workload.

use super::query::QueryError;
use crate::model::ContainerSource;

/// The built-in controllers of pods, with their short names.
const CONTROLLERS: [(&str, &str); 7] = [
    ("Deployment", "deploy"),
    ("StatefulSet", "sts"),
    ("DaemonSet", "ds"),
    ("ReplicaSet", "rs"),
    ("ReplicationController", "rc"),
    ("Job", "job"),
    ("CronJob", "cj"),
];

/// The built-in controller that kubectl would take `name` for, such as `deploy` or `Deployments.apps`.
pub fn controller_kind(name: &str) -> Option<&'static str> {
    let name = name.split('.').next()?.to_ascii_lowercase();
    let singular = name.strip_suffix('s').unwrap_or(&name);

    let known = CONTROLLERS.into_iter().find(|(kind, short)| kind.eq_ignore_ascii_case(singular) || *short == name);
    known.map(|(kind, _)| kind)
}

/// `NAME` or `KIND/NAME`.
#[derive(Clone)]
pub(super) struct WorkloadName {
    pub kind: Option<String>,
    pub name: String,
}

impl WorkloadName {
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let invalid = |reason: &str| QueryError(format!("workload={text:?}: {reason}"));

        let (kind, name) = text.split_once('/').map_or((None, text), |(kind, name)| (Some(kind), name));
        if kind == Some("") || name.is_empty() || !name.chars().all(is_name_character) {
            return Err(invalid("must be NAME or KIND/NAME, with one exact name"));
        }

        let kind = kind.and_then(|kind| controller_kind(kind).or(kind.split('.').next()));
        match kind.map(str::to_ascii_lowercase).as_deref() {
            Some("svc" | "service" | "services") => {
                Err(invalid("a Service controls no pods; select them by its labels"))
            }
            Some("po" | "pod" | "pods") => Err(invalid("a pod is not a workload; use the filter for pods")),
            _ => Ok(Self { kind: kind.map(str::to_owned), name: name.to_owned() }),
        }
    }

    /// The Deployment or CronJob under whose name the pods of this ReplicaSet or Job may be stored.
    pub fn owner_name(&self) -> Option<&str> {
        let (owner, _) = self.name.rsplit_once('-')?;
        matches!(self.kind.as_deref(), Some("ReplicaSet" | "Job")).then_some(owner)
    }

    /// A value of `workload` with which a host of any release lists at least these pods.
    pub fn for_listing(&self) -> Option<String> {
        match &self.kind {
            Some(_) if self.owner_name().is_some() => None,
            Some(kind) => Some(format!("{kind}/{}", self.name)),
            None => Some(self.name.clone()),
        }
    }

    /// Rejects a likely typing error. The kind of a custom resource is taken on trust only if it is capitalized.
    pub fn check_kind_without_pods(&self) -> Result<(), QueryError> {
        let Some(kind) = self.kind.as_ref().filter(|kind| !kind.starts_with(char::is_uppercase)) else { return Ok(()) };

        Err(QueryError(format!("workload: {kind:?} is no built-in kind, and no selected pod has such a controller")))
    }

    pub fn selects(&self, source: &ContainerSource) -> bool {
        let Some(stored) = &source.workload else { return false };
        let label = |key: &str| source.labels.get(key);

        match (self.kind.as_deref(), stored.kind.as_str()) {
            (Some("ReplicaSet"), "Deployment") => {
                label("pod-template-hash").is_some_and(|hash| self.name == format!("{}-{hash}", stored.name))
            }
            (Some("Job"), "CronJob") => label("batch.kubernetes.io/job-name").or(label("job-name")) == Some(&self.name),
            (kind, _) => stored.name == self.name && kind.is_none_or(|kind| kind.eq_ignore_ascii_case(&stored.kind)),
        }
    }
}

fn is_name_character(character: char) -> bool {
    matches!(character, 'a'..='z' | '0'..='9' | '-' | '.')
}

pub fn is_pod_pattern(name: &str) -> bool {
    name.contains('*')
}

/// Rejects what no object can be named. That includes regular expressions, which would match nothing.
pub(super) fn check_name(parameter: &str, name: &str) -> Result<(), QueryError> {
    let allows_pattern = parameter == "pod";
    let is_allowed = |character| is_name_character(character) || (allows_pattern && character == '*');
    if name.chars().all(is_allowed) && !name.contains(".*") {
        return Ok(());
    }

    let expected =
        if allows_pattern { "a name or a pattern such as web-*, not a regular expression" } else { "one exact name" };
    Err(QueryError(format!("{parameter}={name:?}: must be {expected}")))
}

/// `*` stands for any text.
pub(super) fn matches_pattern(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));

    let Some(inner) = name.strip_prefix(prefix).and_then(|name| name.strip_suffix(suffix)) else { return false };
    middle.split('*').try_fold(inner, |unread, part| unread.split_once(part).map(|(_, after)| after)).is_some()
}
