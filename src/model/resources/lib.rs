//! The semantics of each kind, like upstream's `pkg/registry`: defaults, validation, update rules, printer columns and
//! indexed fields; also CRDs, managed fields, OpenAPI, quota and Pod Security.
//!
//! It does no I/O, reads no clock (time is passed in), and makes no decision that depends on another stored object.

pub mod cbor;
pub mod crd;
pub mod dependents;
pub mod kind;
pub mod kinds;
pub mod limits;
pub mod managed_fields;
pub mod meta_validation;
pub mod openapi;
pub mod pod_security;
pub mod policy_mutation;
pub mod protobuf;
pub mod quota;
pub mod registry;
pub mod reviews;
pub mod unset_fields;
