//! Fuzzes every kind with extreme numbers and strings. No defaulting or validation may panic or overflow; a loop whose
//! length depends on such a number hits the test runner's timeout.

use super::*;
use crate::managed_fields;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::schema::Shape;
use raftsman_apimachinery::selector::Selector;
use serde_json::{Map, json};

const INTEGERS: &[i64] = &[
    0,
    1,
    -1,
    2,
    65535,
    65536,
    i32::MAX as i64,
    i32::MIN as i64,
    i32::MAX as i64 - 1,
    i64::MAX,
    i64::MIN,
    1_000_000_000,
];

const QUANTITIES: &[&str] = &[
    "0",
    "1",
    "-1",
    "9223372036854775807",
    "-8E",
    "8Ei",
    "1e400",
    "1e-2147483648",
    "1e2147483647",
    "0.000000001",
    "1n",
    "3",
];

const TEXTS: &[&str] = &[
    "",
    "a",
    "x.io/a",
    "A b",
    "\u{0}\u{7f}é",
    "-",
    "..",
    "0",
    "25%",
    "100%",
    "99999999999999999999%",
    "-1",
    "2147483648",
    "9223372036854775808",
    "0-2147483647",
    "1,3-5,7-2147483647",
    "1-0",
    "::1",
    "10.0.0.1",
    "255.255.255.255/33",
    "None",
    "ClusterIP",
    "NodePort",
    "LoadBalancer",
    "ExternalName",
    "Local",
    "ClientIP",
    "IPv4",
    "TCP",
    "UDP",
    "Always",
    "Never",
    "OnFailure",
    "RollingUpdate",
    "Recreate",
    "OnDelete",
    "Indexed",
    "NonIndexed",
    "FailJob",
    "FailIndex",
    "In",
    "NotIn",
    "Exists",
    "Gt",
    "Lt",
    "NoExecute",
    "DoNotSchedule",
    "Opaque",
    "kubernetes.io/dockerconfigjson",
    "ReadWriteOnce",
    "Delete",
    "WaitForFirstConsumer",
    "cpu",
    "memory",
    "2026-01-01T00:00:00Z",
];

const TIMES: &[&str] =
    &["0001-01-01T00:00:00Z", "9999-12-30T00:00:00Z", "1970-01-01T00:00:00Z", "2026-01-01T00:00:00+23:59"];

struct Generator(u64);

impl Generator {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as usize % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    fn text(&mut self) -> String {
        match self.below(40) {
            0 => "x".repeat(self.pick(&[63, 64, 253, 254, 70_000])),
            _ => self.pick(TEXTS).to_owned(),
        }
    }

    fn value(&mut self, shape: &Shape, depth: usize) -> Value {
        match shape {
            Shape::Struct(index) => {
                let definition = registry::definitions().get(*index).unwrap();
                let mut out = Map::new();
                for field in definition.fields.as_slice() {
                    if field.required || self.below(depth + 2) < 2 {
                        out.insert(field.name.to_owned(), self.value(&field.shape, depth + 1));
                    }
                }
                Value::Object(out)
            }
            Shape::Map(inner) => (0..self.below(3)).map(|_| (self.text(), self.value(inner, depth + 1))).collect(),
            Shape::List(inner) => (0..self.below(3)).map(|_| self.value(inner, depth + 1)).collect(),
            Shape::Text => self.text().into(),
            Shape::Bytes => self.pick(&["", "aGk=", "AAAA"]).into(),
            Shape::Time | Shape::MicroTime => self.pick(TIMES).into(),
            Shape::Int32 => i32::try_from(self.pick(INTEGERS)).unwrap_or(i32::MAX).into(),
            Shape::Int64 => self.pick(INTEGERS).into(),
            Shape::Number => self.pick(&[0.0, -1.5, 1e300]).into(),
            Shape::Bool => (self.below(2) == 0).into(),
            Shape::IntOrString if self.below(2) == 0 => i32::try_from(self.pick(INTEGERS)).unwrap_or(i32::MIN).into(),
            Shape::IntOrString => self.text().into(),
            Shape::Quantity => self.pick(QUANTITIES).into(),
            Shape::Any => json!({ "a": self.text() }),
        }
    }
}

fn exercise_strategy(strategy: &dyn Strategy, generator: &mut Generator) {
    let info = strategy.info();
    let mut generate = || {
        let mut json = generator.value(registry::shape(info), 0);
        json["apiVersion"] = info.api_version().into();
        json["kind"] = info.kind.into();
        let mut object = strategy.decode(json).unwrap().object;
        strategy.default(&mut object);
        object
    };

    let time = RequestTime { now: NOW.to_owned() };
    let mut old = generate();
    let new = generate();
    strategy.prepare_create(&mut old, &time);
    managed_fields::update(strategy, &mut old, None, "a", "", NOW);

    for object in [&old, &new] {
        let _ = (meta_validation::validate(object, info), strategy.validate(object), strategy.warnings(object));
        let _ = (strategy.fields(object), strategy.index(object), strategy.deletion_grace(object));
        assert_eq!(strategy.cells(object, NOW).len(), strategy.columns().len());
        let _ = Selector::from_json(object.at("spec.selector")).map(|selector| selector.matches_object(object));
        let _ = (raftsman_api::pod::qos_class(object.at("spec")), Selector::format_json(object.at("spec.selector")));
    }

    for subresource in [None, Some(Subresource::Status)] {
        let mut changed = new.clone();
        strategy.prepare_update(&mut changed, &old, subresource);
        let _ = strategy.validate_update(&changed, &old, subresource);
        let _ = strategy.validate_update(&old, &changed, subresource);
        managed_fields::update(strategy, &mut changed, Some(&old), "b", subresource.map_or("", Subresource::path), NOW);
    }

    let options = managed_fields::ApplyOptions { manager: "c", subresource: "", force: true, now: NOW };
    let _ = managed_fields::apply(strategy, Some(&old), &new, &options);
}

#[test]
fn strategies_survive_extreme_values() {
    for seed in 1..25_u64 {
        for strategy in registry::all() {
            let kind = strategy.info().kind;
            let mut generator = Generator(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
            let run = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                exercise_strategy(&**strategy, &mut generator)
            }));
            assert!(run.is_ok(), "{kind} with seed {seed}: see the panic above");
        }
    }
}

#[test]
fn admission_survives_extreme_values() {
    use crate::pod_security::{Level, LevelVersion, violations};
    use crate::{limits, quota};

    let now = NOW.parse().unwrap();
    for seed in 1..200_u64 {
        let mut generator = Generator(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        let mut pod = generator.value(registry::shape(registry::by_kind("", "v1", "Pod").unwrap().info()), 0);
        let mut amounts = || json!({"cpu": generator.pick(QUANTITIES), "memory": generator.pick(QUANTITIES), "storage": generator.pick(QUANTITIES)});
        let mut container = || json!({"name": "c", "resources": {"requests": amounts(), "limits": amounts()}});
        pod["spec"]["containers"] = json!([container(), container(), {"name": "plain"}]);

        let claim = json!({"spec": {"resources": {"requests": amounts()}}});
        let items = ["Pod", "Container", "PersistentVolumeClaim"].map(|kind| {
            json!({
                "type": kind, "min": amounts(), "max": amounts(), "maxLimitRequestRatio": amounts(), "default": amounts(),
                "defaultRequest": amounts(),
            })
        });
        let range = serde_json::from_value(json!({ "limits": items })).unwrap();

        let old = pod.clone();
        limits::apply_defaults(&range, &mut pod);
        let _ = (limits::check_pod(&range, &pod), limits::check_claim(&range, &claim));
        let _ = violations(LevelVersion { level: Level::Restricted, minor: None }, &pod);

        let names = ["pods", "requests.cpu", "limits.memory", "requests.storage"];
        let mut counts = || names.iter().map(|name| (*name, generator.pick(QUANTITIES))).collect::<Value>();
        let read = |counts: Value| quota::parse_resources(&serde_json::from_value(counts).unwrap());
        let hard = counts();
        let rules = quota::Rules::from_spec(&serde_json::from_value(json!({ "hard": hard })).unwrap());
        let quotas = [quota::Quota { name: "q".to_owned(), rules, hard: read(hard), used: read(counts()) }];

        for (plural, new, old) in
            [("pods", &pod, None), ("pods", &pod, Some(&old)), ("persistentvolumeclaims", &claim, None)]
        {
            let evaluator = quota::Evaluator::for_resource("", plural).unwrap();
            let _ =
                quota::charge(&quota::Write { evaluator: &evaluator, new, old, now, reports_usage: false }, &quotas);
        }
    }
}

#[test]
fn crd_schemas_survive_extreme_values() {
    let extra = [json!(u64::MAX), json!(1e308), json!(-1e308), json!(5e-324)];
    let numbers: Vec<Value> = INTEGERS.iter().map(|number| json!(number)).chain(extra).collect();
    for bound in &numbers {
        let schema = crate::crd::Structural::from_json(&json!({
            "type": "array", "minItems": bound, "maxItems": bound,
            "items": {"type": "number", "minimum": bound, "maximum": bound, "multipleOf": bound, "exclusiveMaximum": true},
        }));
        // No number can satisfy both `minimum` and an equal exclusive `maximum`.
        assert!(crate::crd::validate_value(&schema, &json!(numbers), "spec").len() >= numbers.len(), "{bound}");
    }
}

#[test]
fn quantities_stay_within_their_bounds() {
    let all: Vec<Quantity> = QUANTITIES.iter().map(|text| text.parse().unwrap()).collect();
    for left in &all {
        for right in &all {
            for value in [*left + *right, *left - *right, -*left, *left + *left + *left - *right - *right] {
                let _ = (value.value(), value.milli_value());
                assert_eq!(value.to_string().parse::<Quantity>().unwrap(), value);
            }
        }
    }
}
