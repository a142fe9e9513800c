//! The resolver binary for the integration tests.

fn main() -> std::io::Result<()> {
    let directory = std::env::args_os().nth(1).unwrap_or_default();
    raftsman_network::resolver::main(std::path::Path::new(&directory), || {})
}
