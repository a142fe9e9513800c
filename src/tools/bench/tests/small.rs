//! Smoke tests of the benchmarks: every workload runs briefly on three real processes, without failures or leftovers.

#![allow(clippy::unwrap_used)]

use serde_json::Value;
use std::process::Command;

/// Runs a benchmark with five operations per client and returns its report.
fn run_bench(benchmark: &str, name: &str, extra_args: &[&str]) -> Value {
    let directory = std::env::temp_dir().join(format!("bench-{name}-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let json = directory.join("figures.json");

    let output = Command::new(env!("CARGO_BIN_EXE_raftsman"))
        .args(["bench", benchmark, "--rounds", "1", "--operations", "5", "--dir"])
        .arg(&directory)
        .arg("--json")
        .arg(&json)
        .args(extra_args)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    for row in report["rows"].as_array().unwrap() {
        let expected = row["clients"].as_u64().unwrap() * 5;
        assert_eq!((row["operations"].as_u64(), row["failures"].as_u64()), (Some(expected), Some(0)), "{row}");
    }

    std::fs::remove_file(&json).unwrap();
    // Only an empty directory can be removed.
    std::fs::remove_dir(&directory).unwrap();

    report
}

fn rows(report: &Value) -> usize {
    report["rows"].as_array().unwrap().len()
}

#[test]
fn store_runs_every_workload_and_cleans_up() {
    assert_eq!(rows(&run_bench("store", "small", &[])), 10);
}

/// Reading a missing key would count as a failure.
#[test]
fn read_workload_writes_its_keys_first() {
    assert_eq!(rows(&run_bench("store", "reads", &["--only", "read-64-leader"])), 1);
}

#[test]
fn api_reports_workloads_and_memory() {
    let report = run_bench("api", "api", &["--pods", "400"]);
    assert_eq!(rows(&report), 5);
    let memory = &report["memory"][0];
    // 64 clients created five pods each, then more until the target was reached.
    assert_eq!(memory["pods"], 448);
    assert!(memory["resident"].as_array().unwrap().iter().all(|bytes| bytes.as_u64().unwrap() > 1 << 20), "{memory}");
}

#[test]
fn scheduler_binds_pods_to_simulated_nodes() {
    let directory = std::env::temp_dir().join(format!("bench-scheduler-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let json = directory.join("figures.json");

    let output = Command::new(env!("CARGO_BIN_EXE_raftsman"))
        .args(["bench", "scheduler", "--nodes", "60", "--pods", "100", "--dir"])
        .arg(&directory)
        .arg("--json")
        .arg(&json)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let rates: Vec<bool> =
        report["rows"].as_array().unwrap().iter().map(|row| row["per_second"].as_f64().unwrap() > 0.0).collect();
    assert_eq!(rates, [true, true], "{report}");

    std::fs::remove_file(&json).unwrap();
    std::fs::remove_dir(&directory).unwrap();
}

/// The benchmark itself fails unless the pods of every phase run.
#[test]
fn scale_runs_every_phase_on_simulated_nodes() {
    let directory = std::env::temp_dir().join(format!("bench-scale-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let json = directory.join("figures.json");
    let chart = directory.join("chart.svg");

    let mut command = Command::new(env!("CARGO_BIN_EXE_raftsman"));
    command.args(["bench", "scale", "--nodes", "6", "--pods", "30", "--backlog", "40", "--rest-seconds", "1"]);
    command.args(["--kills", "2", "--timeout-seconds", "120", "--dir"]).arg(&directory);
    let output = command.arg("--json").arg(&json).arg("--chart").arg(&chart).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let results = &report["systems"][0];
    for figure in [
        "/sizes/0/growth/cpu_ms_per_pod",
        "/sizes/0/rest/follower/resident_mb",
        "/sizes/0/rest/leader/wake_ups_per_second",
        "/sizes/0/status_seconds",
        "/sizes/0/dashboard_seconds",
        "/sizes/0/failover/running",
        "/sizes/0/kills/1/running",
        "/sizes/0/restart/written",
        "/churn/2/seconds",
        "/fairness/probes/0",
    ] {
        assert!(
            results.pointer(figure).and_then(Value::as_f64).is_some_and(|value| value > 0.0),
            "{figure}: {results}"
        );
    }

    assert!(text.contains("worst kill: new pod running"), "{text}");
    // Every node connected at the start and after the restart.
    assert!(results["streams"]["accepted"].as_u64().unwrap() >= 12, "{results}");
    assert!(std::fs::read_to_string(&chart).unwrap().contains("new pod running"));

    std::fs::remove_file(&json).unwrap();
    std::fs::remove_file(&chart).unwrap();
    std::fs::remove_dir(&directory).unwrap();
}

#[test]
fn scale_rejects_sizes_that_it_cannot_run() {
    for (flags, expected) in [
        (["--pods", "100"], "multiple of 30"),
        (["--pods", "60,30"], "ascending"),
        (["--nodes", "10"], "at least --nodes 400"),
        (["--restart-at", "30"], "not one of --pods"),
    ] {
        let output =
            Command::new(env!("CARGO_BIN_EXE_raftsman")).args(["bench", "scale"]).args(flags).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{text}");
    }
}

/// The benchmark itself fails unless every line arrives.
#[test]
fn logs_are_collected_shipped_and_searched() {
    let directory = std::env::temp_dir().join(format!("bench-logs-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftsman"));
    let output = command.args(["bench", "logs", "--lines", "5000", "--dir"]).arg(&directory).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("ship: ").count(), 3);
    std::fs::remove_dir(&directory).unwrap();
}

/// The benchmark itself fails unless each job has its effect, and its objects are gone afterwards.
#[test]
fn jobs_are_measured_at_two_sizes_or_skipped_with_a_reason() {
    let directory = std::env::temp_dir().join(format!("bench-jobs-{}", std::process::id()));
    std::fs::create_dir(&directory).unwrap();
    let json = directory.join("figures.json");

    // One area, because all of them take minutes.
    let jobs = "access,helm-install,dns-lookup,label-long-string";
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftsman"));
    command.args(["bench", "jobs", "--size", "1", "--operations", "1", "--only", jobs, "--dir"]).arg(&directory);
    let output = command.arg("--json").arg(&json).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));

    let report: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let jobs = report["jobs"].as_array().unwrap();
    let measured: Vec<&Value> = jobs.iter().filter_map(|job| job["raftsman"].get("measured")).collect();
    assert_eq!(measured.len(), 6, "{text}");
    for cost in measured.iter().flat_map(|sizes| [&sizes[0], &sizes[1]]) {
        assert!(cost["operations"] == 1 && cost["servers_ms"].as_f64().unwrap() > 0.0, "{cost}");
    }

    assert!(text.contains("helm-install on raftsman: skipped: needs --helm"), "{text}");
    assert!(text.contains("dns-lookup on raftsman: skipped: needs real nodes"), "{text}");
    assert!(report["memory"][0]["raftsman"]["measured"]["before_mb"].as_f64().unwrap() > 1.0, "{text}");

    std::fs::remove_file(&json).unwrap();
    std::fs::remove_dir(&directory).unwrap();
}

#[test]
fn jobs_rejects_unknown_names_and_missing_programs() {
    for (flags, expected) in [(["--only", "role"], "role-binding"), (["--helm", "/absent"], "--helm /absent")] {
        let output = Command::new(env!("CARGO_BIN_EXE_raftsman")).args(["bench", "jobs"]).args(flags).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(expected), "{text}");
    }
}

#[test]
fn unknown_workload_error_lists_valid_ones() {
    let output = Command::new(env!("CARGO_BIN_EXE_raftsman")).args(["bench", "store", "--only", "write-7"]).output();
    let output = output.unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && text.contains("write-7") && text.contains("read-64-leader"), "{text}");
}
