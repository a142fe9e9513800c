#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    raftsman_fuzz_targets::run(raftsman_fuzz_targets::spdy, data);
});
