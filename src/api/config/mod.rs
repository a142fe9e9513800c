//! The configuration file of one host (`raftsman serve --config FILE`) and of the cluster it belongs to.

mod audit;
mod authentication;
mod backend;
mod backup;
mod cloud;
mod dns;
mod encryption;
mod families;
mod host;
mod join;
mod kubelet;
mod load_balancer;
mod network;
mod promises;
mod registries;
mod scheduler;
mod store_quota;
mod timing;

pub use audit::{AuditConfig, AuditLogConfig, AuditWebhookConfig};
pub use authentication::{
    AnonymousCondition, AnonymousConfig, AuthenticationConfig, Claim, ClaimMappings, ClaimRule, ExtraMapping,
    JwtAuthenticator, PrefixedClaim, TokenIssuer, UserRule,
};
pub use backend::{BackendName, OverlayConfig};
pub use backup::{BackupConfig, Every};
pub use cloud::{AwsConfig, CloudConfig};
pub use dns::{DNS_CONFIG_KEY, DNS_CONFIG_MAP, DnsCacheConfig, DnsConfig, NameServer};
pub use encryption::EncryptionConfig;
pub use families::PerFamily;
pub use host::{CERTIFICATE_END_ANNOTATION, HostConfig, MasterAddress, Pki, Ports, Role};
pub use join::{AuthorityAnswer, JoinRequest, Joined};
pub use kubelet::{ImageCollection, KubeletConfig, SIGNALS, Threshold};
pub use load_balancer::{AddressPool, AddressRange, LoadBalancerConfig};
pub use network::NetworkConfig;
pub use promises::promise_page;
pub use registries::{CredentialProviders, Mirror, Registries, RegistryAuth, RegistryConfig, RegistryTls};
pub use scheduler::{SchedulerConfig, SchedulerSource};
pub use store_quota::StoreQuota;
pub use timing::{FencingMode, RaftProfile, Timing};

#[cfg(test)]
mod config_tests;
