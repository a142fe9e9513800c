//! Places the hub's objects on members, and moves replicas away from a failed one.
