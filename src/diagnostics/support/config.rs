//! The fields of a host's configuration that a support bundle shows.

use crate::{Allowlist, Scrubber};
use serde_json::Value;

/// Left out on purpose: registry credentials, the inline scheduler configuration (extenders have keys), claim values and
/// expressions, and `staticPodURL` and the URLs of log sinks, whose path may be their only protection.
const SHOWN: &[(&str, &str)] = &[
    ("", "cluster clusterId name roles address secondAddress dataDir pki.dir vip joined storeQuota levelAtMost"),
    ("", "nodeLabels.* imageDir logDir kubeletDir cgroupParent podPidsLimit staticPodPath insecureRegistries"),
    ("", "tenantsByDefault"),
    ("alerts", "name type urlFile caFile excludeWorkloads"),
    ("masters", "name id address"),
    ("ports", "api peer node"),
    ("network", "podCidr nodePrefix serviceCidr dnsIp domain nodePorts upstreamDns backend"),
    ("network.dns", "upstreams race stubDomains.* hosts.*"),
    ("network.dns.cache", "minSeconds maxSeconds maxNegativeSeconds staleSeconds megabytes"),
    ("network.overlay", "vni vxlanPort wireguardPort tunnelPort"),
    ("network.cloud", "exec aws.region aws.routeTables aws.endpoint aws.credentialsFile"),
    ("network.loadBalancer", "pools pools.name pools.addresses"),
    (
        "timing",
        "raft reads leaseReads nodeGraceSeconds defaultTolerationSeconds fencing fencingDeadlineSeconds rebalanceAfterFailover",
    ),
    ("authentication", "apiVersion kind tokenFile anonymous.enabled anonymous.conditions.path"),
    ("authentication.jwt.issuer", "url discoveryURL audiences audienceMatchPolicy"),
    ("authentication.jwt.claimMappings", "username.claim username.prefix groups.claim groups.prefix uid.claim"),
    ("audit", "policyFile log.path log.maxSize log.maxAge log.maxBackups"),
    ("audit.webhook", "configFile batchMaxSize batchMaxWait"),
    ("backup", "enabled every keep dir passphraseFile allowUnencrypted volumes freezeTimeout"),
    ("backup.s3", "bucket prefix endpoint region pathStyle caFile credentialsFile keep allowUnencrypted"),
    ("logs", "enabled maxAge maxSize maxCopyRate"),
    ("logs.sinks", "name type index sources namespaces excludeNamespaces multiline gzip"),
    ("logs.sinks", "caFile certFile keyFile credentialsFile headersFile"),
    ("encryption", "resources keyFile"),
    ("kubelet", "systemReserved.* kubeReserved.* evictionHard.* evictionSoft.* evictionSoftGracePeriod.*"),
    ("kubelet", "evictionMaxPodGracePeriod evictionMinimumReclaim.* evictionPressureTransitionPeriod"),
    ("kubelet", "shutdownGracePeriod shutdownGracePeriodCriticalPods maxPods allowedUnsafeSysctls runtimeHandlers"),
    ("kubelet", "imageGCHighThresholdPercent imageGCLowThresholdPercent imageMinimumGCAge imageMaximumGCAge"),
    ("kubelet", "serializeImagePulls maxParallelImagePulls allowFaults"),
    ("registries", "mirrors.*.endpoint mirrors.*.rewrite.* credentialsFile"),
    ("registries.configs.*.tls", "ca_file cert_file key_file insecure_skip_verify"),
    ("registries.credentialProviders", "config binDir"),
];

/// Returns the configuration without secrets, and a scrubber that removes the same secrets from text.
pub(crate) fn redact(config: &Value) -> (Value, Scrubber) {
    let allowlist = Allowlist::new(SHOWN);
    let mut secrets = Vec::new();
    collect_secrets("", config, &allowlist.select(config, &Scrubber::default()), &mut secrets);
    let scrubber = Scrubber::with_known(secrets);
    (allowlist.redact(config, &scrubber), scrubber)
}

/// Collects the hidden strings whose field is named like a credential. Other hidden values are often common words.
fn collect_secrets(field: &str, value: &Value, shown: &Value, secrets: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, value)| collect_secrets(&key.to_lowercase(), value, &shown[key], secrets));
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(index, item)| collect_secrets(field, item, &shown[index], secrets));
        }
        Value::String(text) if shown.is_null() => {
            let is_credential =
                ["auth", "pass", "token", "secret", "key", "url"].iter().any(|word| field.contains(word));
            secrets.extend(is_credential.then(|| text.clone()));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn credentials_and_unknown_fields_are_redacted() {
        let config = json!({
            "name": "n1", "pin": 1234, "ports": { "api": 6443 },
            "backup": { "keep": 3, "s3": { "bucket": "b", "endpoint": "https://id:a/b@s3", "secretKey": "planted-1" } },
            "dataDir": { "later": "planted-2" },
            "network": { "loadBalancer": { "pools": ["10.0.0.0/28", { "name": "a", "later": "planted-3" }] } },
            "registries": {
                "mirrors": { "docker.io": { "endpoint": ["https://me:planted-4@mirror"] } },
                "configs": { "r.io": { "auth": { "password": "planted-5" }, "tls": { "key_file": "/etc/r.key" } } },
            },
        });

        let expected = json!({
            "name": "n1", "pin": "<redacted>", "ports": { "api": 6443 },
            "backup": { "keep": 3, "s3": { "bucket": "b", "endpoint": "https://<redacted>@s3", "secretKey": "<redacted>" } },
            "dataDir": "<redacted>",
            "network": { "loadBalancer": { "pools": ["10.0.0.0/28", { "name": "a", "later": "<redacted>" }] } },
            "registries": {
                "mirrors": { "docker.io": { "endpoint": ["https://<redacted>@mirror"] } },
                "configs": { "r.io": { "auth": "<redacted>", "tls": { "key_file": "/etc/r.key" } } },
            },
        });

        let (redacted, scrubber) = redact(&config);
        assert_eq!(redacted, expected);
        assert_eq!(scrubber.scrub("planted-1 planted-5 /etc/r.key"), "<redacted> <redacted> /etc/r.key");
    }
}
