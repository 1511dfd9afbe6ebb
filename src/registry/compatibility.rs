//! Compares a client's schema with the versions of a subject: for equality, and for compatibility.
//!
//! Each comparison is a job of the child process, and the subject may change while one runs. So a
//! [`Candidate`] remembers its results, and a decision on the state names those that it lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_schema::{
    Job, JobOutput, NOT_COMPARABLE, SchemaType, Strictness, context_of, is_serialized_descriptor,
};
use tokio::sync::OwnedSemaphorePermit;

use crate::checker::{SchemaChecker, shorten, unexpected_output};
use crate::contexts::alias_target;
use crate::error::{RefusalCode, Result};
use crate::inheritance::compatibility_group;
use crate::names::qualify;
use crate::permissions::Caller;
use crate::records::SettingKind;
use crate::schema::{Digest, ResolvedSchema, Schema, SchemaContent};
use crate::settings::effective_value;
use crate::state::{Deleted, RegistryState, Version, qualified_references};

/// The most jobs that a decision names at a time. Each holds its list of imports.
const MISSING_JOBS_MAX: usize = 8;
const REFERENCE_NAME_BYTES_MAX: usize = 1024;
/// The reason that stands in for those which would name the fields of a hidden schema.
const HIDDEN_REASON: &str =
    "the reasons need Describe on all subjects that this version references";
/// The last of the reasons against a schema.
const WAY_AROUND: &str = "to register it anyway, set the subject's compatibility level to NONE";

/// A client's schema for one subject, with what the child process has found out about it.
pub(crate) struct Candidate<'a> {
    pub(crate) subject: &'a str,
    pub(crate) resolved: ResolvedSchema,
    /// The digest of its normal form, and how strictly it was validated for that.
    normal_form: Option<(Digest, Strictness)>,
    /// Its text in Confluent's spelling, once it is validated and if that is another text.
    canonical_text: Option<String>,
    /// The versions that it is compatible with.
    compatible: BTreeSet<(Digest, Direction)>,
    /// The digest of its normal form without custom options, if it is a Protobuf descriptor.
    reduced_form: Option<Digest>,
    /// Its place among the candidates with references, whose lists of imports take memory.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Which of two schemas must read the records of the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Direction {
    /// The new one reads.
    Backward,
    Forward,
}

/// A job whose result a decision needs.
pub(crate) enum MissingJob {
    Validate(Strictness),
    Reduce,
    Normalize(ResolvedSchema),
    Compare { number: i32, stored: ResolvedSchema, direction: Direction },
}

/// The outcome of a decision, or the jobs that must run before it.
pub(crate) type Decision<T> = std::result::Result<T, Vec<MissingJob>>;

impl<'a> Candidate<'a> {
    /// Resolves the references of a client's schema. The version -1 stands for the latest.
    ///
    /// # Errors
    /// If a reference is missing, or the caller may not see one.
    pub(crate) fn new(
        state: &RegistryState,
        caller: &Caller,
        subject: &'a str,
        mut content: SchemaContent,
    ) -> Result<Self> {
        for reference in &mut content.references {
            if reference.name.len() > REFERENCE_NAME_BYTES_MAX {
                let message =
                    format!("a reference's name has at most {REFERENCE_NAME_BYTES_MAX} bytes");
                return Err(RefusalCode::InvalidSchema.because(message));
            }

            let target = qualify(&reference.subject, context_of(subject));
            caller.require_describe(&target)?;
            let number = Some(reference.version).filter(|number| *number != -1);
            let deleted = if number.is_some() { Deleted::Included } else { Deleted::Hidden };
            reference.version = state.version(&target, number, deleted)?.number;
        }

        let resolved = state.resolve(subject, &Arc::new(Schema::new(content, None)))?;
        for (reference, _) in &resolved.imports {
            caller.require_describe(&reference.subject)?;
        }
        Ok(Self {
            subject,
            resolved,
            normal_form: None,
            canonical_text: None,
            compatible: BTreeSet::new(),
            reduced_form: None,
            _permit: None,
        })
    }

    pub(crate) fn with_permit(self, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { _permit: permit, ..self }
    }

    pub(crate) fn content(&self) -> &SchemaContent {
        &self.resolved.schema.content
    }

    /// Returns the content that a new version gets. The schema must be [`Candidate::validated`].
    pub(crate) fn canonical_content(&self) -> SchemaContent {
        let mut content = self.content().clone();
        if let Some(text) = &self.canonical_text {
            content.text.clone_from(text);
        }
        content
    }

    /// Checks that the references still name what was compared, and that none is deleted. None
    /// may name an alias, for which clients would fetch another schema.
    pub(crate) fn check_references(&self, state: &RegistryState) -> Result<()> {
        for reference in qualified_references(self.subject, &self.resolved.schema) {
            if let Some(target) = alias_target(state, &reference.subject) {
                return Err(RefusalCode::InvalidSchema.because(format!(
                    "the reference {} names an alias: name '{target}' instead",
                    reference.name
                )));
            }

            let target =
                state.version(&reference.subject, Some(reference.version), Deleted::Hidden);
            target.map_err(|_| {
                let message = format!("the reference {} names a deleted version", reference.name);
                RefusalCode::InvalidSchema.because(message)
            })?;
        }

        if state.resolve(self.subject, &self.resolved.schema)?.digest() != self.resolved.digest() {
            return Err(RefusalCode::InvalidSchema.because("a reference has changed: try again"));
        }
        Ok(())
    }

    /// Decides that the schema is valid.
    pub(crate) fn validated(&self, strictness: Strictness) -> Decision<Digest> {
        match self.normal_form {
            Some((digest, used)) if used == strictness || used == Strictness::New => Ok(digest),
            _ => Err(vec![MissingJob::Validate(strictness)]),
        }
    }

    /// Finds the newest eligible version with the same text, or else with the same normal form.
    pub(crate) fn find_equal<'s>(
        &self,
        state: &'s RegistryState,
        deleted: Deleted,
        is_eligible: impl Fn(&Version) -> bool,
    ) -> Decision<Option<&'s Version>> {
        let own = self.content();
        let comparable = || {
            state.versions(self.subject, deleted).rev().filter(|version| {
                let stored = &version.schema.content;
                stored.schema_type == own.schema_type && is_eligible(version)
            })
        };

        let is_same_text =
            |stored: &SchemaContent| stored.text == own.text && stored.has_references_of(own);
        if let Some(version) = comparable().find(|version| is_same_text(&version.schema.content)) {
            return Ok(Some(version));
        }

        let normal_form = self.validated(Strictness::Stored)?;
        // Only Avro's normal form has the references in it.
        let similar = comparable().filter(|version| {
            own.schema_type == SchemaType::Avro || own.has_references_of(&version.schema.content)
        });
        let similar = Vec::from_iter(similar);
        let mut missing = Vec::new();
        for &version in &similar {
            match version.schema.normal_form.get() {
                Some(form) if *form == Some(normal_form) && missing.is_empty() => {
                    return Ok(Some(version));
                }
                Some(_) => {}
                None if missing.len() == MISSING_JOBS_MAX => break,
                None => missing.extend(
                    state.resolve(self.subject, &version.schema).map(MissingJob::Normalize),
                ),
            }
        }
        if missing.is_empty() { self.find_reduced(&similar) } else { Err(missing) }
    }

    /// Finds the version that Confluent's registry has stored for this Protobuf descriptor. That
    /// text lacks the descriptor's custom options.
    fn find_reduced<'s>(&self, versions: &[&'s Version]) -> Decision<Option<&'s Version>> {
        let own = self.content();
        let is_descriptor =
            own.schema_type == SchemaType::Protobuf && is_serialized_descriptor(&own.text);
        if !is_descriptor || versions.is_empty() {
            return Ok(None);
        }

        let form = Some(self.reduced_form.ok_or_else(|| vec![MissingJob::Reduce])?);
        Ok(versions.iter().copied().find(|version| version.schema.normal_form.get() == Some(&form)))
    }

    /// Decides that the schema is compatible by the subject's level: with `only`, or else with the
    /// versions that the level names. [`Candidate::run`] reports an incompatibility.
    ///
    /// # Errors
    /// If a version's references are missing.
    pub(crate) fn check_compatible(
        &self,
        state: &RegistryState,
        only: Option<&Version>,
    ) -> Result<Decision<()>> {
        let level = effective_value(state, SettingKind::Config, self.subject);
        let directions: &[Direction] = match level.trim_end_matches("_TRANSITIVE") {
            "NONE" => &[],
            "BACKWARD" => &[Direction::Backward],
            "FORWARD" => &[Direction::Forward],
            _ => &[Direction::Backward, Direction::Forward],
        };
        let count = if level.ends_with("_TRANSITIVE") { usize::MAX } else { 1 };
        let versions: Vec<&Version> = match only {
            Some(version) => vec![version],
            None => state.versions(self.subject, Deleted::Hidden).rev().collect(),
        };
        let is_in_group = compatibility_group(state, self.subject, self.content())?;
        let versions = Vec::from_iter(versions.into_iter().filter(|v| is_in_group(v)).take(count));

        let pairs =
            versions.iter().flat_map(|v| directions.iter().map(move |direction| (v, *direction)));
        let open = pairs
            .filter(|(v, direction)| !self.compatible.contains(&(v.schema.digest, *direction)));
        let mut missing = Vec::new();
        for (version, direction) in open.take(MISSING_JOBS_MAX) {
            let stored = state.resolve(self.subject, &version.schema)?;
            missing.push(MissingJob::Compare { number: version.number, stored, direction });
        }
        Ok(if missing.is_empty() { Ok(()) } else { Err(missing) })
    }

    /// Runs the jobs that a decision has named, and remembers their results. Returns the reasons
    /// against the first version that the schema is not compatible with, or else nothing.
    ///
    /// # Errors
    /// If the schema is invalid, a comparison is undecided, or the child process is unavailable.
    pub(crate) async fn run(
        &mut self,
        checker: &SchemaChecker,
        caller: &Caller,
        jobs: Vec<MissingJob>,
    ) -> Result<Vec<String>> {
        for job in jobs {
            match job {
                MissingJob::Validate(strictness) => {
                    let (digest, canonical_text) =
                        normalize(checker, caller, &self.resolved, strictness).await?;
                    self.canonical_text = canonical_text;
                    self.normal_form = Some((digest, strictness));
                }
                MissingJob::Normalize(stored) => {
                    let digest = match normalize(checker, caller, &stored, Strictness::Stored).await
                    {
                        Err(error) if error.is_retriable() => return Err(error),
                        normalized => normalized.ok().map(|(digest, _)| digest),
                    };
                    stored.schema.normal_form.get_or_init(|| digest);
                }
                MissingJob::Reduce => {
                    let job = || Job::Reduce(self.resolved.to_source());
                    let output = checker.run(&caller.client, job).await?;
                    let JobOutput::ReducedDigest(Some(digest)) = output else {
                        return Err(unexpected_output());
                    };
                    self.reduced_form = Some(digest);
                }
                MissingJob::Compare { number, stored, direction } => {
                    let reasons = self.compare(checker, caller, &stored, direction).await?;
                    if !reasons.is_empty() {
                        let context = match direction {
                            Direction::Backward => {
                                format!("it can't read the records of version {number}")
                            }
                            Direction::Forward => {
                                format!("version {number} can't read its records")
                            }
                        };
                        let reasons =
                            reasons.iter().map(|why| format!("{context}: {}", shorten(why)));
                        return Ok(reasons.chain([WAY_AROUND.to_owned()]).collect());
                    }
                    self.compatible.insert((stored.schema.digest, direction));
                }
            }
        }
        Ok(Vec::new())
    }

    async fn compare(
        &self,
        checker: &SchemaChecker,
        caller: &Caller,
        stored: &ResolvedSchema,
        direction: Direction,
    ) -> Result<Vec<String>> {
        let (reader, writer) = match direction {
            Direction::Backward => (&self.resolved, stored),
            Direction::Forward => (stored, &self.resolved),
        };
        let job = || Job::Compare { reader: reader.to_source(), writer: writer.to_source() };
        let is_visible =
            stored.imports.iter().all(|(import, _)| caller.may_describe(&import.subject));

        match checker.run(&caller.client, job).await {
            Ok(JobOutput::Reasons(reasons)) if reasons.is_empty() || is_visible => Ok(reasons),
            Ok(JobOutput::Reasons(_)) => Ok(vec![HIDDEN_REASON.to_owned()]),
            Ok(_) => Err(unexpected_output()),
            Err(error) if error.is_retriable() => Err(error),
            Err(error) => Err(error.code.because(format!(
                "{NOT_COMPARABLE}, so it needs the level NONE: {}",
                if is_visible { &error.message } else { HIDDEN_REASON }
            ))),
        }
    }
}

/// Returns the digest of a schema's normal form, and its canonical text if that is another one.
async fn normalize(
    checker: &SchemaChecker,
    caller: &Caller,
    schema: &ResolvedSchema,
    strictness: Strictness,
) -> Result<(Digest, Option<String>)> {
    match checker.run(&caller.client, || Job::Normalize(schema.to_source(), strictness)).await? {
        JobOutput::Normalized { digest, canonical_text } => Ok((digest, canonical_text)),
        _ => Err(unexpected_output()),
    }
}
