//! Tunnels to other clusters' nodes, and whether those clusters can be reached.
