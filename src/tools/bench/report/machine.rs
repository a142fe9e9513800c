//! Describes the machine on which a benchmark ran.

use raftsman_util::version;
use serde::Serialize;
use std::fmt;

/// The machine and the build.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Machine {
    /// Number of CPUs that this process may use.
    #[serde(rename = "processors")]
    pub(crate) cpus: usize,
    /// The model of the first CPU.
    pub(crate) model: String,
    /// `uname -r`.
    pub(crate) kernel: String,
    /// The version of this binary, with its commit.
    pub(crate) version: &'static str,
    /// False for a trial build.
    pub(crate) optimised: bool,
    /// One-minute load average at the start of the run; it reveals unrelated work.
    pub(crate) load: f64,
}

impl Machine {
    pub(crate) fn current() -> Self {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = read("/proc/cpuinfo");
        let model = cpuinfo.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split_once(':')).map_or("", |(_, name)| name.trim());
        let load = read("/proc/loadavg").split(' ').next().and_then(|first| first.parse().ok());

        Self {
            cpus: std::thread::available_parallelism().map_or(0, usize::from),
            model: model.to_owned(),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            version: version::current(),
            optimised: !version::is_trial(version::current()),
            load: load.unwrap_or(0.0),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpus, model, kernel, version, optimised, load } = self;
        let build = if *optimised { "optimized build" } else { "trial build, slower than the published figures" };

        write!(f, "{cpus} CPUs ({model}), Linux {kernel}, load {load} at the start; raftsman {version}, {build}")
    }
}
