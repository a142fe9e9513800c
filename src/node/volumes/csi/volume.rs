//! Pure resolution of API objects into the parameters of the CSI calls for a volume.

use super::driver::NodeCapabilities;
use crate::credentials::{IssuedCredentials, TokenRequest};
use crate::{InvalidVolume, MissingObject, NotIssued, NotReady, VolumeError};
use k8s_openapi::api::core::v1::{CSIVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use raftsman_api::fencing::fences_volumes;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_proto::csi::VolumeCapability;
use raftsman_proto::csi::volume_capability::access_mode::Mode;
use raftsman_proto::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

pub type StringMap = BTreeMap<String, String>;

/// The default lifetime of the tokens that a driver requests.
const DEFAULT_TOKEN_EXPIRATION_SECONDS: i64 = 3600;

/// The arguments of `NodePublishVolume` that depend on the pod.
pub struct PublishParameters {
    pub context: StringMap,
    pub secrets: StringMap,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct CsiVolume {
    pub driver: String,
    /// The driver's ID for the volume.
    pub handle: String,
    /// The name of the PersistentVolume, or of the inline volume in the pod.
    pub name: String,
    /// An inline volume, which shares the pod's lifetime.
    pub ephemeral: bool,
    /// A raw block device rather than a file system.
    pub block: bool,
    pub read_only: bool,
    pub access_modes: Vec<String>,
    /// `fsType`.
    pub fs_type: String,
    pub mount_options: Vec<String>,
    /// `volumeAttributes`.
    pub attributes: StringMap,
    /// The VolumeAttachment's `attachmentMetadata`.
    pub publish_context: StringMap,
    pub stage_secrets: StringMap,
    pub publish_secrets: StringMap,
    pub expand_secrets: StringMap,
    /// The spec of the CSIDriver object, or the default if there is none.
    pub driver_spec: CSIDriverSpec,
    /// The operator has enabled volume fencing for the driver.
    pub fencing_enabled: bool,
    /// Set while the claim waits for node expansion.
    pub expansion: Option<Expansion>,
}

/// A pending node expansion: the volume has grown, but its file system has not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expansion {
    /// The PersistentVolume's UID.
    pub uid: String,
    /// The new capacity, as written in the PersistentVolume.
    pub capacity: String,
    /// The new capacity in bytes.
    pub bytes: i64,
}

fn map_or_default(all: Option<&StringMap>) -> StringMap {
    all.cloned().unwrap_or_default()
}

fn secret(cache: &ObjectCache, namespace: &str, name: &str) -> Result<StringMap, VolumeError> {
    let stored = cache.secret(namespace, name);
    let stored =
        stored.ok_or_else(|| MissingObject::DriverSecret { namespace: namespace.to_owned(), name: name.to_owned() })?;
    let text = |(key, value): (&String, &k8s_openapi::ByteString)| {
        (key.clone(), String::from_utf8_lossy(&value.0).into_owned())
    };
    Ok(stored.data.iter().flatten().map(text).collect())
}

fn driver_spec(cache: &ObjectCache, driver: &str) -> CSIDriverSpec {
    cache.driver(driver).map(|driver| driver.spec.clone()).unwrap_or_default()
}

/// Returns the expansion for which the claim is waiting on the node, if any.
fn pending_expansion(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Expansion> {
    let status = claim.status.as_ref()?;
    let pending = |condition: &k8s_openapi::api::core::v1::PersistentVolumeClaimCondition| {
        condition.type_ == "FileSystemResizePending" && condition.status == "True"
    };

    let state = status.allocated_resource_statuses.as_ref().and_then(|all| all.get("storage")).map(String::as_str);
    if !status.conditions.iter().flatten().any(pending)
        && !matches!(state, Some("NodeResizePending" | "NodeResizeInProgress"))
    {
        return None;
    }

    let capacity = volume.spec.as_ref()?.capacity.as_ref()?.get("storage")?.0.clone();
    let bytes = capacity.parse::<Quantity>().ok()?.value();
    Some(Expansion { uid: volume.metadata.uid.clone()?, capacity, bytes })
}

impl CsiVolume {
    /// Resolves the PersistentVolume bound to a claim.
    ///
    /// # Errors
    ///
    /// The volume is not attached, or a Secret is missing.
    pub fn persistent(
        volume: &PersistentVolume,
        claim: &PersistentVolumeClaim,
        read_only: bool,
        cache: &ObjectCache,
    ) -> Result<Self, VolumeError> {
        let spec = volume.spec.clone().unwrap_or_default();
        let source = spec.csi.unwrap_or_default();
        let name = volume.metadata.name.clone().unwrap_or_default();
        let driver_spec = driver_spec(cache, &source.driver);

        let publish_context = match cache.attachment(&name).and_then(|attachment| attachment.status.as_ref()) {
            Some(status) if status.attached => map_or_default(status.attachment_metadata.as_ref()),
            _ if driver_spec.attach_required == Some(false) => StringMap::new(),
            status => {
                let error = match status.and_then(|status| status.attach_error.as_ref()?.message.clone()) {
                    Some(message) => NotReady::AttachFailed { attachment: name, message },
                    None => NotReady::Unattached { attachment: name },
                };
                return Err(error.into());
            }
        };

        let secrets = |reference: &Option<k8s_openapi::api::core::v1::SecretReference>| match reference {
            Some(secret_ref) => {
                let text = |field: &Option<String>| field.clone().unwrap_or_default();
                secret(cache, &text(&secret_ref.namespace), &text(&secret_ref.name))
            }
            None => Ok(StringMap::new()),
        };

        // A missing Secret that only an expansion needs must not keep the volume from being mounted.
        let expansion = pending_expansion(volume, claim);
        let expand_secret = source.node_expand_secret_ref.filter(|_| expansion.is_some());

        Ok(Self {
            handle: source.volume_handle,
            name,
            ephemeral: false,
            block: spec.volume_mode.as_deref() == Some("Block"),
            read_only,
            access_modes: spec.access_modes.unwrap_or_default(),
            fs_type: source.fs_type.unwrap_or_default(),
            mount_options: spec.mount_options.unwrap_or_default(),
            attributes: map_or_default(source.volume_attributes.as_ref()),
            publish_context,
            stage_secrets: secrets(&source.node_stage_secret_ref)?,
            publish_secrets: secrets(&source.node_publish_secret_ref)?,
            expand_secrets: secrets(&expand_secret)?,
            driver_spec,
            fencing_enabled: cache.driver(&source.driver).is_some_and(|driver| fences_volumes(driver)),
            expansion,
            driver: source.driver,
        })
    }

    /// Resolves an inline ephemeral volume.
    ///
    /// # Errors
    ///
    /// The driver does not support ephemeral volumes, or a Secret is missing.
    pub fn inline(source: &CSIVolumeSource, name: &str, pod: &Pod, cache: &ObjectCache) -> Result<Self, VolumeError> {
        let driver_spec = driver_spec(cache, &source.driver);
        let modes = driver_spec.volume_lifecycle_modes.as_deref().unwrap_or_default();
        if !modes.iter().any(|mode| mode == "Ephemeral") {
            return Err(InvalidVolume::EphemeralMode { driver: source.driver.clone(), modes: modes.to_vec() }.into());
        }

        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let publish_secrets = match &source.node_publish_secret_ref {
            Some(reference) => secret(cache, namespace, &reference.name)?,
            None => StringMap::new(),
        };
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();

        Ok(Self {
            driver: source.driver.clone(),
            handle: format!("csi-{}", sha256_hex(&[uid, name])),
            name: name.to_owned(),
            ephemeral: true,
            read_only: source.read_only.unwrap_or(false),
            access_modes: vec!["ReadWriteOnce".to_owned()],
            fs_type: source.fs_type.clone().unwrap_or_default(),
            attributes: map_or_default(source.volume_attributes.as_ref()),
            publish_secrets,
            driver_spec,
            ..Self::default()
        })
    }

    /// The volume's name in the Node status.
    pub fn unique_name(driver: &str, handle: &str) -> String {
        format!("kubernetes.io/csi/{driver}^{handle}")
    }

    fn access_mode(&self, capabilities: NodeCapabilities) -> Mode {
        match self.access_modes.first().map(String::as_str) {
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            Some("ReadWriteOncePod") if capabilities.single_node_multi_writer => Mode::SingleNodeSingleWriter,
            _ if capabilities.single_node_multi_writer => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        }
    }

    /// Builds the `VolumeCapability`. `group` is the pod's `fsGroup`, passed on only if the driver applies it itself.
    pub fn capability(&self, capabilities: NodeCapabilities, group: Option<u32>) -> VolumeCapability {
        let access = if self.block {
            AccessType::Block(BlockVolume {})
        } else {
            let group =
                group.filter(|_| capabilities.volume_mount_group).map(|group| group.to_string()).unwrap_or_default();
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.mount_options.clone(),
                volume_mount_group: group,
            })
        };

        VolumeCapability {
            access_type: Some(access),
            access_mode: Some(AccessMode { mode: self.access_mode(capabilities) as i32 }),
        }
    }

    /// Whether the node must apply the pod's `fsGroup` (`fsGroupPolicy`).
    pub fn needs_fs_group(&self, capabilities: NodeCapabilities) -> bool {
        let is_single_writer =
            || self.access_modes.iter().any(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod");
        let policy = match self.driver_spec.fs_group_policy.as_deref() {
            Some("File") => true,
            Some("None") => false,
            _ => !self.fs_type.is_empty() && is_single_writer(),
        };
        policy && !self.block && !self.read_only && !capabilities.volume_mount_group
    }

    /// Returns the service account tokens that the driver requests.
    pub fn token_requests(driver_spec: &CSIDriverSpec) -> Vec<TokenRequest> {
        let requests = driver_spec.token_requests.iter().flatten();
        let token_request = |request: &k8s_openapi::api::storage::v1::TokenRequest| TokenRequest {
            audience: request.audience.clone(),
            expiration_seconds: request.expiration_seconds.unwrap_or(DEFAULT_TOKEN_EXPIRATION_SECONDS),
        };
        requests.map(token_request).collect()
    }

    /// Builds the volume context and secrets for publishing to this pod.
    ///
    /// # Errors
    ///
    /// A token is missing.
    pub fn publish_parameters(&self, pod: &Pod, tokens: &IssuedCredentials) -> Result<PublishParameters, VolumeError> {
        let mut context = self.attributes.clone();
        let mut secrets = self.publish_secrets.clone();

        let mut set = |name: &str, value: Option<&str>| {
            context.insert(format!("csi.storage.k8s.io/{name}"), value.unwrap_or_default().to_owned());
        };
        if self.driver_spec.pod_info_on_mount == Some(true) {
            let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
            set("pod.name", pod.metadata.name.as_deref());
            set("pod.namespace", pod.metadata.namespace.as_deref());
            set("pod.uid", pod.metadata.uid.as_deref());
            set("serviceAccount.name", account);
            set("ephemeral", Some(if self.ephemeral { "true" } else { "false" }));
        }

        let mut issued = serde_json::Map::new();
        for token_request in Self::token_requests(&self.driver_spec) {
            let token = match tokens.tokens.get(&token_request) {
                Some(Ok(token)) => token,
                Some(Err(message)) => {
                    return Err(NotReady::DriverToken(NotIssued::RequestFailed { message: message.clone() }).into());
                }
                None => {
                    return Err(NotReady::DriverToken(NotIssued::NotRequested).into());
                }
            };
            let expires_at = raftsman_apimachinery::time::format_seconds(token.expires_at);
            issued.insert(token_request.audience, json!({ "token": token.text, "expirationTimestamp": expires_at }));
        }

        if !issued.is_empty() {
            let in_secrets = self.driver_spec.service_account_token_in_secrets == Some(true);
            let all = if in_secrets { &mut secrets } else { &mut context };
            let text = serde_json::Value::Object(issued).to_string();
            all.insert("csi.storage.k8s.io/serviceAccount.tokens".to_owned(), text);
        }

        Ok(PublishParameters { context, secrets })
    }
}

/// Returns the hex SHA-256 of the concatenated strings.
pub(super) fn sha256_hex(values: &[&str]) -> String {
    let mut hash = Sha256::new();
    values.iter().for_each(|text| hash.update(text));
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns a message if the volume is still being attached to this node, without error so far.
pub fn pending_attachment(volume: &PersistentVolume, cache: &ObjectCache) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    let name = volume.metadata.name.as_deref()?;
    let needed = driver_spec(cache, &source.driver).attach_required != Some(false);
    let status = cache.attachment(name).and_then(|attachment| attachment.status.as_ref());
    let in_progress = status.is_none_or(|status| !status.attached && status.attach_error.is_none());
    (needed && in_progress)
        .then(|| format!("volume {name:?} is being attached to this node by driver {}", source.driver))
}
