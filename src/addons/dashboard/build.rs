//! Compresses the built dashboard files for embedding in the binary.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::error::Error;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let from = Path::new("built");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    println!("cargo::rerun-if-changed={}", from.display());

    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.push(entry?.file_name().into_string().map_err(|name| format!("{name:?} is not valid UTF-8"))?);
    }
    names.sort();

    let mut table = String::from("&[\n");
    for name in names {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(&fs::read(from.join(&name))?)?;
        fs::write(out.join(&name), encoder.finish()?)?;
        writeln!(table, "    ({name:?}, include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{name}\"))),")?;
    }
    table.push_str("]\n");

    fs::write(out.join("files.rs"), table)?;
    Ok(())
}
