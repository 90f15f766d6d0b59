//! `odeon completions`: shell completion scripts, generated from the command line's definition.

mod names;

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::output::Output;
use super::{Cli, Failure};

/// Where the generated function of bash and zsh starts.
const FUNCTION: &str = "_odeon() {\n";

// The names come from the cluster, so no shell may expand them, as `compgen -W` would. Bash splits its own list of
// words at `:` and `=`, and replaces only the text after them.
const BASH: &str = r#"    local typed names name
    IFS=$' \t' read -a typed <<< "${COMP_LINE:0:COMP_POINT}_"
    local last=${typed[${#typed[@]}-1]%_}
    typed[${#typed[@]}-1]=$last
    if names=$("${1/#\~/$HOME}" completions bash -- "${typed[@]}" 2>/dev/null </dev/null); then
        COMPREPLY=()
        compopt +o default +o bashdefault 2>/dev/null
        while IFS= read -r name; do
            [[ -n $name ]] || continue
            printf -v name %q "${name#"${last%"${last##*[:=]}"}"}"
            COMPREPLY+=("$name")
        done <<< "$names"
        return 0
    fi
"#;
const ZSH: &str = r#"    local names
    if names=$("${words[1]/#\~/$HOME}" completions zsh -- "${(@Q)words[1,CURRENT]}" 2>/dev/null </dev/null); then
        compadd -- ${(f)names}
        return
    fi
"#;
const FISH: &str = r#"
function __fish_odeon_find_names
    set -l typed (commandline -opc)
    set -l last (commandline -ct | string unescape)
    command -q -- $typed[1]; or return
    set -g __fish_odeon_names (command $typed[1] completions fish -- $typed "$last" 2>/dev/null </dev/null)
end
complete -c odeon -f -n __fish_odeon_find_names -a '$__fish_odeon_names'
complete -c odeon -n __fish_odeon_find_names -s t -l topic -s g -l group -l queue -x -a '$__fish_odeon_names'
"#;

#[derive(Debug, Args)]
pub(super) struct CompletionsArgs {
    /// The shell to print the script for.
    shell: Shell,
    /// Print the name of the shell and the script as JSON.
    #[arg(long)]
    json: bool,
    /// For the scripts: print the topics or groups that complete this command line, or exit with 1 if it takes neither.
    #[arg(last = true)]
    words: Vec<String>,
}

pub(super) async fn run(args: &CompletionsArgs) -> Result<(), Failure> {
    if let Some((last, before)) = args.words.split_last() {
        return names::print(before, last).await;
    }
    // Buffered, because the generator panics when a write fails, as it does on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "odeon", &mut script);
    let script = String::from_utf8_lossy(&script);
    let script = match args.shell {
        Shell::Bash => script.replacen(FUNCTION, &format!("{FUNCTION}{BASH}"), 1),
        Shell::Zsh => script.replacen(FUNCTION, &format!("{FUNCTION}{ZSH}"), 1),
        Shell::Fish => format!("{script}{FISH}"),
        _ => script.into_owned(),
    };
    if args.json {
        return super::output::json(
            &serde_json::json!({"shell": args.shell.to_string(), "script": script}),
        );
    }
    let mut output = Output::new();
    output.write(script.as_bytes())?;
    output.flush()
}
