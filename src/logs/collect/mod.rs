//! Reads containers' log files, Events and the host's log into the store.
