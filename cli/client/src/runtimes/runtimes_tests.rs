use super::hosts_toml::{ANY_HOST, HostsToml, OriginTransport};
use super::*;

const SERVER: &str = "https://roadstead.example";
const PREFIX: &str = "virtual_registries/container/7";

fn address(url: &str) -> Address {
    Address::of(&Url::parse(url).unwrap(), 7)
}

/// A machine with these files. Their paths begin with `etc/` or `home/`.
fn machine(files: &[(&str, &str)]) -> (tempfile::TempDir, Machine) {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    let machine = Machine { home: Some(folder.path().join("home")), ..Machine::of_image(folder.path()) };
    (folder, machine)
}

fn routes(runtime: Runtime, files: &[(&str, &str)]) -> io::Result<Vec<HostRoute>> {
    let client = InstalledClient { runtime, program: PathBuf::new(), engine: None };
    client.routes_in_files(&machine(files).1, &address(SERVER))
}

fn routes_of_hosts_toml(content: &str) -> Vec<HostRoute> {
    routes(Runtime::Docker, &[("etc/docker/certs.d/docker.io/hosts.toml", content)]).unwrap()
}

fn podman_file(mode: Mode) -> String {
    podman::registries_conf(&address(SERVER), &[HUB], mode)
}

fn engine(version: &str, store: &str, option: &str) -> DockerEngine {
    let info = serde_json::json!({
        "ServerVersion": version,
        "DriverStatus": [["driver-type", store]],
        "SecurityOptions": [format!("name={option}")],
    });
    serde_json::from_value(info).unwrap()
}

#[test]
fn an_address_is_written_as_clients_want_it() {
    let plain = address("http://roadstead.example:8080");
    assert_eq!((&*plain.url, plain.is_plain_http), ("http://roadstead.example:8080", true));
    assert_eq!(plain.prefix(), format!("roadstead.example:8080/{PREFIX}"));
    assert_eq!((&*address(SERVER).host, address(SERVER).is_plain_http), ("roadstead.example", false));
    assert!(address("http://127.0.0.1:8080").is_loopback && !plain.is_loopback);
}

#[test]
fn a_prefix_from_the_server_cannot_add_settings() {
    let url = Url::parse(SERVER).unwrap();
    let injection = "x\"]\n[host.\"https://attacker.example";
    for (prefix, is_valid) in [("ci", true), (PREFIX, true), (injection, false), ("../a", false), ("", false)] {
        assert_eq!(Address::with_prefix(&url, 7, prefix).is_ok(), is_valid, "{prefix}");
    }
}

#[test]
fn generated_files_are_read_back_with_their_mode_and_token() {
    for mode in [Mode::Enforce, Mode::Fallback] {
        let token = Some(Secret::new("rst_pool"));
        let file = HostsToml { mode, token: token.clone(), ..HostsToml::enforced(HUB, &address(SERVER).mirror()) };
        let route = routes_of_hosts_toml(&file.to_string()).remove(0);
        assert_eq!((&*route.host, &*route.path, route.mode, route.token), (HUB, PREFIX, mode, token));

        let route =
            routes(Runtime::Podman, &[("etc/containers/registries.conf", &podman_file(mode))]).unwrap().remove(0);
        assert_eq!((&*route.host, route.path, route.mode), (HUB, format!("{PREFIX}/docker.io"), mode));
    }
}

#[test]
fn only_an_enforcing_file_with_a_token_has_a_direct_entry_and_that_lacks_the_token() {
    let mirror = address(SERVER).mirror();
    for host in ["own.example", ANY_HOST] {
        for origin_transport in [OriginTransport::Tls, OriginTransport::Insecure] {
            for (mode, token) in [(Mode::Enforce, true), (Mode::Enforce, false), (Mode::Fallback, true)] {
                let token = token.then(|| Secret::new("rst_pool"));
                let has_entry = mode == Mode::Enforce && token.is_some();

                let file =
                    HostsToml { mode, token, origin_transport, ..HostsToml::enforced(host, &mirror) }.to_string();

                let route = routes_of_hosts_toml(&file).remove(0);
                assert_eq!((route.mode, route.has_direct_entry, &*route.path), (mode, has_entry, PREFIX), "{file}");
                let table: toml::Table = file.parse().unwrap();
                let in_first_entry = table["host"][&mirror].to_string().matches("authorization").count();
                assert_eq!(file.matches("authorization").count(), in_first_entry, "{file}");
            }
        }
    }
}

#[test]
fn podman_takes_an_empty_prefix_for_none_and_ignores_a_final_slash() {
    for names in
        ["prefix = ''\nlocation = 'quay.io'", "location = 'quay.io/'", "prefix = 'quay.io/'\nlocation = 'quay.io'"]
    {
        let content = format!("[[registry]]\n{names}\nblocked = true");
        let (_folder, machine) = machine(&[("etc/containers/registries.conf", &content)]);

        let settings = podman::PodmanSettings::without_roadstead(&machine).unwrap();

        let entry = settings.entry_for("quay.io").expect(names);
        assert!(entry.registry.blocked && entry.notable_settings().is_none(), "{names}");
    }
}

#[test]
fn docker_knows_referrers_from_version_29_1() {
    for (version, is_known) in
        [("28.5.2+dfsg4", false), ("29.0.4", false), ("29.1.0", true), ("30.0.0", true), ("dev", false)]
    {
        assert_eq!(engine(version, "", "").knows_referrers(), is_known, "{version}");
    }
}

#[test]
fn any_other_endpoint_that_serves_pulls_is_a_fallback() {
    let mirror = format!("[host.'{SERVER}/all']\n");
    let push_only = "server = 'https://registry-1.docker.io'\ncapabilities = ['push']\n";
    for (file, mode) in [
        (format!("{push_only}{mirror}"), Mode::Enforce),
        (format!("server = '{SERVER}/all'\n{mirror}"), Mode::Enforce),
        (format!("{push_only}{mirror}[host.'https://mirror.gcr.io']\n"), Mode::Fallback),
        (mirror.clone(), Mode::Fallback),
        // Without `server`, clients ignore the top-level capabilities.
        (format!("capabilities = ['push']\n{mirror}"), Mode::Fallback),
        (format!("server = ''\ncapabilities = ['push']\n{mirror}"), Mode::Fallback),
    ] {
        assert_eq!(routes_of_hosts_toml(&file)[0].mode, mode, "{file}");
    }
}

#[test]
fn podman_verifies_the_origin_of_a_push_even_if_roadstead_has_no_tls() {
    let plain = address("http://roadstead.example:8080");
    for mode in [Mode::Enforce, Mode::Fallback] {
        let content = podman::registries_conf(&plain, &[HUB], mode);

        let entry = &content.parse::<toml::Table>().unwrap()["registry"][1];
        assert_eq!(entry.get("insecure"), None, "{content}");
        let (_folder, machine) = machine(&[("etc/containers/registries.conf", &content)]);
        assert_eq!(podman::routes(&machine, &plain).unwrap()[0].mode, mode);
    }
}

#[test]
fn a_file_for_another_server_is_no_route() {
    for url in ["https://other.example/all", "https://roadstead.example.org", "http://roadstead.example"] {
        assert_eq!(routes_of_hosts_toml(&format!("[host.'{url}']\n")), [], "{url}");
    }
}

#[test]
fn a_broken_file_is_named() {
    for (runtime, file, text, problem) in [
        (Runtime::Podman, "etc/containers/registries.conf", "a = 1\n= =", "at line 2"),
        (Runtime::Podman, "etc/containers/registries.conf.d/1.conf", "= =", "at line 1"),
        (Runtime::Containerd, "etc/containerd/certs.d/docker.io/hosts.toml", "= =", "invalid TOML"),
        (Runtime::Docker, "etc/docker/certs.d/ghcr.io/hosts.toml", "capabilities = ['psuh']", "psuh"),
    ] {
        let error = routes(runtime, &[(file, text)]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains(file) && error.to_string().contains(problem), "{error}");
    }
}

#[test]
fn podman_lets_later_files_and_the_users_own_override_those_of_the_system() {
    let file = podman_file(Mode::Enforce);
    let system = ("etc/containers/registries.conf.d/50-roadstead.conf", &*file);
    assert_eq!(routes(Runtime::Podman, &[system]).unwrap().len(), 1);

    for other in [
        ("home/.config/containers/registries.conf", ""),
        ("etc/containers/registries.conf.d/60-other.conf", "[[registry]]\nlocation = 'docker.io'"),
    ] {
        assert_eq!(routes(Runtime::Podman, &[system, other]).unwrap(), [], "{other:?}");
    }
}

#[test]
fn the_environment_may_name_the_registries_conf() {
    let (_folder, mut machine) = machine(&[("etc/other.conf", &podman_file(Mode::Enforce))]);
    machine.registries_conf = Some(machine.etc.join("other.conf"));
    assert_eq!(podman::routes(&machine, &address(SERVER)).unwrap().len(), 1);
}

#[test]
fn docker_reads_hosts_toml_from_version_28_with_the_containerd_store() {
    const CONTAINERD: &str = "io.containerd.snapshotter.v1";
    assert_eq!(engine("28.5.2+dfsg4", CONTAINERD, "seccomp").file_support(), FileSupport::Supported);

    for (engine, advice) in [
        (engine("26.1.5", CONTAINERD, "seccomp"), "Upgrade"),
        (engine("29.0.0", "extfs", "seccomp"), "containerd-snapshotter"),
        (engine("29.0.0", "extfs", "userns"), "userns-remap"),
        (engine("29.0.0", CONTAINERD, "rootless"), "rootless"),
    ] {
        assert!(matches!(engine.file_support(), FileSupport::Ignored(reason) if reason.contains(advice)), "{engine:?}");
    }
}

#[test]
fn docker_before_version_25_gets_a_mirror_without_a_path() {
    let content = |version| docker::mirror_snippet(&address(SERVER), Some(&engine(version, "", ""))).content;
    assert!(!content("20.10.24+dfsg1").contains(PREFIX));
    assert!(content("25.0.0").contains(PREFIX));
}

#[test]
fn each_client_pulls_by_the_prefix() {
    let plain = address("http://roadstead.example:8080");
    let image = "roadstead.example:8080/virtual_registries/container/7/library/alpine:3.20";
    for (runtime, words) in [
        (Runtime::Docker, &["pull"][..]),
        (Runtime::Podman, &["pull", "--tls-verify=false"]),
        (Runtime::Containerd, &["images", "pull", "--plain-http"]),
    ] {
        assert_eq!(runtime.pull_by_prefix(&plain, "library/alpine:3.20"), [words, &[image]].concat());
        let over_tls = runtime.pull_by_prefix(&address(SERVER), "a");
        assert!(!over_tls.iter().any(|word| word.starts_with("--")));
    }
}
