//! `storage.k8s.io/v1 StorageClass`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/storageclass/strategy.go`
//! - defaults: `pkg/apis/storage/v1/defaults.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{maybe_one_of, one_of};
use crate::kinds::columns::{self, AGE, NAME, boolean, text};
use crate::kinds::labels::deprecation_warning;
use k8s_openapi::api::core::v1::TopologySelectorTerm;
use k8s_openapi::api::storage::v1 as storage;
use raftsman_api::replicated;
use raftsman_api::volumes::{DEFAULT_CLASS_ANNOTATIONS, LOCAL_PATH, LOCAL_PATH_CLASS};
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set_default};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub struct StorageClass;

const MAX_PARAMETERS: usize = 512;
const MAX_PARAMETERS_SIZE: usize = 256 * 1024;

impl Kind for StorageClass {
    type Object = storage::StorageClass;

    const INFO: KindInfo = KindInfo {
        group: "storage.k8s.io",
        version: "v1",
        kind: "StorageClass",
        plural: "storageclasses",
        singular: "storageclass",
        short_names: &["sc"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    };

    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Provisioner", "provisioner indicates the type of the provisioner."),
        text(
            "ReclaimPolicy",
            "reclaimPolicy controls the reclaimPolicy for dynamically provisioned PersistentVolumes of this storage class.",
        ),
        text(
            "VolumeBindingMode",
            "volumeBindingMode indicates how PersistentVolumeClaims should be provisioned and bound.",
        ),
        boolean("AllowVolumeExpansion", "allowVolumeExpansion shows whether the storage class allow volume expand."),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "reclaimPolicy", "Delete");
        set_default(object, "volumeBindingMode", "Immediate");
    }

    fn validate(object: &storage::StorageClass) -> Vec<Cause> {
        let mut causes = if object.provisioner.is_empty() {
            vec![Cause::required("provisioner", "")]
        } else {
            let lower = object.provisioner.to_lowercase();
            invalid_each("provisioner", &object.provisioner, format::qualified_name(&lower))
        };

        causes.extend(validate_parameters(&object.parameters));
        causes.extend(maybe_one_of("reclaimPolicy", &object.reclaim_policy, &["Delete", "Retain"]));
        let mode = &object.volume_binding_mode;
        causes.extend(one_of("volumeBindingMode", mode, &["Immediate", "WaitForFirstConsumer"]));
        causes.extend(validate_topologies(object.allowed_topologies.as_deref().unwrap_or_default()));

        causes
    }

    fn validate_update(new: &storage::StorageClass, old: &storage::StorageClass, _: Option<Subresource>) -> Vec<Cause> {
        // Rancher's provisioner installs a class with a built-in one's name, as users may. Existing volumes name their driver, so they stay usable.
        let built_in = [(LOCAL_PATH_CLASS, LOCAL_PATH), (replicated::CLASS, replicated::DRIVER)];
        let is_built_in =
            built_in.contains(&(old.metadata.name.as_deref().unwrap_or_default(), old.provisioner.as_str()));
        if is_built_in && new.provisioner != old.provisioner {
            return Vec::new();
        }
        let mut causes = immutable("parameters", &new.parameters, &old.parameters);
        causes.extend(immutable("provisioner", &new.provisioner, &old.provisioner));
        causes.extend(immutable("reclaimPolicy", &new.reclaim_policy, &old.reclaim_policy));
        causes.extend(immutable("volumeBindingMode", &new.volume_binding_mode, &old.volume_binding_mode));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        for (index, term) in object.list("allowedTopologies").iter().enumerate() {
            for (at, expression) in term.list("matchLabelExpressions").iter().enumerate() {
                if let Some(warning) = deprecation_warning(expression.text("key")) {
                    warnings.push(format!("allowedTopologies[{index}].matchLabelExpressions[{at}].key: {warning}"));
                }
            }
        }
        warnings
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let default = DEFAULT_CLASS_ANNOTATIONS.iter().any(|key| meta::annotation(object, key) == Some("true"));
        let name = object.text("metadata.name");
        vec![
            if default { format!("{name} (default)").into() } else { name.into() },
            object.text("provisioner").into(),
            object.text("reclaimPolicy").into(),
            object.text("volumeBindingMode").into(),
            object.flag("allowVolumeExpansion").into(),
            columns::age(object, now),
        ]
    }
}

/// Validates driver parameters.
pub fn validate_parameters(parameters: &Option<BTreeMap<String, String>>) -> Vec<Cause> {
    let parameters = parameters.iter().flatten();
    if parameters.clone().count() > MAX_PARAMETERS {
        return vec![Cause::too_long("parameters", MAX_PARAMETERS)];
    }

    let mut causes = Vec::new();
    if parameters.clone().any(|(key, _)| key.is_empty()) {
        causes.push(Cause::invalid("parameters", "", "field can not be empty."));
    }
    if parameters.map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_PARAMETERS_SIZE {
        causes.push(Cause::too_long("parameters", MAX_PARAMETERS_SIZE));
    }

    causes
}

fn validate_topologies(terms: &[TopologySelectorTerm]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen: Vec<BTreeMap<&str, BTreeSet<&str>>> = Vec::new();
    for (index, term) in terms.iter().enumerate() {
        let path = format!("allowedTopologies[{index}].matchLabelExpressions");
        let mut keys = BTreeMap::new();
        for (index, expression) in term.match_label_expressions.iter().flatten().enumerate() {
            let at = format!("{path}[{index}]");
            if expression.values.is_empty() {
                causes.push(Cause::required(format!("{at}.values"), ""));
            }
            let mut values = BTreeSet::new();
            for (index, value) in expression.values.iter().enumerate() {
                if !values.insert(value.as_str()) {
                    causes.push(Cause::duplicate(format!("{at}.values[{index}]"), value.as_str()));
                }
            }
            let key = expression.key.as_str();
            let at = format!("{at}.key");
            causes.extend(invalid_each(&at, key, format::qualified_name(key)));
            if keys.insert(key, values).is_some() {
                causes.push(Cause::duplicate(at, key));
            }
        }

        if keys.is_empty() {
            causes.push(Cause::required(path, "a term needs at least one expression"));
        } else if seen.contains(&keys) {
            causes.push(Cause::duplicate(path, ""));
        }
        seen.push(keys);
    }
    causes
}
