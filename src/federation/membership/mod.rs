//! Joining and leaving, the members' health, and the mirror between a member and the hub.
