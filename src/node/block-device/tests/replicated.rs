//! A file system on three replicated copies.

use crate::kit::{TestVolume, assert_consistent, keeper_command, wait_until};
use crate::writer::CheckedWriter;
use bytes::Bytes;
use raftsman_blocks::testing::LocalGroup;
use raftsman_blocks::{Attachment, BlockDevice as _, IoError};
use raftsman_node_block_device::{BlockStore, ServeEnd, Server, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

const SIZE: u64 = 32 << 20;
const WRITERS: u64 = 3;
const STEPS_BEFORE_FAILURE: u64 = 30;

struct ReplicatedStore(Attachment);

fn convert(error: IoError) -> StoreError {
    match error {
        IoError::Fenced => StoreError::Fenced,
        IoError::Stopped => StoreError::Stopped,
        other => StoreError::Failed(other.to_string()),
    }
}

impl BlockStore for ReplicatedStore {
    fn size(&self) -> u64 {
        self.0.size()
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        self.0.read(offset, length).await.map_err(convert)
    }

    async fn write(&self, offset: u64, data: Bytes) -> Result<(), StoreError> {
        self.0.write(offset, data).await.map_err(convert)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.0.flush().await.map_err(convert)
    }

    async fn discard(&self, offset: u64, length: u64) -> Result<(), StoreError> {
        self.0.discard(offset, length).await.map_err(convert)
    }
}

fn serve(runtime: &Runtime, test: &TestVolume, attachment: Attachment) -> JoinHandle<ServeEnd> {
    test.volume.create(&keeper_command()).unwrap();
    let server = runtime.block_on(Server::connect(&test.volume)).unwrap();

    runtime.spawn(async move { server.serve(&ReplicatedStore(attachment), &keeper_command()).await.unwrap() })
}

#[test]
fn survivor_has_every_synced_block() {
    let runtime = Runtime::new().unwrap();
    let test = TestVolume::blank();
    let group = runtime.block_on(LocalGroup::create(test.root.path(), SIZE)).unwrap();

    let primary = serve(&runtime, &test, runtime.block_on(group.attach(0)).unwrap());
    test.volume.format().unwrap();
    test.volume.mount().unwrap();

    let steps = Arc::new(AtomicU64::new(0));
    let writers = Vec::from_iter((0..WRITERS).map(|seed| CheckedWriter::create(&test.file(&seed.to_string()), seed)));
    let writers = Vec::from_iter(writers.into_iter().map(|mut writer| {
        let steps = steps.clone();

        std::thread::spawn(move || {
            while writer.step().is_ok() {
                steps.fetch_add(1, Ordering::Relaxed);
            }
            writer.finish()
        })
    }));
    wait_until("writes are synced", || steps.load(Ordering::Relaxed) >= STEPS_BEFORE_FAILURE);
    assert!(writers.iter().all(|writer| !writer.is_finished()));

    // The primary goes in the middle of writes, and its file system is never flushed.
    runtime.block_on(group.stop(0));
    assert_eq!(runtime.block_on(primary).unwrap(), ServeEnd::StoreStopped);
    test.remove();
    let checks = Vec::from_iter(writers.into_iter().map(|writer| writer.join().unwrap()));

    let _survivor = serve(&runtime, &test, runtime.block_on(group.attach(1)).unwrap());
    test.volume.mount().unwrap();
    checks.iter().for_each(|check| check());

    test.volume.unmount().unwrap();
    assert_consistent(&test.volume.directory().join("device"));
    test.remove();
    runtime.block_on(group.shutdown());
}
