//! Builds a Job's pods.

use super::job_pods::{COMPLETION_INDEX, JobPod};
use super::{SyncContext, TRACKING_FINALIZER, failure_policy};
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod};
use raftsman_apimachinery::names;
use raftsman_reconciler::pods;

const FAILURE_COUNT_ANNOTATION: &str = "batch.kubernetes.io/job-index-failure-count";
const IGNORED_FAILURE_COUNT_ANNOTATION: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
const INDEX_ENV_VAR: &str = "JOB_COMPLETION_INDEX";

/// How often an index had failed when a pod was created for it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Failures {
    /// Failures that count against the limit.
    pub counted: i32,
    ignored: i32,
}

impl Failures {
    pub fn total(self) -> i32 {
        self.counted.saturating_add(self.ignored)
    }
}

pub(super) fn failures(pod: &Pod) -> Failures {
    let number = |key: &str| {
        let annotation = pod.metadata.annotations.as_ref().and_then(|all| all.get(key)?.parse().ok());
        annotation.unwrap_or(0)
    };
    Failures { counted: number(FAILURE_COUNT_ANNOTATION), ignored: number(IGNORED_FAILURE_COUNT_ANNOTATION) }
}

/// The `generateName` prefix.
pub(super) fn prefix(ctx: &SyncContext<'_>, index: Option<u32>) -> String {
    let suffix = index.map_or_else(|| "-".to_owned(), |index| format!("-{index}-"));
    let mut len = ctx.subject.name().len().min(names::MAX_PREFIX_LENGTH.saturating_sub(suffix.len()));
    while !ctx.subject.name().is_char_boundary(len) {
        len -= 1;
    }
    format!("{}{suffix}", &ctx.subject.name()[..len])
}

/// Builds a pod. `replaced` is the previous, failed pod of the same index.
pub(super) fn pod(ctx: &SyncContext<'_>, name: &str, index: Option<u32>, replaced: Option<&JobPod>) -> Pod {
    let template = &ctx.spec.template;
    let mut pod = pods::from_template(template, &ctx.subject, name, prefix(ctx, index));
    let finalizers = pod.metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|finalizer| finalizer == TRACKING_FINALIZER) {
        finalizers.push(TRACKING_FINALIZER.to_owned());
    }

    if let Some(index) = index {
        let annotations = pod.metadata.annotations.get_or_insert_default();
        annotations.insert(COMPLETION_INDEX.to_owned(), index.to_string());
        if ctx.spec.backoff_limit_per_index.is_some() {
            let mut count = replaced.map(|replaced| failures(&replaced.decoded())).unwrap_or_default();
            if let Some(replaced) = replaced {
                let counts = failure_policy::counts(ctx.spec, &replaced.decoded());
                let counter = if counts { &mut count.counted } else { &mut count.ignored };
                *counter = counter.saturating_add(1);
            }
            annotations.insert(FAILURE_COUNT_ANNOTATION.to_owned(), count.counted.to_string());
            if count.ignored > 0 {
                annotations.insert(IGNORED_FAILURE_COUNT_ANNOTATION.to_owned(), count.ignored.to_string());
            }
        }

        pod.metadata.labels.get_or_insert_default().insert(COMPLETION_INDEX.to_owned(), index.to_string());
        let spec = pod.spec.get_or_insert_default();
        spec.hostname = Some(format!("{}-{index}", ctx.subject.name()));
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        containers.for_each(add_index_env);
    }

    pod
}

/// Sets `JOB_COMPLETION_INDEX`, unless the container defines it.
fn add_index_env(container: &mut Container) {
    let env = container.env.get_or_insert_default();
    if env.iter().any(|variable| variable.name == INDEX_ENV_VAR) {
        return;
    }
    let field = ObjectFieldSelector { api_version: None, field_path: format!("metadata.labels['{COMPLETION_INDEX}']") };
    env.push(EnvVar {
        name: INDEX_ENV_VAR.to_owned(),
        value_from: Some(EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() }),
        ..EnvVar::default()
    });
}
