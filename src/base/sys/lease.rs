//! File leases, see fcntl(2).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// The same on all supported architectures; `libc` does not export it.
const F_SETSIG: libc::c_int = 10;

/// Takes a read lease on a file that is open read-only. Until the file is closed, opening it for writing blocks.
///
/// # Errors
/// `WouldBlock` if a process has the file open for writing. Other errors mean that leases are unavailable.
pub fn take_read_lease(file: &File) -> io::Result<()> {
    // The kernel signals the holder when a writer arrives. The default, SIGIO, would end the process; SIGURG is ignored.
    for (command, argument) in [(F_SETSIG, libc::SIGURG), (libc::F_SETLEASE, libc::F_RDLCK)] {
        // SAFETY: a valid descriptor, and both commands take a plain integer.
        if unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } < 0 {
            return Err(super::os_error("take a read lease"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::OpenOptionsExt;

    #[test]
    fn excludes_writers_and_survives_their_arrival() {
        let (writer, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let reader = File::open(&path).unwrap();
        assert_eq!(take_read_lease(&reader).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(writer);
        take_read_lease(&reader).unwrap();
        let opened = File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&path);
        assert_eq!(opened.unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
