//! A volume of a driver, as API objects have it: all that the driver is told, before anybody asks it. Pure.

use super::driver::Abilities;
use crate::tokens::{Ask, Issued};
use crate::volumes::VolumeError;
use crate::world::World;
use k8s_openapi::api::core::v1::{CSIVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use raftsman_api::quantity::Quantity;
use raftsman_proto::csi::VolumeCapability;
use raftsman_proto::csi::volume_capability::access_mode::Mode;
use raftsman_proto::csi::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Texts by name.
pub type Texts = BTreeMap<String, String>;

/// How long a driver's token is good for where nobody says it.
const TOKEN_SECONDS: i64 = 3600;

/// A volume of a driver.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CsiVolume {
    /// The driver.
    pub driver: String,
    /// What it calls the volume.
    pub handle: String,
    /// The PersistentVolume's name, or the one that the pod has for a volume of its own.
    pub name: String,
    /// It is its pod's own, and goes with it.
    pub ephemeral: bool,
    /// A device, not a file system.
    pub block: bool,
    /// The pod only reads it.
    pub read_only: bool,
    /// `accessModes`.
    pub modes: Vec<String>,
    /// `fsType`.
    pub fs_type: String,
    /// `mountOptions`.
    pub options: Vec<String>,
    /// `volumeAttributes`.
    pub attributes: Texts,
    /// What the driver said when it attached it.
    pub attached: Texts,
    /// For staging.
    pub stage_secrets: Texts,
    /// For publishing.
    pub publish_secrets: Texts,
    /// For making it larger.
    pub expand_secrets: Texts,
    /// What the driver asks of its cluster.
    pub rules: CSIDriverSpec,
    /// How large it is to be, and its claim does not say yet that it is.
    pub growth: Option<Growth>,
}

/// A volume that its driver has made larger, and whose file system the node has to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growth {
    /// The PersistentVolume's uid.
    pub uid: String,
    /// Its size, as it is written.
    pub capacity: String,
    /// The same in bytes.
    pub bytes: i64,
}

fn texts(all: Option<&Texts>) -> Texts {
    all.cloned().unwrap_or_default()
}

fn secret(world: &World, namespace: &str, name: &str) -> Result<Texts, VolumeError> {
    let found = world.secret(namespace, name);
    let found = found.ok_or_else(|| VolumeError(format!("secret \"{namespace}/{name}\" of the volume not found")))?;
    let text = |(key, value): (&String, &k8s_openapi::ByteString)| {
        (key.clone(), String::from_utf8_lossy(&value.0).into_owned())
    };
    Ok(found.data.iter().flatten().map(text).collect())
}

fn rules(world: &World, driver: &str) -> CSIDriverSpec {
    world.driver(driver).map(|driver| driver.spec.clone()).unwrap_or_default()
}

/// Its driver waits for the node: the volume is larger, and its file system not yet.
fn growth(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Growth> {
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
    Some(Growth { uid: volume.metadata.uid.clone()?, capacity, bytes })
}

impl CsiVolume {
    /// The volume that a claim is bound to.
    ///
    /// # Errors
    /// It is not attached, or a Secret is missing.
    pub fn persistent(
        volume: &PersistentVolume,
        claim: &PersistentVolumeClaim,
        read_only: bool,
        world: &World,
    ) -> Result<Self, VolumeError> {
        let spec = volume.spec.clone().unwrap_or_default();
        let source = spec.csi.unwrap_or_default();
        let name = volume.metadata.name.clone().unwrap_or_default();
        let rules = rules(world, &source.driver);
        let attached = match world.attachment(&name).and_then(|attachment| attachment.status.as_ref()) {
            Some(status) if status.attached => texts(status.attachment_metadata.as_ref()),
            _ if rules.attach_required == Some(false) => Texts::new(),
            Some(status) => {
                let why = status.attach_error.as_ref().and_then(|error| error.message.clone());
                let why = why.map(|why| format!(": {why}")).unwrap_or_default();
                return Err(VolumeError(format!("volume {name:?} is not attached to this node yet{why}")));
            }
            None => return Err(VolumeError(format!("volume {name:?} is not attached to this node yet"))),
        };
        let secrets = |reference: &Option<k8s_openapi::api::core::v1::SecretReference>| match reference {
            Some(secret_of) => {
                let text = |part: &Option<String>| part.clone().unwrap_or_default();
                secret(world, &text(&secret_of.namespace), &text(&secret_of.name))
            }
            None => Ok(Texts::new()),
        };
        Ok(Self {
            handle: source.volume_handle,
            name,
            ephemeral: false,
            block: spec.volume_mode.as_deref() == Some("Block"),
            read_only,
            modes: spec.access_modes.unwrap_or_default(),
            fs_type: source.fs_type.unwrap_or_default(),
            options: spec.mount_options.unwrap_or_default(),
            attributes: texts(source.volume_attributes.as_ref()),
            attached,
            stage_secrets: secrets(&source.node_stage_secret_ref)?,
            publish_secrets: secrets(&source.node_publish_secret_ref)?,
            expand_secrets: secrets(&source.node_expand_secret_ref)?,
            rules,
            growth: growth(volume, claim),
            driver: source.driver,
        })
    }

    /// A volume of the pod's own, which goes with it.
    ///
    /// # Errors
    /// The driver has no such volumes, or a Secret is missing.
    pub fn own(source: &CSIVolumeSource, name: &str, pod: &Pod, world: &World) -> Result<Self, VolumeError> {
        let rules = rules(world, &source.driver);
        let modes = rules.volume_lifecycle_modes.as_deref().unwrap_or_default();
        if !modes.iter().any(|mode| mode == "Ephemeral") {
            let driver = &source.driver;
            return Err(VolumeError(format!(
                "volume mode \"Ephemeral\" not supported by driver {driver} (only supports {modes:?}): its CSIDriver object says so"
            )));
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let publish_secrets = match &source.node_publish_secret_ref {
            Some(reference) => secret(world, namespace, &reference.name)?,
            None => Texts::new(),
        };
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        Ok(Self {
            driver: source.driver.clone(),
            handle: format!("csi-{}", hex(&[uid, name])),
            name: name.to_owned(),
            ephemeral: true,
            read_only: source.read_only.unwrap_or(false),
            modes: vec!["ReadWriteOnce".to_owned()],
            fs_type: source.fs_type.clone().unwrap_or_default(),
            attributes: texts(source.volume_attributes.as_ref()),
            publish_secrets,
            rules,
            ..Self::default()
        })
    }

    /// What the node's status calls it.
    pub fn unique_name(driver: &str, handle: &str) -> String {
        format!("kubernetes.io/csi/{driver}^{handle}")
    }

    fn mode(&self, can: Abilities) -> Mode {
        match self.modes.first().map(String::as_str) {
            Some("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
            Some("ReadWriteMany") => Mode::MultiNodeMultiWriter,
            Some("ReadWriteOncePod") if can.shares => Mode::SingleNodeSingleWriter,
            _ if can.shares => Mode::SingleNodeMultiWriter,
            _ => Mode::SingleNodeWriter,
        }
    }

    /// How the driver is to give it; `group`: the pod's, where the driver itself gives files to groups.
    pub fn capability(&self, can: Abilities, group: Option<u32>) -> VolumeCapability {
        let access = if self.block {
            AccessType::Block(BlockVolume {})
        } else {
            let group = group.filter(|_| can.groups).map(|group| group.to_string()).unwrap_or_default();
            AccessType::Mount(MountVolume {
                fs_type: self.fs_type.clone(),
                mount_flags: self.options.clone(),
                volume_mount_group: group,
            })
        };
        VolumeCapability { access_type: Some(access), access_mode: Some(AccessMode { mode: self.mode(can) as i32 }) }
    }

    /// The node is to give its files to the pod's group (`fsGroupPolicy`).
    pub fn is_grouped(&self, can: Abilities) -> bool {
        let writes_alone = || self.modes.iter().any(|mode| mode == "ReadWriteOnce" || mode == "ReadWriteOncePod");
        let policy = match self.rules.fs_group_policy.as_deref() {
            Some("File") => true,
            Some("None") => false,
            _ => !self.fs_type.is_empty() && writes_alone(),
        };
        policy && !self.block && !self.read_only && !can.groups
    }

    /// Tokens of the pod's service account that the driver wants.
    pub fn asks(rules: &CSIDriverSpec) -> Vec<Ask> {
        let requests = rules.token_requests.iter().flatten();
        let ask = |request: &k8s_openapi::api::storage::v1::TokenRequest| Ask {
            audience: request.audience.clone(),
            seconds: request.expiration_seconds.unwrap_or(TOKEN_SECONDS),
        };
        requests.map(ask).collect()
    }

    /// What the driver is told with the volume for this pod, and what in secret.
    ///
    /// # Errors
    /// A token is missing.
    pub fn context(&self, pod: &Pod, tokens: &Issued) -> Result<(Texts, Texts), VolumeError> {
        let (mut context, mut secrets) = (self.attributes.clone(), self.publish_secrets.clone());
        let mut say = |name: &str, value: Option<&str>| {
            context.insert(format!("csi.storage.k8s.io/{name}"), value.unwrap_or_default().to_owned());
        };
        if self.rules.pod_info_on_mount == Some(true) {
            let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
            say("pod.name", pod.metadata.name.as_deref());
            say("pod.namespace", pod.metadata.namespace.as_deref());
            say("pod.uid", pod.metadata.uid.as_deref());
            say("serviceAccount.name", account);
            say("ephemeral", Some(if self.ephemeral { "true" } else { "false" }));
        }
        let mut given = serde_json::Map::new();
        for ask in Self::asks(&self.rules) {
            let token = match tokens.tokens.get(&ask) {
                Some(Ok(token)) => token,
                Some(Err(error)) => return Err(VolumeError(format!("failed to fetch token for the driver: {error}"))),
                None => {
                    return Err(VolumeError("failed to fetch token for the driver: it was not asked for".to_owned()));
                }
            };
            let end = raftsman_api::time::seconds(token.end);
            given.insert(ask.audience, json!({ "token": token.text, "expirationTimestamp": end }));
        }
        if !given.is_empty() {
            let hidden = self.rules.service_account_token_in_secrets == Some(true);
            let all = if hidden { &mut secrets } else { &mut context };
            let text = serde_json::Value::Object(given).to_string();
            all.insert("csi.storage.k8s.io/serviceAccount.tokens".to_owned(), text);
        }
        Ok((context, secrets))
    }
}

/// The SHA-256 of these texts, one after the other.
pub(super) fn hex(texts: &[&str]) -> String {
    let mut hash = Sha256::new();
    texts.iter().for_each(|text| hash.update(text));
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The volume behind a claim is to be attached to this node, and its driver is at it.
pub fn awaited(volume: &PersistentVolume, world: &World) -> Option<String> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    let name = volume.metadata.name.as_deref()?;
    let needed = rules(world, &source.driver).attach_required != Some(false);
    let status = world.attachment(name).and_then(|attachment| attachment.status.as_ref());
    let busy = status.is_none_or(|status| !status.attached && status.attach_error.is_none());
    (needed && busy).then(|| format!("volume {name:?} is being attached to this node by driver {}", source.driver))
}
