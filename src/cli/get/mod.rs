//! `raftsman get`: prints server-side tables or whole objects. With `-w`, watches for changes and fails over between
//! masters.

mod client_table;
mod columns;
mod command;
mod list;
mod sort;
mod table;
mod watch;

pub use columns::CustomColumns;
pub use command::{GetOptions, run};
pub use raftsman_api::jsonpath::Template;

#[cfg(test)]
mod get_tests;
#[cfg(test)]
mod table_tests;
#[cfg(test)]
mod watch_tests;
