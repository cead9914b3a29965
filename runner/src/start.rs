//! Checks the flags of a run, and then prints its commands or executes them.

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
use crate::items::tasks::{Naming, Tasks};
use crate::mirror::download::open_folder;
use crate::mirror::path_texts;
use crate::mirror::program;
use crate::mirror::scripts::CommandCode;
use crate::printer;
use crate::resume::journal::Journals;
use crate::resume::overlap;
use crate::site::{Site, check_for_cluster, has_mirror};

/// Runs `remuda run`.
pub fn run(flags: &Run) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return flow::run(path, flags);
    }
    let folder = std::env::current_dir().context(|| "find the current folder".into())?;
    let typed = sources::command_of(flags);
    let mut sources = Sources::of(flags)?;
    let grouping = match flags.max_args {
        None if flags.fill => Grouping::Fill,
        count => Grouping::Count(count.unwrap_or(1)),
    };
    // A mirror's tasks get their absolute items in another spelling.
    let has_mirror = has_mirror(flags);
    let code = CommandCode::of(&typed);
    let template_of = |sources: &Sources| template_of(flags, &code, sources, grouping, has_mirror);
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
    let journals = Journals::of(&folder, &typed);
    if flags.dry_run {
        tasks.slot_count = flags.jobs.map_or(tasks.slot_count, |count| count as usize);
        if flags.resume {
            tasks.history = journals.read()?;
        }
        tasks.naming = has_mirror.then(|| Naming { folder, ..Naming::default() });
        return print_commands(tasks);
    }
    open_folder::close_left();
    overlap::await_earlier_tasks(&journals, flags)?;
    let site = Site::open(flags, &code, &folder)?;
    tasks.slot_count = site.slot_count;
    tasks.has_array = flags.array.is_some();
    tasks.sends_functions = functions::has_any() && !site.is_local();
    tasks.naming = site.naming();
    tasks.code_check = site.check_for_items();
    let mut journal = journals.begin(flags.resume)?;
    journals.share(&folder, &typed);
    if tasks.has_numbered_tasks() {
        journal.mark_as_numbered(site.slot_count)?;
    }
    site.writer().iter().try_for_each(|writer| journal.add_writer(writer))?;
    EventLoop::new(flags, site, journal)?.run(tasks, has_pipe, &journals)
}

fn template_of(
    flags: &Run,
    code: &CommandCode,
    sources: &Sources,
    grouping: Grouping,
    has_mirror: bool,
) -> Result<Template, Failure> {
    let typed = sources::command_of(flags);
    let is_in_mirror = |test: fn(&str) -> bool| has_mirror && code.shell_texts().any(test);
    let around = Surroundings {
        offer: &sources.offer(grouping),
        is_quoted: flags.quote,
        has_groups: grouping != Grouping::Count(1),
        needs_shell: typed.first().is_some_and(|word| program::needs_shell(word, flags)),
        changes_folder: is_in_mirror(|text| template::shell::changes_folder(text.as_bytes())),
        uses_argument_as_text: is_in_mirror(path_texts::uses_argument_as_text),
    };
    Template::parse(&typed, &around)
}

fn print_commands(tasks: Tasks) -> Result<(), Failure> {
    for task in tasks {
        let task = task?;
        if task.held.is_some() {
            continue;
        }
        if let Some(why) = task.refusal {
            return Err(Failure::failed(format!("{}: {why}", printer::shown(&task.label))));
        }
        output::print_bytes(&[&line_of(&task.words, task.is_text)[..], b"\n"].concat())?;
    }
    Ok(())
}
