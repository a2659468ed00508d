//! A complete scenario file: its parsing and validation, and access to its cells and seeds.

use crate::client::{self, ClientSpec};
use crate::cluster::{self, Cluster, ClusterSpec};
use crate::decision::Decisions;
use crate::defaults::check_names;
use crate::expect::{self, ExpectSpec};
use crate::expr::{CONSTANTS, eval};
use crate::field::{Field, ResolveContext, Scalar, Setting};
use crate::flags::timing::{self, Timing};
use crate::flags::{LIMITS_KEY, Section};
use crate::matrix::{self, Base, Cell, Matrix, Param};
use crate::paths::{self, is_path};
use crate::problem::{Problem, Source, unknown};
use crate::read::{Cx, Names, Reader};
use crate::renamed::{FAILPOINTS, PROBES};
use crate::select::{Bound, Selector, is_reserved};
use crate::sites;
use crate::step::{self, StepSpec, TriggerSpec, check_unique};
use crate::swarm::SwarmSpec;
use crate::time::Nanos;
use crate::tree::{self, Entry, Node, Tree};
use crate::value::Value;
use crate::verb::{ActionSpec, covers};
use std::collections::BTreeMap;
use std::ops::Range;

/// The newest version of the scenario language. Version 1 differs only in that `indirect_paths` is false by default.
pub const VERSION: i64 = 2;
/// The range of seeds that a scenario runs in each cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    /// The first seed.
    pub first: u64,
    /// The number of seeds.
    pub count: u64,
}

/// The seeds of a file that has no `[seeds]` section.
const SEEDS_DEFAULT: Seeds = Seeds { first: 0, count: 100 };

/// A parsed and validated scenario file.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The scenario's name.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    /// The default expectations to disable.
    pub opt_out: Vec<String>,
    /// The cluster's settings.
    pub cluster: ClusterSpec,
    /// The matrix parameters.
    pub params: Vec<Param>,
    /// The seeds to run.
    pub seeds: Seeds,
    /// The duration of a run, if the file sets it.
    pub run_for: Option<Setting<Nanos>>,
    /// The time after `quiesce` at which a run may end early, if the file sets it.
    pub settle: Option<Setting<Nanos>>,
    /// The client groups.
    pub clients: Vec<ClientSpec>,
    /// The steps.
    pub steps: Vec<StepSpec>,
    /// The settings for random fault injection.
    pub swarm: Option<SwarmSpec>,
    /// The expectations that the file defines.
    pub expects: Vec<ExpectSpec>,
    pub(crate) source: Source,
    /// The failpoints that the file refers to, with their positions.
    points: Vec<(String, Range<usize>)>,
    /// Settings with a fixed value, for comparisons between cells.
    pub(crate) constants: BTreeMap<String, Value>,
    /// The settings that the matrix parameters change.
    pub(crate) matrix: Matrix,
    /// The file as it was read.
    pub(crate) root: Node,
    /// The scenario for each combination of the values of the matrix's paths, if there are several. This one is like the first.
    pub(crate) variants: Vec<Scenario>,
}

impl Scenario {
    /// Parses and validates a file. `file_name` is used only in error messages. On failure, it returns all errors in
    /// file order.
    pub fn parse(source: &str, file_name: &str) -> Result<Scenario, Vec<Problem>> {
        let source = Source { file: file_name.to_owned(), text: source.to_owned() };
        let mut variants = Vec::new();
        let mut problems = Vec::new();
        for root in paths::variants(&source, tree::parse(&source)?)? {
            let mut cx = Cx { source: &source, problems: Vec::new(), names: Names::default(), points: Vec::new() };
            let scenario = read(&mut cx, &root);
            assert!(scenario.is_some() || !cx.problems.is_empty(), "a file was rejected without an error");
            variants.extend(scenario);
            add_new(&mut problems, cx.problems);
        }
        problems.sort_by_key(|problem| (problem.line, problem.column));
        match variants.len() {
            _ if !problems.is_empty() => Err(problems),
            1 => Ok(variants.remove(0)),
            _ => Ok(Scenario { variants: variants.clone(), ..variants.remove(0) }),
        }
    }

    /// Returns the scenario that has the values of the cell's paths in place, unless that is this one.
    pub(crate) fn variant(&self, cell: &Cell) -> Option<&Scenario> {
        let mut place = 0;
        for param in self.params.iter().filter(|param| is_path(&param.name)) {
            let value = param.values.iter().position(|value| Some(value) == cell.get(&param.name))?;
            place = place * param.values.len() + value;
        }
        self.variants.get(place)
    }

    /// Adds the problems that `check` finds in the variants.
    fn with_variants(&self, mut own: Vec<Problem>, check: impl Fn(&Scenario) -> Vec<Problem>) -> Vec<Problem> {
        self.variants.iter().for_each(|variant| add_new(&mut own, check(variant)));
        own
    }

    /// Returns why the real server cannot run with the settings of a cell, which the simulator accepts.
    pub fn server_refusal(&self, cell: &Cell) -> Option<String> {
        timing::refusal(&self.variant(cell).unwrap_or(self).cluster_in(cell))
    }

    /// Returns the file name that was passed to `parse`.
    pub fn file(&self) -> &str {
        &self.source.file
    }

    /// Returns all matrix cells in file order. A scenario without a matrix has one empty cell.
    pub fn cells(&self) -> Vec<Cell> {
        matrix::cells(&self.params)
    }

    /// Returns the seeds to run in each cell.
    pub fn seed_range(&self) -> Range<u64> {
        self.seeds.first..self.seeds.first.saturating_add(self.seeds.count)
    }

    /// Returns an error for each mutant that is not in `mutants` and each switch that is not in `switches`.
    pub fn check_mutants(&self, mutants: &[&str], switches: &[&str]) -> Vec<Problem> {
        let mut problems = self.cluster.mutants.check(&self.source, "mutant", mutants);
        problems.extend(self.cluster.switches.check(&self.source, "switch", switches));
        self.with_variants(problems, |variant| variant.check_mutants(mutants, switches))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_mutants`")]
    pub fn check_planted(&self, mutants: &[&str], switches: &[&str]) -> Vec<Problem> {
        self.check_mutants(mutants, switches)
    }

    /// Turns each matrix parameter that would set a limit below its minimum into one that sets nothing, and causes a warning.
    /// Earlier releases ran such files. `known` is as for [`Scenario::check_limits`].
    pub fn free_invalid_limits(&mut self, known: &[(&str, u64)]) {
        self.matrix.free_invalid_limits(&self.source, known);
        self.variants.iter_mut().for_each(|variant| variant.free_invalid_limits(known));
    }

    /// Returns an error for each limit that is unknown or below its minimum. `known` lists the names and minimums.
    pub fn check_limits(&self, known: &[(&str, u64)]) -> Vec<Problem> {
        let specs = [&self.cluster].into_iter().chain(self.matrix.specs(LIMITS_KEY));
        let problems = specs.flat_map(|spec| spec.limits.check(&self.source, known));
        self.with_variants(problems.collect(), |variant| variant.check_limits(known))
    }

    /// Returns an error for each failpoint name or pattern that matches none of the `known` failpoints.
    pub fn check_failpoints(&self, known: &[&str]) -> Vec<Problem> {
        let is_known =
            |name: &str| known.iter().any(|point| covers(FAILPOINTS.current(name), FAILPOINTS.current(point)));
        let unknown_names = self.points.iter().filter(|(name, _)| !is_known(name));
        let problems = unknown_names.map(|(name, span)| {
            let message = unknown("failpoint", name, known.iter().copied());
            self.source.problem(span.clone(), message)
        });
        self.with_variants(problems.collect(), |variant| variant.check_failpoints(known))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_failpoints`")]
    pub fn check_points(&self, known: &[&str]) -> Vec<Problem> {
        self.check_failpoints(known)
    }

    /// Returns an error for each step that is due only after `quiesce` and therefore never fires.
    ///
    /// This check is separate from `parse` because a saved run may contain such steps after it has been shrunk.
    pub fn check_unreachable_steps(&self) -> Vec<Problem> {
        let is_quiesce = |step: &&StepSpec| matches!(step.action, ActionSpec::Quiesce(_)) && step.only.is_none();
        let quiesce_steps: Vec<&StepSpec> = self.steps.iter().filter(is_quiesce).collect();
        let ends = |step: &&StepSpec| match &step.trigger {
            TriggerSpec::At(at) => at.extremes().into_iter().max().copied(),
            TriggerSpec::After(..) | TriggerSpec::When { .. } => None,
        };
        let end = quiesce_steps.iter().filter_map(ends).min();
        let never = |step: &&StepSpec| match &step.trigger {
            TriggerSpec::At(at) => at.extremes().into_iter().min().zip(end.as_ref()).is_some_and(|(at, end)| end < at),
            TriggerSpec::After(event, _) => quiesce_steps
                .iter()
                .any(|quiesce| event.name == quiesce.action.verb() || event.step.as_ref() == Some(&quiesce.id)),
            TriggerSpec::When { .. } => false,
        };
        let problem = |step: &StepSpec| {
            let place = step.verb_at.start..step.verb_at.end;
            self.source.problem(place, "this step never fires: no step starts after `quiesce`")
        };
        self.with_variants(self.steps.iter().filter(never).map(problem).collect(), Scenario::check_unreachable_steps)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_unreachable_steps`")]
    pub fn check_moments(&self) -> Vec<Problem> {
        self.check_unreachable_steps()
    }

    /// Returns the cluster's settings in one cell.
    pub(crate) fn cluster_in(&self, cell: &Cell) -> ClusterSpec {
        let mut spec = self.cluster.clone();
        self.matrix.apply(cell, &mut spec);
        spec
    }

    /// Returns whether a step or expectation with this `only` condition applies in `cell`.
    pub(crate) fn takes_part(only: Option<&crate::expr::Expr>, cell: &Cell) -> bool {
        only.is_none_or(|only| eval::cell_condition(only, &cell.values()))
    }
}

fn add_new(problems: &mut Vec<Problem>, mut more: Vec<Problem>) {
    more.retain(|problem| !problems.contains(problem));
    problems.extend(more);
}

/// Returns the settings of a resolved cluster that expressions can refer to.
pub(crate) fn constants(cluster: &Cluster) -> BTreeMap<String, Value> {
    let number = |n: u64| Value::Number(n as f64);
    let value = |name: &str| match name {
        "nodes" => number(cluster.nodes),
        "tick" => Value::Duration(cluster.tick),
        "election_ticks" => number(cluster.election_ticks),
        "heartbeat_ticks" => number(cluster.heartbeat_ticks),
        "snapshot_count" => number(cluster.snapshot_count),
        "snapshot_catchup" => number(cluster.snapshot_catchup),
        "checkpoint_every" => number(cluster.checkpoint_every),
        "pre_vote" => Value::Bool(cluster.pre_vote),
        "check_quorum" => Value::Bool(cluster.check_quorum),
        "tick_advance" => Value::Bool(cluster.tick_advance),
        _ => unreachable!("{name} is listed as a constant but has no value"),
    };
    CONSTANTS.iter().map(|(name, _)| ((*name).to_owned(), value(name))).collect()
}

/// Returns the tables of the array `[[name]]`.
fn tables<'n>(cx: &mut Cx<'_>, root: &mut Reader<'n>, name: &str) -> &'n [Node] {
    match root.get(name) {
        None => &[],
        Some(Node { tree: Tree::List(items), .. }) => items,
        Some(node) => {
            cx.problem(
                node.span.clone(),
                format!("write [[{name}]], with double brackets: this section is an array of tables"),
            );
            &[]
        }
    }
}

fn read(cx: &mut Cx<'_>, node: &Node) -> Option<Scenario> {
    let mut root = Reader::new(cx, node, "the file")?;
    let version = read_version(cx, &mut root);
    let name = root.need(cx, "name").and_then(|node| cx.text(node, "a name").map(str::to_owned));
    let about = root.get("about").map_or(Some(String::new()), |node| cx.text(node, "a sentence").map(str::to_owned));
    let opt_out = root.get("opt_out").map_or(Some(Vec::new()), |node| read_opt_out(cx, node));

    let empty = Node { span: 0..0, tree: Tree::Table(Vec::new()) };
    let written = Section(root.get("cluster").unwrap_or(&empty));
    let cluster_node = &written.translated(cx);
    let timing = Timing::read(cx, written);
    let mut cluster = read_cluster(cx, cluster_node, version);
    cluster.iter_mut().for_each(|cluster| timing.apply(cluster));
    let fallback = Cluster::defaults().expect("every key of the cluster has a default").open();
    let base = cluster.clone().unwrap_or(fallback);
    let matrix_node = root.get("matrix");
    let matrix = matrix::read(cx, matrix_node.unwrap_or(&empty), Base { section: written, spec: &base, timing });
    let is_matrix_valid = matrix.is_some();
    let matrix = matrix.unwrap_or_default();
    let params = matrix.params.clone();
    written.check_compaction_mode(cx, matrix_node);

    // Collect the names that later sections can refer to.
    let clients = tables(cx, &mut root, "client");
    let steps = tables(cx, &mut root, "step");
    let expects = tables(cx, &mut root, "expect");
    let step_ids = step::step_ids(steps);
    let constants = fixed_constants(&base, &matrix);
    let specs = if matrix.varies("nodes") { matrix.specs("nodes").collect() } else { vec![&base] };
    let sizes = || specs.iter().flat_map(|spec| spec.nodes.extremes()).copied();
    let added = steps.iter().map(|step| members_added(cx.source, step)).fold(0, u64::saturating_add);
    cx.names = Names {
        nodes: sizes().min().unwrap_or(1).saturating_add(added),
        nodes_max: sizes().max().unwrap_or(1).saturating_add(added),
        clients: ids(clients).into_iter().map(|(id, _)| id).collect(),
        steps: step_ids.clone(),
        verbs: values_of(steps, "do").into_iter().map(|(verb, _)| verb).collect(),
        bound: bound_names(steps),
        params: params.clone(),
        constants: constants.clone(),
    };
    if cluster.is_some() {
        sites::check(cx, cluster_node, &base);
    }
    let sites = base.sites.clone().or_else(|| sites::read_despite_problems(cx, cluster_node));
    cx.names.bound.extend(sites.iter().flat_map(sites::Sites::selectors));
    check_ids(cx, clients, steps, expects);
    check_users(cx, clients, steps);
    check_mutant_selectors(cx, cluster_node);
    cluster::check_direct_only(cx, cluster_node, &base);

    let seeds = root.get("seeds").map_or(Some(SEEDS_DEFAULT), |node| read_seeds(cx, node));
    let run = root.get("run").map_or(Some((None, None)), |node| read_run(cx, node));
    let swarm = root.get("swarm").map_or(Some(None), |node| <crate::swarm::Swarm as Field>::read(cx, node).map(Some));
    let tables = (clients, steps);
    let clients: Vec<_> = clients.iter().map(|node| client::read(cx, node)).collect();
    let steps: Vec<_> = steps.iter().zip(&step_ids).map(|(node, id)| step::read(cx, node, id)).collect();
    crate::permissions::check_ranges(cx, &with_tables(tables.0, &clients), &with_tables(tables.1, &steps));
    let expects: Vec<_> = expects.iter().map(|node| expect::read(cx, node)).collect();
    root.finish(cx);
    is_matrix_valid.then_some(())?;
    let (run_for, settle) = run?;
    Some(Scenario {
        name: name?,
        about: about?,
        opt_out: opt_out?,
        cluster: cluster?,
        params,
        seeds: seeds?,
        run_for,
        settle,
        clients: clients.into_iter().collect::<Option<_>>()?,
        steps: steps.into_iter().collect::<Option<_>>()?,
        swarm: swarm?,
        expects: expects.into_iter().collect::<Option<_>>()?,
        source: cx.source.clone(),
        points: cx.points.clone(),
        constants,
        matrix,
        root: node.clone(),
        variants: Vec::new(),
    })
}

/// Pairs each valid item with the table that it was read from.
fn with_tables<'a, T>(tables: &'a [Node], items: &'a [Option<T>]) -> Vec<(&'a Node, &'a T)> {
    tables.iter().zip(items).filter_map(|(table, item)| Some((table, item.as_ref()?))).collect()
}

/// Returns the largest number of members that a step can add. Errors in the step are reported when it is parsed.
fn members_added(source: &Source, step: &Node) -> u64 {
    let cx = &mut Cx { source, problems: Vec::new(), names: Names::default(), points: Vec::new() };
    let Some(mut step) = Reader::new(cx, step, "[[step]]") else { return 0 };
    let changes = step.get("change").and_then(|node| cx.texts(node, "a change")).unwrap_or_default();
    let repeat = step.get("repeat").and_then(|node| <step::Repeat as Field>::read(cx, node));
    let times = repeat.and_then(|repeat| repeat.times.extremes().into_iter().max().copied()).unwrap_or(1);
    if changes.iter().any(|(change, _)| change.starts_with("add")) { times } else { 0 }
}

fn read_version(cx: &mut Cx<'_>, root: &mut Reader<'_>) -> i64 {
    match root.get("scn") {
        None => cx.problem(0..1, format!("a scenario must begin with `scn = {VERSION}`, the version of the language")),
        Some(Node { tree: Tree::Integer(version @ 1..=VERSION), .. }) => return *version,
        Some(node) => {
            cx.problem(node.span.clone(), format!("unsupported version of the language: write `scn = {VERSION}`"))
        }
    }
    VERSION
}

fn read_opt_out(cx: &mut Cx<'_>, node: &Node) -> Option<Vec<String>> {
    let names = cx.texts(node, "a list of default expectations")?;
    for (name, node) in &names {
        if !check_names().any(|known| known == PROBES.old(name)) {
            let message = unknown("default expectation", name, check_names().map(|known| PROBES.current(known)));
            cx.problem(node.span.clone(), message);
        }
    }
    Some(names.into_iter().map(|(name, _)| PROBES.old(name).to_owned()).collect())
}

fn read_cluster(cx: &mut Cx<'_>, node: &Node, version: i64) -> Option<ClusterSpec> {
    // The selectors of mutants are checked against the cluster size later, once the matrix is known.
    cx.names.nodes = cluster::NODES_MAX;
    let mut spec = <Cluster as Field>::read(cx, node)?;
    let mut reader = Reader::new(cx, node, "[cluster]")?;
    if version == 1 && reader.entry("indirect_paths").is_none() {
        spec.indirect_paths = Field::open(false);
    }
    cluster::check_limits(cx, &mut reader, &spec);
    Some(spec)
}

/// Parses `mutants` and `switches` again, now that the smallest cluster size is known.
fn check_mutant_selectors(cx: &mut Cx<'_>, cluster: &Node) {
    let before = cx.problems.len();
    let Tree::Table(entries) = &cluster.tree else { return };
    for entry in entries.iter().filter(|entry| entry.key == "mutants" || entry.key == "switches") {
        <cluster::MutantList as Field>::read(cx, &entry.value);
    }
    let (earlier, again) = cx.problems.split_at(before);
    let fresh: Vec<Problem> = again.iter().filter(|problem| !earlier.contains(problem)).cloned().collect();
    cx.problems.truncate(before);
    cx.problems.extend(fresh);
}

/// Returns the constants that have the same value in every run, because they are neither random nor matrix parameters.
fn fixed_constants(base: &ClusterSpec, matrix: &Matrix) -> BTreeMap<String, Value> {
    let cell = Cell::default();
    let mut decisions = Decisions::new(0);
    let drawn = base.draw(&mut ResolveContext { decisions: &mut decisions, cell: &cell }, "cluster");
    let mut constants = constants(&drawn);
    constants.retain(|name, _| {
        let label = format!("cluster.{name}");
        !matrix.varies(name) && !decisions.drawn().any(|(drawn, _)| drawn == label)
    });
    constants
}

fn read_seeds(cx: &mut Cx<'_>, node: &Node) -> Option<Seeds> {
    let mut reader = Reader::new(cx, node, "[seeds]")?;
    let count = reader.need(cx, "count").and_then(|node| {
        let count = u64::read_one(cx, node)?;
        if count == 0 {
            cx.problem(node.span.clone(), "count must be at least 1");
        }
        Some(count)
    });
    let first = reader.get("first").map_or(Some(0), |node| u64::read_one(cx, node));
    reader.finish(cx);
    Some(Seeds { first: first?, count: count? })
}

/// The duration of a run and its `settle` time.
type Played = (Option<Setting<Nanos>>, Option<Setting<Nanos>>);

fn read_run(cx: &mut Cx<'_>, node: &Node) -> Option<Played> {
    let mut reader = Reader::new(cx, node, "[run]")?;
    let positive = |cx: &mut Cx<'_>, node: &Node, message: &str| {
        let length = <Nanos as Field>::read(cx, node)?;
        if length.extremes().into_iter().any(|length| *length <= Nanos::ZERO) {
            cx.problem(node.span.clone(), message);
        }
        Some(length)
    };
    let length = reader.need(cx, "for").and_then(|node| positive(cx, node, "a run must be longer than 0s"));
    let settle = match reader.get("settle") {
        Some(node) => positive(cx, node, "`settle` must be longer than 0s").map(Some),
        None => Some(None),
    };
    reader.finish(cx);
    Some((Some(length?), settle?))
}

/// Returns the string value of `key` from each table that has one.
fn values_of(nodes: &[Node], key: &str) -> Vec<(String, Range<usize>)> {
    let text = |node: &Node| {
        let Tree::Table(entries) = &node.tree else { return None };
        let entry = entries.iter().find(|entry| entry.key == key)?;
        match &entry.value.tree {
            Tree::Text(text) => Some((text.clone(), entry.value.span.clone())),
            _ => None,
        }
    };
    nodes.iter().filter_map(text).collect()
}

fn ids(nodes: &[Node]) -> Vec<(String, Range<usize>)> {
    values_of(nodes, "id")
}

fn check_ids(cx: &mut Cx<'_>, clients: &[Node], steps: &[Node], expects: &[Node]) {
    let clients = ids(clients);
    let steps = ids(steps);
    check_unique(cx, "client id", &clients);
    check_unique(cx, "step id", &steps);
    check_unique(cx, "expect id", &ids(expects));
    for (id, span) in clients.iter().chain(&steps) {
        if is_reserved(id) {
            cx.problem(span.clone(), format!("\"{id}\" is already a selector: choose another id"));
        }
    }
}

/// Checks that a `users` step creates the users that are named, and that `permit` changes only stated permissions.
fn check_users(cx: &mut Cx<'_>, clients: &[Node], steps: &[Node]) {
    if !values_of(steps, "do").iter().any(|(verb, _)| verb == "users") {
        for (user, span) in values_of(clients, "user").into_iter().filter(|(user, _)| user != "root") {
            cx.problem(span, format!("no step creates the user \"{user}\": add a step with `do = \"users\"`"));
        }
    } else {
        for client in clients {
            if let Tree::Table(keys) = &client.tree
                && let Some(proxy) =
                    keys.iter().find(|it| it.key == "proxy" && !matches!(it.value.tree, Tree::Bool(false)))
                && keys.iter().all(|it| it.key != "user")
            {
                cx.problem(
                    proxy.key_span.clone(),
                    "root's certificate does not pass a proxy: give this group a `user`",
                );
            }
        }
    }
    let states =
        |node: &&Node| matches!(&node.tree, Tree::Table(keys) if keys.iter().any(|it| it.key == "permissions"));
    let stated: Vec<_> =
        clients.iter().filter(states).flat_map(|it| values_of(std::slice::from_ref(it), "user")).collect();
    for (user, span) in values_of(steps, "user") {
        if stated.iter().all(|(known, _)| *known != user) && !cx.names.bound.iter().any(|bound| bound.name == "user") {
            cx.problem(span, format!("no client group has `user = \"{user}\"` together with `permissions`"));
        }
    }
}

/// Returns the names that `bind` steps define.
fn bound_names(steps: &[Node]) -> Vec<Bound> {
    const COMMON: &[&str] = &["id", "only", "at", "after", "when", "delay", "nth", "repeat", "do"];
    let names = |step: &Node| -> Vec<(String, String)> {
        let Tree::Table(entries) = &step.tree else { return Vec::new() };
        let binds = entries
            .iter()
            .any(|entry| entry.key == "do" && matches!(&entry.value.tree, Tree::Text(verb) if verb == "bind"));
        let names = entries.iter().filter(|entry| binds && !COMMON.contains(&entry.key.as_str()));
        let text = |entry: &Entry| if let Tree::Text(text) = &entry.value.tree { text.clone() } else { String::new() };
        names.map(|entry| (entry.key.clone(), text(entry))).collect()
    };
    let mut bound: Vec<Bound> = Vec::new();
    for (name, text) in steps.iter().flat_map(names) {
        let many = Selector::text_means_several(&text, &bound);
        bound.push(Bound { name, many });
    }
    bound
}
