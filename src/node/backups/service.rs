//! The gRPC service `VolumeJobs`.

use crate::error::JobError;
use crate::hooks::HookRunner;
use crate::relay::{Outputs, Relay};
use crate::reserve::DiskReserve;
use crate::workspace::{Workspace, remove_leftovers};
use crate::{Node, backup, restore};
use parking_lot::{Mutex, RwLock};
use raftsman_config::HostConfig;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_volumes::VolumeHost;
use raftsman_proto::v1::volume_job_input::Input;
use raftsman_proto::v1::volume_job_output::Output;
use raftsman_proto::v1::volume_jobs_server::{VolumeJobs, VolumeJobsServer};
use raftsman_proto::v1::{JobVolume, VolumeBackupJob, VolumeJobInput, VolumeJobOutput, VolumeRestoreResult};
use raftsman_restic::MAX_MESSAGE_BYTES;
use raftsman_runtime::interface::Pods;
use raftsman_util::task;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::{OnceCell, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub struct VolumeJobService(Arc<Shared>);

struct Shared {
    node: Node,
    /// The latest job of each volume, by UID.
    jobs: Mutex<HashMap<String, JobHandle>>,
    /// Set once the files of an earlier agent's jobs are gone.
    cleaned: OnceCell<()>,
}

#[derive(Clone, Default)]
struct JobHandle {
    cancel: CancellationToken,
    done: CancellationToken,
}

enum Job {
    Backup(VolumeBackupJob),
    Restore(restore::Job),
}

impl Job {
    fn from_input(input: VolumeJobInput) -> Option<Self> {
        match input.input? {
            Input::Backup(job) => Some(Self::Backup(job)),
            Input::Restore(job) => restore::Job::new(job).map(Self::Restore),
            Input::Response(_) => None,
        }
    }

    fn volumes(&self) -> &[JobVolume] {
        match self {
            Self::Backup(job) => &job.volumes,
            Self::Restore(job) => std::slice::from_ref(&job.volume),
        }
    }
}

impl VolumeJobService {
    /// Also starts to clean up after the jobs of an earlier agent.
    pub fn new(
        config: &HostConfig,
        volumes: Arc<VolumeHost>,
        cache: Arc<RwLock<ObjectCache>>,
        pods: Arc<dyn Pods>,
    ) -> Self {
        let hooks = HookRunner::new(Box::new(Arc::clone(&pods)), &volumes.backup_work_dir());
        let reserve = DiskReserve::new(&config.kubelet);
        let node = Node { name: config.name.clone(), volumes, cache, pods, reserve, hooks };
        let shared = Arc::new(Shared { node, jobs: Mutex::default(), cleaned: OnceCell::new() });

        let recovering = Arc::clone(&shared);
        task::spawn(async move {
            tokio::join!(recovering.node.hooks.recover(), recovering.clean_up());
        });
        Self(shared)
    }

    pub fn into_server<I: Interceptor>(self, authorize: I) -> InterceptedService<VolumeJobsServer<Self>, I> {
        InterceptedService::new(VolumeJobsServer::new(self).max_decoding_message_size(MAX_MESSAGE_BYTES), authorize)
    }
}

#[tonic::async_trait]
impl VolumeJobs for VolumeJobService {
    type RunStream = ReceiverStream<Result<VolumeJobOutput, Status>>;

    async fn run(&self, request: Request<Streaming<VolumeJobInput>>) -> Result<Response<Self::RunStream>, Status> {
        let mut inputs = request.into_inner();
        let job = inputs.message().await?.and_then(Job::from_input);
        let job = job.ok_or_else(|| Status::invalid_argument("the first message must be a job"))?;

        // In a task of its own, so that a backup thaws its pods and runs their hooks even if the leader is gone.
        let (outputs, stream) = mpsc::channel(1);
        task::spawn(Arc::clone(&self.0).serve(job, inputs, outputs));
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, job: Job, inputs: Streaming<VolumeJobInput>, outputs: Outputs) {
        let handle = JobHandle::default();
        let _done = handle.done.clone().drop_guard();
        self.take_over(job.volumes(), &handle).await;

        let relay = Arc::new(Relay::new(outputs.clone()));
        let _responses = AbortOnDropHandle::new(task::spawn({
            let relay = Arc::clone(&relay);
            let cancel = handle.cancel.clone();
            async move {
                relay.deliver_responses(inputs).await;
                cancel.cancel();
            }
        }));

        let output = match self.execute(&job, relay, &handle.cancel).await {
            Ok(output) => Ok(VolumeJobOutput { output: Some(output) }),
            Err(error) => Err(Status::aborted(error.to_string())),
        };
        // A stream whose leader has vanished takes nothing more.
        handle.cancel.run_until_cancelled(outputs.send(output)).await;
    }

    /// Ends the earlier jobs of these volumes. They belong to a former leader, whose stream may stay open for a minute.
    async fn take_over(&self, volumes: &[JobVolume], handle: &JobHandle) {
        let earlier: Vec<JobHandle> = {
            let mut jobs = self.jobs.lock();
            jobs.retain(|_, job| !job.done.is_cancelled());
            volumes.iter().filter_map(|volume| jobs.insert(volume.uid.clone(), handle.clone())).collect()
        };

        for job in earlier {
            job.cancel.cancel();
            job.done.cancelled().await;
        }
    }

    async fn clean_up(&self) {
        let work_dir = self.node.volumes.backup_work_dir();
        self.cleaned.get_or_init(|| remove_leftovers(&work_dir)).await;
    }

    async fn execute(&self, job: &Job, relay: Arc<Relay>, cancel: &CancellationToken) -> Result<Output, JobError> {
        self.clean_up().await;
        let workspace = Workspace::open(&self.node.volumes.backup_work_dir(), relay).await?;

        let output = match job {
            Job::Backup(job) => backup::run(&self.node, &workspace, job, cancel).await.map(Output::Backup),
            Job::Restore(job) => {
                let outcome = restore::run(&self.node, &workspace, job, cancel).await;
                outcome.map(|outcome| Output::Restore(VolumeRestoreResult { outcome: outcome.into() }))
            }
        };

        workspace.close().await;
        output
    }
}
