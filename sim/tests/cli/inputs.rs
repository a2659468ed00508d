//! Tests that inputs without an effect, and scenarios that cannot run, are reported.

use super::{Files, command};

/// Runs the program as a process of its own, and returns its exit code and its standard error.
fn complaint(files: &Files, line: &str) -> (i32, String) {
    let mut command = command(&Vec::from_iter(line.split(' ')));
    let output = command.current_dir(&files.0).stderr(std::process::Stdio::piped()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

pub fn a_warning_fails_only_lint_and_strict() {
    let files = Files::new(&[("bad", "matrix.prevote = [true, false]"), ("good", "matrix.pre-vote = [true, false]")]);
    for (line, expected) in [("run --seed 0", 0), ("run --seed 0 --strict", 1), ("lint", 2)] {
        let (code, said) = complaint(&files, &format!("{line} bad.toml"));
        assert!(code == expected && said.contains("bad.toml:4:8: warning: the matrix parameter `prevote`"), "{said}");
        assert_eq!(complaint(&files, &format!("{line} good.toml")), (0, String::new()));
    }
}

pub fn a_cell_is_corrected_and_does_not_skip_a_file_silently() {
    let files = Files::new(&[("m", "matrix.pre_vote = [true, false]"), ("plain", "")]);
    for cell in ["prevote=true", "pre_vote=ture"] {
        let (code, said) = complaint(&files, &format!("run m.toml --cell {cell}"));
        assert!(code == 2 && said.contains("did you mean pre_vote=true?"), "{said}");
    }
    assert_eq!(complaint(&files, "run . --seed 0 --strict --cell pre-vote=true"), (0, String::new()));
    let (code, said) = complaint(&files, "run m.toml plain.toml --seed 0 --strict --cell pre_vote=true");
    assert!(code == 1 && said.contains("plain.toml: warning: this file is not run"), "{said}");
}

pub fn lint_rejects_what_cannot_run() {
    for (file, why) in [
        (
            "cluster.build = 'either'\nstep = [{ at = '1s', do = 'backup' }]",
            "`backup` cannot be checked on the previous",
        ),
        ("step = [{ at = '1s', do = 'cut', link = 'n1 -> n2', match = 'client' }]", "carry no client traffic"),
        ("cluster.mutants = [{ name = 'toy-panic', on = 'leader' }]", "not on leader"),
        ("step = [{ at = '1s', do = 'corrupt', what = 'key' }]", "sets `corrupt_check`"),
    ] {
        let (code, said) = complaint(&Files::new(&[("a", file)]), "lint a.toml");
        assert!(code == 2 && said.contains(why), "{said}");
    }
    for file in ["cluster.build = 'either'", "step = [{ at = '1s', do = 'backup' }]"] {
        assert_eq!(complaint(&Files::new(&[("a", file)]), "lint a.toml"), (0, String::new()));
    }
    let files = Files::new(&[("a", "step = [{ at = '1s', do = 'backup' }]")]);
    let (code, said) = complaint(&files, "lint a.toml --set build=either");
    assert!(code == 2 && said.contains("`backup` cannot be checked on the previous"), "{said}");
}

pub fn a_matrix_flag_below_its_minimum_warns_only_if_earlier_releases_ran_it() {
    let files = Files::new(&[("old", "matrix.max_leases = [0, 100]"), ("new", "matrix.max-leases = [0, 100]")]);
    let (code, said) = complaint(&files, "run old.toml --seed 0");
    assert!(
        code == 0 && said.contains("does not set the server's flag: max_leases = 0 is below the minimum"),
        "{said}"
    );
    let (code, said) = complaint(&files, "run new.toml --seed 0");
    assert!(code == 2 && said.contains("max-leases = 0 is below the minimum of 2"), "{said}");
}
