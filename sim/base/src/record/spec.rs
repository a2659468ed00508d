//! The programs of a run, and the options that apply to them.

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_scenario::verb::Name;
use evenkeel_scenario::{Action, Resolved};
use serde::{Deserialize, Serialize};

use super::program::Baseline;

/// One program.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Program {
    /// Its name. Its instances are called `NAME1`, `NAME2` and so on, or just `NAME` if there is one.
    pub name: String,
    /// The number of instances.
    pub count: u64,
    /// The command line. It is empty for a program that the user starts separately.
    pub command: Vec<String>,
    /// Whether the run ends without waiting for this program.
    pub is_background: bool,
}

/// The programs of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// The programs.
    pub programs: Vec<Program>,
    /// Whether a warning fails the run.
    pub is_strict: bool,
    /// How long the programs get to catch up after the faults.
    pub recovery: Duration,
    /// Whether the run lasts until the programs have exited.
    pub waits: bool,
    /// Whether an instance that fails is started again instead of failing the run.
    pub restarts: bool,
    /// Whether the run has no end of its own, and takes its steps from the control socket.
    pub is_interactive: bool,
    /// The file that receives the output of all instances. By default, each real instance has a log file of its own, and
    /// the output of a simulated one is discarded.
    pub output: Option<PathBuf>,
    /// The time after the faults in which the programs must exit.
    pub timeout: Option<Duration>,
    /// The exceptions from `is_strict`.
    pub rules: Vec<Rule>,
    /// What the programs do without faults.
    pub baseline: Option<Baseline>,
    /// Whether the run lasts until the programs have shown all their kinds of call.
    pub explores: bool,
    /// The shell command that prepares the cluster.
    pub setup: Option<String>,
    /// The shell command that succeeds once the programs are ready for faults.
    pub ready: Option<String>,
    /// The names and passwords of the users. If there are any, authentication is enabled.
    pub users: Vec<(String, String)>,
}

/// Decides whether a warning fails a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rule {
    /// The name of the warning.
    pub warning: String,
    /// The rule applies if the warning's first key has this prefix.
    pub prefix: String,
    /// Whether the warning fails the run. Otherwise it is not reported.
    pub is_denied: bool,
}

impl Rule {
    /// Returns the rule as an option of `evenkeel-live`.
    pub fn option(&self) -> String {
        let flag = if self.is_denied { "deny" } else { "allow" };
        let colon = if self.prefix.is_empty() { "" } else { ":" };
        format!("--{flag}={}{colon}{}", self.warning, self.prefix)
    }
}

impl Spec {
    /// The default for [`Spec::recovery`].
    pub const RECOVERY: Duration = Duration::from_secs(10);
    /// The maximum number of instances of all programs together.
    pub const INSTANCES_MAX: u64 = 32;
    /// The failure of a program that the run has waited for in vain.
    pub const UNFINISHED: &str = "has still not exited";
    /// The largest revision bump of a restore. The history has an entry for each revision.
    const BUMP_MAX: u64 = 1_000_000;

    /// Returns whether the rule with the longest prefix denies a warning about `key`, if there is a rule.
    pub fn is_denied(&self, warning: &str, key: &[u8]) -> Option<bool> {
        let rules = self.rules.iter().filter(|it| it.warning == warning && key.starts_with(it.prefix.as_bytes()));
        rules.map(|it| (it.prefix.len(), it.is_denied)).max().map(|(_, is_denied)| is_denied)
    }

    /// Returns the index of the program, the number and the name of each instance.
    pub fn instances(&self) -> impl Iterator<Item = (usize, u64, String)> {
        self.programs.iter().enumerate().flat_map(|(index, Program { name, count, .. })| {
            (1..=*count)
                .map(move |number| (index, number, if *count == 1 { name.clone() } else { format!("{name}{number}") }))
        })
    }

    /// Returns the indexes of the instances that a step's `instance` argument selects.
    pub fn select(&self, wanted: Option<&Name>) -> Vec<usize> {
        let is_meant = |(program, _, name): &(usize, u64, String)| {
            wanted.is_none_or(|Name(wanted)| wanted == name || *wanted == self.programs[*program].name)
        };
        self.instances().enumerate().filter(|(_, instance)| is_meant(instance)).map(|(index, _)| index).collect()
    }

    /// Checks the names and the numbers of instances.
    pub fn validate(&self) -> Result<(), String> {
        let total = self.programs.iter().map(|program| program.count).fold(0, u64::saturating_add);
        if !(1..=Spec::INSTANCES_MAX).contains(&total) {
            return Err(format!("a run needs between 1 and {} instances, but has {total}", Spec::INSTANCES_MAX));
        }
        let names: Vec<String> = self.instances().map(|(.., name)| name).collect();
        for (index, name) in names.iter().enumerate() {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_';
            if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(is_valid) {
                return Err(format!(
                    "the program name {name:?} must be a letter followed by letters, digits and underscores"
                ));
            } else if names[..index].contains(name) {
                return Err(format!("two instances are called {name}: give the programs different names"));
            }
        }
        Ok(())
    }

    /// Returns why a step cannot be carried out while these programs run, if there is a reason.
    pub fn obstacle(&self, action: &Action) -> Option<String> {
        match action {
            Action::Restore(step) => (!(1..=Spec::BUMP_MAX).contains(&step.bump_revision))
                .then(|| format!("with a program, it needs a `bump_revision` between 1 and {}", Spec::BUMP_MAX)),
            Action::Users(_)
            | Action::Permit(_)
            | Action::PauseClients(_)
            | Action::Archive(_)
            | Action::Backup(_)
            | Action::Recover(_) => Some("it needs the scenario's own clients, which the program replaces".to_owned()),
            Action::Corrupt(_) | Action::Move(_) | Action::Drill(_) | Action::Operate(_) | Action::Misbehave(_) => {
                Some("it cannot be combined with a program".to_owned())
            }
            Action::DiskStep(step) if step.put_back.is_some() => {
                Some("it cannot be combined with a program".to_owned())
            }
            Action::PauseInstance(_) | Action::RestartInstance(_)
                if self.programs.iter().all(|it| it.command.is_empty()) =>
            {
                Some("the program was started separately".to_owned())
            }
            _ => action.instance()?.filter(|name| self.select(Some(name)).is_empty()).map(|Name(name)| {
                let known: Vec<String> = self.instances().map(|(.., name)| name).collect();
                format!("there is no instance or program `{name}`; the instances are {}", known.join(", "))
            }),
        }
    }

    /// Removes from a scenario its clients, and the expectations and checks that need them.
    pub fn replace_clients(resolved: &mut Resolved) {
        const KEPT: [&str; 5] = ["no_panic", "panic", "raft", "state-hash", "leaders_per_term"];
        resolved.clients.clear();
        resolved.expects.clear();
        let unwanted = evenkeel_scenario::defaults::check_names().filter(|name| !KEPT.contains(name));
        resolved.opt_out.extend(unwanted.map(str::to_owned));
    }
}
