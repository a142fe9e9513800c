//! The cluster-wide settings, declared once for the cluster file, the host configuration and the join response.

/// Declares a struct and puts the cluster-wide settings in place of `..cluster_settings(ATTRIBUTES)`. The attributes
/// apply to `ports`, `network` and `timing`, which a file may omit and a join response may not.
///
/// A nested struct would need `#[serde(flatten)]`, which does not work with `deny_unknown_fields` and loses the path
/// and line of an error.
macro_rules! with_cluster_settings {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[$before_attribute:meta])* pub $before:ident: $before_type:ty,)*
            ..cluster_settings($(#[$base_attribute:meta])*),
            $($(#[$after_attribute:meta])* pub $after:ident: $after_type:ty,)*
        }
    ) => {
        $(#[$attribute])*
        pub struct $name {
            $($(#[$before_attribute])* pub $before: $before_type,)*
            $(#[$base_attribute])*
            pub ports: crate::Ports,
            /// CIDRs, DNS and the network backend.
            $(#[$base_attribute])*
            pub network: crate::NetworkConfig,
            $(#[$base_attribute])*
            pub timing: crate::Timing,
            /// Masters only: authentication methods besides client certificates and service account tokens.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub authentication: Option<crate::AuthenticationConfig>,
            /// Masters only: API audit logging. Disabled if unset.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub audit: Option<crate::AuditConfig>,
            /// Masters only: a `KubeSchedulerConfiguration`, inline or as a path on every master. Defaults to
            /// upstream's.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub scheduler: Option<crate::SchedulerConfig>,
            /// Masters only: scheduled backups, which have defaults if this is unset.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub backup: Option<crate::BackupConfig>,
            /// Masters only: encryption at rest.
            #[serde(default, skip_serializing_if = "crate::EncryptionConfig::is_default")]
            pub encryption: crate::EncryptionConfig,
            /// Masters only: the limit on the total size of all objects. Derived from disk and memory if unset.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub store_quota: Option<crate::StoreQuota>,
            /// Masters only: new namespaces are tenants unless their label says otherwise.
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            pub tenants_by_default: bool,
            /// Masters only: who is told about problems.
            #[serde(default, skip_serializing_if = "Vec::is_empty")]
            pub alerts: Vec<crate::AlertReceiver>,
            /// Retention and shipping of logs, which are kept by default.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub logs: Option<crate::LogsConfig>,
            $($(#[$after_attribute])* pub $after: $after_type,)*
        }
    };
}

pub(crate) use with_cluster_settings;
