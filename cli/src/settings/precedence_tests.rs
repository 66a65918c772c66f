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
const UPSTREAMS: &str = include_str!("../../../deploy/config/upstreams.toml");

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
    for (example, list, keys) in
        [(UPSTREAMS, "upstream", 22), (SERVE, "upstream_connection", 7), (GATEWAY, "upstream_connection", 7)]
    {
        let table = uncommented(example);
        let first = table[list].as_array().unwrap()[0].as_table().unwrap();
        assert_eq!(first.len(), keys, "{first:?}");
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

    use super::{GATEWAY, NODE, SERVE, UPSTREAMS, flatten, uncommented, variable};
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

Roadstead normally reads two secrets from files: the admin token, and the secret key that encrypts backups and upstream
passwords. You can pass their values in `ROADSTEAD_ADMIN_TOKEN` and `ROADSTEAD_SECRET_KEY` instead.

See [Concepts](../start/concepts.md) for terms such as upstream, virtual registry, group, gateway and node.
";

    /// Where to read more about a key. A help text has to be short, and cannot have links.
    const SEE_ALSO: &[(&str, &str)] = &[
        ("mirror_registry", "[The registry for mirror requests](#the-registry-for-mirror-requests)"),
        ("trusted_proxies", "[Running behind a proxy](#running-behind-a-proxy)"),
        ("anonymous_pull", "[Anonymous pulls](#anonymous-pulls)"),
        ("auth_file_dir", "[Upstream credentials](#upstream-credentials)"),
        ("allow_upstream_networks", "[Private networks](connections.md#private-networks)"),
        ("ttl", "[Freshness](cache.md#freshness)"),
        ("storage_budget", "[Set a budget](../running/storage.md#set-a-budget)"),
        ("protected_images", "[Protected images](#protected-images)"),
        ("prefetch", "[Prefetch](cache.md#prefetch)"),
        ("parallel_ranges", "[Parallel ranges](cache.md#parallel-ranges)"),
        ("entries_per_group", "[Cache entries](limits.md#cache-entries)"),
        ("storage.redirect.mode", "[Redirects](../running/storage.md#redirects)"),
        ("oidc.client_id", "[Single sign-on](#single-sign-on)"),
        ("cluster.region", "[Add a region](../running/regions.md)"),
    ];

    /// Explains the settings of `serve` and `gateway` that need more than a help text.
    const COMMON_DETAILS: &str = r#"
### The registry for mirror requests

A client normally selects a virtual registry with a prefix in the image name, such as `all` in
`images.example.com/all/library/alpine`. A client that uses Roadstead as a [mirror](names.md#mirror-requests) sends no
prefix, so Roadstead serves it from the registry whose ID is in `mirror_registry`.

The default is the first registry, `all`, even if you rename it. To find the ID of another registry, run
`roadstead registry list`.

### Running behind a proxy

Behind a proxy or load balancer, Roadstead sees the proxy's address instead of the client's. List the proxy's network in
`trusted_proxies`, so that Roadstead takes the client's address and the original URL from the `X-Forwarded-For`,
`X-Forwarded-Proto` and `X-Forwarded-Host` headers. Do not include any clients in that network, because they could forge
these headers.

Roadstead needs the original URL to tell clients where to request tokens. If a proxy terminates TLS and you do not list
it in `trusted_proxies`, set `public_url` instead.

### Anonymous pulls

By default, a pull needs a token, unless you have allowed anonymous pulls for that virtual registry. To allow them for
all registries, set `anonymous_pull = true`.

To make local use easy, `roadstead serve` also [allows anonymous pulls from its own machine](cache.md#authentication) if
it listens on a loopback address. It stops doing so when you set `public_url` or `trusted_proxies`, because these
settings imply remote clients. To turn it off yourself, set `anonymous_pull = false`.

### Protected images

When storage is full, Roadstead deletes (*evicts*) the least recently used images. To keep certain images, list them in
`protected_images`:

```toml
protected_images = [
    "upstream docker-hub library/python:3.*",  # from the upstream docker-hub
    "group platform/ci base/**",               # from any upstream of the group platform/ci
    "tools/**",                                # from any upstream of the group default
]
```

Each entry ends with a pattern for the repository, as the upstream names it, and optionally for the tag.

So that one group cannot fill the storage with protected images, Roadstead protects them only while the group stays
within its share of `storage_budget`. Groups get equal shares, and can use the space that other groups leave free. For
example, if two groups share 200 GB and one of them uses only 40 GB, the other's share is about 160 GB.

### Single sign-on

The `oidc` settings let people sign in to the web interface through an OpenID Connect provider, such as GitLab. They do
not give anyone access. For that, create [sign-in rules](../guides/single-sign-on.md#3-give-people-a-role), which assign
a group and a role.

When you run `roadstead sign-in create oidc`, pass the value of `oidc.issuer` as `--issuer`, and the value of
`oidc.client_id` as `--audience`. Roadstead uses only the rules that match both values.
"#;

    const UPSTREAM: &str = "\
Each `[[upstream]]` table defines one upstream. Put these tables in a file for
[`roadstead apply`](../guides/configuration-as-code.md), which creates or updates upstreams at any time.

A server's configuration file also accepts the tables, in place of the built-in upstreams, but only the first start uses
them. If you edit them later, Roadstead ignores your changes and prints a warning.";

    const UPSTREAM_DETAILS: &str = r#"
### Defaults of a new upstream

These defaults apply only to a new upstream. The server chooses them, so they are the same in the
configuration file, the command line, the web interface, `roadstead apply`, Terraform and `/api/v1`.

| Setting | Default |
|---|---|
| `ttl`, `on_not_found` | `1s` and `gone`, so that a pull gets [what the upstream would give](cache.md#freshness). |
| `auth` | `file` if `auth_file` is set. `aws` at a private ECR address, unless the user name is `AWS`. The cloud's method at a cloud's address, if `auth_as` is set or the upstream is named `gar` or `acr`. Otherwise `password`. |
| `host_only` | On, unless the upstream is Docker Hub, stands for it, or `owns` names. A server's configuration lists the lookup order, so there it is on only for an upstream that follows a public registry, and has an account or is not public itself. |
| `hardened` | On for `dhi.io`. |
| `fall_through` | On if the upstream is `hardened`. |

Without a password, a cloud's method uses the gateway's own identity. Roadstead chooses that only for an admin, or for
an upstream in the server's configuration file.

A value that you set always takes precedence. If a change omits one of these settings, the upstream keeps its value.

The GitLab-compatible API does not use these defaults. Its upstreams get a TTL of 24 hours, `on_not_found = "stale"` and `auth = "password"`, and
the other three settings are off.

### Upstream credentials

For most private registries, set `username`, and either `password_file` or `password_env`. Roadstead reads the password
once and stores it encrypted. If the password changes regularly, set `auth` to another method:

- With `"file"`, each gateway rereads the password from the file in `auth_file`. Put the user name in `auth_as`. The
  file must be inside the server's `auth_file_dir`.
- With `"aws"`, `"google"` or `"azure"`, Roadstead [gets short-lived passwords](../guides/cloud-registries.md) from that
  cloud provider. To use a specific role or service account, name it in `auth_as`.

Roadstead sends the password to the upstream, so it must never be one of Roadstead's own secrets, such as the admin
token, the secret key or the bucket's credentials. For example, Roadstead rejects
`password_env = "ROADSTEAD_ADMIN_TOKEN"`. Keep such secrets out of `auth_file_dir` too, because an admin could name any
file in that directory as an upstream's `auth_file`.

Roadstead sends the password only to the domain in `url`. If the upstream issues tokens from another domain, name that
host in `token_host`.

### Upstreams that mirror another registry

When containerd uses Roadstead as a mirror, it says which registry an image comes from, such as `docker.io`. Roadstead
normally chooses the upstream whose `url` belongs to that registry.

If you reach Docker Hub through another server, such as `https://nexus.example.com`, the URL does not reveal this. Set
`stands_for = "docker.io"` on that upstream. Otherwise, Roadstead finds no upstream for `docker.io` and responds with
404, and the client [bypasses the cache](names.md#mirror-requests) by pulling directly from Docker Hub.

### Choosing an upstream's images

To pull a private registry's images [without its host in their names](names.md#which-upstreams-are-asked), list
all of them in `owns`. For example, with `owns = ["platform/**"]`, Roadstead asks only this upstream for the
images below `platform/`, and asks it for nothing else. An attacker then cannot
[replace your image with a public one of the same name](cache.md#lookup-order-and-dependency-confusion), and an outage
of the private registry does not block public images.

Once an upstream has served a repository, later upstreams are not asked for the tags that it lacks. Set `fall_through = true`
if they should be, as for a catalogue that has only some tags of each image. They then learn the names of its
repositories, so leave it off for private images.

To allow or deny individual images from an upstream, use [`filters`](rules.md#upstream-filters). Before you set
`on_error = "next"`, read [Skipping a failing upstream](cache.md#skipping-a-failing-upstream). For `hardened` and
`counterparts`, see [Move teams to hardened images](../guides/hardened-images.md).
"#;

    const CONNECTION: &str = "Each `[[upstream_connection]]` table sets how Roadstead connects to one host.";

    const CONNECTION_DETAILS: &str = r#"
With `http = "auto"`, Roadstead downloads each layer over its own HTTP/1.1 connection, and uses HTTP/2 for all other
requests if the host supports it. With `"1.1"` or `"2"`, it uses that version for every request.

Before you set `private_blob_redirects`, read [Private endpoints for layers](connections.md#private-endpoints-for-layers).
"#;

    /// The options of a role. Its example file has the tables of the keys; another test compares that file with the options.
    fn rows<T: Args>(example: &str) -> Vec<String> {
        let mut keys = BTreeMap::new();
        flatten(&uncommented(example), &[], &mut keys);
        let command = T::augment_args_for_update(Command::new("test"));
        let rows = command.get_arguments().filter_map(|argument| {
            let (line, _) = keys.get(&argument.get_id().as_str().replace('-', "_"))?;
            let key = line.split_once(" = ").unwrap().0;
            let mut meaning = argument.get_help().unwrap().to_string();
            if let Some((_, link)) = SEE_ALSO.iter().find(|(name, _)| *name == key) {
                meaning = format!("{meaning}. See {link}");
            }
            let others = format!("`--{}` `{}`", argument.get_long().unwrap(), variable(argument).unwrap());
            Some(row(&[&format!("`{key}`"), &meaning, &others]))
        });
        rows.collect()
    }

    #[test]
    fn the_reference_pages_are_current() {
        let common = rows::<PullOptions>(SERVE);
        let mut of_gateways = rows::<GatewayOptions>(GATEWAY);
        of_gateways.retain(|row| !common.contains(row));
        let mut page = INTRODUCTION.to_owned();
        for (title, rows, details) in [
            ("`serve` and `gateway`", common, COMMON_DETAILS),
            ("Only `gateway`", of_gateways, ""),
            ("`node`", rows::<NodeOptions>(NODE), ""),
        ] {
            page += &format!("\n## {title}\n\n| Key | Meaning | Flag and variable |\n|---|---|---|\n{}", rows.concat());
            page += details;
        }
        for (key, _) in SEE_ALSO {
            assert!(page.contains(&format!("| `{key}` |")), "there is no setting {key}");
        }

        // Lists of tables have no flags, and so no help texts.
        let up_to_storage = SERVE.split_once("\n# Blobs are stored").unwrap().0;
        for (table, example, about, details) in [
            ("[[upstream]]", UPSTREAMS, UPSTREAM, UPSTREAM_DETAILS),
            ("[[upstream_connection]]", up_to_storage, CONNECTION, CONNECTION_DETAILS),
        ] {
            let keys = example.split_once(&format!("{table}\n")).unwrap().1;
            page += &format!("\n## `{table}`\n\n{about}\n\n```toml\n{table}\n{keys}```\n{details}");
        }
        assert_generated("reference/configuration", &page);
    }
}
