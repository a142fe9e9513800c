//! `VolumeAttachment`: a request that a CSI driver attach a volume to a node.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/volumeattachment/strategy.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use super::{info, validate_driver_name, with_status};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{ALL_BUT_STATUS, subdomain};
use crate::kinds::columns::{self, AGE, NAME, boolean, text};
use crate::kinds::volume;
use k8s_openapi::api::storage::v1 as storage;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, set, set_default};
use serde_json::{Value, json};

pub struct VolumeAttachment;

const MAX_METADATA_SIZE: usize = 256 * 1024;
const MAX_MESSAGE_LEN: usize = 1024;

impl Kind for VolumeAttachment {
    type Object = storage::VolumeAttachment;

    const INFO: KindInfo = with_status(info("VolumeAttachment", "volumeattachments", "volumeattachment"));

    const RETURNS_DELETED: bool = true;
    const UNCONDITIONAL_UPDATE: bool = false;
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;

    const COLUMNS: &'static [Column] = &[
        NAME,
        Column {
            format: "name",
            ..text(
                "Attacher",
                "attacher indicates the name of the volume driver that MUST handle this request. This is the name returned by GetPluginName().",
            )
        },
        text("PV", "persistentVolumeName represents the name of the persistent volume to attach."),
        text("Node", "nodeName represents the node that the volume should be attached to."),
        boolean("Attached", "attached indicates the volume is successfully attached."),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "status.attached", false);
        if let Some(spec) = at_mut(object, "spec.source.inlineVolumeSpec") {
            volume::default_source(spec);
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "attached": false }));
    }

    fn validate(object: &storage::VolumeAttachment) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = validate_driver_name(&spec.attacher, "spec.attacher");
        causes.extend(validate_source(&spec.source, "spec.source"));
        causes.extend(invalid_each("spec.nodeName", &spec.node_name, format::dns_subdomain(&spec.node_name)));

        let Some(status) = &object.status else {
            return causes;
        };

        let size: usize = status.attachment_metadata.iter().flatten().map(|(key, value)| key.len() + value.len()).sum();
        if size > MAX_METADATA_SIZE {
            causes.push(Cause::too_long("status.attachmentMetadata", MAX_METADATA_SIZE));
        }

        for (field, error) in [("attachError", &status.attach_error), ("detachError", &status.detach_error)] {
            let Some(error) = error else {
                continue;
            };

            if error.message.as_ref().is_some_and(|message| message.len() > MAX_MESSAGE_LEN) {
                causes.push(Cause::too_long(format!("status.{field}.message"), MAX_MESSAGE_LEN));
            }
            if let Some(code) = error.error_code.filter(|code| *code < 0) {
                let detail = "must be between 0 and 2147483647, inclusive";
                causes.push(Cause::invalid(format!("status.{field}.errorCode"), code, detail));
            }
        }

        causes
    }

    fn validate_update(
        new: &storage::VolumeAttachment,
        old: &storage::VolumeAttachment,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        immutable("spec", &new.spec, &old.spec)
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        let index = [("volume-node", "spec.nodeName"), ("volume-attachment", "spec.source.persistentVolumeName")];
        index.map(|(index, field)| (index, object.text(field).to_owned())).into()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![
            columns::name(object),
            object.text("spec.attacher").into(),
            object.text("spec.source.persistentVolumeName").into(),
            object.text("spec.nodeName").into(),
            object.flag("status.attached").into(),
            columns::age(object, now),
        ]
    }
}

fn validate_source(source: &storage::VolumeAttachmentSource, path: &str) -> Vec<Cause> {
    let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    let mut causes = match (&source.inline_volume_spec, &source.persistent_volume_name) {
        (None, None) => vec![Cause::required(path, detail)],
        (Some(_), Some(_)) => vec![Cause::forbidden(path, detail)],
        (Some(spec), None) => volume::validate_inline(spec, &format!("{path}.inlineVolumeSpec")),
        (None, Some(_)) => Vec::new(),
    };

    if let Some(name) = &source.persistent_volume_name {
        causes.extend(subdomain(&format!("{path}.persistentVolumeName"), name));
    }
    causes
}
