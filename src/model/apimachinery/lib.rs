//! Object machinery that is independent of any kind, like upstream's `apimachinery`: quantities, selectors, `Status`,
//! schemas, patches, YAML and JSONPath. It does no I/O and reads no clock.

pub mod bounds;
pub mod cause;
pub mod conditions;
pub mod duration;
pub mod format;
pub mod jsonpath;
pub mod manifest;
pub mod meta;
pub mod names;
pub mod patch;
pub mod plural;
pub mod quantity;
pub mod quote;
pub mod schema;
pub mod selector;
pub mod status;
pub mod strict;
pub mod sysctl;
pub mod time;
pub mod value;
pub mod yaml;
