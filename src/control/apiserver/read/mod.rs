//! The read path: selectors, consistent paginated lists, and watches as cursors into history. Functions of a view.

mod converted;
mod converter;
mod cursor;
mod filter;
mod list;
mod scope;
mod token;

pub(crate) use converted::SentObjects;
pub(crate) use converter::VersionConverter;
pub(crate) use cursor::{Cursor, Event, EventKind};
pub(crate) use filter::Filter;
pub(crate) use list::{ListPage, ListQuery, POD_NODE_INDEX, list, wait_for_revision};
pub(crate) use scope::{Dimension, Scope};
