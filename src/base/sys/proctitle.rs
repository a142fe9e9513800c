//! Sets the command line shown by `ps` (setproctitle).

use std::fs;

/// Index of `arg_start` (field 48 in proc(5); `arg_end` follows) among the fields of /proc/PID/stat after the command
/// name.
const ARG_START_INDEX: usize = 45;

/// Overwrites this process's command line with `args`, truncated to the original length. The process must be
/// single-threaded and must not read its arguments afterwards.
pub fn set_process_title(args: &[&str]) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut addresses = rest.split_whitespace().skip(ARG_START_INDEX).map_while(|field| field.parse::<usize>().ok());
    let (Some(start), Some(end)) = (addresses.next(), addresses.next()) else { return };

    let length = end.saturating_sub(start);
    let mut text = args.join("\0").into_bytes();
    if start == 0 || length < 2 {
        return;
    }

    text.resize(length, 0);
    if let Some(last) = text.last_mut() {
        *last = 0;
    }

    // SAFETY: the kernel reports that the arguments occupy exactly this writable range of the process's stack. The last
    // byte stays zero, so every argument remains terminated.
    unsafe { std::ptr::copy_nonoverlapping(text.as_ptr(), start as *mut u8, length) };
}
