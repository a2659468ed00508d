//! Generates the JSON Schema of repro files, for editors, from the types that read and write those files.
//!
//! `run.scenario` holds a scenario as a string, so the schema cannot validate its contents.

use schemars::generate::SchemaSettings;

use super::repro_file::Repro;

/// Returns the contents of the schema file. It uses draft 7, the version that TOML editors support.
pub fn text() -> String {
    let mut schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<Repro>();
    schema.insert("title".to_owned(), "Evenkeel simulator repro file".into());
    schema.get_mut("properties").expect("a repro file is a table")["story"] = serde_json::json!({
        "description": "Deprecated: the old name of `timeline`.",
        "type": "array",
        "deprecated": true,
        "items": { "type": "string" },
    });
    let mut text = serde_json::to_string_pretty(&schema).expect("a schema is JSON");
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    #[test]
    fn the_schema_of_repro_files_is_up_to_date() {
        expect_file!["../../../../scenarios/regressions/schema.json"].assert_eq(&super::text());
    }
}
