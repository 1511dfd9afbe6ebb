//! Tests on made-up hosts. None of them writes outside its own temporary folder.

mod changes_test;
mod drift_test;
mod made_up;
mod survey_test;
