//! `create deployment` and `create job`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create_deployment.go` and `create_job.go`.

use anyhow::bail;
use clap::Args;
use serde_json::{Value, json};

/// `create deployment`.
#[derive(Debug, Args)]
pub(super) struct Deployment {
    /// Name of the deployment
    name: String,
    /// Image to run; several images give one container each
    #[arg(long, required = true, value_name = "IMAGE", value_delimiter = ',')]
    image: Vec<String>,
    /// Number of replicas
    #[arg(short, long, default_value_t = 1, value_name = "N")]
    replicas: u32,
    /// Port that the container exposes
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// The command and its arguments, after --
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Deployment {
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        if self.image.len() > 1 && !self.command.is_empty() {
            bail!("a command cannot be combined with more than one --image");
        }

        let mut containers = containers(&self.image);
        if let Some(first) = containers.first_mut() {
            if !self.command.is_empty() {
                first["command"] = json!(self.command);
            }
            if let Some(port) = self.port {
                first["ports"] = json!([{"containerPort": port}]);
            }
        }

        let labels = json!({"app": self.name});
        Ok(json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": self.name, "labels": labels},
            "spec": {
                "replicas": self.replicas,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
            },
        }))
    }
}

/// `create job`.
#[derive(Debug, Args)]
pub(super) struct Job {
    /// Name of the job
    name: String,
    /// Image to run
    #[arg(long, value_name = "IMAGE", required_unless_present = "from")]
    image: Option<String>,
    /// Not supported
    #[arg(long, value_name = "cronjob/NAME", hide = true)]
    from: Option<String>,
    /// The command and its arguments, after --
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Job {
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        if let Some(from) = &self.from {
            bail!("--from {from}: creating a job from a cron job is not supported; use --image");
        }
        let mut container = json!({"name": self.name, "image": self.image});
        if !self.command.is_empty() {
            container["command"] = json!(self.command);
        }
        let pod = json!({"spec": {"containers": [container], "restartPolicy": "Never"}});
        let metadata = json!({"name": self.name});
        Ok(json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": {"template": pod}}))
    }
}

/// A container per image, named after it.
fn containers(images: &[String]) -> Vec<Value> {
    let mut names: Vec<String> = Vec::new();
    let name = |image: &String| {
        let last = image.rsplit('/').next().unwrap_or_default();
        let last = last.split(['@', ':']).next().unwrap_or_default();
        let base: String =
            last.to_lowercase().chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();

        let name = match names.iter().filter(|known| **known == base).count() {
            0 => base.clone(),
            count => format!("{base}-{}", count + 1),
        };
        names.push(base);
        json!({"name": name, "image": image})
    };

    images.iter().map(name).collect()
}
