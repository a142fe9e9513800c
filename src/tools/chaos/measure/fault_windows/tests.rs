//! Tests of which faults excuse a failed request.

use super::*;
use crate::record::{FaultImpact, LeaderSample, RequestError};

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn span(host: &str, injected: u64, until: u64) -> FaultSpan {
    let api = host.starts_with('m');
    let pods = host.starts_with('n');
    let targets: BTreeSet<String> = [host.to_owned()].into();
    let impact = FaultImpact { hosts: targets.clone(), api, pods, ..FaultImpact::default() };
    let started = seconds(injected);
    let injected = seconds(injected);

    FaultSpan {
        started,
        injected,
        healed: Some(seconds(until)),
        impact,
        targets,
        description: host.to_owned(),
        ..FaultSpan::default()
    }
}

fn excused(faults: Vec<FaultSpan>, stream: Stream, through: &str, at: u64) -> Option<String> {
    let sample = |at, leader: &str, term| LeaderSample {
        at: seconds(at),
        reporter: "m3".to_owned(),
        leader: Some(leader.to_owned()),
        term,
    };

    let leader_samples = vec![sample(0, "m1", 1), sample(200, "m2", 2)];
    let record = RunRecord { faults, masters: 3, leader_samples, ..RunRecord::default() };

    let error = Some(RequestError::from_message("no"));
    let through = through.to_owned();
    let at = seconds(at);
    let duration = seconds(1);
    let request = Request { stream, through, keep_alive_client: None, at, duration, error };

    FaultWindows::new(&record).excusing_fault(&request).map(|span| span.description.clone())
}

#[test]
fn target_master_is_excused_throughout_and_others_briefly() {
    let at = |through, at| excused(vec![span("m1", 100, 140)], Stream::Write, through, at);
    assert_eq!(at("m1", 120).as_deref(), Some("m1"));
    assert_eq!(at("m2", 102).as_deref(), Some("m1"));
    assert_eq!(at("m2", 120), None, "long after the failover");
    assert_eq!(at("m2", 98), None, "before");
    assert_eq!(at("m2", 142).as_deref(), Some("m1"), "when it comes back");
    assert_eq!(at("m1", 160), None);
}

#[test]
fn quorum_loss_excuses_remaining_master() {
    let two = vec![span("m1", 100, 140), span("m2", 110, 150)];
    assert!(excused(two.clone(), Stream::Write, "m3", 130).is_some());
    assert!(excused(two, Stream::Write, "m3", 170).is_none());
}

#[test]
fn restarted_host_is_excused_until_ready() {
    let restarted = FaultSpan { ready: Some(seconds(155)), ..span("m1", 100, 140) };
    let at = |through, at| excused(vec![restarted.clone()], Stream::Write, through, at).is_some();
    assert!(at("m1", 150) && at("m1", 158) && !at("m1", 162));
    assert!(
        at("m2", 142) && !at("m2", 147) && at("m2", 153) && !at("m2", 161),
        "other masters are excused only briefly"
    );
    assert!(excused(vec![span("m1", 100, 140)], Stream::Write, "m1", 150).is_none());
}

#[test]
fn slow_leader_excuses_others_but_slow_follower_does_not() {
    let slow = |host, from, until| {
        let mut span = span(host, from, until);
        span.impact.slow = true;
        vec![span]
    };

    assert!(excused(slow("m1", 100, 140), Stream::Write, "m2", 120).is_some());
    assert!(excused(slow("m3", 100, 140), Stream::Write, "m2", 120).is_none());
    assert!(excused(slow("m1", 210, 250), Stream::Write, "m2", 230).is_none(), "another master is the leader by then");
    assert!(excused(slow("m2", 190, 250), Stream::Write, "m3", 230).is_some(), "it became leader during the fault");
}

#[test]
fn leader_with_a_hung_disk_fails_over_after_the_stall_timeout() {
    let at = |kind: &str, host, at| {
        let fault = FaultSpan { kind: kind.to_owned(), ..span(host, 100, 140) };
        excused(vec![fault], Stream::Kubectl, "", at).is_some()
    };
    assert!(at("hung-disk", "m1", 107) && !at("hung-disk", "m1", 111));
    assert!(!at("hung-disk", "m2", 107), "a follower");
    assert!(!at("kill", "m1", 107));
}

#[test]
fn leader_with_a_full_disk_is_excused_around_its_failover() {
    let at = |kind: &str, host, until, at| {
        let fault = FaultSpan { kind: kind.to_owned(), ..span(host, 170, until) };
        excused(vec![fault], Stream::Vip, "", at).is_some()
    };

    assert!(at("full-disk", "m1", 230, 198) && at("full-disk", "m1", 230, 203));
    assert!(!at("full-disk", "m1", 230, 196), "the failover took too long");
    assert!(!at("full-disk", "m1", 230, 210), "the successor must serve");
    assert!(!at("full-disk", "m1", 185, 198), "the disk had space again");
    assert!(!at("full-disk", "m2", 230, 198), "the successor's disk");
    assert!(!at("read-only-disk", "m1", 230, 198), "this fault takes effect at once");
}

#[test]
fn only_the_last_replacement_of_a_leader_with_a_full_disk_counts() {
    let failover = |leaders: &[&str]| {
        let sample = |(term, leader): (u64, &&str)| LeaderSample {
            at: seconds(100 + 10 * term),
            reporter: "m3".to_owned(),
            leader: Some((*leader).to_owned()),
            term,
        };
        let leader_samples = (0..).zip(leaders).map(sample).collect();
        let fault = FaultSpan { kind: "full-disk".to_owned(), ..span("m1", 100, 200) };
        let record = RunRecord { leader_samples, ..RunRecord::default() };

        FaultWindows::new(&record).full_disk_failover(&fault)
    };

    assert_eq!(failover(&["m1", "m1", "m1"]), None);
    assert_eq!(failover(&["m1", "m2", "m1", "m3", "m2"]), Some(seconds(130)));
}

#[test]
fn skipped_fault_excuses_nothing() {
    let skipped = FaultSpan { skipped: Some("it does not run".to_owned()), ..span("m1", 100, 140) };
    assert!(excused(vec![skipped], Stream::Write, "m1", 120).is_none());
}

#[test]
fn only_long_agent_silence_excuses_its_node() {
    let silent = |until| {
        let mut span = span("n1", 100, until);
        span.impact = FaultImpact { pods: false, silent: true, ..span.impact };
        vec![span]
    };
    let at = |until, through, at| excused(silent(until), Stream::NodePort, through, at).is_some();
    assert!(at(130, "n1", 120) && at(130, "n1", 140) && !at(130, "n1", 102) && !at(130, "n2", 120));
    assert!(!at(103, "n1", 102) && !at(103, "n1", 106));
}

#[test]
fn pod_fault_excuses_client_pod_but_not_its_node() {
    let mut paused = span("n1", 100, 140);
    paused.impact.hosts.clear();
    let at = |stream, through| excused(vec![paused.clone()], stream, through, 125).is_some();
    assert!(at(Stream::ClusterIp, "n1") && at(Stream::Dns, "n1"));
    assert!(!at(Stream::NodePort, "n1") && !at(Stream::ClusterIp, "n2"));
}

#[test]
fn load_balancer_must_leave_lost_node_but_may_stay_on_slow_one() {
    let at = |silences, at| {
        let fault = FaultSpan { silences, ..span("n1", 100, 190) };
        excused(vec![fault], Stream::Ingress, "", at).is_some()
    };
    assert!(at(true, 105) && !at(true, 130) && at(true, 195) && !at(true, 220));
    assert!(at(false, 130) && !at(false, 220));
    assert_eq!(excused(vec![span("m1", 100, 140)], Stream::Balancer, "", 101), None);
}

#[test]
fn rolling_restart_excuses_only_a_few_reset_load_balancer_connections() {
    let is_excused = |stream, at, kind, count| {
        let restart = FaultSpan { kind: "rolling-restart".to_owned(), ..span("m1", 100, 140) };
        let error = Some(RequestError { io_kind: Some(kind), ..RequestError::default() });
        let at = seconds(at);
        let duration = seconds(1);
        let request = Request { stream, through: String::new(), keep_alive_client: None, at, duration, error };
        let requests = vec![request; count];
        let record = RunRecord { faults: vec![restart], requests, masters: 3, ..RunRecord::default() };
        FaultWindows::new(&record).excusing_fault(&record.requests[0]).is_some()
    };

    let reset = io::ErrorKind::ConnectionReset;
    let refused = io::ErrorKind::ConnectionRefused;
    assert!(is_excused(Stream::Ingress, 120, reset, 3));
    assert!(!is_excused(Stream::Ingress, 120, reset, 4));
    assert!(!is_excused(Stream::Ingress, 120, refused, 1));
    assert!(!is_excused(Stream::Ingress, 141, reset, 1));
    assert!(!is_excused(Stream::NodePort, 120, reset, 1));
}

#[test]
fn master_and_node_faults_do_not_excuse_each_other() {
    assert_eq!(excused(vec![span("m1", 100, 140)], Stream::NodePort, "n1", 110), None);
    assert_eq!(excused(vec![span("n1", 100, 140)], Stream::Read, "m1", 101), None);
}

#[test]
fn brief_agent_outage_excuses_nothing() {
    let mut agent = span("n1", 100, 110);
    agent.impact = FaultImpact { pods: false, ..agent.impact };
    let at = |stream, through, at| excused(vec![agent.clone()], stream, through, at).is_some();
    assert!(!at(Stream::Dns, "n1", 105) && !at(Stream::ClusterIp, "n1", 105) && !at(Stream::NodePort, "n1", 105));
}

#[test]
fn endpoint_cannot_be_withdrawn_without_quorum() {
    let at = |masters: &[&str], at| {
        let down = masters.iter().map(|master| span(master, 90, 160));
        excused(down.chain([span("n1", 100, 300)]).collect(), Stream::NodePort, "n2", at).is_some()
    };
    assert!(at(&["m1", "m2"], 140) && at(&["m1", "m2"], 170));
    assert!(!at(&["m1", "m2"], 180), "quorum has been back for long enough");
    assert!(!at(&["m1"], 140), "two masters are a quorum");
}

#[test]
fn leader_loss_after_quorum_is_back_restarts_the_grace_period() {
    let at = |hit_leader, at| {
        let second = FaultSpan { hit_leader, ..span("m3", 170, 250) };
        let faults = vec![span("m1", 90, 160), span("m2", 90, 160), span("n1", 100, 300), second];
        excused(faults, Stream::NodePort, "n2", at).is_some()
    };
    assert!(at(true, 180) && !at(true, 190));
    assert!(!at(false, 180), "a follower was lost");
}

#[test]
fn unhealed_fault_does_not_excuse_the_rest_of_the_run() {
    let at = |host, stream, at| {
        excused(vec![FaultSpan { healed: None, ..span(host, 100, 140) }], stream, host, at).is_some()
    };
    assert!(at("m1", Stream::Write, 200) && !at("m1", Stream::Write, 300));
    assert!(at("n1", Stream::NodePort, 200) && !at("n1", Stream::NodePort, 300));
}

#[test]
fn cli_request_is_excused_like_a_write_to_the_same_master() {
    let at = |stream, through, at| excused(vec![span("m1", 100, 140)], stream, through, at);
    for second in [98, 102, 120, 142, 160] {
        assert_eq!(at(Stream::Cli, "m1", second), at(Stream::Write, "m1", second), "{second}");
    }
    assert_eq!(at(Stream::Cli, "", 120), None, "it should have failed over");
}

#[test]
fn an_endpoint_must_be_withdrawn_in_time() {
    let lost = vec![span("n1", 100, 190)];
    assert!(excused(lost.clone(), Stream::ClusterIp, "n2", 110).is_some());
    assert!(excused(lost.clone(), Stream::ClusterIp, "n2", 125).is_none(), "the endpoint should have been withdrawn");
    assert!(excused(lost.clone(), Stream::ClusterIp, "n1", 125).is_some(), "its own node");
    // A new leader restarts every node's grace period.
    let more = [lost, vec![span("m1", 112, 150)]].concat();
    assert!(excused(more, Stream::ClusterIp, "n2", 125).is_some());
}

#[test]
fn a_dead_container_stays_an_endpoint_while_its_agent_is_silent() {
    let at = |silent_node, at| {
        let mut container = span("n1", 105, 106);
        container.impact.hosts.clear();
        let mut agent = span(silent_node, 100, 200);
        agent.impact = FaultImpact { pods: false, silent: true, ..agent.impact };

        excused(vec![agent, container], Stream::ClusterIp, "n3", at).is_some()
    };

    assert!(at("n1", 160) && !at("n1", 170));
    assert!(!at("n2", 130), "another node's agent");
}
