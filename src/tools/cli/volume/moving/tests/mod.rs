mod world;

use super::journal::{JOURNAL_ANNOTATION, MOVE_LABEL, Phase};
use super::plan::plan;
use super::state::{Content, Memory, Outcome, Refusal, Request, Step, Task};
use crate::volume::api::{Kind, Write};
use raftsman_api::volumes::DIRECTORY_CREATED;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_backup::volumes::{BACKUP_ANNOTATION, MOVED_FROM};
use serde_json::{Value, json};
use world::{APPLICATION, CLAIM, World};

type Ending = Result<Outcome, Refusal>;

/// One run of the command.
struct Command {
    request: Request,
    memory: Memory,
    /// A step that was planned, and is carried out after the world has moved on.
    pending: Option<Step>,
}

fn to_new_class() -> Request {
    Request { claim: CLAIM.to_owned(), class: Some("new".to_owned()), ..Request::default() }
}

fn rollback() -> Request {
    Request { claim: CLAIM.to_owned(), rolls_back: true, ..Request::default() }
}

impl Command {
    fn new(runner: &str, request: Request) -> Self {
        Self { request, memory: Memory { runner: runner.to_owned(), ..Memory::default() }, pending: None }
    }

    /// Plans a step or carries one out.
    fn advance(&mut self, world: &mut World) -> Option<Ending> {
        world.tick();

        match self.pending.take() {
            None => {
                let observed = world.observe();
                self.memory.observe(&observed);
                match plan(&self.request, &observed, &self.memory) {
                    Ok(step) => self.pending = Some(step),
                    Err(refusal) => return Some(Err(refusal)),
                }
            }
            Some(Step::Done(outcome)) => return Some(Ok(outcome)),
            Some(Step::Wait(_)) => {}
            Some(Step::Retry(_)) => self.memory.start_next_attempt(),
            Some(Step::Write(write)) => world.apply(&write),
            Some(Step::Run(task)) => match self.run_task(world, &task) {
                Some(()) => self.memory.completed.push(task),
                None => self.memory.start_next_attempt(),
            },
        }
        None
    }

    fn run_task(&mut self, world: &mut World, task: &Task) -> Option<()> {
        let data = |pod: &String| world.data.get(world.mounts.get(pod)?).copied();

        match task {
            Task::Inspect { target } => {
                self.memory.target_content = Some(if data(target)? == 0 { Content::Empty } else { Content::Files });
            }
            Task::Copy { source, target } => {
                let copied = data(source)?;
                world.data.insert(world.mounts.get(target)?.clone(), copied);
            }
            Task::Verify { source, target } => return (data(source)? == data(target)?).then_some(()),
        }
        Some(())
    }

    fn finish(&mut self, world: &mut World) -> Ending {
        let ending = (0..5000).find_map(|_| self.advance(world));
        ending.unwrap_or_else(|| panic!("stuck at {:?}", plan(&self.request, &world.observe(), &self.memory)))
    }

    fn run_until(&mut self, world: &mut World, is_reached: fn(&Phase) -> bool) {
        while !world.observe().journal.is_some_and(|journal| is_reached(&journal.phase)) {
            assert_eq!(self.advance(world), None);
        }
    }
}

fn run(world: &mut World, runner: &str, request: Request) -> Ending {
    Command::new(runner, request).finish(world)
}

/// The application runs on the claim, with all its data, and nothing of the move is left.
#[track_caller]
fn assert_settled(world: &mut World, class: &str) {
    world.settle();
    let [claim] = &world.all(Kind::Claim)[..] else { panic!("{:#?}", world.all(Kind::Claim)) };
    let [volume] = &world.all(Kind::Volume)[..] else { panic!("{:#?}", world.all(Kind::Volume)) };

    assert_eq!((meta::name(claim), claim.text("spec.storageClassName")), (CLAIM, class));
    assert_eq!(meta::label(claim, "app"), Some("db"));
    assert_eq!(volume.text("spec.persistentVolumeReclaimPolicy"), "Delete");
    assert_eq!((meta::label(volume, MOVE_LABEL), meta::annotation(volume, JOURNAL_ANNOTATION)), (None, None));

    assert_eq!(world.mounts.get(APPLICATION).map(String::as_str), Some(meta::name(volume)));
    assert_eq!(world.data[meta::name(volume)], world.last_write);
    assert_eq!(world.objects.len(), 3, "{:?}", world.objects.keys());
}

/// Calls `check` with a copy of the world after each write or task of a move.
fn after_every_step(seed: u64, mut check: impl FnMut(World)) {
    let mut world = World::new(seed);
    let mut command = Command::new("first", to_new_class());
    let mut steps = 0;

    loop {
        let acts = matches!(command.pending, Some(Step::Write(_) | Step::Run(_)));
        if let Some(ending) = command.advance(&mut world) {
            assert_eq!(ending, Ok(Outcome::Moved), "seed {seed}");
            break;
        }
        if acts {
            steps += 1;
            check(world.clone());
        }
    }

    assert!(steps > 20, "only {steps} steps");
    assert_settled(&mut world, "new");
}

#[test]
fn an_interrupted_move_is_finished_by_the_next_command() {
    for seed in 0..4 {
        after_every_step(seed, |mut world| {
            world.settle();
            let ending = run(&mut world, "second", to_new_class());

            assert!(matches!(ending, Ok(Outcome::Moved | Outcome::AlreadyThere)), "seed {seed}: {ending:?}");
            assert_settled(&mut world, "new");
        });
    }
}

#[test]
fn an_interrupted_move_is_rolled_back_until_the_switch() {
    for seed in 0..4 {
        after_every_step(seed, |mut world| {
            let phase = world.observe().journal.map(|journal| journal.phase);
            let copy = world.observe().journal.and_then(|journal| journal.target);
            world.dead_node = Some("n2");
            let ending = run(&mut world, "second", rollback());

            let class = match phase {
                None => {
                    assert_eq!(ending, Ok(Outcome::NothingToRollBack), "seed {seed}");
                    "new"
                }
                Some(Phase::Switching { .. }) => {
                    assert_eq!(ending, Err(Refusal::Committed), "seed {seed}");
                    assert_eq!(run(&mut world, "third", to_new_class()), Ok(Outcome::Moved), "seed {seed}");
                    "new"
                }
                Some(_) => {
                    assert_eq!(ending, Ok(Outcome::RolledBack), "seed {seed}");
                    "old"
                }
            };
            world.dead_node = None;
            world.settle();

            if let Some(copy) = copy.filter(|_| class == "old") {
                assert!(world.data.contains_key(&copy.name), "seed {seed}: the copy was deleted");
            }
            for volume in world.all(Kind::Volume).iter().filter(|volume| volume.text("spec.claimRef.name") != CLAIM) {
                world.edit(Kind::Volume, meta::name(volume), "spec.persistentVolumeReclaimPolicy", "Delete");
            }
            assert_settled(&mut world, class);
        });
    }
}

/// The world's own checks judge this test: the application never sees old data, and the last copy is never deleted.
#[test]
fn concurrent_and_killed_commands_lose_nothing() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        let mut commands: Vec<Command> = Vec::new();

        for round in 0..1200 {
            if commands.is_empty() || world.random.below(150) == 0 {
                let request = if world.random.below(4) == 0 { rollback() } else { to_new_class() };
                commands.push(Command::new(&format!("r{round}"), request));
            }

            let index = world.random.below(commands.len() as u64) as usize;
            if commands[index].advance(&mut world).is_some() || world.random.below(300) == 0 {
                commands.remove(index);
            }
        }

        if run(&mut world, "last", to_new_class()) == Err(Refusal::RollingBack) {
            assert_eq!(run(&mut world, "rollback", rollback()), Ok(Outcome::RolledBack), "seed {seed}");
        }
        world.settle();
        assert_eq!(world.data[&world.mounts[APPLICATION]], world.last_write, "seed {seed}");
    }
}

#[test]
fn a_copy_that_changes_after_its_verification_is_not_trusted() {
    let mut world = World::new(0);
    Command::new("first", to_new_class()).run_until(&mut world, |phase| *phase == Phase::Verified);

    let target = world.observe().journal.unwrap().target.unwrap().name;
    world.data.insert(target, 1);

    assert_eq!(run(&mut world, "second", to_new_class()), Ok(Outcome::Moved));
    assert_settled(&mut world, "new");
}

#[test]
fn a_restored_move_copies_nothing_and_keeps_both_volumes() {
    after_every_step(0, |mut world| {
        let Some(journal) = world.observe().journal else { return };
        world.epoch = Some(7);
        world.settle();
        let volumes: Vec<String> = world.data.keys().cloned().collect();

        if matches!(journal.phase, Phase::Switching { .. }) {
            assert_eq!(run(&mut world, "second", to_new_class()), Ok(Outcome::Moved));
        } else {
            // The first command may have outlived the restore.
            for runner in ["first", "second"] {
                assert_eq!(run(&mut world, runner, to_new_class()), Err(Refusal::Restored));
            }
            assert_eq!(run(&mut world, "third", rollback()), Ok(Outcome::RolledBack));
        }
        world.settle();

        let source = world.get(Kind::Volume, &journal.source.name).unwrap();
        assert_eq!(source.text("spec.persistentVolumeReclaimPolicy"), "Retain");
        assert!(volumes.iter().all(|name| world.data.contains_key(name)), "a volume was deleted: {journal:?}");
    });
}

#[test]
fn before_the_switch_the_new_volume_says_that_it_has_data_and_whose() {
    let mut world = World::new(0);
    let source = world.mounts[APPLICATION].clone();
    world.edit(Kind::Volume, &source, "metadata.annotations", json!({ MOVED_FROM: "earlier" }));
    Command::new("first", to_new_class()).run_until(&mut world, |phase| matches!(phase, Phase::Switching { .. }));

    let target = world.get(Kind::Volume, &world.observe().journal.unwrap().target.unwrap().name).unwrap();
    let predecessors = format!("{},earlier", meta::uid(world.get(Kind::Volume, &source).unwrap()));
    assert_eq!(meta::annotation(target, MOVED_FROM), Some(predecessors.as_str()));
    assert_eq!(meta::annotation(target, DIRECTORY_CREATED), Some("true"));
}

#[test]
fn a_switch_whose_source_is_deleted_is_not_reported_as_done() {
    let mut world = World::new(0);
    let source = world.mounts[APPLICATION].clone();
    let mut command = Command::new("first", to_new_class());
    command.run_until(&mut world, |phase| matches!(phase, Phase::Switching { .. }));
    command.advance(&mut world);

    world.objects.remove(&(Kind::Volume, source));

    assert!(matches!(command.finish(&mut world), Err(Refusal::SourceDeleted { .. })));
}

#[test]
fn a_supplied_volume_gets_no_group_before_it_is_found_empty() {
    let request = Request { run_as: Some("7:7".parse().unwrap()), ..to_new_class() };
    let mut world = World::new(0);
    assert_eq!(run(&mut world.clone(), "first", request.clone()), Ok(Outcome::Moved));

    world.supplied_data = u64::MAX;
    let mut command = Command::new("first", request);
    while command.advance(&mut world).is_none() {
        assert!(world.all(Kind::Pod).iter().all(|pod| !pod.has("spec.securityContext.fsGroup")));
    }
    assert!(world.observe().journal.unwrap().target_held_files);
}

#[test]
fn a_source_with_files_that_could_not_be_read_is_kept() {
    let mut world = World::new(0);
    let source = world.mounts[APPLICATION].clone();
    let mut command = Command::new("first", to_new_class());
    command.memory.source_has_unread_files = true;

    assert_eq!(command.finish(&mut world), Ok(Outcome::Moved));
    world.settle();
    assert!(world.data.contains_key(&source));
}

#[test]
fn a_move_in_an_unknown_epoch_can_only_be_rolled_back() {
    let mut world = World::new(0);
    Command::new("first", to_new_class()).run_until(&mut world, Phase::stops_pods);
    world.epoch = None;

    assert_eq!(run(&mut world, "second", to_new_class()), Err(Refusal::UnknownEpoch));
    assert_eq!(run(&mut world, "third", rollback()), Ok(Outcome::RolledBack));
    assert_eq!(run(&mut world, "fourth", to_new_class()), Err(Refusal::UnknownEpoch));
}

#[test]
fn a_target_with_files_is_neither_written_nor_deleted() {
    let mut world = World::new(0);
    world.supplied_data = u64::MAX;

    for runner in ["first", "second"] {
        assert!(matches!(run(&mut world, runner, to_new_class()), Err(Refusal::TargetNotEmpty(_))));
    }
    assert_eq!(run(&mut world, "third", rollback()), Ok(Outcome::RolledBack));

    world.settle();
    assert!(world.data.values().any(|data| *data == u64::MAX));
}

#[test]
fn a_claim_that_is_deleted_during_the_move_keeps_its_data() {
    let mut world = World::new(0);
    let mut command = Command::new("first", to_new_class());
    command.run_until(&mut world, |phase| *phase == Phase::Verified);

    let claim = world.get(Kind::Claim, CLAIM).unwrap().clone();
    let source = claim.text("spec.volumeName");
    world.apply(&Write::delete(Kind::Claim, &claim));
    // Its owner would now start on a new, empty claim, which is Kubernetes' answer to a deletion.
    world.edit(Kind::Pod, APPLICATION, "spec.nodeName", "n1");
    world.dead_node = Some("n1");

    assert_eq!(command.finish(&mut world), Err(Refusal::ClaimDeleted(source.to_owned())));
    assert_eq!(run(&mut world, "second", rollback()), Ok(Outcome::RolledBack));
    assert_eq!(world.get(Kind::Volume, source).unwrap().text("spec.persistentVolumeReclaimPolicy"), "Retain");
}

#[test]
fn the_source_is_kept_on_request_or_by_its_policy() {
    for (keeps_source, policy) in [(true, "Delete"), (false, "Retain")] {
        let mut world = World::new(0);
        let source = world.mounts[APPLICATION].clone();
        world.edit(Kind::Volume, &source, "spec.persistentVolumeReclaimPolicy", policy);

        // The command that finishes need not repeat the flag.
        Command::new("first", Request { keeps_source, ..to_new_class() }).run_until(&mut world, Phase::stops_pods);
        assert_eq!(run(&mut world, "second", to_new_class()), Ok(Outcome::Moved));
        world.settle();

        let target = world.get(Kind::Volume, &world.mounts[APPLICATION]).unwrap();
        assert_eq!(target.text("spec.persistentVolumeReclaimPolicy"), policy);
        assert!(world.data.contains_key(&source));
    }
}

#[test]
fn backups_follow_the_claims_choice_and_skip_the_unfinished_copy() {
    for choice in [None, Some("false"), Some("true")] {
        let mut world = World::new(0);
        if let Some(choice) = choice {
            world.edit(Kind::Claim, CLAIM, "metadata.annotations", json!({ BACKUP_ANNOTATION: choice }));
        }
        let mut command = Command::new("first", to_new_class());
        command.run_until(&mut world, Phase::stops_pods);

        let journal = world.observe().journal.unwrap();
        let source = world.get(Kind::Claim, &journal.source_claim()).unwrap();
        let target = world.get(Kind::Claim, &journal.target_claim()).unwrap();
        assert_eq!(meta::annotation(source, BACKUP_ANNOTATION), choice);
        assert_eq!(meta::annotation(target, BACKUP_ANNOTATION), Some("false"));

        assert_eq!(command.finish(&mut world), Ok(Outcome::Moved));
        assert_eq!(meta::annotation(world.get(Kind::Claim, CLAIM).unwrap(), BACKUP_ANNOTATION), choice);
    }
}

#[test]
fn refusals_change_nothing() {
    let world = World::new(0);
    let volume = world.mounts[APPLICATION].as_str();
    let to_node = Request { class: None, node: Some("n2".to_owned()), ..to_new_class() };

    let cases = [
        (Kind::Claim, CLAIM, "spec.volumeMode", json!("Block"), Refusal::Block),
        (Kind::Claim, CLAIM, "metadata.ownerReferences", json!([{ "kind": "Pod" }]), Refusal::OwnedByPod),
        (Kind::Claim, CLAIM, "metadata.labels", json!({ MOVE_LABEL: "x" }), Refusal::Temporary),
        (Kind::Claim, CLAIM, "metadata.deletionTimestamp", json!("now"), Refusal::NotBound),
        (Kind::Volume, volume, "spec.claimRef.uid", json!("of another user"), Refusal::NotBound),
        (Kind::Volume, volume, "spec.nodeAffinity", Value::Null, Refusal::NotOnNode),
        (Kind::Pod, APPLICATION, "metadata.ownerReferences", Value::Null, Refusal::UnownedPod(APPLICATION.to_owned())),
    ];
    for (kind, name, path, value, refusal) in cases {
        let mut world = world.clone();
        world.edit(kind, name, path, value);
        assert_eq!(plan(&to_node, &world.observe(), &Memory::default()), Err(refusal));
    }

    let first_step = |request: Request| plan(&request, &world.observe(), &Memory::default());
    assert_eq!(first_step(Request { class: None, ..to_new_class() }), Err(Refusal::NoDestination));
    assert_eq!(first_step(Request { claim: "other".to_owned(), ..to_new_class() }), Err(Refusal::NoClaim));
    assert_eq!(first_step(Request { node: Some("n1".to_owned()), ..to_node }), Ok(Step::Done(Outcome::AlreadyThere)));
}

#[test]
fn a_move_has_one_destination_and_one_runner() {
    let mut world = World::new(0);
    let mut first = Command::new("first", to_new_class());
    first.run_until(&mut world, Phase::stops_pods);

    let elsewhere = Request { class: Some("other".to_owned()), ..to_new_class() };
    assert!(matches!(run(&mut world, "second", elsewhere), Err(Refusal::OtherDestination(_))));

    let mut third = Command::new("third", Request { class: None, ..to_new_class() });
    third.run_until(&mut world, |phase| *phase == Phase::Verified);

    assert_eq!(first.finish(&mut world), Err(Refusal::TakenOver));
    assert_eq!(third.finish(&mut world), Ok(Outcome::Moved));
    assert_settled(&mut world, "new");
}
