//! Determines which cluster a kubeconfig selects, without contacting any server.

use crate::kubeconfig::{AccessError, InvalidKubeconfig, KubeconfigFiles, MASTERS_EXTENSION};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kube::config::Kubeconfig;
use std::path::Path;

/// The cluster of a kubeconfig's context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectedCluster {
    /// The cluster's name in the kubeconfig.
    pub cluster: String,
    /// The URL that standard clients use.
    pub server: String,
    /// URLs of all masters, if raftsman generated the file.
    pub masters: Vec<String>,
    /// The CA certificate, if the file has one.
    pub ca_pem: Option<String>,
}

impl SelectedCluster {
    /// Selects `cluster` if given, else the cluster of `context`, else that of the current context. `None` if there is
    /// no such entry.
    pub fn from_kubeconfig(kubeconfig: &Kubeconfig, context: Option<&str>, cluster: Option<&str>) -> Option<Self> {
        let context_cluster = || {
            let name = context.or(kubeconfig.current_context.as_deref())?;
            let context = kubeconfig.contexts.iter().find(|entry| entry.name == name)?;
            Some(context.context.as_ref()?.cluster.as_str())
        };
        let name = cluster.or_else(context_cluster)?;
        let entry = kubeconfig.clusters.iter().find(|entry| entry.name == name)?.cluster.as_ref()?;

        let extensions = entry.extensions.iter().flatten().filter(|extension| extension.name == MASTERS_EXTENSION);
        let masters = extensions.filter_map(|extension| extension.extension.get("servers")?.as_array()).flatten();
        let inline = entry.certificate_authority_data.as_ref().and_then(|data| STANDARD.decode(data).ok());
        let ca_pem = inline.or_else(|| std::fs::read(entry.certificate_authority.as_ref()?).ok());

        Some(Self {
            cluster: name.to_owned(),
            server: entry.server.clone().unwrap_or_default(),
            masters: masters.filter_map(|server| server.as_str().map(str::to_owned)).collect(),
            ca_pem: ca_pem.and_then(|pem| String::from_utf8(pem).ok()),
        })
    }

    /// Reads the files named by `--kubeconfig` or `KUBECONFIG`, and returns them too. `None` if neither is set.
    ///
    /// # Errors
    /// Fails if the files are missing or unreadable, or select no cluster.
    pub fn from_explicit_files(flag: Option<&Path>) -> Result<Option<(Self, KubeconfigFiles)>, AccessError> {
        let files = match KubeconfigFiles::find(flag) {
            Err(AccessError::NotFound { .. }) => return Ok(None),
            lookup => lookup?,
        };
        if !files.is_explicit {
            return Ok(None);
        }

        match Self::from_kubeconfig(&files.read()?, None, None) {
            Some(selected) => Ok(Some((selected, files))),
            None => Err(AccessError::Invalid { file: files.names(), source: InvalidKubeconfig::NoCluster }),
        }
    }
}
