//! The folders of `n-and-i` are layers, in the order in which the architecture page lists them.

use std::fs;
use std::path::Path;

use crate::links::root;

/// Returns the page's modules, from the top down.
fn layers() -> Vec<&'static str> {
    let page = include_str!("../../../../docs/internals/architecture.md");
    let (_, from_table) = page.split_once("| folder | contents |\n|---|---|\n").unwrap();
    let rows = from_table.lines().take_while(|line| line.starts_with('|'));
    let names = rows.flat_map(|row| row.split('|').nth(1).unwrap().split(','));
    names.map(|name| name.trim().trim_matches('`')).collect()
}

/// Returns the code in a file or a folder, without comments.
fn code(path: &Path) -> String {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.map(|entry| code(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with("//")).collect()
}

fn imports(module: &str, other: &str) -> bool {
    let folder = root().join("crates/n-and-i/src").join(module);
    let source = code(&folder.with_extension("rs")) + &code(&folder);
    assert!(!source.is_empty(), "there is no module {module}");
    source.contains(&format!("crate::{other}::"))
}

#[test]
fn no_layer_of_the_driver_imports_from_one_above_it() {
    let layers = layers();
    for (position, module) in layers.iter().enumerate() {
        for above in &layers[..position] {
            assert!(!imports(module, above), "{module} imports from {above}");
        }
    }
    assert!(imports("run", "worker"), "the search must find an import");
    assert!(!imports("worker", "pairs"), "the two are side by side");
}
