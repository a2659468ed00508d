//! Turns the command line into a store and the programs under test, and rejects what cannot work before anything starts.

use std::io::Write;
use std::path::Path;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::executables::{beside_this_program, find};
use evenkeel_sim_base::os::output::writable;
use evenkeel_sim_base::record::spec::Rule;
use evenkeel_sim_engine::cluster::process::members::ProcessEnv;
use evenkeel_sim_engine::cluster::process::store::{BUILT_IN, Store};
use evenkeel_sim_engine::program::{Program, Spec};
use evenkeel_sim_tools::runner::input::read_text;

use crate::args::{Common, StoreArgs};
use crate::outcome::Status;
use crate::usage;

fn built_in(name: &str) -> Option<&'static str> {
    BUILT_IN.iter().find(|(known, _)| *known == name).map(|(_, text)| *text)
}

/// Returns whether `--store` names a built-in store, which is known to work with the checkers.
pub fn is_built_in(args: &StoreArgs) -> bool {
    args.store.split('=').next().and_then(built_in).is_some()
}

pub fn print_store(name: &str, out: &mut dyn Write) -> Result<Status, Error> {
    out.write_all(built_in(name).ok_or_else(|| usage("the built-in stores are `evenkeel` and `etcd`"))?.as_bytes())?;
    Ok(Status::Passed)
}

/// Reads the description of the store, without looking for its binary.
pub fn describe(args: &StoreArgs) -> Result<ProcessEnv, Error> {
    let (name, binary) = args.store.split_once('=').map_or((&*args.store, None), |(name, binary)| (name, Some(binary)));
    let text = built_in(name).map_or_else(|| read_text(name), |text| Ok(text.to_owned())).map_err(|error| {
        usage(format!(
            "cannot read the store file {name}: {error}; to use a binary, write --store evenkeel=BINARY or --store etcd=BINARY"
        ))
    })?;
    let mut store = Store::parse(&text).map_err(|error| usage(format!("{name}: {error}")))?;
    match (binary, beside_this_program(&store.command[0]).filter(|_| name == "evenkeel")) {
        (Some(binary), _) => store.command[0] = binary.to_owned(),
        (None, Some(beside)) => store.command[0] = beside.display().to_string(),
        (None, None) => {}
    }
    Ok(ProcessEnv { old: args.old.clone(), ..ProcessEnv::of(store) })
}

/// Returns the store of a command, and checks the files that the command will write.
pub fn environment(args: &Common) -> Result<ProcessEnv, Error> {
    let mut env = describe(&args.store)?;
    let find_server = |binary: &Path| {
        let found = find(binary).or_else(|| find(&Path::new(".").join(binary)));
        found.ok_or_else(|| usage(format!("cannot find the server {}: install it, or give its path", binary.display())))
    };
    env.store.command[0] = find_server(env.store.command[0].as_ref())?.display().to_string();
    env.old = env.old.as_deref().map(find_server).transpose()?;
    env.has_tls = args.tls;
    args.report.iter().chain(&args.junit).try_for_each(|path| writable(path).map(drop))?;
    match args.out.ancestors().find(|path| path.exists()).filter(|path| !path.is_dir()) {
        Some(file) => Err(usage(format!("--out needs a directory, but {} is a file", file.display()))),
        None => Ok(env),
    }
}

/// Returns the name of a command: that of its script if it starts an interpreter, and otherwise that of its program.
fn name_of(command: &[String]) -> String {
    let is_script = |word: &&String| {
        [".py", ".sh", ".js", ".rb", ".go", ".jar"].iter().any(|end| word.ends_with(end) && !word.contains(' '))
    };
    let path = Path::new(command.iter().take(3).find(is_script).unwrap_or(&command[0]));
    let stem = path.file_stem().unwrap_or_default().to_string_lossy();
    let name: String = stem.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if name.starts_with(|c: char| c.is_ascii_alphabetic()) { name } else { "program".to_owned() }
}

pub fn rules(args: &Common) -> Vec<Rule> {
    let all = args.allow.iter().map(|it| (it.clone(), false)).chain(args.deny.iter().map(|it| (it.clone(), true)));
    all.map(|((warning, prefix), is_denied)| Rule { warning, prefix, is_denied }).collect()
}

/// Returns the programs under test. Without a command, there is one that the user starts separately.
pub fn programs(args: &Common) -> Result<Spec, Error> {
    let name = match args.command.first() {
        Some(program) if find(program.as_ref()).is_none() => {
            return Err(usage(format!("cannot run {program}: it is not an executable file, and not on the PATH")));
        }
        Some(_) => name_of(&args.command),
        None => "program".to_owned(),
    };
    let mut programs =
        vec![Program { name, count: args.instances, command: args.command.clone(), is_background: false }];
    for (number, line) in (1..).zip(&args.with) {
        let command = ["sh", "-c", line].map(str::to_owned).into();
        programs.push(Program { name: format!("with{number}"), count: 1, command, is_background: true });
    }
    let output = args.show_output.then(|| "/dev/stderr".into());
    let spec = Spec {
        programs,
        is_strict: args.strict,
        recovery: Spec::RECOVERY,
        restarts: args.restart,
        output,
        rules: rules(args),
        setup: args.setup.clone(),
        users: args.user.clone(),
        ..Spec::default()
    };
    spec.validate().map_err(usage)?;
    Ok(spec)
}
