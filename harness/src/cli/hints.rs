//! Replaces clap's suggestions for a mistyped option with those of [`nearest`], because clap offers `--rate`
//! for `--duration`. Also suggests `--system` for a description that lacks its option.

use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};
use systems::names::nearest;

/// Corrects the suggestion in an error about the arguments of this process.
pub(super) fn correct(error: &mut Error, mut program: Command) {
    program.build();
    let subcommand = std::env::args_os().nth(1).and_then(|name| program.find_subcommand(name));
    let mut command = subcommand.unwrap_or(&program).clone();

    let (wrong, suggested, names) = match (error.kind(), error.get(ContextKind::ValidValue)) {
        (ErrorKind::InvalidSubcommand, _) => {
            let names = program.get_subcommands().flat_map(Command::get_name_and_visible_aliases);
            (
                ContextKind::InvalidSubcommand,
                ContextKind::SuggestedSubcommand,
                names.map(str::to_owned).collect(),
            )
        }
        (ErrorKind::UnknownArgument, _) => {
            // The usage line of clap contains its suggestion too.
            error.insert(ContextKind::Usage, ContextValue::StyledStr(command.render_usage()));
            let options = command.get_arguments().filter(|option| !option.is_hide_set());
            let names = options.filter_map(|option| Some(format!("--{}", option.get_long()?)));
            (ContextKind::InvalidArg, ContextKind::SuggestedArg, names.collect())
        }
        (ErrorKind::InvalidValue, Some(ContextValue::Strings(values))) => {
            (ContextKind::InvalidValue, ContextKind::SuggestedValue, values.clone())
        }
        _ => return,
    };

    let wanted = error.get(wrong).map(ToString::to_string).unwrap_or_default();
    let is_description = !wanted.starts_with('-') && Path::new(&wanted).extension() == Some("toml".as_ref());
    if is_description && names.iter().any(|name| name == "--system") {
        let tip = format!("if this file describes your system, use '--system {wanted}'");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }

    match nearest(&wanted, &names.iter().map(String::as_str).collect::<Vec<_>>()) {
        Some(name) => error.insert(suggested, ContextValue::String(name.to_owned())),
        None => error.remove(suggested),
    };
}
