//! Integration tests of the scenario language.

mod anything;
mod common;
mod expressions;
mod files;
mod flags;
mod paths;
mod refused;
mod refused_expressions;
mod renamed;
mod sampling;
mod schema;
mod spellings;
mod terms;
mod unread;
mod vacuity;
mod verdicts;
