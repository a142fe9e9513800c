//! The `raftsman` binary: parses the command line and dispatches. The logic of each command belongs in its own crate,
//! not here.
//!
//! The crates' entry points return boxed futures. An `async fn` is compiled in the crate that awaits it, so most of the
//! product would otherwise be compiled here, last and on one core.

mod program;

use clap::CommandFactory;
use program::command_line::{Command, CommandLine, command_line, parse};
use program::process::{VERSION, block_on, install_tls, report_error, warn_if_heap_is_not_purged};
use program::{any_cluster, api_only, envtest, logging, recovery, serve};
use raftsman_client::connect::single_server_client;
use raftsman_local::command as local;
use std::process::ExitCode;

/// Thousands of objects of a few kilobytes are allocated on one thread and freed on another. With the C library's
/// allocator, that takes a sixth of a busy master's time. jemalloc's threads also share their partly used pages, which limits
/// fragmentation when threads come and go.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    raftsman_util::version::init(VERSION);

    // A pod's supervisor is a re-exec of this binary. It must be single-threaded, so dispatch before anything starts a
    // thread.
    let args: Vec<String> = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned()).collect();
    if args.get(1).is_some_and(|arg| arg == raftsman_runtime::supervisor::COMMAND) {
        // A supervisor has no logger yet, and works without this setting.
        let _ = raftsman_sys::purge_heap_on_free();
        return ExitCode::from(u8::try_from(raftsman_runtime::supervisor::main(&args[2..])).unwrap_or(1));
    }

    raftsman_sys::disable_nss_modules();
    if args.get(1).is_some_and(|arg| arg == raftsman_network::resolver::COMMAND) {
        return serve::run_resolver(&args[2..]);
    }

    if let Some(result) = serve::run_if_volume_process(&args) {
        return result.map_or_else(|error| report_error(&error.into()), |()| ExitCode::SUCCESS);
    }

    if let Some(result) = envtest::run_if_linked(&args) {
        return result.unwrap_or_else(|error| report_error(&error));
    }

    raftsman_cli::completion::complete_if_requested(command_line, raftsman_local::candidates);
    if let Some(handover) = raftsman_cli::kubectl::KubectlDelegation::from_args(&args) {
        raftsman_sys::restore_transparent_huge_pages();
        return match handover.run() {
            Ok(never) => match never {},
            Err(error) => report_error(&error),
        };
    }

    let command = match parse(args) {
        Ok(line) => line.command,
        Err(error) => error.exit(),
    };

    if !matches!(
        command,
        Command::Serve { .. }
            | Command::ServeMaster { .. }
            | Command::Gateway(_)
            | Command::Bench(raftsman_bench::Command::Member { .. })
    ) {
        // Other commands start programs that would inherit the setting: editors and benchmark baselines.
        raftsman_sys::restore_transparent_huge_pages();
    }

    let result = match command {
        Command::Serve { config, level_at_most, join } => serve::run(config, level_at_most, &join),
        Command::ServeMaster { config, level_at_most } => serve::run_master(&config, level_at_most),
        Command::BootRoutes { config } => block_on(serve::add_boot_routes(&config)),
        Command::Deploy(options) => block_on(raftsman_deploy::run(&options)),
        Command::SurveyNetwork { request } => block_on(async {
            raftsman_client::output::write_verbatim(raftsman_network::survey::run(&request).await?.as_str());
            Ok(ExitCode::SUCCESS)
        }),
        Command::SystemdUnit => {
            raftsman_client::output::write_verbatim(raftsman_deploy::SYSTEMD_UNIT);
            Ok(ExitCode::SUCCESS)
        }
        Command::Restore(options) => block_on(recovery::restore(options)),
        Command::Recover(options) => block_on(recovery::recover(options)),
        Command::Thaw(options) => block_on(raftsman_cli::frozen::thaw(options)),
        Command::Reset(options) => block_on(raftsman_reset::run(&options)),
        Command::Up(options) => block_on(api_only::up(options)),
        Command::Envtest(options) => envtest::install(options),
        Command::Down(options) => block_on(local::down::run(&options)),
        Command::Status(options) => block_on(any_cluster::status(&options)),
        Command::Kubeconfig(options) => local::kubeconfig::run(&options),
        Command::Host(options) => block_on(local::host::run(&options)),
        Command::Chaos(options) => block_on(raftsman_chaos::command::run(&options)),
        Command::Image(options) => block_on(any_cluster::image(&options)),
        Command::HostLaunch(launch) => launch.run().map(|never| match never {}),
        Command::ContainerInit(options) => {
            block_on(raftsman_local::container::run(&options, std::env::args_os().skip(2).collect()))
        }
        Command::Client(command) => block_on(raftsman_cli::run(*command)),
        Command::Gateway(options) => {
            logging::init();
            warn_if_heap_is_not_purged(raftsman_sys::purge_heap_in_background());
            block_on(async { raftsman_gateway::run(options, single_server_client).await.map(|()| ExitCode::SUCCESS) })
        }
        Command::Bench(command) => bench(command),
        Command::ManualPages { directory } => {
            raftsman_cli::help::write_man_pages(CommandLine::command(), &directory).map(|()| ExitCode::SUCCESS)
        }
    };

    result.unwrap_or_else(|error| report_error(&error))
}

/// Runs on one thread because it shares the CPUs with the system under test. A store starts its own threads.
fn bench(command: raftsman_bench::Command) -> anyhow::Result<ExitCode> {
    install_tls()?;
    raftsman_sys::purge_heap_in_background()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(raftsman_bench::run(command))
}
