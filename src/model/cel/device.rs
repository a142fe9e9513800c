//! The `device` variable of DRA device selectors.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/dynamic-resource-allocation/cel/compile.go`.

use super::library::Opaque;
use super::value::{Key, Map, Value};
use k8s_openapi::api::resource::v1::{Device, DeviceAttribute};
use raftsman_apimachinery::names::split_qualified_name;
use std::collections::BTreeMap;
use std::sync::Arc;

type Entries<'a> = BTreeMap<Key<'a>, Value<'a>>;

pub(super) fn to_value<'a>(driver: &'a str, device: &'a Device) -> Value<'a> {
    let attributes = device
        .attributes
        .iter()
        .flatten()
        .filter_map(|(name, device_attribute)| Some((name, attribute(device_attribute)?)));
    let capacity = device.capacity.iter().flatten().filter_map(|(name, device_capacity)| {
        Some((name, Value::Opaque(Opaque::Quantity(Arc::new(device_capacity.value.0.parse().ok()?)))))
    });

    let fields = [
        ("driver", Value::Text(driver.into())),
        ("allowMultipleAllocations", Value::Bool(device.allow_multiple_allocations == Some(true))),
        ("attributes", by_domain(driver, attributes)),
        ("capacity", by_domain(driver, capacity)),
    ];
    Value::Map(Map::Built(Arc::new(fields.into_iter().map(|(name, value)| (Key::Text(name.into()), value)).collect())))
}

fn by_domain<'a>(driver: &'a str, values: impl Iterator<Item = (&'a String, Value<'a>)>) -> Value<'a> {
    let mut domains: BTreeMap<&str, Entries<'a>> = BTreeMap::new();
    for (name, value) in values {
        let (domain, name) = split_qualified_name(name, driver);
        domains.entry(domain).or_default().insert(Key::Text(name.into()), value);
    }
    let domains = domains.into_iter();
    let domains = domains.map(|(domain, all)| (Key::Text(domain.into()), Value::Map(Map::Built(Arc::new(all)))));
    Value::Map(Map::Domains(Arc::new(domains.collect())))
}

fn attribute(device_attribute: &DeviceAttribute) -> Option<Value<'_>> {
    fn version<'a>(text: &str) -> Option<Value<'a>> {
        Some(Value::Opaque(Opaque::Semver(Arc::new(semver::Version::parse(text).ok()?))))
    }

    let DeviceAttribute { bool, bools, int, ints, string, strings, version: single_version, versions } =
        device_attribute;
    let single = bool.map(Value::Bool).or(int.map(Value::Int));
    let single = single.or(string.as_deref().map(|text| Value::Text(text.into())));
    single.or_else(|| version(single_version.as_deref()?)).or_else(|| {
        let items = bools.iter().flatten().map(|flag| Value::Bool(*flag));
        let items = items.chain(ints.iter().flatten().map(|int| Value::Int(*int)));
        let items = items.chain(strings.iter().flatten().map(|text| Value::Text(text.as_str().into())));
        let items: Vec<_> = items.chain(versions.iter().flatten().filter_map(|text| version(text))).collect();
        (!items.is_empty()).then(|| Value::list(items))
    })
}

#[cfg(test)]
mod tests {
    use crate::{Budget, Environment, Inputs};
    use serde_json::json;

    #[test]
    fn exposes_attributes_and_capacity_by_domain() {
        let device = serde_json::from_value(json!({
            "name": "gpu-0", "capacity": {"memory": {"value": "40Gi"}},
            "attributes": {"model": {"string": "a"}, "pci.io/root": {"int": 3}, "firmware": {"version": "1.10.0"}},
        }))
        .unwrap();

        let evaluate = |text: &str| {
            let expression = Environment::for_devices().compile(text)?;
            let inputs = Inputs::new().with_device("x.io", &device);
            expression.evaluate(&inputs, &mut Budget::for_request()).map_err(|error| error.to_string())
        };

        for text in [
            "device.driver == 'x.io' && !device.allowMultipleAllocations",
            "device.attributes['x.io'].model == 'a' && device.attributes['pci.io'].root == 3",
            "device.attributes['x.io'].firmware.isGreaterThan(semver('1.9.0'))",
            "device.capacity['x.io'].memory.compareTo(quantity('39Gi')) > 0",
            "!has(device.attributes['other.io'].model) && !('other.io' in device.attributes)",
            "cel.bind(own, device.attributes['x.io'], own.model == 'a' && 'firmware' in own)",
        ] {
            assert_eq!(evaluate(text), Ok(json!(true)), "{text}");
            assert!(Environment::for_typed_devices().compile(text).is_ok(), "{text}");
        }

        assert!(Environment::for_typed_devices().compile("device.driver == 1").is_err());
        assert_eq!(evaluate("device.attributes['other.io'].model == 'a'"), Err("no such key: model".to_owned()));
        assert!(
            Environment::new().compile("cel.bind(a, 1, a == 1)").is_err(),
            "cel.bind is only available in device selectors"
        );
    }
}
