//! `corelog schema register` and `check`, which send a schema from a file to the registry.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use corelog_base::DecodedText;
use corelog_schema::{NOT_COMPARABLE, SchemaType};
use serde_json::{Value, json};

use super::flags::{SchemaCommonArgs, parse_subject};
use crate::output::error::CommandError;
use crate::output::print::print_json;
use crate::output::terminal::escape_line;
use crate::registry::client::{
    INVALID_SCHEMA, NO_SUCH_SUBJECT, RegistryClient, RegistryError, encode_subject,
    malformed_response,
};
use crate::registry::schemas::{SchemaReference, SubjectVersion, as_i32, qualify_subject};

/// The size from which a file is refused. It ends the read of a device such as `/dev/zero`.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The arguments of `corelog schema register` and `corelog schema check`.
#[derive(Args)]
pub(super) struct NewSchemaArgs {
    /// The subject. Serializers use TOPIC-value and TOPIC-key.
    #[arg(value_parser = parse_subject)]
    subject: String,
    /// The file with the schema, or - for standard input.
    file: PathBuf,
    /// The schema's type. Default: by the file's extension, .avsc, .proto or .json.
    #[arg(long = "type", value_enum, value_name = "TYPE", ignore_case = true)]
    schema_type: Option<SchemaTypeArg>,
    /// A schema that this one uses; may be repeated. NAME is the Avro type, the imported Protobuf
    /// file, or the URL of a JSON $ref. Default version: the latest.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    references: Vec<SchemaReference>,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

/// The values of `--type`.
#[derive(Clone, Copy, ValueEnum)]
enum SchemaTypeArg {
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    Json,
}

/// Parses the `NAME=SUBJECT[:VERSION]` of `--reference`.
fn parse_reference(text: &str) -> Result<SchemaReference, String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, target) = parts.ok_or("give NAME=SUBJECT:VERSION")?;
    Ok(SchemaReference { name: name.to_owned(), target: SubjectVersion::parse(target)? })
}

impl NewSchemaArgs {
    /// Registers the schema, and prints its id and version.
    pub(super) async fn register(self) -> Result<(), CommandError> {
        let (mut registry, request) = self.prepare_request().await?;
        let path = format!("/subjects/{}/versions", encode_subject(&self.subject));
        let response = registry.request("POST", &path, Some(&request)).await;
        let response = response.map_err(|error| self.explain(error))?;
        let id = as_i32(&response["id"]).ok_or_else(|| malformed_response("id"))?;

        // Older registries report only the id. The schema is registered even if the look-up fails.
        let version = match as_i32(&response["version"]) {
            Some(version) => Some(version),
            None => self.find_version(&mut registry, &request).await.unwrap_or_default(),
        };

        let subject = &self.subject;
        let place = version.map(|version| format!("version {version} of ")).unwrap_or_default();
        self.common.print_outcome(
            &json!({ "subject": subject, "version": version, "id": id }),
            &format!("Registered schema {id} as {place}{subject}"),
        )
    }

    /// Prints whether the registry would accept the schema. Fails with the reasons if not.
    pub(super) async fn check(self) -> Result<(), CommandError> {
        let (mut registry, request) = self.prepare_request().await?;
        let subject = &self.subject;

        // A known schema always registers, even if it is incompatible with later versions.
        let known = self.find_version(&mut registry, &request).await;
        let version = known.map_err(|error| self.explain(error))?;
        let reasons = match version {
            Some(_) => Vec::new(),
            None => {
                self.find_reasons(&mut registry, &request).await.map_err(|e| self.explain(e))?
            }
        };

        let outcome = json!({
            "subject": subject,
            "compatible": reasons.is_empty(),
            "version": version,
            "reasons": reasons,
        });
        if reasons.is_empty() {
            let line = match version {
                Some(version) => format!("The schema is already version {version} of {subject}"),
                None => format!("The schema can be registered in {subject}"),
            };
            return self.common.print_outcome(&outcome, &line);
        }

        if self.common.is_json() {
            print_json(&outcome)?;
        }
        let mut lines = vec![escape_line(&format!("the schema can't be registered in {subject}:"))];
        lines.extend(reasons.iter().map(|reason| escape_line(reason)));
        Err(CommandError::refused(lines.join("\n  ")))
    }

    /// Returns the version of the subject that has this schema, if there is one.
    async fn find_version(
        &self,
        registry: &mut RegistryClient,
        request: &Value,
    ) -> Result<Option<i32>, RegistryError> {
        let path = format!("/subjects/{}", encode_subject(&self.subject));
        match registry.request("POST", &path, Some(request)).await {
            Err(error) if error.is_not_found() => Ok(None),
            response => Ok(as_i32(&response?["version"])),
        }
    }

    /// Returns why the registry would refuse the schema as a new version.
    async fn find_reasons(
        &self,
        registry: &mut RegistryClient,
        request: &Value,
    ) -> Result<Vec<String>, RegistryError> {
        let subject = encode_subject(&self.subject);
        // Without a version in the path, the subject's level selects the versions to compare.
        let path = format!("/compatibility/subjects/{subject}/versions?verbose=true");
        let verdict = match registry.request("POST", &path, Some(request)).await {
            Err(error) if error.code == Some(NO_SUCH_SUBJECT) => json!({ "is_compatible": true }),
            verdict => verdict?,
        };

        let mut reasons = Vec::new();
        if !verdict["is_compatible"].as_bool().ok_or_else(|| malformed_response("verdict"))? {
            // Only a check without `verbose` reports an invalid schema as an error.
            match registry
                .request("POST", path.trim_end_matches("?verbose=true"), Some(request))
                .await
            {
                Err(error) if !error.failure.message.starts_with(NOT_COMPARABLE) => {
                    return Err(error);
                }
                _ => {}
            }

            let messages = verdict["messages"].as_array().into_iter().flatten();
            reasons.extend(messages.filter_map(Value::as_str).map(str::to_owned));
            if reasons.is_empty() {
                reasons.push("it is incompatible with an earlier version".to_owned());
            }
        }

        // Some registries have no modes, or don't show them to every user.
        let response = registry.get(&format!("/mode/{subject}?defaultToGlobal=true")).await;
        if let Some(mode) = response.unwrap_or_default()["mode"].as_str()
            && mode != "READWRITE"
        {
            reasons.push(format!("the mode is {mode}"));
        }
        Ok(reasons)
    }

    /// Reads the file, and returns the registry's client with the body of the requests.
    async fn prepare_request(&self) -> Result<(RegistryClient, Value), CommandError> {
        let schema_type = self.select_type()?;
        let text = read_input_file(&self.file, FILE_BYTES_MAX)?;
        let mut registry = self.common.client().await?;

        let mut references = self.references.clone();
        for SchemaReference { target, .. } in &mut references {
            if target.version.is_none() {
                let subject = qualify_subject(&target.subject, &self.subject);
                let latest =
                    registry.fetch_version(&SubjectVersion { subject, version: None }).await?;
                target.version = latest.version;
            }
        }

        let references = Vec::from_iter(references.iter().map(SchemaReference::to_json));
        let request =
            json!({ "schemaType": schema_type.name(), "schema": text, "references": references });
        Ok((registry, request))
    }

    /// Returns the type that `--type` or the file's extension names.
    fn select_type(&self) -> Result<SchemaType, CommandError> {
        let extension = self.file.extension().unwrap_or_default().to_ascii_lowercase();
        match (self.schema_type, extension.to_str()) {
            (Some(SchemaTypeArg::Avro), _) | (None, Some("avsc")) => Ok(SchemaType::Avro),
            (Some(SchemaTypeArg::Protobuf), _) | (None, Some("proto")) => Ok(SchemaType::Protobuf),
            (Some(SchemaTypeArg::Json), _) | (None, Some("json")) => Ok(SchemaType::Json),
            (None, _) => Err(CommandError::usage(
                "the file's name doesn't end in .avsc, .proto or .json: add --type avro, \
                 --type protobuf or --type json",
            )),
        }
    }

    /// Adds the likely causes to the error for an invalid schema.
    fn explain(&self, RegistryError { code, mut failure }: RegistryError) -> CommandError {
        if failure.message.starts_with(NOT_COMPARABLE) {
            return CommandError::refused(failure.message);
        }
        if let (Some(INVALID_SCHEMA), Ok(schema_type)) = (code, self.select_type()) {
            failure.hint = Some(format!(
                "The file was read as {}; --type selects another type. Each schema that it uses \
                 needs --reference NAME=SUBJECT:VERSION.",
                schema_type.name()
            ));
        }
        failure
    }
}

/// Reads and decodes a file, or standard input for `-`. Refuses one of `bytes_max` or more.
pub(super) fn read_input_file(path: &Path, bytes_max: u64) -> Result<String, CommandError> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "the input".into() } else { path.to_string_lossy() };
    let invalid = |reason: String| CommandError::usage(format!("{name} {reason}"));

    let mut bytes = Vec::new();
    let read = if is_stdin {
        io::stdin().take(bytes_max).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut bytes))
    };
    if read.map_err(|error| invalid(format!("can't be read: {error}")))? as u64 == bytes_max {
        return Err(invalid(format!("is too large: it has {} MiB or more", bytes_max >> 20)));
    }

    // Comments are checked too, because the registry may store them with the schema.
    let text = DecodedText::decode(&bytes, path).and_then(DecodedText::into_value);
    let text = text.map_err(|error| invalid(format!("can't be used: {error}")))?;
    if text.trim().is_empty() {
        return Err(invalid("is empty".to_owned()));
    }
    Ok(text)
}
