//! The subcommands of `create` that generate an object from flags.

use crate::create::data::ConfigMap;
use crate::create::priority::PriorityClass;
use crate::create::secret::Secret;
use crate::create::service::Service;
use crate::create::workload::{Deployment, Job};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

/// Objects that can be created without a manifest.
#[derive(Debug, Subcommand)]
pub(super) enum Generator {
    /// Create a namespace
    #[command(visible_alias = "ns")]
    Namespace(NameArg),
    /// Create a service account
    #[command(name = "serviceaccount", visible_alias = "sa")]
    ServiceAccount(NameArg),
    /// Create a config map from literal values and files
    #[command(name = "configmap", visible_alias = "cm")]
    ConfigMap(ConfigMap),
    /// Create a secret from literal values and files
    #[command(subcommand)]
    Secret(Secret),
    /// Create a deployment that runs an image
    #[command(visible_alias = "deploy")]
    Deployment(Deployment),
    /// Create a job that runs an image
    Job(Job),
    /// Create a priority class
    #[command(name = "priorityclass", visible_alias = "pc")]
    PriorityClass(PriorityClass),
    /// Create a service for the pods with the label app=NAME
    #[command(subcommand, visible_alias = "svc")]
    Service(Service),
}

/// Arguments of a kind that takes only a name.
#[derive(Debug, Args)]
pub(super) struct NameArg {
    /// Name of the object
    name: String,
}

impl Generator {
    pub(super) fn subcommand_name(&self) -> &'static str {
        match self {
            Self::Namespace(_) => "namespace",
            Self::ServiceAccount(_) => "serviceaccount",
            Self::ConfigMap(_) => "configmap",
            Self::Secret(_) => "secret",
            Self::Deployment(_) => "deployment",
            Self::Job(_) => "job",
            Self::PriorityClass(_) => "priorityclass",
            Self::Service(_) => "service",
        }
    }

    pub(super) fn is_namespaced(&self) -> bool {
        !matches!(self, Self::Namespace(_) | Self::PriorityClass(_))
    }

    /// `kind.group/name`, as kubectl prints it.
    pub(super) fn qualified_name(&self, name: &str) -> String {
        let group = match self {
            Self::Deployment(_) => ".apps",
            Self::Job(_) => ".batch",
            Self::PriorityClass(_) => ".scheduling.k8s.io",
            _ => "",
        };
        format!("{}{group}/{name}", self.subcommand_name())
    }

    /// Generates the object.
    ///
    /// # Errors
    /// Fails if a flag is invalid or a file cannot be read.
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        let bare_object =
            |kind: &str, name: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        match self {
            Self::Namespace(args) => Ok(bare_object("Namespace", &args.name)),
            Self::ServiceAccount(args) => Ok(bare_object("ServiceAccount", &args.name)),
            Self::ConfigMap(map) => map.object(),
            Self::Secret(secret) => secret.object(),
            Self::Deployment(deployment) => deployment.object(),
            Self::Job(job) => job.object(),
            Self::PriorityClass(class) => Ok(class.object()),
            Self::Service(service) => service.object(),
        }
    }
}
