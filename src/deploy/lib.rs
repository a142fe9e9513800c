//! `raftsman deploy`.
