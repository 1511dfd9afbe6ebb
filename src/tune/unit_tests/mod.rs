//! Tests on fake hosts. None of them writes outside its own temporary directory.

mod changes_test;
mod drift_test;
mod made_up;
mod survey_test;
