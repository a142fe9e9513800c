//! Finds a container's init process among the processes of its cgroup.

/// The init process, unless all processes have exited.
pub(super) fn find(pids: &[i32]) -> Option<i32> {
    select(pids, |pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok())
}

/// The oldest process whose parent is outside the cgroup. PIDs wrap around, so the lowest may belong to any process.
fn select(pids: &[i32], read_stat: impl Fn(i32) -> Option<String>) -> Option<i32> {
    let candidates = pids.iter().filter_map(|&pid| {
        let (parent, start_time) = parse_stat(&read_stat(pid)?)?;
        (!pids.contains(&parent)).then_some((start_time, pid))
    });
    candidates.min().map(|(_, pid)| pid)
}

/// The parent and the start time; see proc_pid_stat(5).
fn parse_stat(stat: &str) -> Option<(i32, u64)> {
    // The preceding command name may contain spaces and parentheses.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.nth(1)?.parse().ok()?, fields.nth(17)?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_init_after_pids_wrap_around() {
        let supervisor = 32000;
        let init = 32767;
        let child = 300;
        let exec = 301;
        let exited = 299;
        let read_stat = |pid| {
            let processes = [(init, supervisor, 50), (child, init, 50), (exec, supervisor, 51)];
            let (_, parent, start_time) = processes.into_iter().find(|process| process.0 == pid)?;
            Some(format!("{pid} (a) b) S {parent} 1 1 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 {start_time} 4096 1"))
        };

        assert_eq!(select(&[exited, child, exec, init], read_stat), Some(init));
        assert_eq!(select(&[exited], read_stat), None);
    }

    #[test]
    fn reads_the_parent_from_procfs() {
        let own = nix::unistd::getpid().as_raw();
        let parent = nix::unistd::getppid().as_raw();
        let stat = std::fs::read_to_string(format!("/proc/{own}/stat")).unwrap();
        assert_eq!(parse_stat(&stat).unwrap().0, parent);
    }
}
