//! The processes that the tests start. Each reports on its standard output.

mod file_store;

use file_store::FileStore;
use raftsman_node_block_device::{KeeperCommand, Server, Volume, check_host, prepare_engine_process, run_keeper};
use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

    let outcome = match arguments.as_slice() {
        ["keeper", socket] => run_keeper(Path::new(socket)).map_err(Into::into),
        ["engine", directory, image] => run_engine(&Volume::new(directory.into()), Path::new(image)),
        ["owner", verb, directory] => run_owner(verb, &Volume::new(directory.into())),
        ["check"] => {
            check_host().iter().for_each(|lack| println!("{lack}"));
            Ok(())
        }
        _ => Err("unknown arguments".into()),
    };

    outcome.map_or_else(
        |error| {
            println!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn keeper_command() -> std::io::Result<KeeperCommand> {
    Ok(KeeperCommand { program: std::env::current_exe()?, args: vec!["keeper".into()] })
}

fn run_engine(volume: &Volume, image: &Path) -> Outcome {
    let keeper = keeper_command()?;
    let missing = prepare_engine_process(&[image, &keeper.program])?;
    let store = FileStore::open(image)?;

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let server = Server::connect(volume).await?;
        println!("serving without {missing:?}");
        println!("{:?}", server.serve(&store, &keeper).await?);
        Ok(())
    })
}

/// For a volume in another mount namespace than the test's.
fn run_owner(verb: &str, volume: &Volume) -> Outcome {
    match verb {
        "create" => volume.create(&keeper_command()?)?,
        "format" => volume.format()?,
        "mount" => volume.mount()?,
        _ => return Err("unknown verb".into()),
    }
    Ok(())
}
