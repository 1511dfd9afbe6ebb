//! Parses the arguments of the process, and the environment variables that stand for flags.

use std::ffi::OsString;

use clap::{Command, Parser};

use super::spellings::add_spelling_tip;

/// As the first argument, makes the program parse the others and run nothing, like `sh -n`. The
/// tests check the commands in the manual and in messages this way.
const PARSE_ONLY_FLAG: &str = "--parse-only";

/// Parses the command line. Invalid usage ends the process with code 2.
pub(crate) fn parse_command_line<P: Parser>() -> P {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let is_parse_only = words.get(1).is_some_and(|word| word == PARSE_ONLY_FLAG);
    if is_parse_only {
        words.remove(1);
    }

    let mut command = ignore_empty_variables(P::command());
    let mut matches = match command.try_get_matches_from_mut(&words) {
        Ok(matches) => matches,
        Err(error) => add_spelling_tip(error, &subcommand_path(&command, &words)).exit(),
    };
    if is_parse_only {
        std::process::exit(0);
    }

    P::from_arg_matches_mut(&mut matches).unwrap_or_else(|error| error.format(&mut command).exit())
}

/// Makes each empty environment variable count as unset, in all subcommands. Compose files and
/// systemd's environment files commonly leave an optional variable empty.
fn ignore_empty_variables(command: Command) -> Command {
    let command = command.mut_args(|flag| match flag.get_env().and_then(std::env::var_os) {
        Some(value) if value.is_empty() => flag.env(None),
        _ => flag,
    });
    command.mut_subcommands(ignore_empty_variables)
}

/// Returns the subcommand that the words select, such as `topic alter`, with aliases resolved.
fn subcommand_path(mut command: &Command, words: &[OsString]) -> String {
    let mut names = Vec::new();
    for word in words.iter().skip(1) {
        let Some(subcommand) = command.find_subcommand(word) else {
            break;
        };
        names.push(subcommand.get_name());
        command = subcommand;
    }
    names.join(" ")
}
