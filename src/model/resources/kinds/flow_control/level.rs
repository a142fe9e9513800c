//! `PriorityLevelConfiguration`: the concurrency share and queuing of a priority level.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/flowcontrol/prioritylevelconfiguration/strategy.go`
//! - defaults: `pkg/apis/flowcontrol/v1/defaults.go`
//! - validation: `pkg/apis/flowcontrol/validation/validation.go`

use super::{STATUS_PRESERVED_FIELDS, info, validate_condition_types};
use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, AGE, NAME, NONE, text};
use k8s_openapi::api::flowcontrol::v1 as flow;
use raftsman_api::flow_control::{self, EXEMPT};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set, set_default};
use serde_json::{Value, json};

pub struct PriorityLevelConfiguration;

/// Reserved for conversions from `v1beta3`.
const ZERO_SHARES_ANNOTATION: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";

const MAX_QUEUES: i32 = 10_000_000;
/// Bits of hash available for shuffle sharding.
const HASH_BITS: f64 = 60.0;

impl Kind for PriorityLevelConfiguration {
    type Object = flow::PriorityLevelConfiguration;

    const INFO: KindInfo =
        info("PriorityLevelConfiguration", "prioritylevelconfigurations", "prioritylevelconfiguration");
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = STATUS_PRESERVED_FIELDS;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Type", "`type` indicates whether this priority level is subject to limitation on request execution."),
        text(
            "NominalConcurrencyShares",
            "`nominalConcurrencyShares` (NCS) contributes to the computation of the NominalConcurrencyLimit (NominalCL) of this level.",
        ),
        text("Queues", "`queues` is the number of queues for this priority level."),
        text(
            "HandSize",
            "`handSize` is a small positive number that configures the shuffle sharding of requests into queues.",
        ),
        text(
            "QueueLengthLimit",
            "`queueLengthLimit` is the maximum number of requests allowed to be waiting in a given queue of this priority level at a time.",
        ),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "status", json!({}));

        for (section, shares) in [("spec.exempt", 0), ("spec.limited", 30)] {
            if object.has(section) {
                set_default(object, &format!("{section}.nominalConcurrencyShares"), shares);
                set_default(object, &format!("{section}.lendablePercent"), 0);
            }
        }

        let queuing = "spec.limited.limitResponse.queuing";
        if object.has(queuing) {
            for (field, number) in [("handSize", 8), ("queues", 64), ("queueLengthLimit", 50)] {
                let path = format!("{queuing}.{field}");
                if object.int(&path).unwrap_or(0) == 0 {
                    set(object, &path, number);
                }
            }
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &flow::PriorityLevelConfiguration) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let name = object.metadata.name.as_deref().unwrap_or("");

        let mut causes = Vec::new();
        if object.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ZERO_SHARES_ANNOTATION)) {
            let detail = format!("annotation '{ZERO_SHARES_ANNOTATION}' is forbidden");
            causes.push(Cause::forbidden("metadata.annotations", detail));
        }

        let kind = spec.type_.as_str();
        if (name == EXEMPT) != (kind == "Exempt") {
            let detail = "must be 'Exempt' if and only if `name` is 'exempt'";
            causes.push(Cause::invalid("spec.type", kind, detail));
        }

        match (kind, &spec.limited, &spec.exempt) {
            ("Exempt", limited, exempt) => {
                if limited.is_some() {
                    causes.push(Cause::forbidden("spec.limited", "must be nil if the type is not Limited"));
                }
                causes.extend(exempt.iter().flat_map(|exempt| {
                    validate_shares("spec.exempt", exempt.nominal_concurrency_shares, exempt.lendable_percent)
                }));
            }
            ("Limited", limited, exempt) => {
                if exempt.is_some() {
                    causes.push(Cause::forbidden("spec.exempt", "must be nil if the type is Limited"));
                }
                match limited {
                    None => causes.push(Cause::required("spec.limited", "must not be empty when type is Limited")),
                    Some(limited) => causes.extend(validate_limited(limited)),
                }
            }
            _ => causes.push(Cause::not_supported("spec.type", kind, &["Exempt", "Limited"])),
        }

        causes.extend(validate_mandatory(name, json!(spec)));
        let status = object.status.iter().flat_map(|status| status.conditions.iter().flatten());
        causes.extend(validate_condition_types(status.map(|condition| &condition.type_)));

        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let limited = object.at("spec.limited");
        let number = |path: &str| match limited.at(path) {
            Value::Null => NONE.into(),
            number => number.clone(),
        };

        vec![
            columns::name(object),
            object.text("spec.type").into(),
            number("nominalConcurrencyShares"),
            number("limitResponse.queuing.queues"),
            number("limitResponse.queuing.handSize"),
            number("limitResponse.queuing.queueLengthLimit"),
            columns::age(object, now),
        ]
    }
}

/// Checks that a mandatory level has its fixed spec. Only `spec.exempt` of the exempt level may be changed.
fn validate_mandatory(name: &str, spec: Value) -> Option<Cause> {
    let fixed = flow_control::mandatory_level(name)?;
    let mut actual = spec.clone();
    let exception = if name == EXEMPT { " except the 'spec.exempt' field" } else { "" };
    if name == EXEMPT {
        remove(&mut actual, "exempt");
    }
    (actual != fixed)
        .then(|| Cause::invalid("spec", spec, format!("spec of '{name}'{exception} must equal the fixed value")))
}

fn validate_shares(path: &str, shares: Option<i32>, lendable: Option<i32>) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(shares) = shares.filter(|shares| *shares < 0) {
        let at = format!("{path}.nominalConcurrencyShares");
        causes.push(Cause::invalid(at, shares, "must be a non-negative integer"));
    }
    if let Some(percent) = lendable.filter(|percent| !(0..=100).contains(percent)) {
        let at = format!("{path}.lendablePercent");
        causes.push(Cause::invalid(at, percent, "must be between 0 and 100, inclusive"));
    }
    causes
}

fn validate_limited(limited: &flow::LimitedPriorityLevelConfiguration) -> Vec<Cause> {
    let path = "spec.limited";
    let mut causes = validate_shares(path, limited.nominal_concurrency_shares, None);

    let response = limited.limit_response.clone().unwrap_or_default();
    let at = format!("{path}.limitResponse");
    match (response.type_.as_str(), &response.queuing) {
        ("Reject", Some(_)) => {
            let detail = "must be nil if limited.limitResponse.type is not Limited";
            causes.push(Cause::forbidden(format!("{at}.queuing"), detail));
        }
        ("Reject", None) => {}
        ("Queue", None) => {
            let detail = "must not be empty if limited.limitResponse.type is Limited";
            causes.push(Cause::required(format!("{at}.queuing"), detail));
        }
        ("Queue", Some(queuing)) => causes.extend(validate_queuing(queuing, &format!("{at}.queuing"))),
        (other, _) => causes.push(Cause::not_supported(format!("{at}.type"), other, &["Queue", "Reject"])),
    }

    causes.extend(validate_shares(path, None, limited.lendable_percent));
    if let Some(percent) = limited.borrowing_limit_percent.filter(|percent| *percent < 0) {
        let at = format!("{path}.borrowingLimitPercent");
        causes.push(Cause::invalid(at, percent, "if specified, must be a non-negative integer"));
    }

    causes
}

fn validate_queuing(queuing: &flow::QueuingConfiguration, path: &str) -> Vec<Cause> {
    let number = |number: Option<i32>| number.unwrap_or(0);
    let queues = number(queuing.queues);
    let hand_size = number(queuing.hand_size);
    let length = number(queuing.queue_length_limit);

    let mut causes = Vec::new();
    let mut invalid = |field: &str, number: i32, detail: String| {
        causes.push(Cause::invalid(format!("{path}.{field}"), number, detail));
    };

    if length <= 0 {
        invalid("queueLengthLimit", length, "must be positive".to_owned());
    }
    if queues <= 0 {
        invalid("queues", queues, "must be positive".to_owned());
    } else if queues > MAX_QUEUES {
        invalid("queues", queues, format!("must not be greater than {MAX_QUEUES}"));
    }
    if hand_size <= 0 {
        invalid("handSize", hand_size, "must be positive".to_owned());
    } else if hand_size > queues {
        invalid("handSize", hand_size, format!("should not be greater than queues ({queues})"));
    } else if (f64::from(queues).log2() * f64::from(hand_size)).ceil() > HASH_BITS {
        let detail = format!(
            "required entropy bits of deckSize {queues} and handSize {hand_size} should not be greater than {HASH_BITS}"
        );
        invalid("handSize", hand_size, detail);
    }

    causes
}
