mod get;
mod table;
mod watch;
