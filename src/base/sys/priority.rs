//! Thread scheduling priority.

use std::io;

/// The lowest real-time priority: below kernel threads and audio servers, above all normal threads.
const REAL_TIME_PRIORITY: libc::c_int = 1;

/// Sets the calling thread's nice value, if permitted.
pub fn set_nice(nice: i32) {
    // SAFETY: plain integers. On Linux this affects only the calling thread; see the notes in setpriority(2).
    unsafe {
        libc::setpriority(libc::PRIO_PROCESS, 0, nice);
    }
}

/// Switches a thread of this process (by kernel thread ID) to real-time scheduling, or back to normal scheduling where
/// it preempts no other thread, if permitted.
///
/// For threads that elections depend on. Niceness is not enough: a kernel that groups tasks by session or cgroup
/// applies it only within the group. Corosync schedules its heartbeats the same way.
pub fn set_thread_realtime(thread: i32, realtime: bool) {
    if let Err(error) = set_real_time(thread, realtime) {
        tracing::debug!(%error, thread, "failed to change the thread's scheduling policy");
    }
}

/// Switches a thread of this process (0 for the calling one) to real-time scheduling, which its children do not
/// inherit, or to `SCHED_BATCH`. A batch thread does not preempt others on wakeup (sched(7)), so it finds more work
/// each time it runs.
fn set_real_time(thread: i32, enable: bool) -> io::Result<()> {
    let (policy, sched_priority) = if enable { (libc::SCHED_RR, REAL_TIME_PRIORITY) } else { (libc::SCHED_BATCH, 0) };
    let priority = libc::sched_param { sched_priority };
    // SAFETY: sched_setscheduler(2) reads the priority, which outlives the call.
    let result = unsafe { libc::sched_setscheduler(thread, policy | libc::SCHED_RESET_ON_FORK, &raw const priority) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy() -> libc::c_int {
        // SAFETY: sched_getscheduler(2) takes nothing but the number of a thread; 0 is the calling one.
        unsafe { libc::sched_getscheduler(0) }
    }

    #[test]
    fn real_time_policy_is_not_inherited() {
        let raised = std::thread::spawn(|| {
            let permitted = set_real_time(0, true).is_ok();
            let raised = (permitted, policy(), std::thread::spawn(policy).join().unwrap());
            assert!(!permitted || set_real_time(0, false).is_ok());
            assert_eq!(
                policy() & !libc::SCHED_RESET_ON_FORK,
                if permitted { libc::SCHED_BATCH } else { libc::SCHED_OTHER }
            );
            raised
        });

        let (permitted, raised, spawned) = raised.join().unwrap();
        let expected = if permitted { libc::SCHED_RR | libc::SCHED_RESET_ON_FORK } else { libc::SCHED_OTHER };
        assert_eq!(raised, expected);
        assert_eq!((spawned, policy()), (libc::SCHED_OTHER, libc::SCHED_OTHER));
    }
}
