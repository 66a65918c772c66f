//! Resolves repository names of the form `<project>/<repository>`, as a Harbor proxy cache does. Does no I/O.

/// The result of looking up a repository name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Located<'a> {
    /// The name of the repository to serve, without the project prefix.
    Found(&'a str),
    /// The request names an official Docker Hub image without `library/`. The value is the full name to redirect the
    /// client to, such as `proxy/library/alpine`.
    Redirected(String),
    /// The project does not exist.
    Missing,
}

pub(crate) fn locate<'a>(project: Option<&str>, name: &'a str) -> Located<'a> {
    let Some(project) = project else {
        return Located::Found(name);
    };
    match name.strip_prefix(project).and_then(|rest| rest.strip_prefix('/')) {
        None | Some("") => Located::Missing,
        Some(rest) if rest.contains('/') => Located::Found(rest),
        Some(rest) => Located::Redirected(format!("{project}/library/{rest}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repositories_are_found_in_their_project() {
        for (project, name, expected) in [
            (None, "demo", Located::Found("demo")),
            (Some("proxy"), "proxy/library/demo", Located::Found("library/demo")),
            (Some("proxy"), "proxy/demo", Located::Redirected("proxy/library/demo".into())),
            (Some("proxy"), "library/demo", Located::Missing),
            (Some("proxy"), "proxyx/a/b", Located::Missing),
            (Some("proxy"), "proxy", Located::Missing),
        ] {
            assert_eq!(locate(project, name), expected, "{name}");
        }
    }
}
