//! Applies the changes that often cannot alter a plan, which takes time in proportion to all routes. Each function
//! returns whether a new plan is needed.

#[cfg(test)]
mod tests;

use crate::plan::cache::{NamespacedName, ObjectCache, Objects, is_special};
use crate::plan::ingress_status;
use crate::plan::referenced::Referenced;
use crate::watch::cluster::{name_of, put};
use crate::watch::reflector::Change;
use k8s_openapi::api::networking::v1::Ingress;

/// `None` for a list, which may change any object.
fn changed_name(change: &Change) -> Option<NamespacedName> {
    match change {
        Change::Put(object) | Change::Delete(object) => Some(name_of(object)),
        Change::Replace(_) => None,
    }
}

pub fn put_referenced<T>(
    objects: &mut Referenced<T>,
    change: Change,
    put: fn(&mut Objects<T>, Change) -> bool,
) -> bool {
    let was_read = changed_name(&change).is_none_or(|name| objects.was_read(&name));

    put(objects.objects_mut(), change) && was_read
}

pub fn put_namespace(cache: &mut ObjectCache, change: Change) -> bool {
    let name = changed_name(&change);
    let names_special = |cache: &ObjectCache| {
        let namespace = name.as_ref().and_then(|name| cache.namespaces.unrecorded().get(name));
        namespace.is_some_and(|namespace| is_special(namespace))
    };

    let was_special = names_special(cache);
    let was_read = put_referenced(&mut cache.namespaces, change, put);

    was_read || was_special || names_special(cache)
}

/// The write of an Ingress's status comes back as a change.
pub fn put_ingress(cache: &mut ObjectCache, change: Change) -> bool {
    let Some(name) = changed_name(&change) else { return put(&mut cache.ingresses, change) };

    let previous = cache.ingresses.get(&name).cloned();
    let has_changed = put(&mut cache.ingresses, change);
    let Some((previous, current)) = previous.zip(cache.ingresses.get(&name)) else { return has_changed };

    // A pending status names the previous version, so it must be planned again.
    let addresses = &cache.planned_addresses;
    let lacks_status = !addresses.is_empty() && ingress_status(&name, current, addresses).is_some();

    lacks_status || planned_fields(&previous) != planned_fields(current)
}

/// The Ingress without the fields that no route depends on.
fn planned_fields(ingress: &Ingress) -> Ingress {
    let mut metadata = ingress.metadata.clone();
    metadata.resource_version = None;
    metadata.labels = None;
    metadata.finalizers = None;

    Ingress { metadata, spec: ingress.spec.clone(), status: None }
}

/// The write of the last plan's record comes back as a change.
pub fn put_host_record(cache: &mut ObjectCache, change: Change) -> bool {
    let name = changed_name(&change);
    let has_changed = put(&mut cache.stored_hosts, change);
    let stored = name.and_then(|name| cache.stored_hosts.get(&name));

    has_changed && stored.is_none_or(|stored| Some(&stored.record) != cache.planned_hosts.as_ref())
}
