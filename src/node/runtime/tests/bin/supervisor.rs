//! The pod supervisor as a standalone binary, for this crate's tests.

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    std::process::exit(raftsman_runtime::supervisor::main(&args));
}
