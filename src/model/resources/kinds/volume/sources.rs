//! Defaulting and validation of volume sources, for pod volumes and PersistentVolumes.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use crate::kinds::csi::validate_driver_name;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use regex::Regex;
use serde_json::Value;
use std::sync::LazyLock;

/// The sources of a pod's volume. Of several, the first in this order is validated and the others are forbidden.
const POD_SOURCES: &[&str] = &[
    "emptyDir",
    "hostPath",
    "gitRepo",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "secret",
    "nfs",
    "iscsi",
    "glusterfs",
    "flocker",
    "persistentVolumeClaim",
    "rbd",
    "cinder",
    "cephfs",
    "quobyte",
    "downwardAPI",
    "fc",
    "flexVolume",
    "configMap",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "storageos",
    "projected",
    "scaleIO",
    "csi",
    "ephemeral",
    "image",
];

/// Like [`POD_SOURCES`], for a PersistentVolume.
const PERSISTENT_SOURCES: &[&str] = &[
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

const MAX_QUOBYTE_TENANT_LEN: usize = 64;

const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

/// The required fields of a reference to a Secret, in the referrer's namespace and in any namespace.
const LOCAL_REFERENCE: &[&str] = &["name"];
const FULL_REFERENCE: &[&str] = &["name", "namespace"];

/// The kind of object that declares a volume source. Their sources, and some of the rules, differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceOwner {
    Pod,
    PersistentVolume,
}

impl SourceOwner {
    /// The required fields of most references to Secrets. A PersistentVolume has no namespace of its own.
    fn secret_reference(self) -> &'static [&'static str] {
        match self {
            Self::Pod => LOCAL_REFERENCE,
            Self::PersistentVolume => FULL_REFERENCE,
        }
    }
}

/// Applies defaults to the source of `volume`.
pub fn default_source(volume: &mut Value) {
    if volume.has("hostPath") {
        set_default(volume, "hostPath.type", "");
    }
    for (source, field, value) in [
        ("rbd", "pool", "rbd"),
        ("rbd", "user", "admin"),
        ("rbd", "keyring", "/etc/ceph/keyring"),
        ("iscsi", "iscsiInterface", "default"),
        ("scaleIO", "storageMode", "ThinProvisioned"),
        ("scaleIO", "fsType", "xfs"),
    ] {
        if volume.has(source) && volume.at(source).text(field).is_empty() {
            set(volume, &format!("{source}.{field}"), value);
        }
    }

    if volume.has("azureDisk") {
        set_default(volume, "azureDisk.cachingMode", "ReadWrite");
        set_default(volume, "azureDisk.fsType", "ext4");
        set_default(volume, "azureDisk.kind", "Shared");
        set_default(volume, "azureDisk.readOnly", false);
    }
}

/// Rejects paths that contain `..`.
pub fn validate_no_backsteps(value: &str, path: &str) -> Vec<Cause> {
    if value.split('/').any(|step| step == "..") {
        return vec![Cause::invalid(path, value, "must not contain '..'")];
    }
    Vec::new()
}

/// The source of a PersistentVolume's spec that is validated if it has several.
pub(super) fn first_persistent_source(spec: &Value) -> Option<&'static str> {
    PERSISTENT_SOURCES.iter().copied().find(|name| spec.has(name))
}

/// Requires exactly one valid source.
pub fn validate_source(volume: &Value, path: &str, owner: SourceOwner) -> Vec<Cause> {
    let known_sources = match owner {
        SourceOwner::Pod => POD_SOURCES,
        SourceOwner::PersistentVolume => PERSISTENT_SOURCES,
    };

    let mut given = known_sources.iter().copied().filter(|name| volume.has(name));
    let Some(first) = given.next() else {
        return vec![Cause::required(path, "must specify a volume type")];
    };

    let mut causes = validate_named_source(volume, first, path, owner);
    for name in given {
        // Upstream allows this source after another one.
        if owner == SourceOwner::PersistentVolume && name == "flexVolume" {
            causes.extend(validate_named_source(volume, name, path, owner));
            continue;
        }

        let upstream_spelling = match name {
            "cephfs" => "cephFS",
            "downwardAPI" => "downwarAPI",
            _ => name,
        };
        causes.push(Cause::forbidden(format!("{path}.{upstream_spelling}"), "may not specify more than 1 volume type"));
    }
    causes
}

fn validate_named_source(volume: &Value, name: &str, volume_path: &str, owner: SourceOwner) -> Vec<Cause> {
    let source = volume.at(name);
    let upstream_spelling = if name == "gcePersistentDisk" { "persistentDisk" } else { name };
    let path = format!("{volume_path}.{upstream_spelling}");

    let mut causes = Vec::new();
    for field in required_fields(name) {
        if source.text(field).is_empty() && source.list(field).is_empty() {
            causes.push(Cause::required(format!("{path}.{field}"), ""));
        }
    }

    causes.extend(validate_source_fields(name, source, &path, owner));
    causes
}

fn required_fields(source: &str) -> &'static [&'static str] {
    match source {
        "awsElasticBlockStore" | "cinder" | "portworxVolume" => &["volumeID"],
        "azureDisk" => &["diskName", "diskURI"],
        "azureFile" => &["secretName", "shareName"],
        "cephfs" => &["monitors"],
        "flexVolume" => &["driver"],
        "gcePersistentDisk" => &["pdName"],
        "gitRepo" => &["repository"],
        "glusterfs" => &["endpoints", "path"],
        "hostPath" | "local" => &["path"],
        "iscsi" => &["targetPortal", "iqn"],
        "nfs" => &["server", "path"],
        "persistentVolumeClaim" => &["claimName"],
        "photonPersistentDisk" => &["pdID"],
        "quobyte" => &["registry", "volume"],
        "rbd" => &["monitors", "image"],
        "scaleIO" => &["gateway", "system", "volumeName"],
        "storageos" => &["volumeName"],
        "vsphereVolume" => &["volumePath"],
        _ => &[],
    }
}

fn validate_source_fields(name: &str, source: &Value, path: &str, owner: SourceOwner) -> Vec<Cause> {
    let at = |field: &str| format!("{path}.{field}");

    match name {
        "hostPath" if !source.text("path").is_empty() => {
            let mut causes = validate_no_backsteps(source.text("path"), &at("path"));
            let kind = source.text("type");
            if !HOST_PATH_TYPES.contains(&kind) {
                causes.push(Cause::not_supported(at("type"), kind, HOST_PATH_TYPES));
            }
            causes
        }
        "local" => validate_no_backsteps(source.text("path"), &at("path")),
        "gitRepo" if source.text("directory").starts_with('/') => {
            vec![Cause::invalid(at("directory"), source.text("directory"), "must be a relative path")]
        }
        "gitRepo" => validate_no_backsteps(source.text("directory"), &at("directory")),
        "glusterfs" if source.has("endpointsNamespace") => {
            let namespace = source.text("endpointsNamespace");
            invalid_each(&at("endpointsNamespace"), namespace, format::dns_label(namespace))
        }
        "azureFile" if source.at("secretNamespace") == "" => vec![Cause::required(at("secretNamespace"), "")],
        "gcePersistentDisk" | "awsElasticBlockStore" => {
            let partition = source.int("partition").filter(|number| !(0..=255).contains(number));
            let invalid = |number| Cause::invalid(at("partition"), number, "must be between 1 and 255, inclusive");
            partition.map(invalid).into_iter().collect()
        }
        "nfs" if !source.text("path").starts_with('/') => {
            vec![Cause::invalid(at("path"), source.text("path"), "must be an absolute path")]
        }
        "iscsi" => validate_iscsi(source, path, owner),
        "flocker" => validate_flocker(source, path),
        "quobyte" => validate_quobyte(source, path),
        "cinder" => validate_secret_ref(source, "secretRef", path, owner.secret_reference()),
        "storageos" => validate_storage_os(source, path, owner),
        "fc" => validate_fibre_channel(source, path),
        "flexVolume" => {
            let keys = source.map("options").into_iter().flat_map(serde_json::Map::keys);
            let reserved = keys.filter(|key| {
                let domain = format!(".{}", key.split('/').next().unwrap_or("").to_lowercase());
                domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io")
            });

            let detail = "kubernetes.io and k8s.io namespaces are reserved";
            reserved.map(|key| Cause::invalid(format!("{path}.options[{key}]"), key.as_str(), detail)).collect()
        }
        "azureDisk" => validate_azure_disk(source, path),
        "csi" => validate_csi(source, path, owner),
        _ => Vec::new(),
    }
}

/// Validates the reference to a Secret in `field`, if it is set.
fn validate_secret_ref(source: &Value, field: &str, path: &str, required: &[&str]) -> Vec<Cause> {
    let reference = source.at(field);
    let missing = required.iter().filter(|part| !reference.is_null() && reference.text(part).is_empty());
    missing.map(|part| Cause::required(format!("{path}.{field}.{part}"), "")).collect()
}

fn validate_csi(source: &Value, path: &str, owner: SourceOwner) -> Vec<Cause> {
    let mut causes = validate_driver_name(source.text("driver"), &format!("{path}.driver"));
    if owner == SourceOwner::Pod {
        causes.extend(validate_secret_ref(source, "nodePublishSecretRef", path, LOCAL_REFERENCE));

        let secret = source.text("nodePublishSecretRef.name");
        if !secret.is_empty() {
            // Upstream leaves `nodePublishSecretRef` out of this path.
            causes.extend(invalid_each(&format!("{path}.name"), secret, format::dns_subdomain(secret)));
        }
        return causes;
    }

    if source.text("volumeHandle").is_empty() {
        causes.push(Cause::required(format!("{path}.volumeHandle"), ""));
    }
    for field in
        ["controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
    {
        causes.extend(validate_secret_ref(source, field, path, FULL_REFERENCE));
        let name = source.at(field).text("name");
        let namespace = source.at(field).text("namespace");
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}.name"), name, format::dns_subdomain(name)));
        }
        if !namespace.is_empty() {
            let at = format!("{path}.{field}.namespace");
            causes.extend(invalid_each(&at, namespace, format::dns_label(namespace)));
        }
    }
    causes
}

fn validate_storage_os(source: &Value, path: &str, owner: SourceOwner) -> Vec<Cause> {
    let mut causes = validate_secret_ref(source, "secretRef", path, owner.secret_reference());
    for field in ["volumeName", "volumeNamespace"] {
        let name = source.text(field);
        if !name.is_empty() {
            causes.extend(invalid_each(&format!("{path}.{field}"), name, format::dns_label(name)));
        }
    }
    causes
}

fn validate_quobyte(source: &Value, path: &str) -> Vec<Cause> {
    let registry = source.text("registry");
    if registry.is_empty() {
        return Vec::new();
    }

    if source.text("tenant").len() > MAX_QUOBYTE_TENANT_LEN {
        return vec![Cause::too_long(format!("{path}.tenant"), MAX_QUOBYTE_TENANT_LEN)];
    }

    if !registry.split(',').all(is_host_and_port) {
        let detail = "must be a host:port pair or multiple pairs separated by commas";
        return vec![Cause::invalid(format!("{path}.registry"), registry, detail)];
    }
    Vec::new()
}

/// As in Go's `net.SplitHostPort`, either part may be empty, and a host with colons needs brackets.
fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };

    let is_valid_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(bracketed) => !bracketed.contains(['[', ']']),
        None => !host.contains(['[', ']', ':']),
    };
    is_valid_host && !port.contains(['[', ']'])
}

fn validate_flocker(source: &Value, path: &str) -> Vec<Cause> {
    let name = source.text("datasetName");
    let uuid = source.text("datasetUUID");

    let mut causes = match (name, uuid) {
        ("", "") => vec![Cause::required(path, "one of datasetName and datasetUUID is required")],
        ("", _) | (_, "") => Vec::new(),
        _ => {
            let detail = "datasetName and datasetUUID can not be specified simultaneously";
            vec![Cause::invalid(path, "resource", detail)]
        }
    };

    if name.contains('/') {
        causes.push(Cause::invalid(format!("{path}.datasetName"), name, "must not contain '/'"));
    }

    causes
}

fn validate_lun(source: &Value, path: &str) -> Option<Cause> {
    let lun = source.int("lun").filter(|lun| !(0..=255).contains(lun))?;
    Some(Cause::invalid(format!("{path}.lun"), lun, "must be between 0 and 255, inclusive"))
}

fn validate_fibre_channel(source: &Value, path: &str) -> Vec<Cause> {
    let names = source.list("targetWWNs");
    let ids = source.list("wwids");
    let at = format!("{path}.targetWWNs");

    if names.is_empty() {
        let detail = "must specify either targetWWNs or wwids, but not both";
        return if ids.is_empty() { vec![Cause::required(at, detail)] } else { Vec::new() };
    }

    let mut causes = Vec::new();
    if !ids.is_empty() {
        let detail = "targetWWNs and wwids can not be specified simultaneously";
        causes.push(Cause::invalid(at, names.to_vec(), detail));
    }

    if source.has("lun") {
        causes.extend(validate_lun(source, path));
    } else {
        causes.push(Cause::required(format!("{path}.lun"), "lun is required if targetWWNs is specified"));
    }

    causes
}

/// `iqn.2001-04.com.example:storage`, `eui.` with 16 characters, or `naa.` with 32.
fn is_iscsi_name(name: &str) -> bool {
    static PATTERN: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let iqn = r"(iqn(?s:.*))?iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$| \t\n\f\r]+";
        Regex::new(&format!("^({iqn}|eui.[[:alnum:]]{{16}}|naa.[[:alnum:]]{{32}})$")).ok()
    });

    PATTERN.as_ref().is_some_and(|pattern| pattern.is_match(name))
}

fn validate_iscsi(source: &Value, path: &str, owner: SourceOwner) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (field, shown) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = source.text(field);
        let is_set = if field == "iqn" { !name.is_empty() } else { source.has(field) };
        if is_set && !is_iscsi_name(name) {
            let detail = "must be valid format starting with iqn, eui, or naa";
            causes.push(Cause::invalid(format!("{path}.{shown}"), name, detail));
        }
    }

    causes.extend(validate_lun(source, path));
    let secured = source.flag("chapAuthDiscovery") || source.flag("chapAuthSession");
    if secured && !source.has("secretRef") {
        causes.push(Cause::required(format!("{path}.secretRef"), ""));
    }
    if owner == SourceOwner::PersistentVolume {
        causes.extend(validate_secret_ref(source, "secretRef", path, LOCAL_REFERENCE));
    }
    causes
}

fn validate_azure_disk(source: &Value, path: &str) -> Vec<Cause> {
    let at = |field: &str| format!("{path}.{field}");
    let kind = source.text("kind");
    let uri = source.text("diskURI");

    let mut causes = Vec::new();
    for (field, known) in
        [("cachingMode", ["None", "ReadOnly", "ReadWrite"]), ("kind", ["Dedicated", "Managed", "Shared"])]
    {
        let actual = source.text(field);
        if source.has(field) && !known.contains(&actual) {
            causes.push(Cause::not_supported(at(field), actual, &known));
        }
    }

    let (prefix, form) = if kind == "Managed" {
        (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        )
    } else {
        ("https://", "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd")
    };
    if source.has("kind") && !uri.starts_with(prefix) {
        causes.push(Cause::not_supported(at("diskURI"), uri, &[form]));
    }

    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn errors(volume: Value, owner: SourceOwner) -> Vec<String> {
        let causes = validate_source(&volume, "v", owner);
        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    }

    #[test]
    fn requires_exactly_one_valid_source() {
        assert_eq!(errors(json!({ "name": "x" }), SourceOwner::Pod), ["v: Required value: must specify a volume type"]);
        assert_eq!(
            errors(json!({ "hostPath": { "path": "/a" }, "nfs": { "server": "" } }), SourceOwner::PersistentVolume),
            ["v.nfs: Forbidden: may not specify more than 1 volume type"]
        );
        assert_eq!(
            errors(json!({ "nfs": { "server": "", "path": "a" } }), SourceOwner::PersistentVolume),
            ["v.nfs.server: Required value", "v.nfs.path: Invalid value: \"a\": must be an absolute path"]
        );
        assert_eq!(
            errors(
                json!({ "csi": { "driver": "a_b", "volumeHandle": "", "nodePublishSecretRef": { "name": "s" } } }),
                SourceOwner::PersistentVolume
            )[1..],
            ["v.csi.volumeHandle: Required value", "v.csi.nodePublishSecretRef.namespace: Required value"]
        );
        assert_eq!(
            errors(json!({ "fc": { "targetWWNs": ["a"], "lun": 256 } }), SourceOwner::Pod),
            ["v.fc.lun: Invalid value: 256: must be between 0 and 255, inclusive"]
        );
    }

    #[test]
    fn validates_iscsi_names() {
        for (name, valid) in [
            ("iqn.2001-04.com.example:storage.kube.sys1.xyz", true),
            ("iqn.2001-4.com.example:a", false),
            ("iqn.2001-04.com.example", false),
            ("eui.0123456789abcdef", true),
            ("naa.62004567BA64678D0123456789ABCDEF", true),
            ("naa.1", false),
            ("disk", false),
        ] {
            assert_eq!(is_iscsi_name(name), valid, "{name}");
        }
    }
}
