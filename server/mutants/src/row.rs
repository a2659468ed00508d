//! The contents and the syntax of a row in the table of mutants.

use core::ops::Range;

use crate::Mutant;

/// The origin of a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A known bug from another system or from the literature.
    Known {
        /// The system, issue or publication that the bug comes from.
        source: &'static str,
        /// Why the original bug cannot occur here, and what the mutant does instead. Empty if it is the original bug.
        relative: &'static str,
    },
    /// Disables a mechanism that Evenkeel's own design depends on.
    Own,
    /// Changes only batching or timing, and must never cause a failure.
    Benign,
    /// Must be detected by every run.
    Canary,
}

/// A mutant's entry in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MutantInfo {
    /// Its name in scenarios.
    pub name: &'static str,
    /// The variant that enables it in the code.
    pub mutant: Mutant,
    /// What it does wrong.
    pub about: &'static str,
    /// Where it comes from.
    pub origin: Origin,
    /// The first seed to try and the check that must fail, if `sim mutants --gate` must detect it.
    pub gate: Option<(u64, &'static str)>,
    /// The scope of `evenkeel-history-model` that must detect it, and the property that fails there.
    pub model: Option<(&'static str, &'static str)>,
    /// The unit test that must detect it, if no simulated member can cause its situation.
    pub test: Option<&'static str>,
    /// The scenarios that must detect it.
    pub scenarios: &'static [ScenarioTest],
}

/// A scenario that must fail with a mutant and pass without it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScenarioTest {
    /// The path below `scenarios/`, without `.toml`.
    pub scenario: &'static str,
    /// The checker or expectation that must fail, or `panic`.
    pub check: &'static str,
    /// The seed to try first.
    pub seed: u64,
    /// Further seeds that must pass without the mutant.
    pub controls: Option<Range<u64>>,
    /// The matrix cells to run, in the syntax of `--cell`. `None` runs all of them.
    pub cell: Option<&'static str>,
}

pub(crate) const fn known(source: &'static str) -> Origin {
    adapted(source, "")
}

/// A known bug that Evenkeel's design rules out, so that the mutant is its closest equivalent.
pub(crate) const fn adapted(source: &'static str, relative: &'static str) -> Origin {
    Origin::Known { source, relative }
}

pub(crate) const fn scenario(scenario: &'static str, check: &'static str) -> ScenarioTest {
    ScenarioTest { scenario, check, seed: 0, controls: None, cell: None }
}

impl ScenarioTest {
    pub(crate) const fn seed(self, seed: u64) -> ScenarioTest {
        ScenarioTest { seed, ..self }
    }

    pub(crate) const fn controls(self, seeds: Range<u64>) -> ScenarioTest {
        ScenarioTest { controls: Some(seeds), ..self }
    }

    pub(crate) const fn cell(self, cell: &'static str) -> ScenarioTest {
        ScenarioTest { cell: Some(cell), ..self }
    }
}

/// Defines [`Mutant`] and the catalog from the rows of the table.
macro_rules! mutant_table {
    ($(
        $variant:ident = $number:literal, $name:literal, $origin:expr, $description:literal
        $(, gate $gate:tt)? $(, model $model:tt)? $(, test($test:literal))?
        $(, scenario $scenario:tt $(.$option:ident $value:tt)*)*;
    )+) => {
        /// A deliberate bug for mutation testing.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum Mutant {
            $(
                #[doc = concat!("`", $name, "`: ", $description, ".")]
                $variant = $number,
            )+
        }

        /// All mutants. The known bugs come first, with the most valuable ones at the top.
        pub const CATALOG: &[MutantInfo] = &[$(
            MutantInfo {
                name: $name,
                mutant: Mutant::$variant,
                about: $description,
                origin: $origin,
                gate: [$($gate)?].first().copied(),
                model: [$($model)?].first().copied(),
                test: [$($test)?].first().copied(),
                scenarios: &[$(scenario $scenario $(.$option $value)*),*],
            },
        )+];

        impl Mutant {
            /// Returns the name that scenarios use for this mutant.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Mutant::$variant => $name,)+
                }
            }

            /// Returns what this mutant does wrong.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Mutant::$variant => $description,)+
                }
            }
        }
    };
}

pub(crate) use mutant_table;
