use crate::app::Trait;
use crate::hosts::{Host, Hosts, Observation, Shape};
use crate::invariants::{Invariant, Safety, is_healed, no_needless_stop};
use crate::ledger::Ledger;
use crate::sequence::{Sequence, Verb};
use crate::simulate;
use crate::simulation::World;

#[test]
fn a_printed_sequence_replays() {
    for sequence in (0..50).flat_map(|seed| [Sequence::generate(seed), Sequence::generate_with_apps(seed)]) {
        assert_eq!(sequence.to_string().parse::<Sequence>().unwrap(), sequence);
    }
    assert!("one,wipe:m9".parse::<Sequence>().is_err());
}

#[test]
fn shrinking_keeps_only_what_a_failure_needs() {
    let sequence: Sequence = "one,cut:n1,grow,off:n2,reinstall,on:n2".parse().unwrap();
    let has = |sequence: &Sequence, verb: Verb| sequence.actions.iter().any(|action| action.verb == verb);

    let shortest = sequence.shrink(|shorter| Ok(has(shorter, Verb::Grow) && has(shorter, Verb::Reinstall))).unwrap();
    assert_eq!(shortest.to_string(), "one,grow:m1,reinstall:m1");
}

#[test]
fn shrinking_keeps_only_the_apps_and_traits_that_a_failure_needs() {
    let sequence: Sequence = "one,job+nfs,bare+memory+tmp+tenant,cut:n1".parse().unwrap();

    let shortest = sequence.shrink(|shorter| Ok(shorter.apps.iter().any(|app| app.has(Trait::Tenant)))).unwrap();
    assert_eq!(shortest.to_string(), "one,bare+memory+tenant");
}

#[test]
fn sequences_of_former_faults_pass() {
    for text in [
        "one,grow,reinstall",
        "one,grow,off:m2,off:m3,reinstall",
        "one,grow,roll-back",
        "one,grow,off:n1",
        "one,clone:n1",
        "one,clock-behind,off:n1",
        "one,recreate-pods,restore",
        "one,reinstall,reinstall:n1,reinstall:n2,reinstall",
        "one,out-of-service:n1,off:m1,on:n1",
        "one,grow,snapshot:m2,snapshot:m3,restore,roll-back:m2,roll-back:m3",
        "three,grow,recover:m4,roll-back:m1,roll-back:m2",
        "three,recover:m2",
        "three,shrink,reinstall",
        "three,shrink,roll-back",
        "three,outage:n1",
        "three,partition:n1",
        "three,cut:n1,late-disk:n1,delete-volume:n1",
        "both,break-stores:m2",
        "both,swap-disk,power-cut,wipe:m2,wipe:m3",
        "three,stateful-set+host-path-claim,partition:n1",
        "three,bare+empty-dir,deployment+empty-dir,absence:n1",
        "three,stateful-set+empty-dir,deployment+memory,stop-agent:n1,pause-agent:n1",
        "one,deployment+config-map+deny-ingress,move:n2,restore",
        "one,deployment+local-path-claim,move:n1,restore",
        "three,stateful-set+csi-claim,deployment+shared-path-claim,move:n2,restore",
        "one,bare+config-map+deny-ingress,tear-policies:n1,tear-records:n1,lose-policies:n1",
    ] {
        let violations = simulate(&text.parse().unwrap()).unwrap();
        assert!(violations.is_empty(), "{text}: {violations:?}");
    }
}

#[test]
fn tours_pass() {
    for tour in (0..30).map(crate::tour::generate).chain((0..6).map(crate::tour::generate_with_apps)) {
        let violations = simulate(&tour).unwrap();
        assert!(violations.is_empty(), "{tour}: {violations:?}");
    }
}

#[test]
fn invariants_reject_a_split_cluster_with_twins_on_an_empty_volume() {
    let ledger = Ledger::new(Shape::Three, &[]);
    let healthy = World::new(Shape::Three).observe().unwrap();
    let mut safety = Safety::default();
    assert!(is_healed(&ledger, &healthy) && safety.check(&ledger, &healthy).is_empty());

    let mut broken = healthy.clone();
    broken.served[0].writes.clear();
    broken.runs.extend(healthy.runs.iter().map(|run| crate::hosts::Run { id: 0, volume: 0, host: Host::N2, ..*run }));

    let violated: Vec<_> = safety.check(&ledger, &broken).iter().map(|violation| violation.invariant).collect();
    assert_eq!(
        violated,
        [Invariant::OneHistory, Invariant::NoWriteLost, Invariant::NoIdentityTwice, Invariant::NoVolumeEmptied]
    );
    assert!(no_needless_stop(&ledger, &healthy, &Observation::default()).is_some());
}
