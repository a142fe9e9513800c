//! CEL environments: the variables and features available to an expression.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/cel/environment/base.go`
//! - `staging/src/k8s.io/apiserver/pkg/admission/plugin/cel/compile.go`

use super::compile::compile;
use super::expression::Expression;
use super::node::CompositeVariable;
use super::types::{Record, Type};
use std::sync::Arc;

/// The variables that an expression may use, with their types.
#[derive(Clone, Default)]
pub struct Environment<'s> {
    pub(super) variables: Vec<(String, Type<'s>)>,
    pub(super) composite_variables: Vec<Arc<CompositeVariable>>,
    pub(super) allows_construction: bool,
    /// Whether expressions may use `cel.bind`.
    pub(super) allows_bind: bool,
}

impl<'s> Environment<'s> {
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn with_variable(mut self, name: &str, var_type: Type<'s>) -> Self {
        self.variables.push((name.to_owned(), var_type));
        self
    }

    /// For admission policies and match conditions: `object`, `oldObject`, `request` and `namespaceObject`.
    pub fn for_admission() -> Self {
        Self::for_typed_admission(Type::Dyn, None)
    }

    /// Like [`Self::for_admission`], with known object and parameter types.
    pub fn for_typed_admission(object: Type<'s>, params: Option<Type<'s>>) -> Self {
        let environment = Self::new()
            .with_variable("object", object.clone())
            .with_variable("oldObject", object)
            .with_variable("request", request_type())
            .with_variable("namespaceObject", namespace_type());

        match params {
            Some(params) => environment.with_variable("params", params),
            None => environment,
        }
    }

    /// Declares `params` if the policy has a `paramKind`.
    #[must_use]
    pub fn with_params_if(self, has_params: bool) -> Self {
        if has_params { self.with_variable("params", Type::Dyn) } else { self }
    }

    /// Declares `authorizer` and `authorizer.requestResource`.
    #[must_use]
    pub fn with_authorizer(self) -> Self {
        let named = |name: &str| Type::Named(format!("kubernetes.authorization.{name}").into());

        self.with_variable("authorizer", named("Authorizer"))
            .with_variable("authorizer.requestResource", named("ResourceCheck"))
    }

    /// For JWT claim validation rules and mappings: `claims`.
    pub fn for_claims() -> Self {
        Self::new().with_variable("claims", Type::map(Type::Dyn))
    }

    /// For JWT user validation rules: `user`.
    pub fn for_user() -> Self {
        Self::new().with_variable("user", user_type())
    }

    /// For device selectors: `device`, and the `cel.bind` macro.
    pub fn for_devices() -> Self {
        Self { allows_bind: true, ..Self::new().with_variable("device", Type::Dyn) }
    }

    /// Like [`Self::for_devices`], with the type of `device`, to validate a new selector. A stored one may not match it.
    pub fn for_typed_devices() -> Self {
        Self { allows_bind: true, ..Self::new().with_variable("device", device_type()) }
    }

    /// Enables `Object{…}` and `JSONPatch{…}` literals, for mutating policies.
    #[must_use]
    pub fn with_mutations(mut self) -> Self {
        self.allows_construction = true;
        self
    }

    /// Defines `variables.NAME` for expressions compiled afterwards. It is evaluated lazily. Fails if `text` does not
    /// compile.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), String> {
        let expression = self.compile(text)?;
        self.composite_variables.push(Arc::new(CompositeVariable { name: name.to_owned(), expression }));
        Ok(())
    }

    /// Compiles an expression. The error lists the issues and their positions in upstream's wording.
    pub fn compile(&self, text: &str) -> Result<Expression, String> {
        compile(self, text).map_err(|issues| format!("compilation failed: {issues}"))
    }

    /// The issues that keep an expression from compiling, for a type-checking warning.
    pub fn issues(&self, text: &str) -> Option<String> {
        compile(self, text).err()
    }
}

fn record<'s>(name: &'static str, fields: Vec<(&'static str, Type<'s>)>) -> Type<'s> {
    Type::Record(Arc::new(Record { name, fields }))
}

fn string_record<'s, const N: usize>(name: &'static str, fields: [&'static str; N]) -> Type<'s> {
    record(name, fields.map(|field| (field, Type::Text)).into())
}

fn device_type<'s>() -> Type<'s> {
    let fields = vec![
        ("driver", Type::Text),
        ("allowMultipleAllocations", Type::Bool),
        ("attributes", Type::map(Type::map(Type::Dyn))),
        ("capacity", Type::map(Type::map(Type::Named("kubernetes.Quantity".into())))),
    ];
    record("kubernetes.DRADevice", fields)
}

fn user_type<'s>() -> Type<'s> {
    let fields = vec![
        ("username", Type::Text),
        ("uid", Type::Text),
        ("groups", Type::list(Type::Text)),
        ("extra", Type::map(Type::list(Type::Text))),
    ];
    record("kubernetes.UserInfo", fields)
}

/// An AdmissionRequest without its objects.
fn request_type<'s>() -> Type<'s> {
    let kind = || string_record("kubernetes.GroupVersionKind", ["group", "version", "kind"]);
    let resource = || string_record("kubernetes.GroupVersionResource", ["group", "version", "resource"]);

    let fields = vec![
        ("kind", kind()),
        ("resource", resource()),
        ("subResource", Type::Text),
        ("requestKind", kind()),
        ("requestResource", resource()),
        ("requestSubResource", Type::Text),
        ("name", Type::Text),
        ("namespace", Type::Text),
        ("operation", Type::Text),
        ("userInfo", user_type()),
        ("dryRun", Type::Bool),
        ("options", Type::Dyn),
    ];
    record("kubernetes.AdmissionRequest", fields)
}

/// The subset of Namespace fields that expressions may see.
fn namespace_type<'s>() -> Type<'s> {
    let metadata = vec![
        ("name", Type::Text),
        ("generateName", Type::Text),
        ("namespace", Type::Text),
        ("labels", Type::map(Type::Text)),
        ("annotations", Type::map(Type::Text)),
        ("UID", Type::Text),
        ("creationTimestamp", Type::Timestamp),
        ("deletionGracePeriodSeconds", Type::Int),
        ("deletionTimestamp", Type::Timestamp),
        ("generation", Type::Int),
        ("resourceVersion", Type::Text),
        ("finalizers", Type::list(Type::Text)),
    ];

    let condition = vec![
        ("status", Type::Text),
        ("type", Type::Text),
        ("lastTransitionTime", Type::Timestamp),
        ("message", Type::Text),
        ("reason", Type::Text),
    ];
    let conditions = Type::list(record("kubernetes.NamespaceCondition", condition));
    let status = vec![("conditions", conditions), ("phase", Type::Text)];

    let fields = vec![
        ("metadata", record("kubernetes.NamespaceMetadata", metadata)),
        ("spec", record("kubernetes.NamespaceSpec", vec![("finalizers", Type::list(Type::Text))])),
        ("status", record("kubernetes.NamespaceStatus", status)),
    ];
    record("kubernetes.Namespace", fields)
}
