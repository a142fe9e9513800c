//! Cloud route provider settings, for the `cloud` network backend.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `network.cloud`. Exactly one provider must be set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct CloudConfig {
    /// Amazon EC2 route tables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws: Option<AwsConfig>,
    /// An executable that is called with `add` or `remove`, the node's name, its pod CIDR and its address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<PathBuf>,
}

/// `network.cloud.aws`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AwsConfig {
    /// For example, `eu-central-1`.
    pub region: String,
    /// The route tables that get a route to each node's pod CIDR.
    pub route_tables: Vec<String>,
    /// API endpoint. Defaults to the region's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// A credentials file in AWS CLI format, with `aws_access_key_id` and `aws_secret_access_key`.
    pub credentials_file: PathBuf,
}

impl CloudConfig {
    pub(super) fn validate(&self) -> Vec<String> {
        let mut problems = Vec::new();

        if self.aws.is_some() == self.exec.is_some() {
            problems.push("network.cloud: exactly one of aws and exec is required".to_owned());
        }
        if self.exec.as_ref().is_some_and(|program| !program.is_absolute()) {
            problems.push("network.cloud.exec: must be an absolute path".to_owned());
        }

        let Some(aws) = &self.aws else { return problems };
        if aws.route_tables.is_empty() {
            problems.push("network.cloud.aws.routeTables: at least one is required".to_owned());
        }

        let is_valid_region =
            |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        if !is_valid_region(&aws.region) {
            problems.push(format!("network.cloud.aws.region: {:?} is not a region such as eu-central-1", aws.region));
        }

        let endpoint = aws.endpoint.as_deref().map(url::Url::parse);
        if endpoint.is_some_and(|url| url.is_err() || url.is_ok_and(|url| !matches!(url.scheme(), "http" | "https"))) {
            problems.push("network.cloud.aws.endpoint: must be an http:// or https:// URL".to_owned());
        }

        problems
    }
}
