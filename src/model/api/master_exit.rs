//! What the node agent of a host with both roles does when its master's process ends.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MasterExit {
    /// The master was told to stop, or asks for a restart of the host.
    Clean,
    /// The master rejected the configuration when the agent first started it.
    InvalidConfigAtStart,
    /// A restarted master rejected the configuration, which was edited while the node ran.
    InvalidConfigLater,
    /// A damaged store, a panic, the OOM killer or any other failure.
    Failed,
}

impl MasterExit {
    /// Whether the agent exits too. Otherwise it restarts the master.
    pub fn stops_agent(self) -> bool {
        matches!(self, Self::Clean | Self::InvalidConfigAtStart)
    }
}
