//! What an expression may use.

use super::compile::compile;
use super::expression::Expression;
use super::node::Defined;
use super::types::{Record, Type};
use std::sync::Arc;

/// The variables that an expression may use, with their types.
#[derive(Clone, Default)]
pub struct Environment<'s> {
    pub(super) variables: Vec<(String, Type<'s>)>,
    pub(super) defined: Vec<Arc<Defined>>,
    pub(super) constructs: bool,
    /// Expressions may use `cel.bind`.
    pub(super) binds: bool,
}

impl<'s> Environment<'s> {
    /// No variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Has a variable besides.
    #[must_use]
    pub fn with(mut self, name: &str, of: Type<'s>) -> Self {
        self.variables.push((name.to_owned(), of));
        self
    }

    /// What policies and match conditions see: `object`, `oldObject`, `request`, `namespaceObject`, and `params` and
    /// `authorizer` where there are some.
    pub fn for_admission(params: bool, authorizer: bool) -> Self {
        Self::for_admission_of(Type::Dyn, params.then_some(Type::Dyn), authorizer)
    }

    /// The same where the types of the object and of the parameters are known.
    pub fn for_admission_of(object: Type<'s>, params: Option<Type<'s>>, authorizer: bool) -> Self {
        let mut environment = Self::new()
            .with("object", object.clone())
            .with("oldObject", object)
            .with("request", request())
            .with("namespaceObject", namespace());
        if let Some(params) = params {
            environment = environment.with("params", params);
        }
        if authorizer {
            let named = |name: &str| Type::Named(format!("kubernetes.authorization.{name}").into());
            environment = environment
                .with("authorizer", named("Authorizer"))
                .with("authorizer.requestResource", named("ResourceCheck"));
        }
        environment
    }

    /// What issuers' tokens are judged and read by: `claims`.
    pub fn for_claims() -> Self {
        Self::new().with("claims", Type::map(Type::Dyn))
    }

    /// What users are judged by whom such tokens prove: `user`.
    pub fn for_user() -> Self {
        Self::new().with("user", user())
    }

    /// What selectors of devices see: `device`, and they may name values with `cel.bind`.
    pub fn for_devices() -> Self {
        Self { binds: true, ..Self::new().with("device", Type::Dyn) }
    }

    /// Expressions can make objects: `Object{…}` and `JSONPatch{…}`, for policies that mutate.
    #[must_use]
    pub fn with_mutations(mut self) -> Self {
        self.constructs = true;
        self
    }

    /// Defines `variables.NAME`, which expressions compiled from now on can use. It is evaluated when one does.
    ///
    /// # Errors
    /// The text does not compile.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), String> {
        let expression = self.compile(text)?;
        self.defined.push(Arc::new(Defined { name: name.to_owned(), expression }));
        Ok(())
    }

    /// Compiles an expression.
    ///
    /// # Errors
    /// What is wrong with it and where, in upstream's words.
    pub fn compile(&self, text: &str) -> Result<Expression, String> {
        compile(self, text).map_err(|wrong| format!("compilation failed: {wrong}"))
    }
}

fn record<'s>(name: &'static str, fields: Vec<(&'static str, Type<'s>)>) -> Type<'s> {
    Type::Record(Arc::new(Record { name, fields }))
}

fn texts<'s, const N: usize>(name: &'static str, fields: [&'static str; N]) -> Type<'s> {
    record(name, fields.map(|field| (field, Type::Text)).into())
}

fn user<'s>() -> Type<'s> {
    let fields = vec![
        ("username", Type::Text),
        ("uid", Type::Text),
        ("groups", Type::list(Type::Text)),
        ("extra", Type::map(Type::list(Type::Text))),
    ];
    record("kubernetes.UserInfo", fields)
}

/// An AdmissionRequest without its objects.
fn request<'s>() -> Type<'s> {
    let kind = || texts("kubernetes.GroupVersionKind", ["group", "version", "kind"]);
    let resource = || texts("kubernetes.GroupVersionResource", ["group", "version", "resource"]);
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
        ("userInfo", user()),
        ("dryRun", Type::Bool),
        ("options", Type::Dyn),
    ];
    record("kubernetes.AdmissionRequest", fields)
}

/// A Namespace without those fields that are not for everybody.
fn namespace<'s>() -> Type<'s> {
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
