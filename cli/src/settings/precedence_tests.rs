use std::collections::BTreeMap;
use std::fmt::Debug;

use toml::{Table, Value};

use super::*;
use crate::gateway::GatewayOptions;
use crate::node::NodeOptions;
use crate::settings::PullOptions;

/// The example files for operators.
const SERVE: &str = include_str!("../../../deploy/config/serve.toml");
const GATEWAY: &str = include_str!("../../../deploy/config/gateway.toml");
const NODE: &str = include_str!("../../../deploy/config/node.toml");

/// Test helper: writes `text` to a configuration file, and merges it with the flags in `arguments`.
pub(crate) fn merged<T: Args + DeserializeOwned>(arguments: &[&str], text: &str) -> Result<T, FileError> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("roadstead.toml");
    std::fs::write(&path, text).unwrap();
    let command = Overrides::<T>::augment_args(Command::new("test").no_binary_name(true));
    let arguments = ["--config", path.to_str().unwrap()].into_iter().chain(arguments.iter().copied());
    let matches = command.try_get_matches_from(arguments).unwrap_or_else(|error| panic!("{error}"));
    Overrides::<T>::from_arg_matches(&matches).unwrap().merge()
}

#[test]
fn every_option_is_a_flag_a_variable_and_a_key_of_the_example() {
    compare::<PullOptions>(SERVE);
    compare::<GatewayOptions>(GATEWAY);
    compare::<NodeOptions>(NODE);
}

/// Sets each option with the value of the example file, once by its flag and once by its key.
fn compare<T: Args + DeserializeOwned + PartialEq + Debug>(example: &str) {
    let mut keys = BTreeMap::new();
    flatten(&uncommented(example), &[], &mut keys);
    let command = T::augment_args_for_update(Command::new("test"));
    let defaults = merged::<T>(&[], "").unwrap();
    // Options without an effect are hidden.
    for argument in
        command.get_arguments().filter(|argument| argument.get_id() != "upstreams" && !argument.is_hide_set())
    {
        let id = argument.get_id().as_str().replace('-', "_");
        let (file, value) = keys.remove(&id).unwrap_or_else(|| panic!("the example does not have {id}"));
        let flag = format!("--{}={value}", argument.get_long().unwrap());
        let by_flag = merged::<T>(&[&flag], "").unwrap();
        assert_eq!(merged::<T>(&[], &file).unwrap(), by_flag, "{flag}");
        assert_eq!(variable(argument).unwrap(), format!("ROADSTEAD_{}", id.to_uppercase()));
        // The help text names the default, unless it depends on the role or on other options.
        let help = argument.get_help().unwrap().to_string();
        let default = help.split_once("[default: ").and_then(|(_, rest)| rest.strip_suffix(']'));
        if let Some(default) = default.filter(|text| !text.contains(' ')) {
            let by_default = merged::<T>(&[&format!("--{}={default}", argument.get_long().unwrap())], "").unwrap();
            assert_eq!(by_default, defaults, "{help}");
        }
    }
    assert!(keys.is_empty(), "no flag sets {keys:?}");
}

/// Collects the keys of a file. The name of a key is that of its variable without the prefix. Each has the text of a file that
/// sets only this key, and the value as a flag has it. Lists of tables and the buckets of other regions have no flags.
fn flatten(table: &Table, path: &[&str], keys: &mut BTreeMap<String, (String, String)>) {
    for (key, value) in table {
        let path = [path, &[key]].concat();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (value, flag) = match value {
            Value::Table(_) if key == "regions" => continue,
            Value::Table(table) => {
                flatten(table, &path, keys);
                continue;
            }
            Value::Array(list) if list.first().is_some_and(Value::is_table) => continue,
            // The other lists that are empty by default are of networks, or take any text.
            Value::Array(list) if list.is_empty() => ("['10.0.0.0/8']".to_owned(), "10.0.0.0/8".to_owned()),
            Value::Array(list) => (value.to_string(), list.iter().map(text).collect::<Vec<_>>().join(",")),
            value => (value.to_string(), text(value)),
        };
        let part = |part: &&str| match *part {
            "cluster" => None,
            "cluster_tls" => Some("cluster".to_owned()),
            other => Some(other.to_owned()),
        };
        let name = path.iter().filter_map(part).collect::<Vec<_>>().join("_");
        keys.insert(name, (format!("{} = {value}", path.join(".")), flag));
    }
}

/// Parses an example file with its commented keys and tables. Every other comment is prose.
fn uncommented(example: &str) -> Table {
    let is_name =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    let is_table = |rest: &str| rest.starts_with('[') && rest.ends_with(']');
    let is_setting = |rest: &str| rest.split_once(" = ").is_some_and(|(key, _)| is_name(key));
    let lines = example.lines().map(|line| match line.strip_prefix("# ") {
        Some(rest) if is_table(rest) || is_setting(rest) => rest,
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n").parse().unwrap()
}

#[test]
fn the_examples_show_every_key_of_a_list() {
    for example in [SERVE, GATEWAY] {
        let table = uncommented(example);
        for (list, keys) in [("upstream", 21), ("upstream_connection", 6)] {
            let first = table[list].as_array().unwrap()[0].as_table().unwrap();
            assert_eq!(first.len(), keys, "{first:?}");
        }
        assert!(toml::from_str::<PullOptions>(&table.to_string()).is_ok());
    }
}

#[test]
fn a_flag_overrides_the_file_and_the_file_the_default() {
    let text = "listen = '127.0.0.1:1'\nmirror_registry = 7\n[[upstream]]\nname = 'file'\nurl = 'https://file.example'";
    let options: PullOptions = merged(&["--listen", "127.0.0.1:2", "--upstream", "a=https://a.example"], text).unwrap();
    assert_eq!((options.listen.port(), options.mirror_registry), (2, 7));
    assert_eq!(options.upstreams, ["a=https://a.example".parse().unwrap()], "the list is replaced");
    assert_eq!(options.admin_listen, PullOptions::default().admin_listen);
}

#[test]
fn errors_of_the_file_have_a_line_number_and_not_its_content() {
    for (text, line, part) in [
        ("lisen = 1", 1, "unknown field `lisen`, expected one of `listen`"),
        ("\nlisten = \"here\"", 2, "invalid socket address"),
        ("drain_timeout = \"soon\"", 1, "`soon` is not a duration"),
        ("blob_memory = \"a lot\"", 1, "`a lot` is not a size"),
        ("log_format = \"xml\"", 1, "expected `text` or `json`"),
        ("\n\n[[upstream]]\nname = \"a\"", 3, "missing field `url`"),
        ("[[upstream]]\nname=\"a\"\nurl=\"b\"\npasword = \"hunter2\"", 4, "unknown field `pasword`"),
        ("[[upstream]]\nname=\"a\"\nurl=\"b\"\non_error = \"go\"", 4, "expected `stop` or `next`"),
        ("[[upstream_connection]]\nhost=\"a\"\nhttp = \"3\"", 3, "expected one of `auto`, `1.1`, `2`"),
        ("[cluster]\nnodes = [\"a\"]", 2, "`a` is not HOST:PORT"),
        ("listen = ", 1, ""),
    ] {
        let (found, message) = parse::<PullOptions>(text).unwrap_err();
        assert_eq!(found, line, "{text}: {message}");
        assert!(message.contains(part), "{message}");
        assert!(!message.contains("hunter2"), "{message}");
    }
}

/// Generates `docs/reference/configuration.md` from the options of the three roles.
mod reference {
    use std::collections::BTreeMap;

    use clap::{Args, Command};
    use roadstead_testkit::documentation::{assert_generated, row};

    use super::{GATEWAY, NODE, SERVE, flatten, uncommented, variable};
    use crate::gateway::GatewayOptions;
    use crate::node::NodeOptions;
    use crate::settings::PullOptions;

    const INTRODUCTION: &str = "# Configuration

This page lists the settings of `roadstead serve`, `roadstead gateway` and `roadstead node`. For a commented example
file for each of them, see [`deploy/config`](../../deploy/config).

You can provide each setting in three ways. In order of precedence, they are:

1. A flag, such as `--listen`.
2. An environment variable, such as `ROADSTEAD_LISTEN`.
3. A key in the TOML file that you pass with `--config`, such as `listen`. Unknown keys are an error.

To validate the settings and print them without starting the server, pass `--check-config`.

The admin token and the secret key are normally read from files. You can pass their values in `ROADSTEAD_ADMIN_TOKEN`
and `ROADSTEAD_SECRET_KEY` instead.
";

    /// The options of a role. Its example file has the tables of the keys; another test compares that file with the options.
    fn rows<T: Args>(example: &str) -> Vec<String> {
        let mut keys = BTreeMap::new();
        flatten(&uncommented(example), &[], &mut keys);
        let command = T::augment_args_for_update(Command::new("test"));
        let rows = command.get_arguments().filter_map(|argument| {
            let (line, _) = keys.get(&argument.get_id().as_str().replace('-', "_"))?;
            let key = format!("`{}`", line.split_once(" = ").unwrap().0);
            let others = format!("`--{}` `{}`", argument.get_long().unwrap(), variable(argument).unwrap());
            Some(row(&[&key, &argument.get_help().unwrap().to_string(), &others]))
        });
        rows.collect()
    }

    #[test]
    fn the_reference_pages_are_current() {
        let common = rows::<PullOptions>(SERVE);
        let mut of_gateways = rows::<GatewayOptions>(GATEWAY);
        of_gateways.retain(|row| !common.contains(row));
        let mut page = INTRODUCTION.to_owned();
        for (title, rows) in
            [("`serve` and `gateway`", common), ("Only `gateway`", of_gateways), ("`node`", rows::<NodeOptions>(NODE))]
        {
            page += &format!("\n## {title}\n\n| Key | Meaning | Flag and variable |\n|---|---|---|\n{}", rows.concat());
        }
        // Lists of tables have no flags, and so no help texts.
        for (table, end, about) in [
            ("[[upstream]]", "\n[[upstream]]", "An upstream that the first start or `roadstead apply` creates."),
            ("[[upstream_connection]]", "\n# Blobs are stored", "TLS and HTTP settings for one host."),
        ] {
            let keys = SERVE.split_once(&format!("{table}\n")).unwrap().1.split_once(end).unwrap().0;
            page += &format!("\n## `{table}`\n\n{about}\n\n```toml\n{table}\n{keys}```\n");
        }
        assert_generated("reference/configuration", &page);
    }
}
