//! Evaluates a comparison between cells on the confidence intervals of its aggregates. The result is true or false only
//! if it is the same for all values in those intervals.

use crate::expr::{Expr, ExprNode, Op};
use crate::stats::UNKNOWN;
use crate::value::Value;

/// Returns the interval of an aggregate over runs.
type Aggregates<'a> = &'a dyn Fn(&Expr) -> (f64, f64);

/// Returns the value of the condition `expr`, or `None` if the intervals leave it open.
pub fn truth(expr: &Expr, aggregates: Aggregates<'_>) -> Option<bool> {
    let (op, left, right) = match &expr.node {
        ExprNode::Literal(Value::Bool(value)) => return Some(*value),
        ExprNode::Not(inner) => return truth(inner, aggregates).map(|value| !value),
        ExprNode::Binary(op, left, right) => (*op, left, right),
        _ => return None,
    };
    if let Op::And | Op::Or | Op::Unless = op {
        let left = truth(left, aggregates);
        let right = truth(right, aggregates);
        let decisive = Some(op != Op::And);
        return if left == decisive || right == decisive { decisive } else { left.and(right) };
    }
    let left = interval(left, aggregates);
    let right = interval(right, aggregates);
    let less = |a: (f64, f64), b: (f64, f64)| if a.1 < b.0 { Some(true) } else { (b.1 <= a.0).then_some(false) };
    let differ = match (less(left, right), less(right, left)) {
        (Some(true), _) | (_, Some(true)) => Some(true),
        (one, other) => one.and(other),
    };
    match op {
        Op::Lt => less(left, right),
        Op::Gt => less(right, left),
        Op::Le => less(right, left).map(|value| !value),
        Op::Ge => less(left, right).map(|value| !value),
        Op::Ne => differ,
        Op::Eq => differ.map(|value| !value),
        _ => None,
    }
}

fn interval(expr: &Expr, aggregates: Aggregates<'_>) -> (f64, f64) {
    match &expr.node {
        ExprNode::Literal(value) => value.as_f64().map_or(UNKNOWN, |value| (value, value)),
        ExprNode::Apply { .. } => aggregates(expr),
        ExprNode::Negate(inner) => {
            let (low, high) = interval(inner, aggregates);
            (-high, -low)
        }
        ExprNode::Binary(op, left, right) => {
            let left = interval(left, aggregates);
            let right = interval(right, aggregates);
            let apply: fn(f64, f64) -> f64 = match op {
                Op::Add => |a, b| a + b,
                Op::Sub => |a, b| a - b,
                Op::Mul => |a, b| a * b,
                Op::Div if 0.0 < right.0 || right.1 < 0.0 => |a, b| a / b,
                _ => return UNKNOWN,
            };
            let corners = [left.0, left.1].map(|a| [apply(a, right.0), apply(a, right.1)]).concat();
            if corners.iter().any(|corner| corner.is_nan()) {
                return UNKNOWN;
            }
            corners.iter().fold((UNKNOWN.1, UNKNOWN.0), |(low, high), corner| (low.min(*corner), high.max(*corner)))
        }
        _ => UNKNOWN,
    }
}
