//! How the modules of a crate depend on each other.
//!
//! The children of a folder (its files and its subfolders) are compared with each other. A child
//! uses a sibling if its product code names a path into that sibling: through `crate::`, through
//! `super::`, or through a name that `lib.rs` or a `mod.rs` re-exports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::source::{self, Source};
use crate::{Finding, check};

/// A module path from the root of its crate.
type Path = Vec<String>;

/// For each child of one folder: the siblings that it uses, each with one file that does.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

/// No circle of imports passes through a top-level folder of a crate. Further down, a subfolder may
/// share a circle with the files beside it, but not with another subfolder.
#[test]
fn no_folder_circles() {
    let sources = source::product(source::rust());
    let roots = sources
        .iter()
        .filter_map(|source| source.path.strip_suffix("lib.rs"));
    let findings = roots.flat_map(|root| circles(&sources, root)).collect();
    check("no circles between folders", findings);
}

fn circles(sources: &[Source], root: &str) -> Vec<Finding> {
    let krate = Crate::new(sources, root);
    let mut findings = Vec::new();
    for (parent, graph) in krate.graphs() {
        let is_folder = |child: &str| krate.is_folder(&parent, child);
        for child in graph.keys().filter(|child| is_folder(child)) {
            let others = graph.keys().filter(|other| *other != child);
            let others = others.filter(|other| parent.is_empty() || is_folder(other));
            let all = others.filter_map(|other| {
                Some([route(&graph, child, other)?, route(&graph, other, child)?].concat())
            });
            if let Some(steps) = all.min_by_key(Vec::len) {
                let folder = [&parent[..], std::slice::from_ref(child)]
                    .concat()
                    .join("/");
                let what = format!("is in a circle: {}", steps.join(", "));
                findings.push(Finding::new(&format!("{root}{folder}/"), 0, what));
            }
        }
    }
    findings
}

/// The shortest chain of imports from one child to another, one sentence per step.
fn route(graph: &Graph, from: &str, to: &str) -> Option<Vec<String>> {
    let mut seen = BTreeSet::from([from]);
    let mut queue = VecDeque::from([(from, Vec::new())]);
    while let Some((child, steps)) = queue.pop_front() {
        for (used, file) in graph.get(child).into_iter().flatten() {
            let steps = [&steps[..], &[format!("{file} uses `{used}`")]].concat();
            if used == to {
                return Some(steps);
            }
            if seen.insert(used) {
                queue.push_back((used, steps));
            }
        }
    }
    None
}

struct Crate {
    files: Vec<File>,
    /// What the `use` lines of `lib.rs` and each `mod.rs` make visible, and where it comes from.
    exports: BTreeMap<Path, Path>,
}

struct File {
    /// From the root of the crate.
    name: String,
    module: Path,
    /// Every path into the crate that it names.
    uses: Vec<Path>,
}

impl Crate {
    fn new(sources: &[Source], root: &str) -> Self {
        let mut files = Vec::new();
        let mut exports = BTreeMap::new();
        for source in sources {
            let Some(name) = source.path.strip_prefix(root) else {
                continue;
            };
            let parts = name.trim_end_matches(".rs").split('/');
            let mut module: Path = parts.map(str::to_owned).collect();
            let is_index = module.pop_if(|last| last == "lib" || last == "mod");
            let lines: Vec<&str> = source.product_lines().map(|(_, line)| line).collect();
            let code = lines.join("\n");
            let tokens = tokens(&code);
            let mut uses = Vec::new();
            for (at, token) in tokens.iter().enumerate() {
                let before = at.checked_sub(1).map_or("", |before| tokens[before]);
                let is_export = is_index.is_some() && before == "use";
                if !is_export && (before == "::" || !["crate", "super"].contains(token)) {
                    continue;
                }
                for (path, alias) in expand(&mut &tokens[at..], &[]) {
                    let path = absolute(&module, &path);
                    if is_export {
                        exports.insert([&module[..], &[alias]].concat(), path.clone());
                    }
                    uses.push(path);
                }
            }
            let name = name.to_owned();
            files.push(File { name, module, uses });
        }
        Self { files, exports }
    }

    fn is_folder(&self, parent: &[String], child: &str) -> bool {
        let folder = [parent, &[child.to_owned()]].concat().join("/") + "/";
        self.files.iter().any(|file| file.name.starts_with(&folder))
    }

    /// Follows re-exports to the module that defines what `path` names.
    fn origin(&self, mut path: Path) -> Path {
        // A chain of re-exports is no longer than the folders are deep.
        for _ in 0..8 {
            let is_module = |at| self.files.iter().any(|file| file.module == path[..at]);
            let mut prefixes = (1..=path.len()).filter(|at| *at == path.len() || !is_module(*at));
            match prefixes.find_map(|at| self.exports.get(&path[..at])) {
                Some(origin) => path = origin.clone(),
                None => break,
            }
        }
        path
    }

    /// One graph per folder.
    fn graphs(&self) -> BTreeMap<Path, Graph> {
        let mut graphs: BTreeMap<Path, Graph> = BTreeMap::new();
        for file in &self.files {
            for used in file.uses.iter().map(|path| self.origin(path.clone())) {
                let mut pairs = file.module.iter().zip(&used);
                if let Some(at) = pairs.position(|(mine, theirs)| mine != theirs) {
                    let graph = graphs.entry(used[..at].to_vec()).or_default();
                    let edges = graph.entry(file.module[at].clone()).or_default();
                    edges.entry(used[at].clone()).or_insert(file.name.clone());
                }
            }
        }
        graphs
    }
}

/// Names, `::`, and single signs.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let name = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
        let length = match name.unwrap_or(rest.len()) {
            0 if rest.starts_with("::") => 2,
            0 => first.len_utf8(),
            length => length,
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    tokens
}

/// Takes one path with its `{…}` lists from `tokens`. Returns each full path with the name that it gets.
fn expand(tokens: &mut &[&str], prefix: &[String]) -> Vec<(Path, String)> {
    let mut path = prefix.to_vec();
    while let [first, rest @ ..] = *tokens {
        *tokens = rest;
        if *first == "{" {
            let mut all = Vec::new();
            while let [next, rest @ ..] = *tokens {
                match *next {
                    "}" | "," => *tokens = rest,
                    _ => all.extend(expand(tokens, &path)),
                }
                if *next == "}" {
                    break;
                }
            }
            return all;
        }
        path.push((*first).to_owned());
        match *tokens {
            ["::", rest @ ..] => *tokens = rest,
            ["as", alias, rest @ ..] => {
                *tokens = rest;
                return vec![(path, (*alias).to_owned())];
            }
            _ => break,
        }
    }
    let name = path.last().cloned().unwrap_or_default();
    vec![(path, name)]
}

fn absolute(module: &[String], path: &[String]) -> Path {
    let mut absolute = module.to_vec();
    for part in path {
        match part.as_str() {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            "self" => {}
            _ => absolute.push(part.clone()),
        }
    }
    absolute
}

#[test]
fn circles_are_found_through_every_kind_of_path() {
    let found = |files: &[(&str, &str)]| -> Vec<String> {
        let file = |(path, text): &(&str, &str)| Source::new(format!("a/{path}"), (*text).into());
        let sources: Vec<Source> = files.iter().map(file).collect();
        let findings = circles(&source::product(sources), "a/").into_iter();
        findings.map(|finding| finding.path).collect()
    };
    let lib = ("lib.rs", "pub use high::{Error, deep::Kind as Sort};");
    let high = ("high/deep.rs", "use crate::{low::{x, y}, other};");
    for back in [
        "use crate::Error;",
        "use crate::{other::{a, b}, Sort};",
        "fn f() { crate::high::g() }",
        "use super::super::high::deep;",
    ] {
        let circle = found(&[lib, high, ("low/x.rs", back)]);
        assert_eq!(circle, ["a/high/", "a/low/"], "{back}");
    }
    let none: [&str; 0] = [];
    let harmless = ("low/x.rs", "pub(crate) use super::y; // crate::high");
    assert_eq!(found(&[lib, high, harmless]), none);
    assert_eq!(
        found(&[lib, high, ("other.rs", "crate::Sort")]),
        ["a/high/"]
    );
    assert_eq!(found(&[("x.rs", "crate::y"), ("y.rs", "crate::x")]), none);
    let for_tests = ("lib.rs", "#[cfg(test)]\nmod low;");
    assert_eq!(found(&[for_tests, high, ("low/x.rs", "crate::high")]), none);
    let nested = [("k/x/a.rs", "crate::k::y::b"), ("k/y/b.rs", "crate::k::x")];
    assert_eq!(found(&nested), ["a/k/x/", "a/k/y/"]);
}
