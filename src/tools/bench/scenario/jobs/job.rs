//! The definition of a job.

use super::meter::Cost;
use super::trial::Trial;
use futures::future::LocalBoxFuture;

/// The larger size of a job is this multiple of its usual size.
pub(super) const GROWTH_FACTOR: usize = 10;

type Run = for<'a> fn(&'a Trial<'a>) -> LocalBoxFuture<'a, anyhow::Result<Cost>>;

pub(super) struct Job {
    pub(super) name: &'static str,
    pub(super) size: Size,
    pub(super) needs: Needs,
    /// Creates objects for the trial's size, then measures an operation that fails unless it has its effect.
    pub(super) run: Run,
}

impl Job {
    pub(super) const fn new(name: &'static str, size: Size, run: Run) -> Self {
        Self { name, size, needs: Needs::Api, run }
    }

    pub(super) const fn needs(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }
}

/// The usual size of a job, and what it counts.
#[derive(Clone, Copy)]
pub(super) enum Size {
    /// The operation leaves these objects alone, so its cost should not depend on their number.
    Among(usize, &'static str),
    /// The operation handles all of these, so its cost may be proportional to their number.
    Of(usize, &'static str),
}

impl Size {
    pub(super) fn usual(self) -> usize {
        let (Self::Among(count, _) | Self::Of(count, _)) = self;
        count
    }

    /// The growth of an operation whose cost follows only what it handles.
    pub(super) fn expected_growth(self) -> f64 {
        match self {
            Self::Among(..) => 1.0,
            Self::Of(..) => GROWTH_FACTOR as f64,
        }
    }

    pub(super) fn describe(self, count: usize) -> String {
        match self {
            Self::Among(_, unit) => format!("among {count} {unit}"),
            Self::Of(_, unit) => format!("of {count} {unit}"),
        }
    }
}

/// What a job requires.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// A control plane.
    Api,
    /// Also the system's own CLI: raftsman or kubectl.
    Cli,
    /// Also kubectl, for both systems.
    Kubectl,
    /// Also Helm.
    Helm,
    /// raftsman's masters; Kubernetes has no equivalent of the job.
    Masters,
    /// Pods that are reported as running.
    Pods,
    /// Pods that really run.
    Nodes,
}

impl Needs {
    pub(super) fn platform(self) -> Platform {
        match self {
            Self::Api | Self::Cli | Self::Kubectl | Self::Helm | Self::Masters => Platform::ControlPlane,
            Self::Pods => Platform::SimulatedNodes,
            Self::Nodes => Platform::LocalCluster,
        }
    }
}

/// A kind of cluster. Each job gets the smallest that will do, because nodes add to the usage at rest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Platform {
    ControlPlane,
    SimulatedNodes,
    LocalCluster,
}
