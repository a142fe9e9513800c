//! Type descriptions, taken from `k8s-openapi`.

use k8s_openapi::api::{authentication, autoscaling, core, policy};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use k8s_openapi::schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value};

/// Collects the types whose descriptions are needed.
pub(crate) struct Descriptions {
    generator: SchemaGenerator,
}

impl Default for Descriptions {
    /// Starts with the types that paths refer to besides the kinds themselves.
    fn default() -> Self {
        let settings = SchemaSettings::openapi3().with(|settings| settings.transforms.clear());
        let mut this = Self { generator: SchemaGenerator::new(settings) };
        this.add::<meta::APIResourceList>();
        this.add::<meta::DeleteOptions>();
        this.add::<meta::Patch>();
        this.add::<meta::Status>();
        this.add::<authentication::v1::TokenRequest>();
        this.add::<autoscaling::v1::Scale>();
        this.add::<core::v1::Binding>();
        this.add::<policy::v1::Eviction>();
        this
    }
}

impl Descriptions {
    /// Adds a type and every type that it refers to.
    pub fn add<T: JsonSchema>(&mut self) {
        self.generator.subschema_for::<T>();
    }

    /// Returns JSON schemas by definition name. Only their descriptions are used.
    pub fn schemas(mut self) -> Map<String, Value> {
        self.generator.take_definitions(false)
    }
}
