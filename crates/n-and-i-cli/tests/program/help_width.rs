//! The help on a terminal of 80 columns.
//!
//! clap wraps the descriptions of options well, but the text below them has fixed line breaks.
//! There clap breaks each line that is too long, even in a table or in the middle of an example.

use crate::child::program;

fn help(arguments: &[&str], columns: &str) -> String {
    let output = program(arguments).env("COLUMNS", columns).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the names of the commands that the program's help lists, except `help` itself.
fn commands() -> Vec<String> {
    let help = help(&["--help"], "80");
    let (_, list) = help.split_once("\nCommands:\n").unwrap();
    let lines = list.lines().take_while(|line| !line.is_empty());
    // A description that needs a second line is indented further.
    let entries = lines.filter(|line| !line.starts_with("   "));
    let names = entries.filter_map(|entry| entry.split_whitespace().next());
    names.filter(|name| *name != "help").map(str::to_owned).collect()
}

/// Returns the lines below the options, from the first one that is not indented.
fn below_options(help: &str) -> Vec<&str> {
    // Options can stand under several headings, so start at the last one that has no short form.
    let start = help.rfind("\n      --").or_else(|| help.find("\n  -h")).unwrap();
    help[start..].lines().skip_while(|line| line.is_empty() || line.starts_with(' ')).collect()
}

#[test]
fn no_table_or_example_of_any_command_is_wrapped_at_80_columns() {
    let commands = commands();
    assert!(commands.iter().any(|command| command == "inspect"), "{commands:?}");
    let mut requests = vec![vec!["--help"]];
    requests.extend(commands.iter().map(|command| vec![command.as_str(), "--help"]));

    let mut wrapped = Vec::new();
    for arguments in requests {
        let narrow = help(&arguments, "80");
        let wide = help(&arguments, "100");
        let narrow_lines = below_options(&narrow);
        assert!(narrow_lines.contains(&"Examples:"), "{narrow}");
        for line in below_options(&wide) {
            if !narrow_lines.contains(&line) {
                wrapped.push(format!("{}: {line}", arguments.join(" ")));
            }
        }
    }
    assert!(wrapped.is_empty(), "these lines are too long:\n{}", wrapped.join("\n"));
}
