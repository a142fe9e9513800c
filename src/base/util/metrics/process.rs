//! The standard metrics of a process, read from `/proc` on a scrape.

use super::Registry;
use prometheus_client::metrics::counter::ConstCounter;
use std::sync::LazyLock;

/// Linux' `USER_HZ`, the unit of the times in `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Read once, so that the start time does not change when the clock is set.
static BOOT_TIME: LazyLock<Option<u64>> = LazyLock::new(|| number_after(&read("/proc/stat"), "btime "));

/// Renders CPU time, memory, start time and task count in the Prometheus text format. Omits what cannot be read.
pub fn process_metrics() -> String {
    let mut registry = Registry::default();
    if let Some(Times { cpu_seconds, start_seconds }) = Times::parse(&read("/proc/self/stat")) {
        registry.register("process_cpu_seconds_total", "CPU time used by the process.", ConstCounter::new(cpu_seconds));
        if let Some(boot_time) = *BOOT_TIME {
            let help = "When the process started, in Unix seconds.";
            registry.const_gauge("process_start_time_seconds", help, boot_time as f64 + start_seconds);
        }
    }

    if let Some(kib) = number_after(&read("/proc/self/status"), "VmRSS:") {
        registry.const_gauge("process_resident_memory_bytes", "Resident memory of the process.", kib * 1024);
    }

    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let help = "Number of asynchronous tasks, which take the place of goroutines.";
        registry.const_gauge("go_goroutines", help, runtime.metrics().num_alive_tasks());
    }

    registry.encode()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn number_after(text: &str, prefix: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(prefix))?.split_whitespace().next()?.parse().ok()
}

#[derive(Debug, PartialEq)]
struct Times {
    cpu_seconds: f64,
    /// Since boot.
    start_seconds: f64,
}

impl Times {
    fn parse(stat: &str) -> Option<Self> {
        // Field 2, the command name, may contain spaces and parentheses. Numbers are those of proc(5).
        let (_, rest) = stat.rsplit_once(')')?;
        let field = |number: usize| rest.split_whitespace().nth(number - 3)?.parse::<f64>().ok();
        Some(Self {
            cpu_seconds: (field(14)? + field(15)?) / TICKS_PER_SECOND,
            start_seconds: field(22)? / TICKS_PER_SECOND,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_times_after_any_command_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 90 0 0 0 150 25 3 4 20 0 9 0 1250 1000 200";
        assert_eq!(Times::parse(stat), Some(Times { cpu_seconds: 1.75, start_seconds: 12.5 }));
        assert_eq!(Times::parse("7 (a) S 1"), None);
    }

    #[test]
    fn reports_this_process() {
        let text = process_metrics();
        assert!(text.contains("# TYPE process_cpu_seconds_total counter\n"), "{text}");
        assert!(number_after(&text, "process_resident_memory_bytes ").unwrap() > 100_000, "{text}");
        assert!(text.contains("\nprocess_start_time_seconds "), "{text}");
    }
}
