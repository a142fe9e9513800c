//! Parses the kernel's statistics files. Formats: `Documentation/admin-guide/cgroup-v1/` and `cgroup-v2.rst`.

use crate::stats::{
    DeviceNumber, DiskCounters, InterfaceCounters, MemoryCounters, ThrottlingCounters, TrafficCounters,
};

/// The numbers on the lines that start with `names`, found in one pass that ends at the last of them.
///
/// A scrape passes about ten thousand lines through here, most of them unwanted. The loops use slice patterns, because
/// `str`'s searchers and iterator adapters cost several calls for each line unless they are inlined.
pub(super) fn fields<const N: usize>(text: &str, names: [&str; N]) -> [Option<u64>; N] {
    let mut values = [None; N];
    let mut missing = N;
    let mut rest = text.as_bytes();

    while missing > 0 && !rest.is_empty() {
        let line = rest;
        let length = skip_past(&mut rest, b' ');
        if length == line.len() || line[length] != b' ' {
            continue;
        }

        let mut index = 0;
        while index < N {
            if names[index].len() == length && line.starts_with(names[index].as_bytes()) {
                values[index] = leading_number(rest);
                missing -= 1;
                break;
            }
            index += 1;
        }

        skip_past(&mut rest, b'\n');
    }

    values
}

/// Advances past the next `delimiter` or line break, and returns the number of bytes before it.
fn skip_past(rest: &mut &[u8], delimiter: u8) -> usize {
    let mut length = 0;
    while let [byte, tail @ ..] = *rest {
        *rest = tail;
        if *byte == delimiter || *byte == b'\n' {
            break;
        }
        length += 1;
    }
    length
}

/// The decimal number after any spaces.
fn leading_number(mut rest: &[u8]) -> Option<u64> {
    while let [b' ', tail @ ..] = rest {
        rest = tail;
    }
    let mut number: Option<u64> = None;
    while let [digit @ b'0'..=b'9', tail @ ..] = rest {
        number = Some(number.unwrap_or(0).checked_mul(10)?.checked_add(u64::from(*digit - b'0'))?);
        rest = tail;
    }
    number
}

/// Parses `memory.stat`. On v2 it does not include swap.
pub(super) fn memory(stat: &str, usage: u64, v2: bool) -> Option<MemoryCounters> {
    const V1: [&str; 7] = [
        "total_inactive_file",
        "total_rss",
        "total_cache",
        "total_mapped_file",
        "total_swap",
        "total_pgfault",
        "total_pgmajfault",
    ];
    const V2: [&str; 7] = ["inactive_file", "anon", "file", "file_mapped", "swap", "pgfault", "pgmajfault"];

    let [inactive, rss, cache, mapped_file, swap, page_faults, major_page_faults] =
        fields(stat, if v2 { V2 } else { V1 });
    Some(MemoryCounters {
        usage,
        // The two counters are not read atomically.
        working_set: usage.saturating_sub(inactive?),
        rss: rss.unwrap_or(0),
        cache: cache.unwrap_or(0),
        mapped_file: mapped_file.unwrap_or(0),
        swap: swap.unwrap_or(0),
        page_faults,
        major_page_faults,
    })
}

/// Parses `/proc/meminfo`, which uses KiB.
pub(super) fn host_memory(meminfo: &str) -> Option<MemoryCounters> {
    let names =
        ["MemTotal:", "MemFree:", "Inactive(file):", "AnonPages:", "Cached:", "Mapped:", "SwapTotal:", "SwapFree:"];
    let [total, free, inactive, rss, cache, mapped_file, swap_total, swap_free] =
        fields(meminfo, names).map(|kib| kib.map(|kib| kib.saturating_mul(1024)));
    let usage = total?.saturating_sub(free?);

    Some(MemoryCounters {
        usage,
        working_set: usage.saturating_sub(inactive?),
        rss: rss.unwrap_or(0),
        cache: cache.unwrap_or(0),
        mapped_file: mapped_file.unwrap_or(0),
        swap: swap_total.unwrap_or(0).saturating_sub(swap_free.unwrap_or(0)),
        page_faults: None,
        major_page_faults: None,
    })
}

/// Parses `cpu.stat` of either version.
pub(super) fn throttling(stat: &str) -> Option<ThrottlingCounters> {
    let [periods, throttled, nanos, micros] =
        fields(stat, ["nr_periods", "nr_throttled", "throttled_time", "throttled_usec"]);
    let throttled_nanos = nanos.or(micros.map(|micros| micros.saturating_mul(1000)))?;
    Some(ThrottlingCounters { periods: periods?, throttled_periods: throttled?, throttled_nanos })
}

fn device(text: &str) -> Option<DeviceNumber> {
    let (major, minor) = text.split_once(':')?;
    Some(DeviceNumber { major: major.parse().ok()?, minor: minor.parse().ok()? })
}

/// Parses `io.stat`, whose lines are like `8:0 rbytes=4096 wbytes=0 rios=1 wios=0`.
pub(super) fn disks_v2(stat: &str) -> Vec<DiskCounters> {
    let disk = |line: &str| {
        // Some kernels put a device without counters on the line of the next one.
        let mut disk = DiskCounters { device: line.rsplit(' ').find_map(device)?, ..DiskCounters::default() };
        for (name, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
            match name {
                "rios" => disk.reads = value.parse().ok()?,
                "wios" => disk.writes = value.parse().ok()?,
                "rbytes" => disk.read_bytes = value.parse().ok()?,
                "wbytes" => disk.written_bytes = value.parse().ok()?,
                _ => {}
            }
        }
        Some(disk)
    };

    stat.lines().filter_map(disk).collect()
}

/// Parses blkio's `io_serviced` and `io_service_bytes`, whose lines are like `8:0 Read 4096`.
pub(super) fn disks_v1(operations: &str, bytes: &str) -> Vec<DiskCounters> {
    let mut disks: Vec<DiskCounters> = Vec::new();
    for (text, is_bytes) in [(operations, false), (bytes, true)] {
        for BlkioLine { device, direction, value } in text.lines().filter_map(blkio_line) {
            let index = disks.iter().position(|disk| disk.device == device).unwrap_or(disks.len());
            if index == disks.len() {
                disks.push(DiskCounters { device, ..DiskCounters::default() });
            }

            match (direction, is_bytes) {
                ("Read", false) => disks[index].reads = value,
                ("Write", false) => disks[index].writes = value,
                ("Read", true) => disks[index].read_bytes = value,
                ("Write", true) => disks[index].written_bytes = value,
                _ => {}
            }
        }
    }

    disks
}

struct BlkioLine<'a> {
    device: DeviceNumber,
    direction: &'a str,
    value: u64,
}

fn blkio_line(line: &str) -> Option<BlkioLine<'_>> {
    let mut words = line.split(' ');
    Some(BlkioLine { device: device(words.next()?)?, direction: words.next()?, value: words.next()?.parse().ok()? })
}

/// Parses `/proc/net/dev`, which has eight columns for each direction.
pub(super) fn interfaces(table: &str) -> Vec<InterfaceCounters> {
    let interface = |line: &str| {
        let (name, columns) = line.split_once(':')?;
        let name = Some(name.trim_start()).filter(|name| *name != "lo")?;
        let columns: Vec<u64> = columns.split_ascii_whitespace().map_while(|column| column.parse().ok()).collect();
        let traffic = |first: usize| match *columns.get(first..first + 4)? {
            [bytes, packets, errors, dropped] => Some(TrafficCounters { bytes, packets, errors, dropped }),
            _ => None,
        };
        Some(InterfaceCounters { name: name.to_owned(), received: traffic(0)?, transmitted: traffic(8)? })
    };
    table.lines().filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_working_set_excludes_free_and_inactive_file() {
        let text = "MemTotal:       24683768 kB\nMemFree:        21279780 kB\nMemAvailable:   23088792 kB\n\
                    Inactive:        2002288 kB\nInactive(anon):  1093216 kB\nInactive(file):   909072 kB\n\
                    SwapTotal:  10 kB\nSwapFree:  7 kB\n";
        let counters = host_memory(text).unwrap();
        assert_eq!((counters.working_set, counters.swap), ((24_683_768 - 21_279_780 - 909_072) * 1024, 3072));
        assert_eq!(host_memory("MemTotal: 5 kB\n"), None);
    }

    #[test]
    fn fields_match_whole_names_at_the_start_of_a_line() {
        let text =
            "file_mapped 1\nactive_file 2\nx file 3\n\nbare\nfile   40 kB\nmax max\nbig 18446744073709551616\nend 0";
        let values = fields(text, ["end", "file", "bare", "max", "big", "absent"]);
        assert_eq!(values, [Some(0), Some(40), None, None, None, None]);
        assert_eq!(fields("cut", ["cut"]), [None]);
    }

    #[test]
    fn working_set_is_never_negative() {
        assert_eq!(memory("inactive_file 7\n", 5, true).unwrap().working_set, 0);
    }

    #[test]
    fn disk_counters_belong_to_the_last_device_on_their_line() {
        let disks = disks_v2("7:0 8:16 rbytes=1 wbytes=2 rios=3 wios=4 cost.vrate=100.00\n");
        assert_eq!(
            disks,
            [DiskCounters {
                device: DeviceNumber { major: 8, minor: 16 },
                reads: 3,
                writes: 4,
                read_bytes: 1,
                written_bytes: 2
            }]
        );
    }

    #[test]
    fn interfaces_exclude_headers_and_loopback() {
        let table = "Inter-|   Receive |  Transmit\n face |bytes packets|bytes packets\n\
                     \x20   lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  eth0:1000 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n cut: 1 2\n";
        let received = TrafficCounters { bytes: 1000, packets: 2, errors: 3, dropped: 4 };
        let transmitted = TrafficCounters { bytes: 5, packets: 6, errors: 7, dropped: 8 };
        assert_eq!(interfaces(table), [InterfaceCounters { name: "eth0".to_owned(), received, transmitted }]);
    }
}
