//! Resolves the `$ref`s of a JSON Schema to its own parts and to its imports.
//!
//! Each document gets a URI of ours, each `$ref` becomes such a URI with a JSON pointer, and the
//! `$id`s are removed. So an import may have any name, and a reader and a writer may import
//! different versions under one name, which `jsonschema` refuses to compare.

use std::collections::HashMap;
use std::fmt::Write;
use std::rc::Rc;

use jsonschema::canonical::{self, CanonicalSchema};
use jsonschema::{Draft, Registry, Validator, uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Map, Value, json};

use crate::SchemaError;
use crate::json_text::excerpt;

/// The base of relative names in a document without an `$id`.
const DEFAULT_BASE: &str = "json-schema:///";

/// The drafts, with the URIs of their meta-schemas.
const DRAFTS: [(Draft, &str); 5] = [
    (Draft::Draft4, "http://json-schema.org/draft-04/schema#"),
    (Draft::Draft6, "http://json-schema.org/draft-06/schema#"),
    (Draft::Draft7, "http://json-schema.org/draft-07/schema#"),
    (Draft::Draft201909, "https://json-schema.org/draft/2019-09/schema"),
    (Draft::Draft202012, "https://json-schema.org/draft/2020-12/schema"),
];

/// The keywords whose values are data, and those whose values map names to schemas.
const DATA_KEYWORDS: [&str; 4] = ["const", "default", "enum", "examples"];
const MAP_KEYWORDS: [&str; 7] = [
    "$defs",
    "definitions",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

/// An imported schema, with the name of its reference.
#[derive(Clone, PartialEq)]
pub(super) struct Document {
    pub(super) name: String,
    pub(super) json: Value,
}

/// A schema and its imports, with resolved references.
#[derive(Clone, PartialEq)]
pub(super) struct LinkedSchema {
    /// The word that sets this schema's URIs apart from those of the schema it is compared with.
    scope: &'static str,
    root: Value,
    imports: Vec<Value>,
    /// The draft of each document. Document 0 is the root, and the imports follow it.
    drafts: Vec<Draft>,
    /// The first `$ref` that names nothing.
    unresolved: Option<String>,
}

impl LinkedSchema {
    pub(super) fn new(root: &Value, imports: &[Document], scope: &'static str) -> Self {
        let root_draft = detect_draft(root).unwrap_or(Draft::Draft7);
        let mut linked = Self {
            scope,
            root: root.clone(),
            imports: imports.iter().map(|import| import.json.clone()).collect(),
            drafts: Vec::new(),
            unresolved: None,
        };

        // A relative name may be meant relative to the root's `$id`, or to none.
        let root_id = root.get(root_draft.id_keyword()).and_then(Value::as_str);
        let root_base = root_id.and_then(|id| resolve(DEFAULT_BASE, id));
        let mut targets = Targets::default();
        let mut bases = vec![DEFAULT_BASE.to_owned()];
        for (document, import) in (1..).zip(imports) {
            let location = Location { document, pointer: String::new() };
            let base = resolve(root_base.as_deref().unwrap_or(DEFAULT_BASE), &import.name);
            let uris = base.clone().into_iter().chain(resolve(DEFAULT_BASE, &import.name));
            targets.by_uri.extend(uris.map(|uri| (uri, location.clone())));
            targets.by_name.insert(import.name.clone(), location);
            bases.push(base.unwrap_or_else(|| DEFAULT_BASE.to_owned()));
        }

        let mut references = Vec::new();
        let mut drafts = Vec::new();
        for (document, (json, base)) in linked.documents_mut().zip(bases).enumerate() {
            let draft = detect_draft(json).unwrap_or(root_draft);
            drafts.push(draft);
            let resource =
                Resource { base, location: Location { document, pointer: String::new() } };
            targets.collect(json, draft, resource, &mut references);
            if let Value::Object(object) = json {
                object.insert("$schema".to_owned(), meta_schema_uri(draft).into());
            }
        }

        // The second walk meets the references in the same order as the first.
        let mut references = references.into_iter();
        let mut unresolved = None;
        linked.edit_subschemas(|object, _| {
            let Some(Value::String(text)) = object.get_mut("$ref") else { return };
            match references.next().and_then(|resource| targets.link(text, &resource, scope)) {
                Some(link) => *text = link,
                None => _ = unresolved.get_or_insert_with(|| text.clone()),
            }
        });
        Self { drafts, unresolved, ..linked }
    }

    pub(super) fn root(&self) -> &Value {
        &self.root
    }

    pub(super) fn draft_of(&self, document: usize) -> Draft {
        self.drafts[document]
    }

    /// Returns the document and the subschema that a linked `$ref` within `document` names.
    pub(super) fn follow(&self, document: usize, reference: &str) -> Option<(usize, &Value)> {
        let (uri, fragment) = reference.split_once('#')?;
        let document = match uri.rsplit_once('/') {
            Some((_, index)) => {
                index.parse().ok().filter(|&i| uri == document_uri(self.scope, i))?
            }
            None => uri.is_empty().then_some(document)?,
        };

        let json = std::iter::once(&self.root).chain(&self.imports).nth(document)?;
        Some((document, json.pointer(&percent_decode_str(fragment).decode_utf8().ok()?)?))
    }

    /// Calls `edit` for each subschema of each document, with its JSON pointer.
    pub(super) fn edit_subschemas(&mut self, mut edit: impl FnMut(&mut Map<String, Value>, &str)) {
        self.edit_subschemas_by_document(|object, _, pointer| edit(object, pointer));
    }

    /// Calls `edit` for each subschema, with the index of its document and its JSON pointer.
    pub(super) fn edit_subschemas_by_document(
        &mut self,
        mut edit: impl FnMut(&mut Map<String, Value>, usize, &str),
    ) {
        for (document, json) in self.documents_mut().enumerate() {
            walk_subschemas(json, &mut String::new(), &(), &mut |object, pointer, ()| {
                edit(object, document, pointer);
                None
            });
        }
    }

    /// Returns a function that compiles one subschema, given its document and its JSON pointer.
    pub(super) fn subschema_compiler(&self) -> impl Fn(usize, &str) -> Option<Validator> {
        let registry = self.build_registry().ok();
        move |document, pointer| {
            let uri = format!("{}#{}", document_uri(self.scope, document), percent_encode(pointer));
            let options = jsonschema::options().offline().with_registry(registry.as_ref()?);
            options.build(&json!({ "$ref": uri })).ok()
        }
    }

    /// Compiles the schema, after checking it against the meta-schema of its draft.
    pub(super) fn build_validator(&self) -> Result<Validator, SchemaError> {
        let registry = self.build_registry()?;
        let options = jsonschema::options().offline().with_registry(&registry);
        let options = options.with_base_uri(document_uri(self.scope, 0));
        options.build(&self.root).map_err(|error| {
            let place = excerpt(error.instance_path());
            SchemaError::new(format!("the schema is invalid at `#{place}`: {}", excerpt(&error)))
        })
    }

    /// Returns the form that `jsonschema` compares. A `format` counts as it does in validation.
    pub(super) fn canonicalize(&self) -> Result<CanonicalSchema, SchemaError> {
        let registry = self.build_registry()?;
        let options = canonical::options().offline().with_registry(&registry);
        let options = options.with_base_uri(document_uri(self.scope, 0));
        let canonical = options.should_ignore_unknown_formats(true).canonicalize(&self.root);
        canonical.map_err(|error| SchemaError(excerpt(error)))
    }

    fn build_registry(&self) -> Result<Registry<'_>, SchemaError> {
        if let Some(text) = &self.unresolved {
            return Err(SchemaError::new(format!(
                "the `$ref` to `{}` is not among the schema's references, and nothing is fetched: \
                 register that schema, and add a reference with this name",
                excerpt(text)
            )));
        }

        let documents = std::iter::once(&self.root).chain(&self.imports).enumerate();
        let resources = documents.map(|(index, json)| (document_uri(self.scope, index), json));
        let registry = Registry::new().extend(resources).and_then(|builder| builder.prepare());
        registry.map_err(|error| SchemaError(excerpt(error)))
    }

    fn documents_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        std::iter::once(&mut self.root).chain(&mut self.imports)
    }
}

/// The position of a subschema. Document 0 is the root, and the imports follow it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Location {
    document: usize,
    pointer: String,
}

/// A document or a subschema with an `$id`, against which the `$ref`s within it are resolved.
struct Resource {
    base: String,
    location: Location,
}

/// Everything that a `$ref` can name.
#[derive(Default)]
struct Targets {
    by_name: HashMap<String, Location>,
    by_uri: HashMap<String, Location>,
    /// The pointers of anchors, by their resource and name.
    anchors: HashMap<(Location, String), String>,
}

impl Targets {
    /// Moves the `$id`s of a document here, and appends the resource of each `$ref` to a list.
    fn collect(
        &mut self,
        json: &mut Value,
        draft: Draft,
        resource: Resource,
        references: &mut Vec<Rc<Resource>>,
    ) {
        walk_subschemas(
            json,
            &mut String::new(),
            &Rc::new(resource),
            &mut |object, pointer, outer| {
                take_text(object, "$schema");
                let id = take_text(object, draft.id_keyword()).unwrap_or_default();
                let (name, fragment) = id.split_once('#').unwrap_or((&id, ""));

                let mut resource = Rc::clone(outer);
                if let Some(base) = resolve(&outer.base, name).filter(|_| !name.is_empty()) {
                    let location = Location { pointer: pointer.to_owned(), ..outer.location };
                    self.by_uri.entry(base.clone()).or_insert_with(|| location.clone());
                    resource = Rc::new(Resource { base, location });
                }

                let anchors = ["$anchor", "$dynamicAnchor"].map(|key| object.get(key)?.as_str());
                for anchor in
                    anchors.into_iter().flatten().chain([fragment]).filter(|a| !a.is_empty())
                {
                    let key = (resource.location.clone(), anchor.to_owned());
                    self.anchors.insert(key, pointer.to_owned());
                }
                if object.get("$ref").is_some_and(Value::is_string) {
                    references.push(Rc::clone(&resource));
                }
                Some(resource)
            },
        );
    }

    /// Returns the new text of a `$ref` within `resource`, or `None` if it names nothing.
    fn link(&self, text: &str, resource: &Resource, scope: &str) -> Option<String> {
        let (name, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (target, fragment) = match self.by_name.get(text) {
            Some(import) => (import, ""),
            None if name.is_empty() => (&resource.location, fragment),
            // The meta-schemas are built into `jsonschema`.
            None if DRAFTS.iter().any(|(_, uri)| uri.trim_end_matches('#') == name) => {
                return Some(text.to_owned());
            }
            None => {
                let by_uri = || self.by_uri.get(&resolve(&resource.base, name)?);
                (self.by_name.get(name).or_else(by_uri)?, fragment)
            }
        };

        let pointer = if fragment.is_empty() || fragment.starts_with('/') {
            format!("{}{fragment}", target.pointer)
        } else {
            self.anchors.get(&(target.clone(), fragment.to_owned()))?.clone()
        };
        let is_local = target.document == resource.location.document;
        let uri = if is_local { String::new() } else { document_uri(scope, target.document) };
        Some(format!("{uri}#{}", percent_encode(&pointer)))
    }
}

/// Calls `visit` for each object that may be a schema, with its pointer and its parent's state.
/// `visit` may return another state for the children. Unknown keywords are searched too, because a
/// `$ref` may point into them.
fn walk_subschemas<S>(
    json: &mut Value,
    pointer: &mut String,
    state: &S,
    visit: &mut impl FnMut(&mut Map<String, Value>, &str, &S) -> Option<S>,
) {
    let length = pointer.len();
    if let Value::Array(items) = json {
        for (index, item) in items.iter_mut().enumerate() {
            _ = write!(pointer, "/{index}");
            walk_subschemas(item, pointer, state, visit);
            pointer.truncate(length);
        }
    }
    let Value::Object(object) = json else { return };

    let inner_state = visit(object, pointer, state);
    let state = inner_state.as_ref().unwrap_or(state);
    for (keyword, value) in object {
        push_pointer_step(pointer, keyword);
        match value {
            Value::Object(members) if MAP_KEYWORDS.contains(&keyword.as_str()) => {
                let keyword_length = pointer.len();
                for (name, member) in members {
                    push_pointer_step(pointer, name);
                    walk_subschemas(member, pointer, state, visit);
                    pointer.truncate(keyword_length);
                }
            }
            _ if DATA_KEYWORDS.contains(&keyword.as_str()) => {}
            _ => walk_subschemas(value, pointer, state, visit),
        }
        pointer.truncate(length);
    }
}

pub(super) fn push_pointer_step(pointer: &mut String, key: &str) {
    pointer.push('/');
    pointer.push_str(&key.replace('~', "~0").replace('/', "~1").replace('%', "%25"));
}

/// Escapes what a URI's fragment can't contain. Generators write `#/definitions/List<Item>`.
fn percent_encode(pointer: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'/')
        .remove(b'%')
        .remove(b'~')
        .remove(b'$')
        .remove(b'_')
        .remove(b'-')
        .remove(b'.');
    utf8_percent_encode(pointer, ESCAPED).to_string()
}

/// Removes a keyword and returns its value, if that is a string.
fn take_text(object: &mut Map<String, Value>, keyword: &str) -> Option<String> {
    let text = object.get(keyword)?.as_str()?.to_owned();
    object.remove(keyword);
    Some(text)
}

/// Returns the absolute URI for a name, without its fragment. `None` means that it is no URI.
fn resolve(base: &str, name: &str) -> Option<String> {
    let name = name.split_once('#').map_or(name, |(name, _)| name);
    let resolved = uri::resolve_against(&uri::from_str(base).ok()?.borrow(), name).ok()?;
    Some(resolved.as_str().to_owned())
}

fn document_uri(scope: &str, document: usize) -> String {
    format!("json-schema:///{scope}/{document}")
}

/// Returns the draft that `$schema` names, with either scheme. An unknown one counts as none.
fn detect_draft(json: &Value) -> Option<Draft> {
    let without_scheme =
        |uri: &'_ str| Some(uri.split_once("://")?.1.trim_end_matches('#').to_owned());
    let named = without_scheme(json.get("$schema")?.as_str()?);
    DRAFTS.iter().find(|(_, uri)| without_scheme(uri) == named).map(|&(draft, _)| draft)
}

fn meta_schema_uri(draft: Draft) -> Option<&'static str> {
    DRAFTS.iter().find(|(known, _)| *known == draft).map(|&(_, uri)| uri)
}
