//! The host configuration file (`raftsman serve --config FILE`), the cluster file, and the settings that they share.

mod alerts;
mod audit;
pub mod audit_policy;
mod authentication;
mod backend;
mod backup;
mod cloud;
mod cluster;
mod dns;
mod encryption;
mod families;
mod file;
mod host;
mod join;
mod key_dir;
mod kubelet;
mod lease_page;
mod load_balancer;
mod log_sinks;
mod logs;
mod names;
mod network;
mod registration;
mod registries;
mod scheduler;
mod settings;
mod store_quota;
mod timing;

pub use alerts::{AlertReceiver, AlertReceiverKind};
pub use audit::{AuditConfig, AuditLogConfig, AuditWebhookConfig};
pub use authentication::{
    AnonymousCondition, AnonymousConfig, AuthenticationConfig, Claim, ClaimMappings, ClaimRule, ExtraMapping,
    JwtAuthenticator, PrefixedClaim, TokenIssuer, UserRule,
};
pub use backend::{BackendName, OverlayConfig};
pub use backup::{BackupConfig, Interval, S3Config};
pub use cloud::{AwsConfig, CloudConfig};
pub use cluster::{
    ClusterFile, ClusterFileError, GatewayClasses, HostEntry, HostFile, HostSshConfig, ProxyConfig, SshConfig,
};
pub use dns::{DNS_CONFIG_KEY, DNS_CONFIG_MAP, DnsCacheConfig, DnsConfig, DnsConfigError, NameServer};
pub use encryption::EncryptionConfig;
pub use families::PerFamily;
pub use file::{ConfigFileError, DEFAULT_CONFIG, read_config_file};
pub use host::{CERTIFICATE_EXPIRY_ANNOTATION, HostConfig, MasterAddress, Pki, Ports, Role};
pub use join::{CaResponse, JoinRequest, JoinResponse};
pub use key_dir::{NODE_SECRETS_KEY_FILE, key_dir_beside};
pub use kubelet::{EVICTION_SIGNALS, ImageGcPolicy, KubeletConfig, ShutdownGracePeriods, Threshold};
pub use lease_page::{lease_page_path, volume_lease_dir};
pub use load_balancer::{AddressPool, AddressRange, LoadBalancerConfig};
pub use log_sinks::{LogSink, LogSinkKind, LogSourceKind};
pub use logs::{ByteSize, LOG_STORE_DIRECTORY, LogsConfig};
pub use names::{is_dns_label, new_cluster_id, validate_host_name};
pub use network::{DetectedNetwork, NetworkConfig};
pub use registration::{CloudProvider, NodeTaint, TaintEffect};
pub use registries::{CredentialProviders, Mirror, Registries, RegistryAuth, RegistryConfig, RegistryTls};
pub use scheduler::{SchedulerConfig, SchedulerSource};
pub use store_quota::StoreQuota;
pub use timing::{FencingMode, RaftProfile, ReadMode, Timing};

#[cfg(test)]
mod tests;
