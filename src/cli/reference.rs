//! `corelog reference`: the help of all commands as one page of Markdown.

use clap::{Arg, Command};

/// Options that most commands have. They are described once.
const SHARED: [&str; 4] = ["bootstrap", "command_config", "command_property", "format"];

pub(super) fn markdown(mut root: Command) -> String {
    root.build();
    let mut commands = Vec::new();
    collect(&root, "corelog", &mut commands);
    let mut page = format!(
        "# Commands\n\nThis page is the output of `corelog reference`. `corelog COMMAND --help` prints \
         the same for one command.\n\n{}\n\n| command | what it does |\n|---|---|\n",
        root.get_after_help().map(cell).unwrap_or_default()
    );
    for (name, command) in &commands {
        let about = about(command);
        let first = about
            .split_inclusive(". ")
            .next()
            .unwrap_or_default()
            .trim();
        page += &format!("| [`{name}`](#{}) | {first} |\n", name.replace(' ', "-"));
    }
    let example = root.find_subcommand("consume").into_iter();
    let shared = example
        .flat_map(Command::get_arguments)
        .filter(|arg| is_shared(arg));
    page += &format!("\n## Common options\n\n{}", options(shared));
    for (name, command) in commands {
        page += &section(&name, command);
    }
    page
}

/// The commands that do something themselves, each with its whole name.
fn collect<'a>(command: &'a Command, name: &str, all: &mut Vec<(String, &'a Command)>) {
    if !command.is_subcommand_required_set() {
        all.push((name.to_owned(), command));
    }
    for inner in command.get_subcommands().filter(|c| c.get_name() != "help") {
        collect(inner, &format!("{name} {}", inner.get_name()), all);
    }
}

fn section(name: &str, command: &Command) -> String {
    let mut text = format!("\n## `{name}`\n\n{}\n", about(command));
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        text += &format!("\nAlso called `{}`.\n", aliases.join("`, `"));
    }
    let is_shown = |arg: &&Arg| !arg.is_hide_set() && arg.get_id() != "help";
    let arguments = command.get_arguments().filter(is_shown);
    let (shared, own): (Vec<&Arg>, Vec<&Arg>) = arguments.partition(|arg| is_shared(arg));
    if !own.is_empty() {
        text += &format!("\n{}", options(own.into_iter()));
    }
    if !shared.is_empty() {
        let names: Vec<&str> = shared.iter().filter_map(|arg| arg.get_long()).collect();
        text += &format!(
            "\n[Common options](#common-options): `--{}`.\n",
            names.join("`, `--")
        );
    }
    if let Some(more) = command.get_after_help() {
        text += &format!("\n```text\n{more}\n```\n");
    }
    text
}

/// `bench` has a `--bootstrap` of its own, whose default follows its driver.
fn is_shared(arg: &Arg) -> bool {
    let id = arg.get_id().as_str();
    let is_plain = arg.get_default_values().is_empty() && arg.get_env().is_none();
    SHARED.contains(&id) && (!is_plain || id == "command_property")
}

fn options<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let row = |arg: &Arg| {
        format!(
            "| {} | {} | {} |\n",
            spellings(arg),
            default(arg),
            meaning(arg)
        )
    };
    let rows: String = arguments.map(row).collect();
    format!("| option | default | meaning |\n|---|---|---|\n{rows}")
}

fn spellings(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}"));
    let aliases = arg.get_visible_aliases().into_iter().flatten();
    let aliases = aliases.map(|alias| format!("--{alias}"));
    let all = short.into_iter().chain([arg.to_string()]).chain(aliases);
    let all: Vec<String> = all
        .map(|one| format!("`{}`", one.replace('|', "\\|")))
        .collect();
    all.join(", ")
}

fn default(arg: &Arg) -> String {
    match arg.get_default_values() {
        _ if arg.is_required_set() => "required".to_owned(),
        [value] if arg.get_action().takes_values() => format!("`{}`", value.display()),
        _ => String::new(),
    }
}

fn meaning(arg: &Arg) -> String {
    let mut sentences: Vec<String> = arg.get_help().map(sentence).into_iter().collect();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let (told, bare): (Vec<_>, Vec<_>) = values.iter().partition(|v| v.get_help().is_some());
        let bare: Vec<&str> = bare.iter().map(|value| value.get_name()).collect();
        sentences.extend((!bare.is_empty()).then(|| format!("One of `{}`.", bare.join("`, `"))));
        let told = told
            .iter()
            .filter_map(|v| Some((v.get_name(), v.get_help()?)));
        sentences.extend(told.map(|(name, help)| format!("`{name}`: {}", sentence(help))));
    }
    sentences.extend(
        arg.get_env()
            .map(|name| format!("Variable: `{}`.", name.display())),
    );
    sentences.join(" ")
}

fn about(command: &Command) -> String {
    command.get_about().map(sentence).unwrap_or_default()
}

/// clap takes the last full stop off a help text.
fn sentence(text: impl ToString) -> String {
    format!("{}.", cell(text).trim_end_matches('.'))
}

fn cell(text: impl ToString) -> String {
    text.to_string()
        .replace('\n', " ")
        .replace('|', "\\|")
        .replace('*', "\\*")
}
