//! Checks the flags of a run, and then prints its commands or executes them.

use client::Code;
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::command::functions;
use crate::command::numbers::{INDEX_VARIABLE, SEQ_VARIABLE};
use crate::command::placeholder::Field;
use crate::command::template::{Surroundings, Template, line_of};
use crate::event_loop::EventLoop;
use crate::flags::Run;
use crate::flow;
use crate::items::sources::{self, Grouping, Sources};
use crate::items::tasks::Tasks;
use crate::mirror::grants::Grants;
use crate::mirror::scripts::CommandCode;
use crate::mirror::{program, transaction};
use crate::printer;
use crate::resume::journal::Journals;
use crate::resume::overlap;
use crate::site::{Site, check_for_cluster, has_mirror, variables_on_cluster};

/// Runs `remuda run`.
pub fn run(flags: &Run) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return flow::run(path, flags);
    }
    if !flags.flow.accept.is_empty() {
        return Err(Failure::usage("--accept is for a flow")
            .hint("to skip the items that are done, use --resume"));
    }
    let folder = std::env::current_dir().context(|| "find the current folder".into())?;
    let typed = sources::command_of(flags);
    let mut sources = Sources::of(flags)?;
    let grouping = match flags.max_args {
        None if flags.fill => Grouping::Fill,
        count => Grouping::Count(count.unwrap_or(1)),
    };
    let code = CommandCode::of(&typed);
    let template_of = |sources: &Sources| template_of(flags, sources, grouping);
    let mut template = template_of(&sources)?;
    // Beside the names of columns, `{}` can only mean the lines of a pipe.
    if sources.has_only_columns()
        && template.uses(|field| field == Field::All)
        && template.uses(|field| matches!(field, Field::Named(_)))
    {
        sources.add_stdin_to_columns()?;
        template = template_of(&sources)?;
    }
    if !matches!(grouping, Grouping::Count(0 | 1)) && !flags.param.is_empty() && sources.count() > 1
    {
        return Err(Failure::usage("-n and -X would give one task several values of a --param")
            .hint("leave them out, or make a run for each value"));
    }
    check_for_cluster(flags, &code, &folder)?;
    let has_pipe = sources.has_pipe;
    let mut tasks = Tasks::new(sources.combine()?, template, grouping);
    tasks.uses_index = code.has_anywhere(SEQ_VARIABLE)
        || flags.array.is_none() && code.has_anywhere(INDEX_VARIABLE);
    tasks.keeps_groups = flags.resume;
    tasks.has_mirror = has_mirror(flags);
    let journals = Journals::of(&folder, &typed);
    if flags.dry_run {
        tasks.slot_count = flags.jobs.map_or(tasks.slot_count, |count| count as usize);
        if flags.resume {
            tasks.history = journals.read()?;
        }
        let grants = tasks
            .has_mirror
            .then(|| Grants::of(flags, &code, &folder, &variables_on_cluster(flags)?));
        return print_commands(tasks, grants.transpose()?);
    }
    transaction::recover();
    overlap::await_earlier_tasks(&journals, flags)?;
    let site = Site::open(flags, &code, &folder)?;
    if tasks.has_mirror && !flags.resume {
        site.cancel_mirrored(journals.read()?.open_jobs.into_keys());
    }
    tasks.slot_count = site.slot_count;
    tasks.has_array = flags.array.is_some();
    tasks.sends_functions = functions::has_any() && !site.is_local();
    tasks.code_check = site.check_for_items();
    let mut journal = journals.begin(flags.resume)?;
    journals.share(&folder, &typed);
    if tasks.has_numbered_tasks() {
        journal.mark_as_numbered(site.slot_count)?;
    }
    site.writer().iter().try_for_each(|writer| journal.add_writer(writer))?;
    EventLoop::new(flags, site, journal)?.run(tasks, has_pipe, &journals)
}

fn template_of(flags: &Run, sources: &Sources, grouping: Grouping) -> Result<Template, Failure> {
    let typed = sources::command_of(flags);
    let around = Surroundings {
        offer: &sources.offer(grouping),
        is_quoted: flags.quote,
        has_groups: grouping != Grouping::Count(1),
        needs_shell: typed.first().is_some_and(|word| program::needs_shell(word, flags)),
    };
    Template::parse(&typed, &around)
}

fn print_commands(tasks: Tasks, mut grants: Option<Grants>) -> Result<(), Failure> {
    for task in tasks {
        let task = task?;
        if task.held.is_some() {
            continue;
        }
        let open =
            |grants: &mut Grants| task.values.iter().find_map(|it| grants.add_item(it).err());
        if let Some(why) = grants.as_mut().and_then(open).or(task.refusal) {
            return Err(Failure::failed(format!("{}: {why}", printer::shown(&task.label))));
        }
        output::print_bytes(&[&line_of(&task.words, task.is_text)[..], b"\n"].concat())?;
    }
    output::notes(Code::Sending, grants.map(|grants| grants.description()));
    Ok(())
}
