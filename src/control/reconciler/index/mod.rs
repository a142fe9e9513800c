//! In-memory indexes for what a View's own index cannot answer. Each is built when it is first queried, and then
//! follows its table's history.

mod labels;
mod selectors;
mod table;
mod terms;

pub use labels::LabelIndex;
pub use selectors::{NamespaceSelectors, SelectorIndex};
pub use table::{Aggregate, EntriesFn, TableIndex};
pub use terms::TermIndex;
