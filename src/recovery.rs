//! `raftsman restore` and `raftsman recover`: rebuild a stopped master's store.

use crate::serve::load_host_config;
use std::process::ExitCode;

pub async fn restore(options: raftsman_cli::backup::RestoreOptions) -> anyhow::Result<ExitCode> {
    options.extract_keys()?;
    if let Some(path) = &options.config {
        let config = load_host_config(path)?;
        let restored = raftsman_master::restore(&config, &mut options.open()?).await?;
        raftsman_client::outln!(
            "{} holds {} objects and continues from revision {} in epoch {}; start it, then start the other masters with an empty DATA_DIR/store",
            config.name,
            restored.objects,
            restored.revision,
            restored.epoch
        );
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn recover(options: raftsman_cli::backup::RecoverOptions) -> anyhow::Result<ExitCode> {
    let recovery = raftsman_master::Recovery::plan(&load_host_config(&options.config)?).await?;
    raftsman_client::out!("{}", recovery.describe());
    if options.yes {
        let done = recovery.execute().await?;
        raftsman_client::outln!("\nDone: start {}, then the others with an empty DATA_DIR/store.", done.name);
    } else {
        recovery.close().await?;
        raftsman_client::outln!("\nNothing was changed; rerun with --yes to proceed.");
    }
    Ok(ExitCode::SUCCESS)
}
