//! The files that a host's settings name, and that must exist before it starts.

use raftsman_config::{HostConfig, SchedulerSource};
use std::path::PathBuf;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Read,
    Pem,
    Execute,
    Directory,
}

pub struct NamedFile {
    pub setting: &'static str,
    pub path: PathBuf,
    pub usage: Usage,
}

/// Omits what raftsman creates itself, such as `encryption.keyFile` and the audit log.
pub fn named_files(config: &HostConfig) -> Vec<NamedFile> {
    let mut files = Vec::new();
    let mut add = |setting: &'static str, path: Option<&PathBuf>, usage: Usage| {
        files.extend(path.map(|path| NamedFile { setting, path: path.clone(), usage }));
    };

    if let Some(audit) = &config.audit {
        add("audit.policyFile", Some(&audit.policy_file), Usage::Read);
        add("audit.webhook.configFile", audit.webhook.as_ref().map(|webhook| &webhook.config_file), Usage::Read);
    }
    if let Some(authentication) = &config.authentication {
        add("authentication.tokenFile", authentication.token_file.as_ref(), Usage::Read);
    }
    if let Some(SchedulerSource::File(path)) = config.scheduler.as_ref().map(|scheduler| &scheduler.config) {
        add("scheduler.config", Some(path), Usage::Read);
    }

    if let Some(backup) = &config.backup {
        add("backup.passphraseFile", backup.passphrase_file.as_ref(), Usage::Read);
        if let Some(s3) = &backup.s3 {
            add("backup.s3.caFile", s3.ca_file.as_ref(), Usage::Pem);
            add("backup.s3.credentialsFile", s3.credentials_file.as_ref(), Usage::Read);
        }
    }

    for receiver in &config.alerts {
        add("alerts.urlFile", receiver.url_file.as_ref(), Usage::Read);
        add("alerts.caFile", receiver.ca_file.as_ref(), Usage::Pem);
    }

    add("network.addressHook", config.network.address_hook.as_ref(), Usage::Execute);
    if let Some(cloud) = &config.network.cloud {
        add("network.cloud.exec", cloud.exec.as_ref(), Usage::Execute);
        add("network.cloud.aws.credentialsFile", cloud.aws.as_ref().map(|aws| &aws.credentials_file), Usage::Read);
    }

    for sink in config.logs.iter().flat_map(|logs| &logs.sinks) {
        add("logs.sinks.caFile", sink.ca_file.as_ref(), Usage::Pem);
        add("logs.sinks.certFile", sink.cert_file.as_ref(), Usage::Pem);
        add("logs.sinks.keyFile", sink.key_file.as_ref(), Usage::Pem);
        add("logs.sinks.credentialsFile", sink.credentials_file.as_ref(), Usage::Read);
        add("logs.sinks.headersFile", sink.headers_file.as_ref(), Usage::Read);
    }

    add("registries.credentialsFile", config.registries.credentials_file.as_ref(), Usage::Read);
    for tls in config.registries.configs.values().filter_map(|registry| registry.tls.as_ref()) {
        add("registries.configs.tls.ca_file", tls.ca_file.as_ref(), Usage::Pem);
        add("registries.configs.tls.cert_file", tls.cert_file.as_ref(), Usage::Pem);
        add("registries.configs.tls.key_file", tls.key_file.as_ref(), Usage::Pem);
    }
    if let Some(providers) = &config.registries.credential_providers {
        add("registries.credentialProviders.config", Some(&providers.config), Usage::Read);
        add("registries.credentialProviders.binDir", Some(&providers.bin_dir), Usage::Directory);
    }

    files
}
