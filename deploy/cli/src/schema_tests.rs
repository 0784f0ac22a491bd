//! Compares the schemas with the parsers and with the examples in the documentation.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use central_api::ApplyRequest;
use central_core::yaml::{self, SourceFile};
use commands::args::SchemaKind;
use commands::files;
use commands::schemas::text;
use schema::SchemaValidator;
use serde_json::{Value, json};
use settings::shape::{file_schema, schema_text};

const KINDS: [SchemaKind; 3] = [SchemaKind::Config, SchemaKind::Edge, SchemaKind::Central];

#[test]
fn generated_node_schemas_are_current() {
    for (node, source, fields) in [
        ("edge", "edge/front/src/config.rs", edge::config::Config::FIELDS),
        ("central", "central/src/config.rs", central::config::CentralConfig::FIELDS),
    ] {
        let schema = file_schema(&format!("Portolan {node}.toml"), source, fields);
        generated::check_file(&format!("deploy/schemas/{node}.schema.json"), &schema_text(&schema)).unwrap();
    }
}

/// A parser lists its fields when it meets one that resembles none of them.
#[test]
fn each_schema_has_exactly_the_fields_that_its_parser_reads() {
    let mut differences = Vec::new();
    for kind in KINDS {
        for (path, fields) in objects(kind) {
            let errors = parse(kind, &path, json!({"zzzzzzzzzzzz": 1}));
            let listed = errors.lines().find_map(|line| line.split_once("the known fields are "));
            let mut read: BTreeSet<_> = listed.map_or("", |(_place, names)| names).split(", ").collect();
            if matches!(path.join(".").as_str(), "providers.[]" | "models.[]") {
                read.insert("preset");
            }
            let described: BTreeSet<_> = fields.iter().map(String::as_str).collect();
            let different = read.symmetric_difference(&described);
            differences.extend(different.map(|field| format!("{kind:?}: {}.{field}", path.join("."))));
        }
    }
    assert!(differences.is_empty(), "either deploy/schemas or the parser lacks {differences:#?}");
}

#[test]
fn an_error_in_one_field_makes_no_other_field_unknown() {
    for kind in KINDS {
        for (path, fields) in objects(kind) {
            let wrong =
                fields.iter().filter(|field| *field != "preset").map(|field| (field, json!([[true]])));
            let errors = parse(kind, &path, wrong.collect());
            assert!(!errors.is_empty() && !errors.contains("no such field"), "{kind:?} {path:?}: {errors}");
        }
    }
}

#[test]
fn the_examples_and_their_exports_match_the_schemas() {
    let [config, edge, central] = KINDS.map(|kind| SchemaValidator::new(text(kind)).unwrap());
    let check = |schema: &SchemaValidator, value: &Value| schema.check(value.to_string().as_bytes());
    let lists: Value = text(SchemaKind::Config).parse().unwrap();
    let is_list = |name: &String| lists["properties"].get(name).is_some();
    let mut examples = blocks("yaml");
    for file in [
        "central/core/tests/files/good.yaml",
        "deploy/examples/private-api.yaml",
        "tests/compat/catalog.yaml",
    ] {
        examples.push(files::read(&root().join(file)).unwrap());
    }
    let mut checked = 0;
    for example in &examples {
        // Other blocks are fragments, or files of other programs.
        let value =
            settings::yaml(example).ok().and_then(|value| yaml::json(&value).ok()).unwrap_or_default();
        if value.as_object().is_some_and(|fields| fields.keys().any(is_list)) {
            assert_eq!(check(&config, &value), Ok(()), "{example}");
            checked += 1;
        }
        let source = SourceFile { name: String::new(), text: example.clone() };
        let mut catalog = wire::catalog::Catalog::default();
        let parsed = yaml::read(&[source], &catalog, &BTreeSet::new(), &|_secret| base::KeyHash([0; 32]));
        for object in parsed.map(|parsed| parsed.objects).unwrap_or_default() {
            catalog.apply(wire::catalog::Change::Put(object));
        }
        assert_eq!(check(&config, &yaml::export(&catalog)), Ok(()), "the export of {example}");
    }
    assert!(checked > 30, "{checked}");
    assert!(check(&config, &json!({"keys": [{"name": "k", "secrte": "x"}]})).is_err());
    let page = files::read(&root().join("docs/reference/node-config.md")).unwrap();
    for (schema, kinds) in
        [(&edge, &["toml edge", "toml geo", "toml dns"][..]), (&central, &["toml central"])]
    {
        let fenced = page.split("```").filter_map(|block| block.split_once('\n'));
        let example: String =
            fenced.filter(|(info, _text)| kinds.contains(info)).map(|(_info, text)| text).collect();
        assert_eq!(
            check(schema, &yaml::json(&settings::toml(&example).unwrap()).unwrap()),
            Ok(()),
            "{example}"
        );
    }
}

#[test]
fn the_minimal_example_is_valid_within_ten_lines() {
    let text = blocks("yaml minimal").remove(0);
    assert!(text.lines().count() <= 10);
    let request: ApplyRequest =
        serde_json::from_value(json!({"files": [{"name": "a", "text": text}]})).unwrap();
    assert_eq!(commands::validate::check(&request), []);
}

/// The path and the field names of every object with fixed fields. `[]` in a path is a list.
fn objects(kind: SchemaKind) -> Vec<(Vec<String>, Vec<String>)> {
    let root: Value = text(kind).parse().unwrap();
    let mut found = Vec::new();
    let mut pending = vec![(Vec::new(), &root)];
    while let Some((path, schema)) = pending.pop() {
        let below = |step: &str| [path.clone(), vec![step.to_owned()]].concat();
        match schema["$ref"].as_str() {
            // These are single values, whose parser is tested in `settings`.
            None | Some("#/$defs/secret" | "#/$defs/public") => {}
            // Rules nest; two levels cover the parser.
            Some("#/$defs/rule") if path.iter().filter(|step| *step == "rules").count() > 2 => {}
            Some(target) => pending.push((path.clone(), root.pointer(&target[1..]).unwrap())),
        }
        pending.extend(schema["anyOf"].as_array().into_iter().flatten().map(|one| (path.clone(), one)));
        pending.extend(schema.get("items").map(|item| (below("[]"), item)));
        if let Some(fields) = schema["properties"].as_object() {
            pending.extend(fields.iter().map(|(name, field)| (below(name), field)));
            found.push((path, fields.keys().cloned().collect()));
        }
    }
    assert!(found.len() > 10, "{kind:?}");
    found
}

/// The errors of a file that has only `value`, at `path`.
fn parse(kind: SchemaKind, path: &[String], value: Value) -> String {
    let nest =
        |value: Value, step: &String| if step == "[]" { json!([value]) } else { json!({ step: value }) };
    let file = path.iter().rev().fold(value, nest);
    let as_toml = || toml::to_string(&file).unwrap();
    match kind {
        SchemaKind::Config => {
            let request = json!({"files": [{"name": "a", "text": file.to_string()}]});
            settings::list_faults(&commands::validate::check(&serde_json::from_value(request).unwrap()))
        }
        SchemaKind::Edge => edge::config::Config::parse("a", &as_toml()).unwrap_err().to_string(),
        SchemaKind::Central => {
            central::config::CentralConfig::parse("a", &as_toml()).unwrap_err().to_string()
        }
    }
}

/// The fenced blocks of the documentation whose info string begins with `info`.
fn blocks(info: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut pending = vec![root().join("docs"), root().join("README.md")];
    while let Some(path) = pending.pop() {
        if files::is_dir(&path) {
            pending.extend(files::list(&path).unwrap().iter().map(|name| path.join(name)));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let page = files::read(&path).unwrap();
            let fenced = page.split("```").skip(1).step_by(2).filter(|block| block.starts_with(info));
            found.extend(fenced.filter_map(|block| Some(block.split_once('\n')?.1.to_owned())));
        }
    }
    found
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
