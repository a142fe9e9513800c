//! OpenAPI generation from the type schemas: a v3 document per group version, and from those a single v2 document in
//! JSON and protobuf.

mod crd;
mod descriptions;
mod document;
mod fragment;
mod gnostic;
mod operations;
mod paths;
mod schemas;
mod swagger;

pub(crate) use descriptions::Descriptions;
pub use document::{Document, documents, index};
pub use fragment::{Format, Fragment, join};
