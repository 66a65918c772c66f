//! A Terraform project with the provider installed, and the server that it manages.

use std::collections::BTreeMap;

use roadstead_testkit::{Roadstead, Sandbox};
use serde_json::Value;

use crate::support::ADMIN_TOKEN_FILE;
use crate::support::api::api;

pub(super) const V4: &str = "/api/v4/virtual_registries/container";
const REQUIREMENTS: &str = r#"terraform {
  required_providers {
    roadstead = { source = "terraform.local/roadstead/roadstead" }
  }
}
"#;

/// A server, a home directory with the provider, and Terraform code in it.
pub(super) struct TerraformFixture {
    pub(super) server: Option<Roadstead>,
    pub(super) sandbox: Sandbox,
}

pub(super) fn sandbox_with_terraform() -> Sandbox {
    let sandbox = Sandbox::new();
    let program = std::env::var("ROADSTEAD_TERRAFORM").unwrap_or("terraform".to_owned());
    sandbox.run(&format!("ln -s $TOOLS/terraform/bin/{program} bin/terraform"));
    sandbox.set("CHECKPOINT_DISABLE", "1");
    // Hazards have their own tests, which set the attribute.
    sandbox.set("ROADSTEAD_ACCEPT_HAZARDS", "all");
    sandbox
}

impl TerraformFixture {
    pub(super) fn start() -> Self {
        let mut project = Self { server: None, sandbox: sandbox_with_terraform() };
        project.sandbox.run("roadstead terraform-provider install");
        project.start_without_data();
        project
    }

    pub(super) fn start_without_data(&mut self) {
        self.server = None;
        self.sandbox.run("rm -rf roadstead-data");
        self.server = Some(self.sandbox.serve(""));
        self.sandbox.set("ROADSTEAD_TOKEN", self.token());
    }

    pub(super) fn token(&self) -> String {
        self.sandbox.read(ADMIN_TOKEN_FILE)
    }

    #[track_caller]
    pub(super) fn api(&self, method: &str, path: &str, body: Value) -> Value {
        api(&self.sandbox, method, path, body)
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.api("GET", path, Value::Null)
    }

    pub(super) fn list(&self, collection: &str) -> Vec<Value> {
        let has_pages = !["identity_providers", "sign_in_rules"].contains(&collection);
        let query = if has_pages { "?per_page=100" } else { "" };
        serde_json::from_value(self.get(&format!("/api/v1/{collection}{query}"))).unwrap()
    }

    /// The newest object with this name.
    pub(super) fn named(&self, collection: &str, name: &str) -> Value {
        self.list(collection).into_iter().rfind(|object| object["name"] == name).unwrap()
    }

    /// Its path in `/api/v1`.
    pub(super) fn path_of(&self, collection: &str, name: &str) -> String {
        format!("/api/v1/{collection}/{}", self.named(collection, name)["id"])
    }

    pub(super) fn upstreams_of(&self, registry: &str) -> Vec<String> {
        let upstreams = self.get(&format!("{V4}/registries/{}/upstreams", self.named("registries", registry)["id"]));
        fields(upstreams.as_array().unwrap(), "name")
    }

    pub(super) fn write(&self, resources: &str) {
        self.sandbox.write("main.tf", &format!("{REQUIREMENTS}{resources}\n"));
    }

    #[track_caller]
    pub(super) fn edit(&self, old: &str, new: &str) {
        let code = self.sandbox.read("main.tf");
        assert!(code.contains(old), "{old}");
        self.sandbox.write("main.tf", &format!("{}\n", code.replace(old, new)));
    }

    /// Runs a command of Terraform that must end with this code. Returns both streams.
    #[track_caller]
    pub(super) fn terraform_ends_with(&self, code: i32, line: &str) -> String {
        self.sandbox.run("test -d .terraform || terraform init");
        let ended = self.sandbox.output(&format!("TF_CLI_ARGS=-no-color terraform {line}"));
        assert_eq!(ended.code, Some(code), "terraform {line}:\n{}", ended.output());
        ended.output()
    }

    #[track_caller]
    pub(super) fn terraform(&self, line: &str) -> String {
        self.terraform_ends_with(0, line)
    }

    /// Applies the code, and checks that a second plan shows no difference.
    #[track_caller]
    pub(super) fn apply(&self) -> String {
        let output = self.terraform("apply -auto-approve");
        self.terraform("plan -detailed-exitcode");
        output
    }

    /// Checks that a command fails with exactly these errors: the line of code that Terraform shows, and a part of the text.
    #[track_caller]
    pub(super) fn assert_errors(&self, line: &str, expected: &[(&str, &str)]) {
        let errors = self.errors(line);
        assert_eq!(errors.len(), expected.len(), "{errors:#?}");
        for (code, text) in expected {
            assert!(errors.get(*code).is_some_and(|error| error.contains(text)), "{code}: {errors:#?}");
        }
    }

    #[track_caller]
    pub(super) fn only_error(&self, line: &str) -> String {
        let errors = self.errors(line);
        assert_eq!(errors.len(), 1, "{errors:#?}");
        errors.into_values().collect()
    }

    #[track_caller]
    pub(super) fn errors(&self, line: &str) -> BTreeMap<String, String> {
        let output = self.terraform_ends_with(1, &format!("{line} -json"));
        let messages = serde_json::Deserializer::from_str(&output).into_iter::<Value>().map(Result::unwrap);
        let diagnostics = messages.flat_map(|message| {
            message["diagnostics"].as_array().cloned().unwrap_or(vec![message["diagnostic"].clone()])
        });
        let error = |diagnostic: Value| {
            Some((
                diagnostic["snippet"]["code"].as_str().unwrap_or_default().trim().to_owned(),
                diagnostic["detail"].as_str()?.to_owned(),
            ))
        };
        diagnostics.filter_map(error).collect()
    }
}

/// One text field of each object.
pub(super) fn fields(objects: &[Value], name: &str) -> Vec<String> {
    objects.iter().map(|object| object[name].as_str().unwrap_or_default().to_owned()).collect()
}

#[track_caller]
pub(super) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in:\n{text}");
}
