//! The files and commands in the documentation, so that tests run them as they are written.

use crate::repository;

/// A page, or a part of one.
#[derive(Debug, Clone)]
pub struct Text(pub String);

/// A page below `docs/`, without its extension.
pub fn page(name: &str) -> Text {
    Text(std::fs::read_to_string(repository(&format!("docs/{name}.md"))).unwrap())
}

impl Text {
    #[track_caller]
    fn after(&self, line: &str) -> &str {
        let Some((_, rest)) = self.0.split_once(&format!("\n{line}\n")) else {
            panic!("the page has no line `{line}`")
        };
        rest
    }

    /// The chapter under a heading of the second level.
    #[track_caller]
    pub fn chapter(&self, heading: &str) -> Self {
        Self(self.after(&format!("## {heading}")).split("\n## ").next().unwrap().to_owned())
    }

    /// The content of the first code block after a line, such as `<!-- file: nginx -->`.
    #[track_caller]
    pub fn block_after(&self, line: &str) -> Self {
        let block = self.after(line).split("```").nth(1).unwrap();
        Self(block.split_once('\n').unwrap().1.to_owned())
    }

    /// The lines that begin with `$ `, each with its continuation lines. There must be one.
    #[track_caller]
    pub fn commands(&self) -> Vec<String> {
        let joined = self.0.replace("\\\n", "");
        let commands: Vec<_> = joined.lines().filter_map(|line| line.strip_prefix("$ ")).map(str::to_owned).collect();
        assert!(!commands.is_empty(), "no commands in:\n{}", self.0);
        commands
    }

    /// Replaces a name of the documentation by that of the test.
    pub fn with(&self, documented: &str, actual: &str) -> Self {
        Self(self.0.replace(documented, actual))
    }
}
