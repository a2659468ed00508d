//! The `[matrix]` section: parameters, their values, and the cells that their combinations form.

use crate::cluster::{self, Cluster, ClusterSpec};
use crate::decision::Decisions;
use crate::expr::CONSTANTS;
use crate::field::{Field, ResolveContext, Scalar, quote};
use crate::flags::table::Target;
use crate::flags::timing::{self, Timing};
use crate::flags::{self, LIMITS_KEY, Section};
use crate::paths::is_path;
use crate::problem::Source;
use crate::read::{Cx, Reader, is_ident};
use crate::registry::{Kind, find_function, find_probe};
use crate::renamed::KEYS;
use crate::select::is_reserved;
use crate::time::Nanos;
use crate::tree::{Entry, Node, Tree};
use crate::value::Value;
use std::collections::BTreeMap;
use std::fmt;

pub use crate::flags::with_underscores;

/// The maximum number of cells in a matrix.
pub const CELLS_MAX: usize = 1_000;

/// One value of a parameter.
#[derive(Clone, Debug, PartialEq)]
pub struct ParamValue {
    /// The value as expressions see it.
    pub value: Value,
    /// TOML that parses back to the value.
    pub literal: String,
}

impl ParamValue {
    /// Returns the value without quotes, as it appears in `link.VALUE` keys and in tables.
    pub fn plain(&self) -> String {
        match &self.value {
            Value::Text(text) => text.clone(),
            other => other.to_string(),
        }
    }
}

/// A matrix parameter. One that has the name of a `[cluster]` key or of a server flag, or the path of any value, also sets it.
#[derive(Clone, Debug, PartialEq)]
pub struct Param {
    /// The parameter's name.
    pub name: String,
    /// The parameter's values in file order.
    pub values: Vec<ParamValue>,
}

/// One combination of parameter values, with the parameters in file order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Cell(pub Vec<(String, ParamValue)>);

impl Cell {
    /// The value of a parameter.
    pub fn get(&self, name: &str) -> Option<&ParamValue> {
        self.0.iter().find(|(param, _)| param == name).map(|(_, value)| value)
    }

    /// The values by name, for expressions.
    pub fn values(&self) -> BTreeMap<String, Value> {
        self.0.iter().map(|(name, value)| (name.clone(), value.value.clone())).collect()
    }
}

impl fmt::Display for Cell {
    /// Formats the cell as in `pre_vote=true dir=deaf-leader`. The text is empty if there is no matrix.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (name, value)) in self.0.iter().enumerate() {
            let space = if i == 0 { "" } else { " " };
            write!(f, "{space}{name}={}", value.plain())?;
        }
        Ok(())
    }
}

/// Returns every combination of values, with the last parameter changing fastest. Without parameters, there is one
/// empty cell.
pub fn cells(params: &[Param]) -> Vec<Cell> {
    params.iter().fold(vec![Cell::default()], |cells, param| {
        let extend = |cell: &Cell, value: &ParamValue| {
            let mut cell = cell.clone();
            cell.0.push((param.name.clone(), value.clone()));
            cell
        };
        cells.iter().flat_map(|cell| param.values.iter().map(|value| extend(cell, value)).collect::<Vec<_>>()).collect()
    })
}

/// The effect of a parameter that is a setting.
#[derive(Clone, Debug)]
struct Overlay {
    /// The key of `[cluster]` that the parameter sets.
    key: String,
    /// One spec for each value, with that key set. The flags that [`Timing`] reads have none.
    specs: Vec<ClusterSpec>,
}

/// The parsed section.
#[derive(Clone, Debug, Default)]
pub(crate) struct Matrix {
    pub params: Vec<Param>,
    /// The parameters that are settings, by name.
    overlays: BTreeMap<String, Overlay>,
    /// The parameters that have the names of flags but do not set them, each with the reason.
    pub flag_problems: BTreeMap<String, String>,
    /// The timing flags of `[cluster]`.
    timing: Timing,
}

impl Matrix {
    /// Returns whether the parameter with this name is a setting.
    pub fn is_setting(&self, name: &str) -> bool {
        self.overlays.contains_key(name)
    }

    /// Returns whether a parameter sets this key of `[cluster]`.
    pub fn varies(&self, key: &str) -> bool {
        self.overlays.values().any(|it| it.key == key || it.specs.is_empty() && timing::KEYS.contains(&key))
    }

    /// Returns one spec for each value of the parameter that sets `key`.
    pub fn specs(&self, key: &str) -> impl Iterator<Item = &ClusterSpec> {
        self.overlays.values().filter(move |overlay| overlay.key == key).flat_map(|overlay| &overlay.specs)
    }

    /// Returns the values of the timing flags in a cell.
    pub fn timing_in(&self, cell: &Cell) -> Timing {
        self.timing.in_cell(cell, |name| self.is_setting(name))
    }

    /// Changes the settings that the parameters of `cell` set.
    pub fn apply(&self, cell: &Cell, spec: &mut ClusterSpec) {
        for (name, value) in &cell.0 {
            let Some(overlay) = self.overlays.get(name) else { continue };
            let param = self.params.iter().find(|param| param.name == *name).expect("the cell is of this matrix");
            let index = param.values.iter().position(|known| known == value).expect("the cell is of this matrix");
            match overlay.specs.get(index) {
                Some(own) if overlay.key == LIMITS_KEY => spec.limits.extend(&own.limits),
                Some(own) => _ = spec.copy_key(&overlay.key, own),
                None => self.timing_in(cell).apply(spec),
            }
        }
    }

    /// Makes a parameter such as `max_leases` a free one if one of its values is below the limit's minimum. See [`read`].
    pub fn free_invalid_limits(&mut self, source: &Source, known: &[(&str, u64)]) {
        self.overlays.retain(|name, overlay| {
            let was_free = |spec: &&ClusterSpec| spec.limits.first_flag(source).is_some_and(is_ident);
            let specs = overlay.specs.iter().filter(|_| overlay.key == LIMITS_KEY).filter(was_free);
            let problem = specs.flat_map(|spec| spec.limits.check(source, known)).next();
            self.flag_problems.extend(problem.as_ref().map(|problem| (name.clone(), problem.message.clone())));
            problem.is_none()
        });
    }

    /// Adds a parameter that is a key of `[cluster]` or a flag.
    fn add_setting(&mut self, cx: &mut Cx<'_>, entry: &Entry, base: Base<'_>) -> Option<()> {
        let name = entry.key.as_str();
        let cluster = base.section;
        if let Some(rival) = cluster.rival(cluster.names(), name) {
            let alias = if KEYS.old(rival) == KEYS.old(name) { String::new() } else { format!(", by `{rival}`") };
            cx.problem(
                entry.key_span.clone(),
                format!("{name} is also set in [cluster]{alias}: remove one of the two"),
            );
        }
        let mut specs = Vec::new();
        let param = read_param(cx, entry, |cx, item| match flags::find(name).map(|flag| flag.target) {
            Some(Target::Timing) => timing::read_milliseconds(cx, item).and(plain_value(item)),
            Some(Target::CompactionMode) => {
                cx.problem(item.span.clone(), format!("a matrix cannot vary `{name}`: set it in [cluster]"));
                None
            }
            _ => {
                let (value, spec) = read_setting_value(cx, &Entry { value: item.clone(), ..entry.clone() }, base)?;
                specs.push(spec);
                Some(value)
            }
        })?;
        self.overlays.insert(param.name.clone(), Overlay { key: cluster.key_of(name).to_owned(), specs });
        self.params.push(param);
        Some(())
    }

    /// Adds a parameter that only steps and expectations read, or whose value is already at its path.
    fn add_free(&mut self, cx: &mut Cx<'_>, entry: &Entry) -> Option<()> {
        let value = |cx: &mut Cx<'_>, item: &Node| {
            let literal = cx.source.text[item.span.clone()].to_owned();
            plain_value(item).or(Some(ParamValue { value: Value::Text(literal.clone()), literal }))
        };
        self.params.push(read_param(cx, entry, value)?);
        Some(())
    }
}

/// The rest of the file, as far as the matrix depends on it.
#[derive(Clone, Copy)]
pub(crate) struct Base<'a> {
    pub section: Section<'a>,
    pub spec: &'a ClusterSpec,
    pub timing: Timing,
}

/// Reads the section. Earlier releases accepted any values for a name such as `election_timeout`, so such parameters are
/// free ones if they cannot set their flags.
pub(crate) fn read(cx: &mut Cx<'_>, node: &Node, base: Base<'_>) -> Option<Matrix> {
    let before = cx.problems.len();
    let matrix = read_with(cx, node, base, |name| is_plain_key(name) || flags::find(name).is_some());
    let problems = cx.problems.split_off(before);
    let Some(first) = problems.first() else { return matrix };
    let fallback =
        read_with(cx, node, base, |name| is_plain_key(name) || flags::find(name).is_some() && !is_ident(name));
    if cx.problems.len() == before {
        let matrix = fallback?;
        let flags = matrix.params.iter().filter(|param| flags::find(&param.name).is_some());
        let flag_problems = flags.map(|param| (param.name.clone(), first.message.clone())).collect();
        return Some(Matrix { flag_problems, ..matrix });
    }
    cx.problems.truncate(before);
    cx.problems.extend(problems);
    matrix
}

fn is_plain_key(name: &str) -> bool {
    flags::is_key(name) && !flags::TABLE_KEYS.contains(&name)
}

fn read_with(cx: &mut Cx<'_>, node: &Node, base: Base<'_>, is_setting: fn(&str) -> bool) -> Option<Matrix> {
    let mut reader = Reader::new(cx, node, "[matrix]")?;
    let mut matrix = Matrix { timing: base.timing, ..Matrix::default() };
    let mut complete = true;
    for entry in reader.rest() {
        let added = match objection(entry, Section(node), base.section, is_setting) {
            Some(message) => {
                cx.problem(entry.key_span.clone(), message);
                None
            }
            None if is_setting(&entry.key) => matrix.add_setting(cx, entry, base),
            None => matrix.add_free(cx, entry),
        };
        complete &= added.is_some();
    }
    let count = matrix.params.iter().map(|param| param.values.len()).fold(1, usize::saturating_mul);
    if count > CELLS_MAX {
        cx.problem(node.span.clone(), format!("the matrix has {count} cells, more than {CELLS_MAX}"));
    } else if let Some(span) = Timing::span(Section(node)).or(Timing::span(base.section))
        && let Some(message) = cells(&matrix.params).iter().find_map(|cell| matrix.timing_in(cell).objection())
    {
        cx.problem(span, message);
    }
    complete.then_some(matrix)
}

/// Returns why a parameter cannot have its name.
fn objection(entry: &Entry, matrix: Section<'_>, cluster: Section<'_>, is_setting: fn(&str) -> bool) -> Option<String> {
    let name = entry.key.as_str();
    let clashes = |other: &str| match is_setting(name) && is_setting(other) {
        true => cluster.overlap(other, name),
        false => flags::with_underscores(other) == flags::with_underscores(name),
    };
    match matrix.names_before(entry).find(|other| clashes(other)) {
        Some(other) if flags::find(name).or(flags::find(other)).is_some() => Some(flags::given_twice(other, name)),
        Some(_) if is_setting(name) => Some(KEYS.given_twice(name)),
        Some(other) if is_path(name) => Some(flags::given_twice(other, name)),
        _ if is_setting(name) || is_path(name) => None,
        _ => objection_to_free(name),
    }
}

/// Returns why a name that is not a setting cannot be a free parameter either.
fn objection_to_free(name: &str) -> Option<String> {
    let taken = || format!("\"{name}\" cannot be a matrix parameter: use a name that expressions do not already use");
    if is_ident(name) {
        return (is_reserved(name) || find_probe(name).is_some() || find_function(name).is_some()).then(taken);
    }
    let advice = match flags::nearest_setting(name) {
        Some(near) => format!("did you mean \"{near}\"?"),
        None => "use a setting, or a name of letters, digits and _".to_owned(),
    };
    flags::not_simulated(name).or(Some(format!("\"{name}\" cannot be a matrix parameter: {advice}")))
}

fn read_param(
    cx: &mut Cx<'_>,
    entry: &Entry,
    mut read_value: impl FnMut(&mut Cx<'_>, &Node) -> Option<ParamValue>,
) -> Option<Param> {
    let Tree::List(items) = &entry.value.tree else { return cx.wrong_type(&entry.value, "a list of values") };
    if items.is_empty() {
        cx.problem(entry.value.span.clone(), "a matrix parameter needs at least one value");
        return None;
    }
    let mut values: Vec<ParamValue> = Vec::new();
    for item in items {
        let value = match &item.tree {
            Tree::List(_) | Tree::Table(_) | Tree::Other if !is_path(&entry.key) => {
                cx.wrong_type(item, "a string, number or boolean")?
            }
            _ => read_value(cx, item)?,
        };
        if values.contains(&value) {
            cx.problem(item.span.clone(), format!("the value {} is given twice", value.plain()));
        }
        let differs = |first: &ParamValue| std::mem::discriminant(&first.value) != std::mem::discriminant(&value.value);
        if !is_path(&entry.key) && values.first().is_some_and(differs) {
            cx.problem(item.span.clone(), "all values of a matrix parameter must have the same type");
        }
        values.push(value);
    }
    Some(Param { name: flags::with_underscores(&entry.key), values })
}

/// Returns a string, a number or a boolean as it is written.
fn plain_value(item: &Node) -> Option<ParamValue> {
    Some(match &item.tree {
        Tree::Text(text) => ParamValue { value: Value::Text(text.clone()), literal: quote(text) },
        Tree::Bool(value) => ParamValue { value: Value::Bool(*value), literal: value.to_string() },
        Tree::Integer(value) => ParamValue { value: Value::Number(*value as f64), literal: value.to_string() },
        Tree::Float(value) => ParamValue { value: Value::Number(*value), literal: value.toml() },
        Tree::List(_) | Tree::Table(_) | Tree::Other => return None,
    })
}

/// Parses one value of a parameter that sets a `[cluster]` key, using the type of that key.
fn read_setting_value(cx: &mut Cx<'_>, written: &Entry, base: Base<'_>) -> Option<(ParamValue, ClusterSpec)> {
    let entry = base.section.translate(cx, written)?;
    let item = &written.value;
    let node = Node { span: item.span.clone(), tree: Tree::Table(vec![entry.clone()]) };
    let overlay = <Cluster as Field>::read(cx, &node)?;
    let mut spec = base.spec.clone();
    spec.copy_key(&entry.key, &overlay);
    let mut reader = Reader::new(cx, &node, "[cluster]")?;
    cluster::check_limits(cx, &mut reader, &spec);
    let cell = Cell::default();
    let mut decisions = Decisions::new(0);
    let drawn = overlay.draw(&mut ResolveContext { decisions: &mut decisions, cell: &cell }, "cluster");
    if decisions.drawn().next().is_some() {
        cx.problem(item.span.clone(), "a matrix value must be fixed, not a range");
        return None;
    }
    let literal =
        drawn.literals().into_iter().find(|(key, _)| *key == KEYS.old(&entry.key)).and_then(|(_, literal)| literal)?;
    let is_duration = CONSTANTS.contains(&(&entry.key, Kind::Duration));
    let value = match &item.tree {
        Tree::Text(text) if is_duration => Value::Duration(Nanos::parse(text).ok()?),
        _ => plain_value(item)?.value,
    };
    Some((ParamValue { value, literal }, overlay))
}
