//! Finds the images for `roadstead image warm` in its arguments: image names, text lists, YAML files, Dockerfiles, and
//! folders of such files.

mod chart;
mod dockerfile;
mod dotenv;
mod mention;
mod yaml;
mod yaml_tree;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;

use roadstead_api::{Platform, WARM_UP_TEXT_MAX};
use roadstead_proto::image_reference::{ImageReference, without_command};
use roadstead_proto::text_file;

use self::mention::Mention;
use self::yaml_tree::YamlError;

/// Maximum number of images and errors in one list. It bounds the memory use.
const ENTRIES_MAX: usize = 500_000;
/// BuildKit does not read a larger Dockerfile.
const DOCKERFILE_MAX_MIB: usize = 16;
/// Folders that are not searched, because they contain third-party or generated files.
const IGNORED_FOLDERS: [&str; 4] = [".terraform", "node_modules", "target", "vendor"];
/// Container clients. The user may paste a pull command of one of them, such as `docker pull alpine`, without quotes.
const CLIENTS: [&str; 9] = ["buildah", "crictl", "ctr", "docker", "nerdctl", "oras", "podman", "skopeo", "sudo"];

/// The image references found in the command's arguments, including those inside files. An unreadable argument is
/// recorded, and the other arguments are still read.
#[derive(Debug, Default)]
pub(crate) struct ImageList {
    /// The valid image references, without duplicates.
    pub(crate) images: Vec<String>,
    /// The platforms that the files ask for, for each of `images`. `None` stands for a mention without a platform.
    pub(crate) platforms: HashMap<String, BTreeSet<Option<String>>>,
    /// Possible image references that are not downloaded, each with the reason. These entries do not make the command
    /// fail.
    pub(crate) skipped: Vec<(String, &'static str)>,
    /// Invalid image names and unreadable files, with the reason. These entries make the command fail.
    pub(crate) unreadable: Vec<(String, String)>,
}

/// If the arguments are a pasted command such as `docker pull alpine`, returns only its images. Otherwise returns all
/// arguments. The pasted command has no options, because clap has already rejected them.
pub(crate) fn without_pull_command(arguments: &[String]) -> &[String] {
    if !arguments.first().is_some_and(|first| CLIENTS.contains(&first.as_str())) {
        return arguments;
    }
    if let Some(source) = arguments.iter().position(|word| word.starts_with("docker://")) {
        return &arguments[source..=source];
    }

    match arguments.iter().position(|word| word == "pull") {
        Some(pull) if pull + 1 < arguments.len() => &arguments[pull + 1..],
        _ => arguments,
    }
}

impl ImageList {
    /// Collects the images from the arguments. Each is an image name, a file, a folder, or `-` for standard input.
    pub fn of(arguments: &[String]) -> Self {
        let mut list = Self::default();
        for argument in without_pull_command(arguments) {
            let path = Path::new(argument);
            if argument == "-" {
                list.add_file(Path::new("standard input"), text_file::IMAGE_SOURCE.read(std::io::stdin()));
            } else if path.is_dir() {
                list.add_folder(path);
                if argument.parse::<ImageReference>().is_ok() {
                    list.skip(
                        format!("the image {argument}"),
                        "a directory with that name exists and is read instead; add a tag to refer to the image",
                    );
                }
            } else if is_file(path) {
                list.add_file(path, text_file::IMAGE_SOURCE.open(path));
            } else {
                list.add_image(argument, None);
            }
        }

        if list.is_full() {
            let reason = format!(
                "it has more than {ENTRIES_MAX} images and errors; check that it is the right file, or split it"
            );
            return Self { unreadable: vec![(arguments.join(" "), reason)], ..Self::default() };
        }

        let mut seen = HashSet::new();
        list.skipped.retain(|(text, _)| !list.platforms.contains_key(text) && seen.insert(text.clone()));
        if list.images.is_empty() && list.unreadable.is_empty() && !arguments.is_empty() {
            let reason = if list.skipped.is_empty() {
                "it contains no image names"
            } else {
                "all the images in it were skipped"
            };
            list.unreadable.push((arguments.join(" "), reason.to_owned()));
        }
        list
    }

    fn is_full(&self) -> bool {
        self.images.len() + self.skipped.len() + self.unreadable.len() > ENTRIES_MAX
    }

    fn skip(&mut self, text: String, reason: &'static str) {
        self.skipped.push((text, reason));
    }

    fn add_folder(&mut self, folder: &Path) {
        let mut paths: Vec<_> = match std::fs::read_dir(folder) {
            Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
            Err(error) => return self.add_file(folder, Err(error)),
        };
        paths.sort();

        for path in paths {
            if path.is_dir() && !path.ends_with(".git") {
                if path.is_symlink() || IGNORED_FOLDERS.iter().any(|name| path.ends_with(name)) {
                    self.skip(path.display().to_string(), "pass this directory explicitly to read it");
                } else {
                    self.add_folder(&path);
                }
            } else if path.is_file() && looks_like_list(&path) {
                self.skip(path.display().to_string(), "pass this file explicitly if it is a list of images");
            } else if path.is_file() && (has_ending(&path, &["yaml", "yml", "json"]) || is_dockerfile(&path)) {
                match text_file::IMAGE_SOURCE.open(&path) {
                    Ok(text) if has_ending(&path, &["json"]) && !text.contains("\"apiVersion\"") => {}
                    text => self.add_file(&path, text),
                }
            }
        }
    }

    fn add_image(&mut self, text: &str, platform: Option<String>) {
        if self.is_full() {
            return;
        }

        // If the text is a pull command, only its image is kept: the rest may contain a password, and must not be
        // printed.
        let image = without_command(text).to_owned();
        let platform = match Platform::of_command(text) {
            Ok(of_command) => of_command.map(|platform| platform.to_string()).or(platform),
            Err(error) => return self.unreadable.push((image, format!("the platform in its command {error}"))),
        };
        match image.parse::<ImageReference>() {
            Ok(_) if image.len() > WARM_UP_TEXT_MAX => self.unreadable.push((image, "it is too long".to_owned())),
            Ok(_) => {
                if !self.platforms.contains_key(&image) {
                    self.images.push(image.clone());
                }
                self.platforms.entry(image).or_default().insert(platform);
            }
            Err(_) if image.contains('$') => {
                let reason = "its variables have no values";
                self.unreadable.push((image, reason.to_owned()));
            }
            Err(error) => self.unreadable.push((image, format!("this {error}"))),
        }
    }

    fn add_file(&mut self, path: &Path, text: std::io::Result<String>) {
        let name = || path.display().to_string();
        let text = match text {
            Ok(text) => text,
            Err(error) => return self.unreadable.push((name(), format!("it cannot be read: {error}"))),
        };

        match file_kind(path, &text) {
            FileKind::Dockerfile if text.len() > DOCKERFILE_MAX_MIB << 20 => {
                self.unreadable
                    .push((name(), format!("it exceeds the limit of {DOCKERFILE_MAX_MIB} MiB for a Dockerfile")));
            }
            FileKind::Dockerfile => self.add_mentions(path, dockerfile::mentions(&text)),
            FileKind::Yaml => {
                let of_compose = yaml::ComposeVariables::new();
                for root in yaml_tree::documents(&text) {
                    match root {
                        _ if self.is_full() => break,
                        Ok(root) => self.add_mentions(path, yaml::mentions(&root, path, &of_compose)),
                        Err(YamlError { is_template: true, .. }) => self.skip(name(), yaml::OF_CHART),
                        Err(YamlError { line, reason, .. }) => {
                            self.unreadable.push((name(), format!("line {line} cannot be read as YAML: {reason}")));
                        }
                    }
                }
            }
            FileKind::List => {
                for line in content_lines(&text) {
                    self.add_image(line, None);
                }
            }
        }
    }

    fn add_mentions(&mut self, path: &Path, mentions: Vec<Mention>) {
        for mention in mentions {
            match mention {
                Mention::Image { name, platform: written } => {
                    let platform = Platform::of_docker(&written).map(|platform| platform.to_string());
                    if platform.is_none() && !written.is_empty() {
                        self.skip(format!("the platform {written} of {name}"), "pass it with --platform OS/ARCH");
                    }

                    // Docker and Kubernetes treat a name without a slash as an official image of Docker Hub, and request
                    // it from a mirror as `library/NAME`.
                    let name = if name.contains(['/', '$', ' ']) { name } else { format!("library/{name}") };
                    self.add_image(&name, platform);
                }
                Mention::Skipped(text, reason) => self.skip(text, reason),
                Mention::Unreadable(reason) => self.unreadable.push((path.display().to_string(), reason)),
            }
        }
    }
}

enum FileKind {
    Dockerfile,
    Yaml,
    /// One image on each line.
    List,
}

/// Recognises the format of a file by its name or its content.
fn file_kind(path: &Path, text: &str) -> FileKind {
    let starts_as_dockerfile =
        content_lines(text).next().is_some_and(|line| line.starts_with("FROM ") || line.starts_with("ARG "));
    let looks_like_yaml = |line: &str| {
        line.starts_with("---") || line.ends_with(':') || line.contains(": ") || line.starts_with(['{', '['])
    };

    if is_dockerfile(path) || starts_as_dockerfile {
        FileKind::Dockerfile
    } else if has_ending(path, &["yaml", "yml"]) || content_lines(text).any(looks_like_yaml) {
        FileKind::Yaml
    } else {
        FileKind::List
    }
}

/// The lines of a file, without comments and empty lines.
fn content_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(|line| line.split('#').next().unwrap_or(line).trim()).filter(|line| !line.is_empty())
}

/// Whether a command-line argument names a file or a pipe, rather than an image. An argument with an extension such as
/// `.yaml` counts as a file even if it does not exist, so that the user gets an error about the missing file.
fn is_file(path: &Path) -> bool {
    path.exists() && !path.is_dir() || has_ending(path, &["txt", "yaml", "yml", "json"])
}

/// Whether a `.txt` file is probably a list of images: its name contains `image`, or one of its lines begins with an
/// image that has a tag or digest.
fn looks_like_list(path: &Path) -> bool {
    let has_tag = |word: &str| word.parse::<ImageReference>().is_ok_and(|image| image.reference.is_some());
    let has_image = |text: String| text.lines().filter_map(|line| line.split_whitespace().next()).any(has_tag);
    has_ending(path, &["txt"])
        && !is_dockerfile(path)
        && (path.file_name().is_some_and(|name| name.to_string_lossy().contains("image"))
            || text_file::IMAGE_SOURCE.open(path).is_ok_and(has_image))
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    path.extension().is_some_and(|ending| endings.iter().any(|wanted| ending == *wanted))
}

fn is_dockerfile(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.split(['.', '-']).any(|part| matches!(part, "dockerfile" | "containerfile"))
        && !has_ending(path, &["yaml", "yml", "md"])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(text: &str) -> ImageList {
        let mut list = ImageList::default();
        list.add_file(Path::new("file"), text_file::IMAGE_SOURCE.read(text.as_bytes()));
        list
    }

    #[test]
    fn images_are_found_in_lists_compose_files_and_kubernetes_manifests() {
        let kubernetes = "---\napiVersion: v1\nkind: Pod\nspec:\n  initContainers:\n  - {name: a, image: 'busybox:1'}\n  containers:\n  - name: image\n    image: quay.io/b/c:2\n---\n# empty\n---\nkind: List\nitems: [{image: \"x/y\"}]\n";

        for (text, expected) in [
            ("# release 7\nnginx:1.27\t# web\n\n  quay.io/a/b # note: b\n", &["nginx:1.27", "quay.io/a/b"][..]),
            (
                "services:\n  web:\n    image: nginx\n    type: image\n  db:\n    image: postgres:17\n",
                &["library/nginx", "library/postgres:17"],
            ),
            (kubernetes, &["library/busybox:1", "quay.io/b/c:2", "x/y"]),
            ("a: &a {image: x}\nb: [*a, *a]\n? {image: y}\n: {image: z}\n", &["library/x", "library/z"]),
            (
                "volumes:\n- name: v\n  image:\n    reference: a/files:1\n    pullPolicy: Always\n- reference: x\n",
                &["a/files:1"],
            ),
            ("{\"spec\":{\"containers\":[{\"image\":\"a:1\"}]}}", &["library/a:1"]),
            (
                "services:\n  web:\n    image: own\n    build: .\n  db:\n    image: postgres:17\n",
                &["library/postgres:17"],
            ),
            ("\u{feff}nginx:1.27\n", &["nginx:1.27"]),
        ] {
            let list = list_of(text);
            assert_eq!(list.images, expected, "{text}");
            assert_eq!(list.unreadable, [], "{text}");
        }
    }

    fn skipped(list: &ImageList) -> Vec<&str> {
        list.skipped.iter().map(|(text, _)| text.as_str()).collect()
    }

    #[test]
    fn each_file_is_read_as_its_tool_reads_it_and_the_rest_is_named() {
        let compose = "x-old: &old {image: a/old:1}\nx-app: &app a/app:${UNSET:-2}\n\
                       services: {web: {<<: *old, image: *app}, db: {<<: [{image: a/db}]}, own: {build: .}}";
        let gitlab = "variables: {V: '1'}\nimage: a/base:$V\nbuild:\n  variables: {V: '2'}\n  image: {name: 'a/job:${V}'}\n  \
                      services: [a/db, {name: a/queue, alias: q}, !reference [.x, services]]\nend: {image: $CI_REGISTRY_IMAGE}";
        let github = "on: push\njobs:\n  a:\n    container: a/job\n    services: {db: {image: 'a/db:${{ matrix.v }}'}}\n    \
                      steps: [{uses: 'docker://a/step'}, {uses: actions/checkout@v5}]";
        let operator = "kind: Pod\nservices: [{name: web}]\ncontainers: [{image: a/main, args: ['--helper=a/helper:1', 'http://a/b:1']}]";
        let dockerfile = "# syntax=docker/dockerfile:1\nARG V=1\nFROM --platform=$BUILDPLATFORM \\\n a/build:$V AS Build\n\
                          RUN --mount=type=bind,from=a/tool python <<EOF\nfrom os import path\nEOF\n\
                          from scratch\nCOPY --from=build / /\nCOPY --from=0 / /\nCOPY --from=a/files / /";

        for (text, images, left_out) in [
            (compose, &["a/app:2", "a/db"][..], &["the service own"][..]),
            (gitlab, &["a/base:1", "a/job:2", "a/db", "a/queue"], &["$CI_REGISTRY_IMAGE"]),
            (
                "services: []\nvariables: {V: '1'}\nimage: a/b:$V\nkind: {variables: {V: '2'}}",
                &["a/b:1"],
                &["a/b:$V with the variables of other jobs"],
            ),
            (github, &["a/job", "a/step"], &["a/db:${{ matrix.v }}"]),
            (operator, &["a/main"], &["a/helper:1"]),
            (dockerfile, &["docker/dockerfile:1", "a/build:1", "a/tool", "a/files"], &[]),
        ] {
            let list = list_of(text);
            assert_eq!(list.images, images, "{list:?}");
            assert_eq!((skipped(&list), list.unreadable.len()), (left_out.to_vec(), 0), "{list:?}");
        }
    }

    #[test]
    fn yaml_is_read_as_widely_as_by_compose_and_kubectl() {
        let wrong: Vec<_> = [
            "a:\n  args: [\n    x,\n  ]\n  image: a/b",
            "a:\n  env: {\n\tx: y,\n}\n  image: a/b",
            "a:\n  run: \"x\ny\"#z\n  image: a/b",
            "args: [cat, -]\nrun:\n|\n x\nimage:\ta/b",
            "# x\n\t# y\na: 1\n\t\nimage: a/b\nrun: |\n  x",
            "run: \"it\\'s\"\nvolume: {emptyDir:}\nimage: a/b",
            "%YAML 1.1\n---\na: &a a/b\n...\n---\r\n\u{feff}image: *a\r\n",
            "services: {a: {image: a/old, image: a/b}}",
            "services: {a: {image: a/b, build: !reset null}, b: {image: !reset a/old}}",
            "services: {a: {volumes: [{type: image, source: a/b}, {type: volume, source: c}]}}",
            "{\"kind\": \"Service\", \"note\": \"\\ud83d\\ude00\"}\n{\"kind\": \"Pod\", \"image\": \"a/b\"}",
        ]
        .into_iter()
        .map(|text| (text, list_of(text)))
        .filter(|(_, list)| list.images != ["a/b"] || !list.unreadable.is_empty())
        .collect();

        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn files_in_other_encodings_are_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16 = || "\u{feff}image: a/b\r\n".encode_utf16();
        for bytes in [
            utf16().flat_map(u16::to_le_bytes).collect(),
            utf16().flat_map(u16::to_be_bytes).collect(),
            b"# caf\xe9\nFROM a/b\n".to_vec(),
        ] {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(ImageList::of(&[file.path().display().to_string()]).images, ["a/b"], "{bytes:?}");
        }
    }

    #[test]
    fn an_image_has_the_platform_that_its_file_asks_for() {
        for (text, platform) in [
            ("services: {a: {image: a/b, platform: linux/arm64/v8}}", Some("linux/arm64")),
            ("services: {a: {image: a/b, platform: '${UNSET:-linux/x86_64}'}}", Some("linux/amd64")),
            ("ARG CPU=arm/v7\nFROM --platform=linux/$CPU a/b", Some("linux/arm/v7")),
            ("FROM --platform=$BUILDPLATFORM a/b", None),
            ("job: {image: {name: a/b, docker: {platform: aarch64}}}", Some("linux/arm64")),
            (
                "kind: Pod\nspec: {containers: [{image: a/b}], nodeSelector: {kubernetes.io/arch: arm64}}",
                Some("linux/arm64"),
            ),
        ] {
            let list = list_of(text);
            assert_eq!(list.platforms["a/b"], BTreeSet::from([platform.map(str::to_owned)]), "{text}");
            assert_eq!(list.skipped, [], "{text}");
        }

        let unknown = list_of("services: {a: {image: a/b, platform: $UNSET}}");
        assert_eq!(skipped(&unknown), ["the platform $UNSET of a/b"]);
    }

    #[test]
    fn an_error_in_yaml_has_its_line_in_the_file() {
        for (third_document, reason) in [
            ("b: c: d", "mapping values are not allowed"),
            ("b: [!tag, c]", "a tag such as"),
            ("b: *unknown", "there is no anchor"),
            ("b: \x07", "control characters"),
            (&format!("b: {}", "[".repeat(200_000)), "it is nested too deeply"),
            (&format!("b: {}", "{".repeat(200_000)), "it is nested too deeply"),
        ] {
            let list = list_of(&format!("a: 1\r\n---\r\n\t\n---\na: 1\n{third_document}\nc: 1\n"));

            let [(_, error)] = &list.unreadable[..] else { panic!("{list:?}") };
            assert!(error.starts_with(&format!("line 6 cannot be read as YAML: {reason}")), "{error}");
        }
    }

    /// Each of these would take minutes if its cost grew with the square of its size.
    #[test]
    fn long_files_are_read() {
        let repeated = |line: fn(usize) -> String| (0..80_000).map(line).collect::<String>();
        let variables = repeated(|at| format!("  V{at}: 1\n"));
        let jobs = repeated(|at| format!("j{at}: {{variables: {{A: 1}}}}\n"));

        for (text, images) in [
            (repeated(|at| format!("a/b:{at}\n")), 80_000),
            (repeated(|at| format!("FROM a/b AS s{at}\nRUN cat <<E{at}\n")), 1),
            (format!("FROM a/b\nRUN {}", repeated(|at| format!("<<E{at} "))), 1),
            (format!("image: a/b\nvariables:\n{variables}{jobs}"), 1),
        ] {
            assert_eq!(list_of(&text).images.len(), images, "{text:.40}");
        }
    }

    #[test]
    fn a_file_that_would_use_up_the_memory_is_refused() {
        let aliases = format!("a: &a {}\nb:\n{}", "x".repeat(1 << 20), "- *a\n".repeat(10_000));
        for (text, limit) in [("!\n".repeat(ENTRIES_MAX + 1), "images and errors"), (aliases, "keys and values")] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();

            let list = ImageList::of(&[file.path().display().to_string()]);

            let [(_, error)] = &list.unreadable[..] else { panic!("{} errors", list.unreadable.len()) };
            assert!(error.contains(limit), "{error}");
        }
    }

    #[test]
    fn aliases_are_bounded() {
        let repeated = |number: usize, line: fn(usize) -> String| (1..number).map(line).collect::<String>();
        let wide = repeated(60, |at| format!("a{at}: &a{at} [*a{0}, *a{0}]\n", at - 1));
        assert_eq!(list_of(&format!("a0: &a0 {{image: a/b}}\n{wide}")).images, ["a/b"]);
        let deep = "a0: &a0 x\n".to_owned() + &repeated(300, |at| format!("a{at}: &a{at} [*a{}]\n", at - 1));
        let keys = repeated(1500, |at| format!("k{at}: 1, "));
        let merged = format!("a: &a {{{keys}}}\n") + &repeated(1500, |at| format!("b{at}: {{<<: *a}}\n"));
        for text in [&deep, &merged, "image: *unknown", "a: [!tag, b]]"] {
            assert_eq!(list_of(text).unreadable.len(), 1, "{text:.40}");
        }
    }

    #[test]
    fn charts_in_registries_are_downloaded_or_named() {
        let rows = [
            ("spec: {url: 'oci://r.io/c', ref: {tag: stable}}", &["r.io/c:stable"][..], "the content of r.io/c:stable"),
            ("spec: {url: 'oci://r.io/c', ref: {tag: '1', semver: 1.x}}", &[], "oci://r.io/c"),
            ("spec: {type: oci, url: 'oci://r.io/charts'}", &[], "oci://r.io/charts"),
            ("spec: {chart: {spec: {chart: c, version: 1.2.3, sourceRef: {name: r}}}}", &[], "the chart c"),
            ("spec: {chart: 'oci://r.io/c', version: 1.2.3}", &["r.io/c:1.2.3"], "the content of r.io/c:1.2.3"),
            (
                "source: {repoURL: r.io, chart: c, targetRevision: 1.2.3}",
                &["r.io/c:1.2.3"],
                "the content of r.io/c:1.2.3",
            ),
            ("source: {repoURL: 'https://r.io', chart: c, targetRevision: 1.2.3}", &[], "the chart c"),
            (
                "dependencies: [{name: c, repository: 'oci://r.io/', version: 1.2.3+4}]",
                &["r.io/c:1.2.3_4"],
                "the content of r.io/c:1.2.3_4",
            ),
            ("dependencies: [{name: c, repository: 'oci://r.io', version: 1.x.x}]", &[], "oci://r.io/c"),
            ("dependencies: [{name: c, repository: 'https://r.io', version: 1.2.3}]", &[], "the chart c"),
            ("script: ['helm install x oci://r.io/c --version 1']", &[], "oci://r.io/c"),
            ("resources: [a.yaml, 'https://r.io/b.yaml']", &[], "https://r.io/b.yaml"),
            ("spec: {sidecarImage: 'a/b:1'}", &[], "a/b:1"),
            ("{kind: Pod, image: <your-image>}", &[], "<your-image>"),
            ("image: {{ .Values.image }}", &[], "{{ .Values.image }}"),
        ];

        let wrong: Vec<_> = rows
            .into_iter()
            .map(|(text, images, left_out)| (list_of(text), text, images, left_out))
            .filter(|(list, _, images, left_out)| list.images != *images || skipped(list) != [*left_out])
            .collect();

        assert!(wrong.is_empty(), "{wrong:#?}");
        assert_eq!(ImageList::of(&["oci://r.io/c:1".to_owned()]).images, ["r.io/c:1"]);
    }

    #[test]
    fn no_instruction_hides_the_later_stages_of_a_dockerfile() {
        for (directive, instructions) in [
            ("", "RUN cat <<EOF>/etc/x\nfrom os import path\nEOF"),
            ("", "RUN cat <<-'END-1'\nfrom os import path\nEND-1"),
            ("", "RUN echo \"cat <<EOF\" > x"),
            ("", "RUN echo $((1<<SHIFT))"),
            ("# escape=`\n", "WORKDIR C:\\app\\"),
            ("# escape=`\n", "RUN echo `\n from here"),
        ] {
            let text = format!("{directive}FROM a/first\n{instructions}\nFROM a/second\nRUN <<EOF\nEOF\n");
            assert_eq!(list_of(&text).images, ["a/first", "a/second"], "{text}");
        }
    }

    #[test]
    fn a_folder_fails_only_if_none_of_its_files_names_an_image() {
        let folder = tempfile::tempdir().unwrap();
        let list = || ImageList::of(&[folder.path().display().to_string()]);
        std::fs::write(folder.path().join("service.yaml"), "kind: Service").unwrap();
        assert_eq!(list().unreadable[0].1, "it contains no image names");

        std::fs::create_dir(folder.path().join("web")).unwrap();
        std::fs::write(folder.path().join("web/Dockerfile"), "FROM a/web").unwrap();
        assert_eq!((list().images, list().unreadable), (vec!["a/web".to_owned()], vec![]));
    }

    #[test]
    fn what_cannot_be_read_is_reported_beside_the_images() {
        for (text, images, reason) in [
            (
                "image: a\n---\nb: [\n---\nimage: c\n",
                &["library/a", "library/c"][..],
                "file: line 3 cannot be read as YAML",
            ),
            (
                "services: {a: {image: 'nginx:${UNSET?}'}, b: {image: b/c}}",
                &["b/c"],
                "nginx:${UNSET?}: its variables have no",
            ),
            ("a\nWeb:1\nb\n", &["a", "b"], "Web:1: this is not a valid image reference"),
        ] {
            let list = list_of(text);
            assert_eq!(list.images, images, "{text}");
            let [(name, error)] = &list.unreadable[..] else { panic!("{list:?}") };
            assert!(format!("{name}: {error}").starts_with(reason), "{name}: {error}");
        }
    }

    #[test]
    fn placeholders_of_templates_and_policies_are_skipped() {
        let list =
            list_of("- image: $(params.builder)\n- image: '{{inputs.image}}'\n- image: '!*:latest'\n- image: web:1\n");
        assert_eq!(list.images, ["library/web:1"]);
        assert_eq!(skipped(&list), ["$(params.builder)", "{{inputs.image}}", "!*:latest"]);
        assert_eq!(list.unreadable, []);
    }

    #[test]
    fn a_pasted_command_is_one_image_and_its_password_is_dropped() {
        let words = ["ctr", "images", "pull", "nginx:1.27"].map(str::to_owned);
        assert_eq!(ImageList::of(&words).images, ["nginx:1.27"]);
        assert_eq!(ImageList::of(&["podman", "pull", "a", "b"].map(str::to_owned)).images, ["a", "b"]);
        assert_eq!(ImageList::of(&["skopeo", "inspect", "docker://a"].map(str::to_owned)).images, ["a"]);
        assert_eq!(list_of("podman pull --creds robot:secret a/b:1\n").images, ["a/b:1"]);
    }
}
