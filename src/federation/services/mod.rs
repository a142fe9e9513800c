//! The Multi-Cluster Services API.
