//! Delivers logs to external systems.
