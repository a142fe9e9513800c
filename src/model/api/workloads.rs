//! Labels and annotations shared by workload kinds and their controllers.

/// Annotation of a DaemonSet: its template generation, which starts at 1 and counts template changes.
pub const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";
/// Label of a DaemonSet's pods: the template generation they were created from.
pub const POD_TEMPLATE_GENERATION: &str = "pod-template-generation";
/// Label of pods: the controller revision they were created from.
pub const REVISION_HASH: &str = "controller-revision-hash";
