//! The subcommands of `corelog schema`.

use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::export::ExportArgs;
use super::import::ImportArgs;
use super::register::NewSchemaArgs;
use super::settings::{CompatibilityArgs, ModeArgs};
use super::subjects::{DeleteSubjectArgs, ListSubjectsArgs, ShowSchemaArgs};
use crate::process::runtime::run;

/// Manage the Avro, Protobuf and JSON schemas in a schema registry.
#[derive(Args)]
pub(crate) struct SchemaArgs {
    #[command(subcommand)]
    command: SchemaCommand,
}

/// The subcommands of `corelog schema`.
#[derive(Subcommand)]
enum SchemaCommand {
    /// List the subjects, or the versions of one.
    #[command(visible_alias = "ls")]
    List(ListSubjectsArgs),
    /// Show a subject's version, or the schema with an id.
    #[command(aliases = ["get", "describe"])]
    Show(ShowSchemaArgs),
    /// Add a schema to a subject, such as: corelog schema register orders-value order.avsc. A
    /// schema that the subject already has keeps its version.
    #[command(alias = "create")]
    Register(NewSchemaArgs),
    /// Check whether a schema could be registered, and exit with 1 if not. It changes nothing, and
    /// doesn't check the ACL for writing.
    #[command(alias = "check-compatibility")]
    Check(NewSchemaArgs),
    /// Delete a subject or one version. Records stay readable until it is deleted permanently.
    #[command(visible_alias = "rm")]
    Delete(DeleteSubjectArgs),
    /// Show or set the level that decides which changes of a schema are allowed.
    #[command(alias = "compatibility-level")]
    Compatibility(CompatibilityArgs),
    /// Show or set whether schemas can be registered, or imported with their ids.
    Mode(ModeArgs),
    /// Print all versions and settings that you may see as JSON, such as: corelog schema export >
    /// registry.json.
    Export(ExportArgs),
    /// Add the versions and settings of an export, with their ids. It may be repeated.
    Import(ImportArgs),
}

impl SchemaArgs {
    pub(crate) fn run(self) -> ExitCode {
        match self.command {
            SchemaCommand::List(list) => run(list.run()),
            SchemaCommand::Show(show) => run(show.run()),
            SchemaCommand::Register(schema) => run(schema.register()),
            SchemaCommand::Check(schema) => run(schema.check()),
            SchemaCommand::Delete(delete) => run(delete.run()),
            SchemaCommand::Compatibility(compatibility) => run(compatibility.run()),
            SchemaCommand::Mode(mode) => run(mode.run()),
            SchemaCommand::Export(export) => run(export.run()),
            SchemaCommand::Import(import) => run(import.run()),
        }
    }
}
