//! Parses the command line.

use std::ffi::OsString;
use std::path::Path;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use roadstead_client::{self, credential_helper};

use crate::settings::{Overrides, PullOptions, without_empty_variables};
use crate::startup::restore::BackupSelector;
use crate::{cluster, corrections, gateway, healthcheck, help, kubernetes, node, serve, verbs};

const AFTER_HELP: &str = "\
Run `roadstead serve` to start a server, and `roadstead help COMMAND` for details about a command.

Deployments also run `roadstead gateway`, `node`, `kubernetes` and `healthcheck`.

Exit codes: 0 success; 1 failure; 64 invalid command line or configuration.";

const COMPLETION_HELP: &str = "\
Examples:
  source <(roadstead completion bash)
  roadstead completion zsh > ~/.zfunc/_roadstead
  roadstead completion fish > ~/.config/fish/completions/roadstead.fish";

/// A pull-through cache for container images
#[derive(Debug, Parser)]
#[command(name = "roadstead", version, override_usage = "roadstead COMMAND [OPTIONS]", after_help = AFTER_HELP)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a standalone server, with the gateway, metadata and storage in one process
    #[command(long_about = with_precedence(serve::LONG_ABOUT), after_long_help = serve::AFTER_LONG_HELP)]
    Serve {
        #[command(flatten)]
        options: Overrides<PullOptions>,
        /// Restore the newest backup in the object store, or the one with this name; ignored if the data directory
        /// already has metadata
        #[arg(long, value_name = "BACKUP", env = "ROADSTEAD_RESTORE", num_args = 0..=1, default_missing_value = "newest", hide_short_help = true)]
        restore: Option<BackupSelector>,
        #[command(flatten)]
        store: StoreFlags,
    },
    /// Run a gateway, which serves pulls in a cluster
    #[command(long_about = with_precedence(gateway::LONG_ABOUT), after_long_help = gateway::AFTER_LONG_HELP)]
    Gateway {
        #[command(flatten)]
        options: Overrides<gateway::GatewayOptions>,
        #[command(flatten)]
        store: StoreFlags,
    },
    /// Run a node, which stores a cluster's metadata
    #[command(long_about = with_precedence(node::LONG_ABOUT), after_long_help = node::AFTER_LONG_HELP)]
    Node(Overrides<node::NodeOptions>),
    /// Administer a cluster, and create its certificates
    #[command(long_about = cluster::LONG_ABOUT)]
    Cluster(Box<cluster::Flags>),
    #[command(flatten)]
    Client(Box<roadstead_client::Command>),
    /// Install the provider for Terraform and OpenTofu
    #[command(subcommand, long_about = roadstead_terraform::LONG_ABOUT)]
    TerraformProvider(roadstead_terraform::Command),
    /// Run the Helm chart's helpers, or the kubelet credential provider
    #[command(subcommand, long_about = kubernetes::LONG_ABOUT)]
    Kubernetes(Box<kubernetes::Command>),
    /// Check whether the Roadstead process in this container is ready
    #[command(long_about = healthcheck::LONG_ABOUT)]
    Healthcheck,
    /// Act as the credential helper for docker, podman, buildah and skopeo
    #[command(hide = true, long_about = credential_helper::LONG_ABOUT)]
    CredentialHelper {
        #[arg(value_enum)]
        action: credential_helper::Action,
    },
    /// Print a shell completion script
    #[command(after_help = COMPLETION_HELP)]
    Completion {
        /// The shell to generate the script for
        #[arg(value_parser = clap::value_parser!(Shell))]
        shell: Shell,
    },
}

// The flags of `serve` and `gateway` that concern a single start, and therefore have no key in the configuration file.
// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct StoreFlags {
    /// Test the bucket with the storage settings, and exit. Run this before a rollout, because a server that has
    /// metadata starts even if its bucket fails
    #[arg(long, conflicts_with = "check_config", hide_short_help = true)]
    pub(crate) check_storage: bool,
    /// Start with empty metadata although another cluster has used the object store, and delete that cluster's images
    /// and backups. A start without this option prints the code, which works only once
    #[arg(long, value_name = "CODE", env = "ROADSTEAD_START_AFRESH", hide_short_help = true)]
    pub(crate) start_afresh: Option<String>,
}

/// Parses the command line.
///
/// # Errors
/// Returns what to print instead of running: help, the version, or a usage error.
pub(crate) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Command, clap::Error> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    let program = arguments.first().and_then(|program| Path::new(program).file_name()?.to_str()).unwrap_or_default();
    if program == credential_helper::PROGRAM {
        arguments.insert(1, "credential-helper".into());
    } else if program.starts_with(roadstead_terraform::PROGRAM) {
        arguments.splice(1.., ["terraform-provider".into(), "serve".into()]);
    } else if arguments.len() == 1 {
        arguments.push("--help".into());
    }

    let definition = verbs::with_synonyms(CommandLine::command());
    verbs::translate_command(&mut arguments);
    verbs::translate_json_flag(&definition, &mut arguments);

    let matches = without_empty_variables(help::grouped(help::without_group_options(definition)))
        .try_get_matches_from(&arguments)
        .map_err(|error| {
            corrections::corrected(in_plain_words(error), &verbs::with_synonyms(CommandLine::command()), &arguments)
        })?;
    Ok(CommandLine::from_arg_matches(&matches)?.command)
}

/// Rewrites the error messages of the standard library and of clap for an invalid number in plainer words.
fn in_plain_words(error: clap::Error) -> clap::Error {
    let Some(cause) = std::error::Error::source(&error).map(ToString::to_string) else { return error };
    let plain = match cause.as_str() {
        "invalid digit found in string" | "cannot parse integer from empty string" => {
            "expected a whole number".to_owned()
        }
        "invalid float literal" | "cannot parse float from empty string" => "expected a number".to_owned(),
        "number too large to fit in target type" | "number too small to fit in target type" => {
            "out of range".to_owned()
        }
        _ => match cause.split_once(" is not in ").and_then(|(_, range)| range.split_once("..")) {
            // clap reports the allowed range, such as `1..=65535`. An upper bound with more than four digits is assumed
            // to be just the maximum of the integer type, so only the lower bound is shown.
            Some((least, most)) if most.len() > "=1000".len() => format!("out of range; the minimum is {least}"),
            Some((least, most)) => format!("expected {least} to {}", most.trim_start_matches('=')),
            None => return error,
        },
    };

    clap::Error::raw(error.kind(), error.to_string().trim_start_matches("error: ").replace(&cause, &plain))
}

/// Completion script for `shell`.
pub(crate) fn completion(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), "roadstead", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Ends the description of a server command with the order in which its settings apply.
fn with_precedence(about: &str) -> String {
    format!(
        "{about}\n\nAn option overrides its environment variable, and a variable overrides the configuration file. \
         An empty variable counts as unset."
    )
}

#[cfg(test)]
#[path = "command_reference_tests.rs"]
mod reference;

#[cfg(test)]
#[path = "vocabulary_tests.rs"]
mod vocabulary;

#[cfg(test)]
mod tests {
    use super::*;

    fn serve_options(words: &[&str]) -> Result<PullOptions, clap::Error> {
        match parse(words.iter().map(OsString::from))? {
            Command::Serve { options, .. } => Ok(options.merge().unwrap()),
            other => panic!("expected the command serve, not {other:?}"),
        }
    }

    #[test]
    fn the_command_definition_is_valid() {
        verbs::with_synonyms(CommandLine::command()).debug_assert();
    }

    #[test]
    fn synonyms_and_yes_are_accepted_for_every_noun() {
        let parsed = |line: &str| format!("{:?}", parse(line.split(' ').map(OsString::from)).unwrap());
        for (guessed, documented) in [
            ("roadstead webhook remove chat", "roadstead webhook delete chat"),
            ("roadstead token rm ci", "roadstead token revoke ci"),
            ("roadstead token ls --yes", "roadstead token list"),
            ("roadstead team add shop acme/shop -y", "roadstead team create shop acme/shop --yes"),
            ("roadstead auth status --json", "roadstead whoami --output json"),
            ("roadstead auth logout", "roadstead logout"),
            ("roadstead check queue", "roadstead check status"),
            ("roadstead registry view ci", "roadstead registry show ci"),
            ("roadstead upstream edit hub --name a", "roadstead upstream update hub --name a"),
            ("roadstead upstream filter ls hub", "roadstead upstream filter list hub"),
        ] {
            assert_eq!(parsed(guessed), parsed(documented));
        }
    }

    #[test]
    fn json_is_passed_on_to_the_program_of_a_check() {
        let command = parse("roadstead check run signed -- scan --json".split(' ').map(OsString::from)).unwrap();
        assert!(format!("{command:?}").contains("\"--json\""), "{command:?}");
    }

    #[test]
    fn management_commands_use_the_shared_verbs_and_not_their_synonyms() {
        let program = CommandLine::command();
        let nouns = program.get_subcommands().filter(|noun| !["cluster", "client-config"].contains(&noun.get_name()));
        for noun in nouns {
            for verb in noun.get_subcommands().map(clap::Command::get_name) {
                assert!(!["add", "edit", "set", "remove", "get", "view"].contains(&verb), "{} {verb}", noun.get_name());
            }
        }
    }

    #[test]
    fn the_help_names_every_command_once() {
        let program = CommandLine::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        let mut grouped = help::GROUPS.map(|(_, names)| names).concat();
        for name in ["gateway", "node", "kubernetes", "healthcheck"] {
            assert!(AFTER_HELP.contains(&format!("{name}`")), "{name}");
            grouped.push(name);
        }

        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn a_server_starts_only_with_its_command() {
        assert_eq!(serve_options(&["roadstead", "serve"]).unwrap(), PullOptions::default());
        assert!(serve_options(&["roadstead"]).unwrap_err().to_string().contains("Everyday commands:"));
        assert!(serve_options(&["roadstead", "--listen", "127.0.0.1:0"]).unwrap_err().use_stderr());
    }

    #[test]
    fn help_and_version_are_options_of_the_program() {
        let output = |words| serve_options(words).unwrap_err().to_string();
        assert_eq!(output(&["roadstead", "--version"]), concat!("roadstead ", env!("CARGO_PKG_VERSION"), "\n"));
        assert!(output(&["roadstead", "--help"]).contains("Everyday commands:\n  serve "));
        assert!(output(&["roadstead", "serve", "--help"]).contains("ROADSTEAD_SECRET_KEY"));
        assert!(output(&["roadstead", "help", "serve"]).contains("ROADSTEAD_SECRET_KEY"));
    }

    #[test]
    fn own_options_are_not_listed_under_those_of_the_server() {
        let help = parse(["roadstead", "audit", "--help"].map(OsString::from)).unwrap_err().to_string();
        let (own, of_server) = help.split_once("Server:").unwrap();
        assert!(own.contains("--limit") && of_server.contains("--url"), "{help}");
    }

    #[test]
    fn every_command_has_a_long_help_text() {
        for (words, part) in [
            (&["serve"][..], "Roadstead creates a virtual registry named `all`"),
            (&["gateway"], "A gateway's data directory holds nothing irreplaceable"),
            (&["node"], "A node with an empty data directory waits"),
            (&["cluster"], "Most commands connect to one node"),
            (&["cluster", "tls"], "identifies a role rather than a host"),
            (&["registry"], "ROADSTEAD_TOKEN"),
            (&["upstream", "filter"], "If several filters match"),
            (&["upstream", "add"], "--password-stdin"),
            (&["apply"], "Prints a line for each difference"),
            (&["doctor"], "For each installed client"),
            (&["healthcheck"], "Requests /readyz"),
        ] {
            let words = [&["roadstead", "help"], words].concat();
            let help = parse(words.iter().map(OsString::from)).unwrap_err().to_string();
            assert!(help.contains(part), "{help}");
        }
    }

    /// An administrator exports the variables of commands, and may start a server in the same shell.
    #[test]
    fn servers_read_no_variable_of_another_command() {
        fn help_of(command: &clap::Command) -> String {
            let help = command.clone().render_long_help().to_string();
            command.get_subcommands().map(help_of).fold(help, |all, help| all + &help)
        }
        let all = CommandLine::command();
        let (servers, others): (Vec<_>, Vec<_>) =
            all.get_subcommands().partition(|command| ["serve", "gateway", "node"].contains(&command.get_name()));
        let variables = servers.iter().flat_map(|server| server.get_arguments()).filter_map(clap::Arg::get_env);
        let variables: Vec<&str> = variables.map(|name| name.to_str().unwrap()).collect();
        assert!(variables.contains(&"ROADSTEAD_CLUSTER_KEY"), "{variables:?}");
        // `healthcheck` runs beside a server, and reads that server's address on purpose.
        for command in others.into_iter().filter(|command| command.get_name() != "healthcheck") {
            for word in help_of(command).split(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
                assert!(!variables.contains(&word), "{}: {word}", command.get_name());
            }
        }
    }

    #[test]
    fn completion_scripts_contain_commands_and_options() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = completion(shell);
            assert!(script.contains("upstream") && script.contains("password-stdin"), "{shell}: {script}");
        }
    }

    #[test]
    fn passwords_are_not_accepted_as_arguments() {
        let words =
            ["roadstead", "upstream", "add", "hub", "https://hub.example", "--registry", "1", "--password", "hunter2"];
        assert!(serve_options(&words).unwrap_err().to_string().contains("unexpected argument '--password'"));
    }

    #[test]
    fn unknown_commands_and_options_are_errors() {
        for words in [&["roadstead", "sail"][..], &["roadstead", "--sail"], &["roadstead", "serve", "harbour"]] {
            assert!(serve_options(words).unwrap_err().use_stderr(), "{words:?}");
        }
    }
}
