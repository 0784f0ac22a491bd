//! Checks that a package's modules form the layers that the table in its `lib.rs` shows. Cargo orders the packages.
//!
//! A module may import from the rows below its own. Modules in one row may import each other as long as they form no
//! cycle. Code under `#[cfg(test)]` is exempt.

#![expect(clippy::disallowed_methods, reason = "these tests read the project's own files")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// The name of `lib.rs` in a table.
const ROOT: &str = "lib";

#[test]
fn modules_import_only_the_lower_rows_of_their_packages_table() {
    let edge = ["edge/pipeline", "edge/stages", "edge/call", "edge/route", "edge/link", "edge/front"];
    for package in edge.into_iter().chain(["central/monitor", "central/services"]) {
        let read = reader(package);
        let front_page = read("lib.rs").unwrap();
        let rows = table_rows(&front_page);
        let layers: Vec<_> = rows.iter().map(Vec::as_slice).collect();
        let faults = check(&layers, &read);
        assert!(faults.is_empty(), "{package}: {faults:#?}");
    }
}

/// `Edge` is defined in `services`, so only the rows above that one can name it.
#[test]
fn only_the_modules_that_run_stages_see_all_services() {
    let read = reader("edge/pipeline");
    assert!(read("services.rs").unwrap().contains("struct Edge {"));
    let front_page = read("lib.rs").unwrap();
    let rows = table_rows(&front_page);
    let services = rows.iter().position(|row| row.contains(&"services")).unwrap();
    assert_eq!(
        rows[..=services].concat(),
        ["explain", "mcp", "passthrough", "lib", "fallback", "realtime", "cold_start", "services"]
    );
}

#[test]
fn an_upward_import_is_reported_in_every_form() {
    for source in [
        "use crate::top::Item;",
        "use crate::{low::{a, b}, top};",
        "use crate::{\n    top::{self, Item},\n};",
        "use super::top;",
        "use super::{low, top::Item};",
        "fn f() { crate::top::g(); }",
        "mod inner { use super::super::top; }",
        "mod inner {} use super::top;",
        "#[cfg(test)] mod tests { fn f() {} } use crate::top;",
        "struct S { #[cfg(test)] a: u8 } use crate::top;",
        "fn f<'a>(_: &'a str) -> char { '\"' } use crate::top;",
    ] {
        assert_eq!(
            check_sample(&[("left.rs", source)]),
            ["left.rs imports `top` from a higher layer"],
            "{source}"
        );
    }
    let nested = [("left.rs", "mod child;"), ("left/child.rs", "use super::super::top;")];
    assert_eq!(check_sample(&nested), ["left/child.rs imports `top` from a higher layer"]);
}

#[test]
fn downward_imports_tests_comments_and_strings_are_allowed() {
    for source in [
        "use crate::{low::{self, top}, right};",
        "mod inner { use super::top; }",
        "pub(crate) fn f() {} pub(super) fn g() {}",
        "#[cfg(test)] mod tests { use crate::top; }",
        "#[cfg(test)] use crate::{low, top};",
        "#[cfg(test)] mod tests;",
        "// crate::top\n/* crate::top */",
        r##"const A: [&str; 2] = ["\" crate::top", r#"" crate::top"#];"##,
    ] {
        assert_eq!(check_sample(&[("left.rs", source)]), [""; 0], "{source}");
    }
}

#[test]
fn a_cycle_within_a_row_is_reported() {
    let cycle = [("left.rs", "use crate::right;"), ("right.rs", "use crate::left;")];
    assert_eq!(check_sample(&cycle), ["`left` is in an import cycle", "`right` is in an import cycle"]);
}

#[test]
fn a_module_without_a_layer_is_reported() {
    let added = [("lib.rs", "mod top; mod left; mod right; mod added;")];
    assert_eq!(check_sample(&added), ["`added` has no layer", "`low` has a layer but does not exist"]);
    let re_export = [("left.rs", "use crate::Item;")];
    assert_eq!(check_sample(&re_export), ["left.rs imports `Item`, which has no layer"]);
}

#[test]
fn the_root_is_checked_where_it_has_a_row() {
    let faults = |file: &str, source: &str| {
        check(&[&["top"], &[ROOT], &["low"]], &|name| {
            let declarations = if name == "lib.rs" { "mod top; mod low;" } else { "" };
            Some([declarations, if name == file { source } else { "" }].concat())
        })
    };
    for (file, source, import) in [
        ("low.rs", "use crate::top::Item;", "top"),
        ("low.rs", "use super::Item;", ROOT),
        ("lib.rs", "fn f() { top::g(); }", "top"),
    ] {
        assert_eq!(
            faults(file, source),
            [format!("{file} imports `{import}` from a higher layer")],
            "{source}"
        );
    }
    assert_eq!(faults("top.rs", "use super::{Item, low};"), [""; 0]);
}

/// Reads files relative to a package's `src`.
fn reader(package: &str) -> impl Fn(&str) -> Option<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(package).join("src");
    move |file| fs::read_to_string(dir.join(file)).ok()
}

/// The names in backticks in the first column of a module comment's table, row by row.
fn table_rows(source: &str) -> Vec<Vec<&str>> {
    let cells = source.lines().filter_map(|line| line.strip_prefix("//! |")?.split('|').next());
    cells.filter(|cell| cell.contains('`')).map(|cell| cell.split('`').skip(1).step_by(2).collect()).collect()
}

/// Checks a crate of four modules whose files are empty unless given in `files`.
fn check_sample(files: &[(&str, &str)]) -> Vec<String> {
    check(&[&["top"], &["left", "right"], &["low"]], &|file| {
        let default = if file == "lib.rs" { "mod top; mod left; mod right; mod low;" } else { "" };
        let given = files.iter().find(|(name, _)| *name == file);
        (!file.ends_with("tests.rs")).then(|| given.map_or(default, |(_, text)| *text).to_owned())
    })
}

/// Lists the violations of `layers` among a crate's top-level modules. `read` takes a path relative to the crate's `src`.
fn check(layers: &[&[&str]], read: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
    let row = |name: &str| layers.iter().position(|row| row.contains(&name));
    let mut faults = BTreeSet::new();
    let mut graph = BTreeMap::<String, BTreeSet<String>>::new();
    let mut pending = vec![Vec::<String>::new()];
    let root = row(ROOT).map(|_| ROOT.to_owned());
    while let Some(module) = pending.pop() {
        let file = if module.is_empty() { "lib.rs".to_owned() } else { format!("{}.rs", module.join("/")) };
        let Some(text) = read(&file) else {
            faults.insert(format!("{file} cannot be read"));
            continue;
        };
        let scan = scan(&without_tests(&tokenize(&text)), &module);
        pending.extend(scan.children);
        let Some(own) = module.first().or(root.as_ref()) else {
            continue;
        };
        let same_row = graph.entry(own.clone()).or_default();
        let Some(own_row) = row(own) else {
            faults.insert(format!("`{own}` has no layer"));
            continue;
        };
        let imports = scan.imports.iter().filter_map(|path| path.first());
        let imports = imports.map(|name| root.as_ref().filter(|_| row(name).is_none()).unwrap_or(name));
        for import in imports.filter(|import| *import != own) {
            match row(import) {
                None => faults.insert(format!("{file} imports `{import}`, which has no layer")),
                Some(row) if row < own_row => {
                    faults.insert(format!("{file} imports `{import}` from a higher layer"))
                }
                Some(row) => row == own_row && same_row.insert(import.clone()),
            };
        }
    }
    for name in layers.iter().copied().flatten() {
        if !graph.contains_key(*name) {
            faults.insert(format!("`{name}` has a layer but does not exist"));
        } else if is_in_cycle(&graph, name) {
            faults.insert(format!("`{name}` is in an import cycle"));
        }
    }
    faults.into_iter().collect()
}

fn is_in_cycle(graph: &BTreeMap<String, BTreeSet<String>>, start: &str) -> bool {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(name) = pending.pop() {
        pending.extend(
            graph.get(name).into_iter().flatten().map(String::as_str).filter(|next| reached.insert(*next)),
        );
    }
    reached.contains(start)
}

/// The module declarations and imports of one file.
#[derive(Default)]
struct Scan {
    /// Paths of the modules that it declares with `mod name;`.
    children: Vec<Vec<String>>,
    /// The paths into its own crate, from the crate root.
    imports: BTreeSet<Vec<String>>,
}

fn scan(tokens: &[&str], module: &[String]) -> Scan {
    let mut scan = Scan::default();
    // One entry for each open brace: the name of the inline module that it begins, if any.
    let mut braces = Vec::new();
    let mut rest = tokens;
    loop {
        rest = match rest {
            [] => return scan,
            ["mod", name, ";", tail @ ..] => {
                let below = braces.iter().flatten().chain([name]).map(|name| (*name).to_owned());
                scan.children.push(module.iter().cloned().chain(below).collect());
                tail
            }
            ["mod", name, "{", tail @ ..] => {
                braces.push(Some(*name));
                tail
            }
            ["{", tail @ ..] => {
                braces.push(None);
                tail
            }
            ["}", tail @ ..] => {
                braces.pop();
                tail
            }
            ["crate", ":", ":", tail @ ..] => {
                scan.imports.extend(paths(Vec::new(), tail));
                tail
            }
            ["super", ":", ":", ..] => {
                let levels = rest.chunks(3).take_while(|chunk| *chunk == ["super", ":", ":"]).count();
                let tail = rest.split_at(3 * levels).1;
                let inline = braces.iter().flatten().map(|name| (*name).to_owned());
                let mut base: Vec<_> = module.iter().cloned().chain(inline).collect();
                base.truncate(base.len().saturating_sub(levels));
                scan.imports.extend(paths(base, tail));
                tail
            }
            [":", ":", name, tail @ ..] if *name != "{" => tail,
            [name, ":", ":", ..]
                if scan.children.iter().any(|child| child.last().is_some_and(|last| last == name)) =>
            {
                scan.imports.extend(paths(module.to_vec(), rest));
                rest.split_at(1).1
            }
            [_, tail @ ..] => tail,
        };
    }
}

/// The path that `tokens` begins with, or each path of a group `a::{b::c, d}`, appended to `base`.
fn paths(mut base: Vec<String>, tokens: &[&str]) -> Vec<Vec<String>> {
    match tokens {
        ["{", tail @ ..] => {
            let mut all = Vec::new();
            let mut rest = tail;
            while let length @ 1.. = item_length(rest) {
                let (item, after) = rest.split_at(length);
                all.extend(paths(base.clone(), item));
                rest = after;
            }
            all
        }
        [] | [","] => Vec::new(),
        [name, tail @ ..] => {
            base.push((*name).to_owned());
            match tail {
                [":", ":", rest @ ..] => paths(base, rest),
                _end => vec![base],
            }
        }
    }
}

/// Removes each item, field or statement that is marked `#[cfg(test)]`.
fn without_tests<'a>(mut tokens: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    while let Some((first, tail)) = tokens.split_first() {
        if let Some(item) = tokens.strip_prefix(&["#", "[", "cfg", "(", "test", ")", "]"]) {
            tokens = item.split_at(item_length(item)).1;
        } else {
            kept.push(*first);
            tokens = tail;
        }
    }
    kept
}

/// The number of tokens up to the `;`, `,` or `}` that ends the first item.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    for (index, &token) in tokens.iter().enumerate() {
        match (token, depth) {
            (";" | ",", 0) | ("}", 1) => return index + 1,
            (")" | "]" | "}", 0) => return index,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

/// Splits Rust source into words and single punctuation characters. Comments and quoted literals are dropped.
fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let Some(first) = text.chars().next() else { return tokens };
        if let Some(rest) = skip_comment_or_literal(text) {
            text = rest;
            continue;
        }
        let word = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        let (token, rest) = text.split_at(word.max(first.len_utf8()));
        tokens.push(token);
        text = rest;
    }
}

/// The text after the comment, string or character literal that `text` begins with, if it begins with one.
fn skip_comment_or_literal(text: &str) -> Option<&str> {
    if text.starts_with("//") {
        return Some(text.split_once('\n').map_or("", |(_, rest)| rest));
    }
    if text.starts_with("/*") {
        return Some(text.split_once("*/")?.1);
    }
    if let Some(raw) = text.strip_prefix("br").or_else(|| text.strip_prefix('r')) {
        let quoted = raw.trim_start_matches('#');
        let end = format!("\"{}", "#".repeat(raw.len() - quoted.len()));
        return Some(quoted.strip_prefix('"')?.split_once(&end)?.1);
    }
    let mut chars = text.chars();
    let quote = chars.next().filter(|first| matches!(first, '"' | '\''))?;
    let is_lifetime = quote == '\'' && !text.starts_with("'\\") && text.chars().nth(2) != Some('\'');
    if is_lifetime {
        return None;
    }
    loop {
        match chars.next()? {
            '\\' => chars.next()?,
            last if last == quote => return Some(chars.as_str()),
            other => other,
        };
    }
}
