//! The read path: selectors, consistent paginated lists, and watches as cursors into history. Pure functions of a view.

mod converted;
mod cursor;
mod filter;
mod list;
mod token;

pub(crate) use converted::SentObjects;
pub(crate) use cursor::{Cursor, Event, EventKind};
pub(crate) use filter::Filter;
pub(crate) use list::{ListPage, ListQuery, list, wait_for_revision};
