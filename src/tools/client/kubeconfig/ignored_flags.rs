//! kubectl flags that are accepted and ignored, so that kubectl command lines work unchanged.

use clap::Args;

/// kubectl flags that have no effect.
#[derive(Debug, Clone, Default, Args)]
pub struct IgnoredFlags {
    /// Ignored: log verbosity
    #[arg(short = 'v', long = "v", value_name = "LEVEL", global = true, hide = true)]
    pub verbosity: Option<u8>,
    /// Ignored: log verbosity per source file
    #[arg(long, value_name = "PATTERN=LEVEL,...", global = true, hide = true)]
    pub vmodule: Option<String>,
    /// Ignored: logs are not buffered
    #[arg(long, value_name = "DURATION", global = true, hide = true)]
    pub log_flush_frequency: Option<String>,
    /// Ignored: nothing is cached between commands
    #[arg(long, value_name = "DIR", global = true, hide = true)]
    pub cache_dir: Option<String>,
    /// Ignored: responses are never compressed
    #[arg(long, global = true, hide = true)]
    pub disable_compression: bool,
    /// Ignored: profiling is not supported
    #[arg(long, value_name = "NAME", global = true, hide = true)]
    pub profile: Option<String>,
    /// Ignored: profiling is not supported
    #[arg(long, value_name = "FILE", global = true, hide = true)]
    pub profile_output: Option<String>,
}
