use super::*;

fn address(url: &str) -> Address {
    Address::of(&Url::parse(url).unwrap(), 7)
}

/// A machine with these files below `/etc`, and without files of the user.
fn machine(files: &[(&str, &str)]) -> (tempfile::TempDir, Machine) {
    let folder = tempfile::tempdir().unwrap();
    let etc = folder.path().join("etc");
    for (name, content) in files {
        let path = etc.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let machine = Machine {
        etc,
        home: Some(folder.path().join("home")),
        registries_conf: None,
        search: vec![folder.path().join("bin")],
    };
    (folder, machine)
}

fn leads(runtime: Runtime, files: &[(&str, &str)], url: &str) -> MirrorState {
    runtime.leads(&machine(files).1, &address(url)).unwrap()
}

#[test]
fn an_address_is_written_as_clients_want_it() {
    let plain = address("http://roadstead.example:8080");
    assert_eq!(
        (&*plain.host, &*plain.url, plain.plain),
        ("roadstead.example:8080", "http://roadstead.example:8080", true)
    );
    assert_eq!(plain.prefix(), "roadstead.example:8080/virtual_registries/container/7");
    let behind_tls = address("https://roadstead.example");
    assert_eq!(
        (&*behind_tls.host, &*behind_tls.url, behind_tls.plain),
        ("roadstead.example", "https://roadstead.example", false)
    );
    assert!(address("http://127.0.0.1:8080").loopback && !plain.loopback);
}

#[test]
fn a_machine_that_nobody_configured_leads_elsewhere() {
    for runtime in Runtime::ALL {
        let leads = leads(runtime, &[], "http://roadstead.example:8080");
        assert!(matches!(leads, MirrorState::Elsewhere(_)), "{runtime:?}: {leads:?}");
    }
}

#[test]
fn what_is_pasted_leads_here() {
    for url in ["http://roadstead.example:8080", "https://roadstead.example", "http://127.0.0.1:8080"] {
        for runtime in Runtime::ALL {
            let paste = runtime.paste(&address(url), None);
            let name = paste.path.strip_prefix("/etc/").unwrap();
            let here = leads(runtime, &[(name, &paste.content)], url);
            assert!(here.hub(), "{runtime:?}: {here:?}\n{}", paste.content);
            let elsewhere = leads(runtime, &[(name, &paste.content)], "http://other.example:8080");
            assert!(matches!(elsewhere, MirrorState::Elsewhere(_)), "{runtime:?}: {elsewhere:?}");
        }
    }
}

#[test]
fn what_is_pasted_is_what_the_documentation_says() {
    let documentation = include_str!("../../../../docs/guides/clients.md");
    let address = Address::of(&"http://roadstead.example:8080".parse().unwrap(), 1);
    for runtime in [Runtime::Podman, Runtime::Containerd] {
        let ConfigurationSnippet { path, content } = runtime.paste(&address, None);
        assert!(documentation.contains(&format!("`{path}`:\n\n```toml\n{content}```")), "{runtime:?}\n{content}");
    }
    let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    for (chapter, with_path) in [("## Docker\n", true), ("## Docker before version 25\n", false)] {
        let ConfigurationSnippet { path, content } = docker::paste(&address, with_path);
        let documented = documentation.split_once(chapter).unwrap().1;
        let documented = documented.split_once(&format!("`{path}`:\n\n```json\n")).unwrap().1;
        assert_eq!(read(documented.split_once("```").unwrap().0), read(&content), "{chapter}");
    }
}

#[test]
fn engines_before_25_take_no_path() {
    for (said, major) in [
        ("Docker version 20.10.24+dfsg1, build 297e128", Some(20)),
        ("Docker version 28.2.2, build e6534b4\n", Some(28)),
        ("podman version 4.3.1", None),
    ] {
        assert_eq!(docker::major_version(said), major, "{said}");
    }
}

#[test]
fn a_mirror_without_a_prefix_is_told_from_one_with() {
    let url = "http://roadstead.example:8080";
    for (mirror, expected) in [
        (format!("{url}/"), Some(MirrorPath::Root)),
        (format!("{url}/virtual_registries/container/7"), Some(MirrorPath::Prefix)),
        (format!("{url}/virtual_registries/container/8"), None),
    ] {
        let found =
            leads(Runtime::Docker, &[("docker/daemon.json", &format!(r#"{{"registry-mirrors":["{mirror}"]}}"#))], url);
        let path = if let MirrorState::Here { path, .. } = found { Some(path) } else { None };
        assert_eq!(path, expected, "{mirror}");
    }
}

#[test]
fn tls_needs_no_word_of_insecurity() {
    for url in ["https://roadstead.example", "http://127.0.0.1:8080"] {
        assert!(!Runtime::Docker.paste(&address(url), None).content.contains("insecure"), "{url}");
    }
    assert!(!Runtime::Podman.paste(&address("https://roadstead.example"), None).content.contains("insecure"));
}

#[test]
fn a_file_that_is_broken_is_named() {
    for (runtime, file, text, what) in [
        (Runtime::Docker, "docker/daemon.json", "{", "it is no JSON"),
        (Runtime::Podman, "containers/registries.conf", "a = 1\n= =", "at line 2"),
        (Runtime::Podman, "containers/registries.conf.d/1.conf", "= =", "at line 1"),
        (Runtime::Containerd, "containerd/certs.d/docker.io/hosts.toml", "= =", "it is no TOML"),
    ] {
        let (_folder, machine) = machine(&[(file, text)]);
        let error = runtime.leads(&machine, &address("http://roadstead.example:8080")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        let said = error.to_string();
        assert!(said.contains(file) && said.contains(what), "{said}");
    }
}

#[test]
fn the_registries_conf_of_the_user_replaces_that_of_the_machine() {
    let paste = Runtime::Podman.paste(&address("http://roadstead.example:8080"), None);
    let (_folder, machine) = machine(&[("containers/registries.conf", &paste.content)]);
    let own = machine.home.as_ref().unwrap().join(".config/containers");
    let now = || Runtime::Podman.leads(&machine, &address("http://roadstead.example:8080")).unwrap();
    assert_eq!(
        now(),
        MirrorState::Here { names: vec!["docker.io".to_owned()], by: "registries.conf", path: MirrorPath::Prefix }
    );
    std::fs::create_dir_all(&own).unwrap();
    std::fs::write(own.join("registries.conf"), "").unwrap();
    assert!(matches!(now(), MirrorState::Elsewhere(_)));
}

#[test]
fn the_environment_may_name_the_registries_conf() {
    let server = address("http://roadstead.example:8080");
    let (_folder, mut machine) = machine(&[("other.conf", &Runtime::Podman.paste(&server, None).content)]);
    machine.registries_conf = Some(machine.etc.join("other.conf"));
    assert!(matches!(Runtime::Podman.leads(&machine, &server).unwrap(), MirrorState::Here { .. }));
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
        let over_tls = runtime.pull_by_prefix(&address("https://roadstead.example"), "a");
        assert!(!over_tls.iter().any(|word| word.starts_with("--")));
    }
}

#[test]
fn each_client_pulls_by_the_name_of_docker_hub() {
    let (_folder, machine) = machine(&[]);
    let hosts = machine.etc.join("containerd/certs.d").display().to_string();
    for (runtime, words) in [
        (Runtime::Docker, &["pull"][..]),
        (Runtime::Podman, &["pull"]),
        (Runtime::Containerd, &["images", "pull", "--hosts-dir", &hosts]),
    ] {
        let image = "docker.io/library/alpine:3.20";
        assert_eq!(runtime.pull_of_hub(&machine, "library/alpine:3.20"), [words, &[image]].concat());
    }
}

#[test]
fn a_client_is_found_where_programs_are() {
    let (folder, machine) = machine(&[]);
    assert_eq!(Runtime::Containerd.find(&machine), None);
    std::fs::create_dir_all(folder.path().join("bin")).unwrap();
    std::fs::write(folder.path().join("bin/ctr"), "").unwrap();
    assert_eq!(Runtime::Containerd.find(&machine), Some(folder.path().join("bin/ctr")));
}
