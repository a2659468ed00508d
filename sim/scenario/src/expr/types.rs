//! Type checking of expressions.

use super::parse::Fail;
use super::{At, Expr, ExprNode, Op, ProbeCall};
use crate::matrix::ParamValue;
use crate::problem::unknown;
use crate::read::Names;
use crate::registry::{Function, Kind, find_probe};
use crate::select::node_number;
use crate::value::Value;

/// The type of an expression.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ty {
    pub kind: Kind,
    /// Whether the value is a list: one value per member or client group, or a list literal.
    pub many: bool,
    /// Whether the expression is an event, which is true once it has occurred.
    pub event: bool,
    /// Whether a time window can restrict the expression.
    pub windowed: bool,
}

impl Ty {
    pub const fn one(kind: Kind) -> Ty {
        Ty { kind, many: false, event: false, windowed: false }
    }
}

/// Checks that `expr` can be used as a condition: a boolean, an event, or `leader`, which is false if there is no
/// leader.
pub fn condition(expr: &Expr, ty: Ty) -> Result<(), Fail> {
    let leader = matches!(&expr.node, ExprNode::Probe(call) if call.name == "leader");
    if ty.many {
        return Err((expr.at, "this is a list: aggregate it with all(…), any(…) or count(…)".to_owned()));
    }
    if ty.event || ty.kind == Kind::Bool || leader {
        return Ok(());
    }
    Err((expr.at, format!("expected a condition, found {}", ty.kind.words())))
}

/// Checks the operands of a binary operator and returns the type of its result.
pub fn combine(names: &Names, op: Op, op_at: At, left: (&Expr, Ty), right: (&Expr, Ty)) -> Result<Ty, Fail> {
    let (a, a_ty) = left;
    let (b, b_ty) = right;
    let windowed = a_ty.windowed || b_ty.windowed;
    let many = a_ty.many || b_ty.many;
    let mismatch = || {
        let left = a_ty.kind.words();
        let right = b_ty.kind.words();
        Err((op_at, format!("\"{}\" cannot be applied to {left} and {right}", op.symbol())))
    };
    if !matches!(op, Op::And | Op::Or) {
        for (side, ty) in [left, right] {
            if ty.event {
                return Err((
                    side.at,
                    format!("{side} is an event, not a value; use count(…) for the number of occurrences"),
                ));
            }
        }
    }
    let kind = match op {
        Op::And | Op::Or | Op::Unless | Op::While | Op::During => {
            condition(a, a_ty)?;
            condition(b, b_ty)?;
            Kind::Bool
        }
        Op::Eq | Op::Ne if a_ty.kind == b_ty.kind => {
            for (of, value) in [(a, b), (b, a)] {
                known_value(names, of, value)?;
                possible_role(names, of, value)?;
            }
            Kind::Bool
        }
        Op::Lt | Op::Le | Op::Gt | Op::Ge if a_ty.kind == b_ty.kind && a_ty.kind != Kind::Bool => Kind::Bool,
        Op::In | Op::Subset => {
            if !b_ty.many {
                return Err((b.at, format!("\"{}\" needs a list such as ['a', 'b'] on its right", op.symbol())));
            }
            if op == Op::Subset && !a_ty.many {
                return Err((a.at, "\"subset\" needs a list on its left; use \"in\" for one value".to_owned()));
            }
            if a_ty.kind != b_ty.kind {
                return mismatch();
            }
            known_value(names, b, a)?;
            known_value(names, a, b)?;
            return Ok(Ty { many: op == Op::In && a_ty.many, windowed, ..Ty::one(Kind::Bool) });
        }
        Op::Add | Op::Sub if a_ty.kind == b_ty.kind && matches!(a_ty.kind, Kind::Number | Kind::Duration) => a_ty.kind,
        Op::Mul => match (a_ty.kind, b_ty.kind) {
            (Kind::Number, Kind::Number) => Kind::Number,
            (Kind::Number, Kind::Duration) | (Kind::Duration, Kind::Number) => Kind::Duration,
            _ => return mismatch(),
        },
        Op::Div => match (a_ty.kind, b_ty.kind) {
            (Kind::Number, Kind::Number) | (Kind::Duration, Kind::Duration) => Kind::Number,
            (Kind::Duration, Kind::Number) => Kind::Duration,
            _ => return mismatch(),
        },
        _ => return mismatch(),
    };
    Ok(Ty { many, windowed, ..Ty::one(kind) })
}

/// Checks that a matrix parameter, or a probe with a fixed set of results, is compared only with a value that it can
/// have. Otherwise, the expectation would pass or fail regardless of what happens in the run.
pub fn known_value(names: &Names, of: &Expr, value: &Expr) -> Result<(), Fail> {
    let find_param = |name: &String| names.params.iter().find(|param| param.name == *name);
    let (name, literal) = match (&of.node, &value.node) {
        (_, ExprNode::List(items)) => return items.iter().try_for_each(|item| known_value(names, of, item)),
        (ExprNode::Within(of, _) | ExprNode::Apply { function: Function::Min | Function::Max, of, .. }, _) => {
            return known_value(names, of, value);
        }
        (ExprNode::Probe(call), ExprNode::Literal(literal)) => {
            return known_word(names, call, literal).map_err(|message| (value.at, message));
        }
        // The expression may apply only in some cells, so one possible value of the parameter is enough.
        (ExprNode::Probe(call), ExprNode::Name(name)) => {
            let values = find_param(name).into_iter().flat_map(|param| &param.values);
            let known = values.map(|it| known_word(names, call, &it.value)).reduce(Result::or);
            return known.unwrap_or(Ok(())).map_err(|message| (value.at, message));
        }
        (ExprNode::Name(name), ExprNode::Literal(literal)) => (name, literal),
        _ => return Ok(()),
    };
    let Some(param) = find_param(name) else { return Ok(()) };
    if param.values.iter().any(|known| known.value == *literal) {
        return Ok(());
    }
    let plain = match literal {
        Value::Text(text) => text.clone(),
        other => other.to_string(),
    };
    let known: Vec<String> = param.values.iter().map(ParamValue::plain).collect();
    Err((value.at, unknown(&format!("value of the matrix parameter {name}"), &plain, known.iter().map(String::as_str))))
}

/// Rejects a test for the role of a learner if no step can add one.
fn possible_role(names: &Names, of: &Expr, value: &Expr) -> Result<(), Fail> {
    let is_role = matches!(&of.node, ExprNode::Probe(call) if call.name == "role");
    let is_learner = matches!(&value.node, ExprNode::Literal(Value::Text(role)) if role == "learner");
    if is_role && is_learner && !names.verbs.iter().any(|verb| verb == "member") {
        return Err((value.at, "no member can be a learner, because no `member` step adds one".to_owned()));
    }
    Ok(())
}

fn known_word(names: &Names, call: &ProbeCall, literal: &Value) -> Result<(), String> {
    let (Some(probe), Value::Text(text)) = (find_probe(call.name), literal) else { return Ok(()) };
    if let "leader" | "who" = call.name {
        let most = names.nodes_max;
        return match node_number(text).filter(|number| *text == format!("n{number}")) {
            Some(number) if (1..=most).contains(&number) => Ok(()),
            Some(_) => Err(format!("there is no member {text}: the cluster has at most {most} members")),
            None if call.name == "leader" => Err(format!("the leader is a member such as 'n2', never {text:?}")),
            None => Err(format!("a member has a name such as 'n2', never {text:?}")),
        };
    }
    if probe.values.is_empty() || probe.values.contains(&text.as_str()) {
        return Ok(());
    }
    Err(unknown(&format!("value of {}", call.name), text, probe.values.iter().copied()))
}

/// Checks a function's argument and returns the type of its result. `labelled` is true in a comparison between cells.
pub fn apply_type(function: Function, labelled: bool, of: &Expr, ty: Ty) -> Result<Ty, Fail> {
    let list = |kinds: &[Kind], words: &str| {
        if !ty.many && !labelled {
            return Err((of.at, format!("{}(…) needs a list: one value per member or client", function.name())));
        }
        if labelled && ty.many {
            return Err((of.at, "aggregate the list within each run first, for example with max(…)".to_owned()));
        }
        if ty.event || !kinds.contains(&ty.kind) {
            return Err((of.at, format!("{}(…) needs {words}", function.name())));
        }
        Ok(())
    };
    let kind = match function {
        Function::All | Function::Any => {
            list(&[Kind::Bool], "conditions")?;
            Kind::Bool
        }
        Function::Count => {
            list(&[Kind::Bool], "an event, or a list of conditions")?;
            Kind::Number
        }
        Function::Min | Function::Max => {
            list(&[Kind::Number, Kind::Duration, Kind::Text], "values that can be ordered")?;
            ty.kind
        }
        Function::Mean | Function::P50 | Function::P99 | Function::Sum => {
            list(&[Kind::Number, Kind::Duration], "numbers or durations")?;
            ty.kind
        }
        Function::Monotone => {
            if ty.event || ty.kind == Kind::Bool {
                return Err((of.at, "monotone(…) needs a value that can be ordered".to_owned()));
            }
            Kind::Bool
        }
        Function::TimeTo => unreachable!("time_to is parsed separately"),
    };
    Ok(Ty { windowed: ty.windowed, ..Ty::one(kind) })
}
