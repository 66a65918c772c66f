//! Generates the provider's documentation in `clients/terraform/docs` from the resource schemas, in the format of the
//! Terraform Registry. The examples are copied from `clients/terraform/example`, which `cargo xtask provider` tests by
//! applying it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::provider_block;
use crate::resources::{DATA_SOURCES, RESOURCES, named_by};
use crate::schema::{Attribute, Schema, Source, Type};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/terraform");

fn type_name(value_type: &Type) -> String {
    match value_type {
        Type::Bool => "Boolean".to_owned(),
        Type::Number | Type::Id(_) => "Number".to_owned(),
        Type::Text | Type::OneOf(_) => "String".to_owned(),
        Type::List(item) => format!("List of {}", type_name(item)),
        Type::Map => "Map of String".to_owned(),
        Type::Objects(_) => "Attributes List".to_owned(),
    }
}

fn line(attribute: &Attribute) -> String {
    let mut traits = vec![type_name(&attribute.value_type)];
    if attribute.is_sensitive {
        traits.push("Sensitive".to_owned());
    }
    if attribute.source == Source::WriteOnly {
        traits.push("Write-only".to_owned());
    }
    let name = attribute.name;
    let nested = matches!(attribute.value_type, Type::Objects(_))
        .then(|| format!(" (see [below for nested schema](#nested-schema-for-{name}))"));
    format!("- `{name}` ({}) {}{}\n", traits.join(", "), attribute.full_description(), nested.unwrap_or_default())
}

/// Renders the attributes as Markdown, in the sections Required, Optional and Read-Only. `heading` formats the title of
/// a section.
fn sections(attributes: &[Attribute], heading: fn(&str) -> String) -> String {
    let section_of = |attribute: &Attribute| match attribute.source {
        Source::Required => "Required",
        Source::Optional(_) | Source::OptionalComputed | Source::WriteOnly => "Optional",
        Source::Computed => "Read-Only",
    };
    let mut text = String::new();
    for title in ["Required", "Optional", "Read-Only"] {
        let lines: String = attributes.iter().filter(|attribute| section_of(attribute) == title).map(line).collect();
        if !lines.is_empty() {
            text += &format!("\n{}\n\n{lines}", heading(title));
        }
    }
    for attribute in attributes {
        if let Type::Objects(nested) = &attribute.value_type {
            text += &format!(
                "\n### Nested Schema for `{}`\n{}",
                attribute.name,
                sections(nested, |title| format!("{title}:"))
            );
        }
    }
    text
}

/// Returns the blocks of `example/main.tf` that have a line starting with one of `beginnings`, together with their
/// comments.
fn example(beginnings: &[&str]) -> String {
    let code = fs::read_to_string(Path::new(DIRECTORY).join("example/main.tf")).unwrap();
    let begins =
        |block: &&str| block.lines().any(|line| beginnings.iter().any(|beginning| line.starts_with(beginning)));
    let blocks: Vec<&str> = code.split_inclusive("\n}\n").filter(begins).map(str::trim_start).collect();
    assert!(!blocks.is_empty(), "the example has no {beginnings:?}");
    blocks.join("\n")
}

fn page(page_title: &str, title: &str, schema: &Schema, example: &str) -> String {
    let description = schema.description;
    format!(
        "---\n# Generated from the schema by `cargo xtask golden`.\n\
         page_title: \"{page_title}\"\ndescription: |-\n  {description}\n---\n\n# {title}\n\n{description}\n\n\
         ## Example Usage\n\n```terraform\n{example}```\n\n## Schema\n{}",
        sections(&schema.attributes, |title| format!("### {title}"))
    )
}

fn page_of(kind: &str, keyword: &str, schema: &Schema) -> String {
    let name = schema.type_name();
    let example = example(&[&format!("{keyword} \"{name}\"")]);
    page(&format!("{name} {kind} - roadstead"), &format!("{name} ({kind})"), schema, &example)
}

/// Generates all pages, keyed by their path below `docs`.
fn pages() -> BTreeMap<String, String> {
    let title = "Roadstead Provider";
    let index = page(title, title, &provider_block::schema(), &example(&["terraform ", "provider "]));
    let mut pages = BTreeMap::from([("index.md".to_owned(), index)]);
    for resource in RESOURCES {
        let schema = resource.schema();
        let (or_name, id) = match named_by(resource) {
            Some(named) => (format!(", or by the name of the {}", named.schema().noun()), "example"),
            None => (String::new(), "1"),
        };
        let import = format!(
            "\n## Import\n\nBy its `id`{or_name}:\n\n```terraform\nimport {{\n  to = {}.example\n  id = \"{id}\"\n}}\n```\n",
            schema.type_name()
        );
        pages.insert(format!("resources/{}.md", schema.name), page_of("Resource", "resource", &schema) + &import);
    }
    for schema in DATA_SOURCES.map(|source| (source.schema)()) {
        pages.insert(format!("data-sources/{}.md", schema.name), page_of("Data Source", "data", &schema));
    }
    pages
}

#[test]
fn the_reference_pages_are_current() {
    for (name, page) in pages() {
        let path = Path::new(DIRECTORY).join("docs").join(&name);
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, &page).unwrap();
        }
        let is_current = fs::read_to_string(path).is_ok_and(|stored| stored == page);
        assert!(is_current, "{name} is not current: run `cargo xtask golden`");
    }
}
