//! Completions for shells.

use std::process::Command;

use crate::child::{Program, program};

/// Loads the completions into bash and completes the given words.
const ASK: &str = r#"
source "$0"
words=$(complete -p n-and-i) && [[ $words =~ \ -F\ ([^ ]+) ]] || exit
COMP_WORDS=("$@")
COMP_CWORD=$(($# - 1))
"${BASH_REMATCH[1]}" "$1" "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
printf '%s\n' "${COMPREPLY[@]}"
"#;

#[test]
fn bash_completes_commands_options_and_values() {
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("completions.bash");
    std::fs::write(&script, program(&["completions", "bash"]).output().unwrap().stdout).unwrap();
    for (words, expected) in [
        (&["ins"][..], "inspect"),
        (&["demo", "--r"], "--redis"),
        (&["exec", "--restart", "n"], "never"),
        (&["completions", "f"], "fish"),
    ] {
        let mut bash = Command::new("bash");
        bash.args(["--norc", "-c", ASK]).arg(&script).arg("n-and-i").args(words);
        let output = bash.output().expect("bash is there");
        assert_eq!(String::from_utf8(output.stdout).unwrap().trim_end(), expected, "{words:?}");
    }
}

#[test]
fn completions_for_every_shell_list_the_commands() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let mut program = Program::start(&["completions", shell]);
        assert!(program.end().success());
        let script = program.stdout().join("\n");
        for command in ["demo", "exec", "inspect", "simulate", "completions"] {
            assert!(script.contains(command), "{shell} lacks {command}");
        }
    }
}
