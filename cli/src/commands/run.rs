//! Runs the command that the flags select.

use launch::flags::{DevCommand, Tier};
use launch::{dev, hosts, pool, serve};
use terminal::failure::Failure;

use super::admin::{cluster, config, drain, nodes, ring_change};
use super::completion;
use super::coordination::{kv, lock, register};
use super::files::{mount, names, transfer};
use super::in_task::{checkpoint, progress};
use super::jobs::{
    accounting, basic, change, debug, explain, forget, logs, report, retry, submit, tasks, top,
};
use super::monitoring::{check, dashboard, df, doctor, events, follow, health, probe, space};
use super::people::{access, invitations, secret};
use crate::flags::{AccessCommand, Command, Flags, NodesCommand, Token, VERSION};

/// Runs the command selected on the command line.
pub(crate) fn run(flags: Flags) -> Result<(), Failure> {
    let asks_every_node = matches!(
        flags.command,
        Command::Nodes(_)
            | Command::Health(_)
            | Command::Doctor(_)
            | Command::Top(_)
            | Command::Dashboard(_)
    );
    if asks_every_node {
        // With a low limit, fewer silent nodes are awaited at once.
        let _ = node::descriptors::raise();
    }
    match flags.command {
        Command::Run(flags) => runner::run(&flags),
        Command::Submit(flags) => submit::run(*flags),
        Command::Wait(flags) => basic::wait(&flags),
        Command::Status(flags) => basic::status(&flags),
        Command::Jobs(flags) => basic::list(&flags),
        Command::Tasks(flags) => tasks::run(&flags),
        Command::Logs(flags) => logs::run(&flags),
        Command::Explain(flags) => explain::run(&flags),
        Command::Accounting(flags) => accounting::run(&flags),
        Command::Report(flags) => report::run(&flags),
        Command::Dashboard(flags) => dashboard::run(&flags),
        Command::Top(flags) => top::run(&flags),
        Command::Events(flags) => events::run(&flags),
        Command::Checkpoint(flags) => checkpoint::run(&flags),
        Command::Debug(flags) => debug::run(&flags),
        Command::Progress(flags) => progress::run(&flags),
        Command::Cancel(flags) => basic::cancel(&flags),
        Command::Hold(flags) => change::hold(&flags),
        Command::Release(flags) => change::release(&flags),
        Command::Priority(flags) => change::priority(&flags),
        Command::Update(flags) => change::update(&flags),
        Command::Retry(flags) => retry::run(&flags),
        Command::Forget(flags) => forget::run(&flags),
        Command::Put(flags) => transfer::put(&flags),
        Command::Get(flags) => transfer::get(&flags),
        Command::Results(flags) => transfer::results(&flags),
        Command::Cat(flags) => transfer::cat(&flags),
        Command::Ls(flags) => names::list(&flags),
        Command::Rm(flags) => names::remove(&flags),
        Command::Mount(flags) => mount::run(&flags),
        Command::Register(flags) => register::run(&flags),
        Command::Kv(flags) => kv::run(&flags),
        Command::Lock(flags) => lock::run(&flags),
        Command::Nodes(flags) => match flags.command {
            Some(NodesCommand::Drain(flags)) => drain::drain(&flags),
            Some(NodesCommand::Resume(flags)) => drain::resume(&flags),
            Some(NodesCommand::Forget(flags)) => nodes::forget(&flags),
            Some(NodesCommand::Log(flags)) => nodes::log(&flags),
            None if flags.follow => follow::follow(&flags.listing),
            None => nodes::list(&flags.listing),
        },
        Command::Health(flags) => {
            flags.node.map_or_else(|| health::run(&flags.listing), probe::run)
        }
        Command::Doctor(flags) => doctor::run(&flags),
        Command::Check(flags) => check::run(&flags),
        Command::Df(flags) if flags.usage => space::usage(&flags.listing),
        Command::Df(flags) => df::run(&flags.listing),
        Command::Undo(flags) => space::undo(&flags),
        Command::Ring(flags) => ring_change::run(&flags),
        Command::Dev(flags) => match flags.command {
            None => dev::start(&flags.start),
            Some(DevCommand::Stop(folder)) => dev::stop(&folder.dir),
            Some(DevCommand::Start { node, folder }) => dev::start_again(&folder.dir, &node),
            Some(DevCommand::Status { folder, json }) => dev::status(&folder.dir, json),
        },
        Command::Bench(flags) => bench::run(&flags),
        Command::Up(flags) => hosts::up::run(&flags),
        Command::Down(flags) => hosts::down::run(&flags),
        Command::Host => hosts::agent::run(),
        Command::Pool(flags) => pool::run(&flags),
        Command::Serve(flags) if flags.tier == Tier::Machine => hosts::machine::run(&flags),
        Command::Serve(flags) => serve::run(&flags, VERSION),
        Command::Invite(flags) => invitations::invite(&flags),
        Command::Join(flags) => invitations::join(&flags),
        Command::Access(flags) => match &flags.command {
            Some(AccessCommand::Set(flags)) => access::set(flags),
            Some(AccessCommand::HandOver(flags)) => access::hand_over(flags),
            None => access::list(&flags),
        },
        Command::Secret(flags) => secret::run(&flags),
        Command::Token(Token::New(flags)) => access::new_token(&flags),
        Command::Revoke(flags) => access::revoke(&flags),
        Command::Cluster(flags) => cluster::run(&flags, run),
        Command::Config(flags) => config::run(&flags),
        Command::Schema => terminal::output::print(&format!("{:#}\n", remuda::flows::schema())),
        Command::Completion(flags) => completion::print(flags.shell),
        Command::Man(flags) => completion::write_pages(&flags.dir),
    }
}
