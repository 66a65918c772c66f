//! Random changes of the code, and changes by hand.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::terraform_fixture::{TerraformFixture, V4};
use crate::support::in_short_and_long;

const STEPS: usize = 5;
const UPSTREAMS: [&str; 5] = ["u0", "u1", "u2", "u3", "u4"];
const REGISTRIES: [&str; 2] = ["r0", "r1"];

type ByName = BTreeMap<String, Value>;

/// For each attribute: its default, and then values as they are written and as the server stores them.
fn upstream_values() -> Value {
    let stored_rule = json!({ "effect": "deny", "image": "a", "tag": null, "instead": null, "reason": null });
    json!({
        "description": [null, ["", null], ["text", "text"]],
        "username": [null, ["", null], ["a", "a"], ["b", "b"]],
        "token_host": [null, ["", null], ["Git.Example", "git.example"]],
        "ttl_seconds": [1, [0, 0], [90, 90]],
        "on_error": ["stop", ["next", "next"]],
        "stands_for": [null, ["Docker.IO", "docker.io"], ["quay.io", "quay.io"]],
        "host_only": [false, [true, true]],
        "hardened": [false, [true, true], [false, false]],
        "counterparts": [[], [[], []], [["a:*=b:1"], ["a:* = b:1"]]],
        "owns": [[], [[], []], [["a/**", "b"], ["a/**", "b"]]],
        "filters": [[], [[{ "effect": "deny", "image": "a" }], [stored_rule]]],
    })
}

fn registry_values() -> Value {
    json!({
        "description": [null, ["", null], ["text", "text"]],
        "anonymous_pull": [false, [true, true], [false, false]],
        "official_images": [false, [true, true]],
    })
}

#[derive(Default)]
struct Code {
    upstreams: ByName,
    registries: ByName,
    /// What the server should report for both.
    expected: ByName,
}

#[test]
fn after_each_apply_the_server_has_what_the_code_says_and_no_plan_differs() {
    let mut project = TerraformFixture::start();

    for seed in 0..in_short_and_long(1, 30) {
        println!("seed {seed}");
        let random = &mut StdRng::seed_from_u64(seed);
        let mut code = Code::default();
        for _ in 0..STEPS {
            code.change(random);
            project.sandbox.write("main.tf.json", &code.to_json().to_string());
            project.apply();
            assert_eq!(actual(&project), code.expected);
            for _ in 0..random.random_range(0..4) {
                change_by_hand(&project, random);
            }
            project
                .terraform_ends_with(if actual(&project) == code.expected { 0 } else { 2 }, "plan -detailed-exitcode");
        }
        project.sandbox.run("rm terraform.tfstate*");
        project.start_without_data();
    }
}

/// Some attributes as they are written, and all of them as the server should report them.
fn choose(random: &mut StdRng, name: &str, values: &Value) -> (Value, Value) {
    let (mut written, mut stored) = (json!({ "group_id": 1, "name": name }), json!({}));
    for (attribute, values) in values.as_object().unwrap() {
        stored[attribute] = values[0].clone();
        if random.random() {
            let pair = values.as_array().unwrap()[1..].choose(random).unwrap();
            (written[attribute], stored[attribute]) = (pair[0].clone(), pair[1].clone());
        }
    }
    (written, stored)
}

impl Code {
    fn change(&mut self, random: &mut StdRng) {
        for name in UPSTREAMS.sample(random, 4) {
            let (mut written, mut stored) = choose(random, name, &upstream_values());
            let host = format!("{name}-{}.example", random.random_range(0..2));
            stored["url"] = json!(format!("https://{host}"));
            written["url"] = if random.random() {
                stored["url"].clone()
            } else {
                json!(format!("https://{}/", host.to_uppercase()))
            };
            if stored["username"].is_string() {
                written["password_wo"] = json!("a\nkey".repeat(3000));
            }
            // If these are omitted, their values depend on the upstream's past. `lifecycle` tests that.
            for attribute in ["ttl_seconds", "host_only", "hardened"] {
                written[attribute] = stored[attribute].clone();
            }
            // Otherwise the provider refuses to delete an upstream that owns names while a registry uses it.
            written["lifecycle"] = json!({ "create_before_destroy": stored["owns"] != json!([]) });
            put(&mut self.upstreams, &mut self.expected, name, random.random_bool(0.8).then_some((written, stored)));
        }
        for name in REGISTRIES {
            let (mut written, mut stored) = choose(random, name, &registry_values());
            let mut order: Vec<&String> = self.upstreams.keys().collect();
            order.shuffle(random);
            order.truncate(random.random_range(0..=order.len()));
            written["upstream_ids"] =
                order.iter().map(|upstream| format!("${{roadstead_upstream.{upstream}.id}}")).collect();
            stored["upstreams"] = json!(order);
            put(&mut self.registries, &mut self.expected, name, random.random_bool(0.8).then_some((written, stored)));
        }
    }

    fn to_json(&self) -> Value {
        let kinds = [("roadstead_upstream", &self.upstreams), ("roadstead_registry", &self.registries)];
        let resources: BTreeMap<_, _> = kinds.into_iter().filter(|(_, blocks)| !blocks.is_empty()).collect();
        let providers = json!({ "roadstead": { "source": "terraform.local/roadstead/roadstead" } });
        json!({ "terraform": { "required_providers": providers }, "resource": resources })
    }
}

/// `None` removes the block.
fn put(blocks: &mut ByName, expected: &mut ByName, name: &str, block: Option<(Value, Value)>) {
    blocks.remove(name);
    expected.remove(name);
    if let Some((written, stored)) = block {
        blocks.insert(name.to_owned(), written);
        expected.insert(name.to_owned(), stored);
    }
}

fn objects(project: &TerraformFixture, collection: &str, names: &[&str]) -> Vec<Value> {
    project.list(collection).into_iter().filter(|object| names.iter().any(|name| object["name"] == *name)).collect()
}

fn actual(project: &TerraformFixture) -> ByName {
    let name = |object: &Value| object["name"].as_str().unwrap().to_owned();
    let attributes = |object: &Value, values: Value| -> Value {
        values.as_object().unwrap().keys().map(|key| (key, object[key].clone())).collect()
    };
    let mut found = ByName::new();
    for upstream in objects(project, "upstreams", &UPSTREAMS) {
        let stored = found.entry(name(&upstream)).or_insert(attributes(&upstream, upstream_values()));
        stored["url"] = json!(upstream["url"].as_str().unwrap().trim_end_matches('/').to_lowercase());
    }
    for registry in objects(project, "registries", &REGISTRIES) {
        let stored = found.entry(name(&registry)).or_insert(attributes(&registry, registry_values()));
        stored["upstreams"] = json!(project.upstreams_of(&name(&registry)));
    }
    found
}

fn change_by_hand(project: &TerraformFixture, random: &mut StdRng) {
    let mut changes = Vec::new();
    for upstream in objects(project, "upstreams", &UPSTREAMS) {
        let id = &upstream["id"];
        let edits = [
            json!({ "url": format!("https://{id}.by-hand.example") }),
            json!({ "description": "by hand" }),
            json!({ "filters": [] }),
            json!({ "username": "by-hand", "password": "p" }),
        ];
        changes.extend(edits.map(|fields| ("PATCH", format!("/api/v1/upstreams/{id}"), fields)));
        changes.push(("DELETE", format!("{V4}/upstreams/{id}"), Value::Null));
    }
    for registry in objects(project, "registries", &REGISTRIES) {
        let (id, links) = (&registry["id"], registry["registry_upstreams"].as_array().unwrap());
        changes.push(("PATCH", format!("/api/v1/registries/{id}"), json!({ "anonymous_pull": true })));
        changes.push(("DELETE", format!("{V4}/registries/{id}"), Value::Null));
        if links.iter().all(|link| link["upstream_id"] != 1) {
            changes.push((
                "POST",
                "/api/v1/registry_upstreams".to_owned(),
                json!({ "registry_id": id, "upstream_id": 1 }),
            ));
        }
        for path in links.iter().map(|link| format!("{V4}/registry_upstreams/{}", link["id"])) {
            changes.extend([("PATCH", path.clone(), json!({ "position": 1 })), ("DELETE", path, Value::Null)]);
        }
    }
    if let Some((method, path, body)) = changes.choose(random) {
        project.api(method, path, body.clone());
    }
}
