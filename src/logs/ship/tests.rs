//! Tests of shipping against mock servers.
