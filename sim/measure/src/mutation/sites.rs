//! Lists the possible mutations of a file. Their kinds and replacements follow those of cargo-mutants.
//!
//! Code that the compiler evaluates, such as a constant or a `const fn`, cannot have a run-time switch and is skipped.
//! Types are not known here, so some of the mutations do not compile.

use std::ops::Range;

use proc_macro2::Span;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, GenericArgument, PathArguments, ReturnType, Type, UnOp};

use crate::source::{Source, last_name, select_handlers};

/// The maximum number of replacement values for a nested return type.
const VALUES_MAX: usize = 8;

/// The syntax that a mutation changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// The function returns a fixed value at once.
    Body,
    Comparison,
    /// `&&` or `||`.
    Logic,
    Arithmetic,
    /// `+=` and the like.
    Assignment,
    Unary,
    Guard,
    /// A match arm is deleted, so that the wildcard arm applies.
    Arm,
}

/// A location that can be mutated in one or more ways.
#[derive(Debug)]
pub struct Site {
    pub kind: Kind,
    /// The bytes that a switch replaces. The range is empty if the switch is only inserted.
    pub range: Range<usize>,
    /// The subexpressions that the switch keeps.
    pub operands: Vec<Range<usize>>,
    /// The original operator, or the pattern of the arm.
    pub original: String,
    /// One operator or value for each mutation.
    pub replacements: Vec<String>,
    pub line: usize,
    pub column: usize,
}

impl Site {
    /// Describes the mutation that uses `replacement`.
    pub fn describe(&self, replacement: &str) -> String {
        match self.kind {
            Kind::Body => format!("replace the body with `{replacement}`"),
            Kind::Unary => format!("delete `{}`", self.original),
            Kind::Guard => format!("replace the match guard with `{replacement}`"),
            Kind::Arm => format!("delete the match arm `{}`", self.original),
            _ => format!("replace `{}` with `{replacement}`", self.original),
        }
    }
}

/// Returns the sites in the functions of a file. A site precedes the sites that it contains.
pub fn find(source: &Source) -> Vec<Site> {
    let mut finder = Finder { text: &source.text, sites: Vec::new() };
    finder.visit_file(&source.syntax);
    finder.sites.retain(|site| source.is_simulated(site.line) && source.function_at(site.line).is_some());
    finder.sites.sort_by_key(|site| (site.range.start, !site.range.is_empty(), std::cmp::Reverse(site.range.end)));
    finder.sites
}

struct Finder<'a> {
    text: &'a str,
    sites: Vec<Site>,
}

impl Finder<'_> {
    /// Adds a site that is reported at `token`, whose text is the original.
    fn add(&mut self, kind: Kind, token: Span, range: Range<usize>, operands: &[&Expr], replacements: Vec<String>) {
        let original = self.text[token.byte_range()].split_whitespace().collect::<Vec<_>>().join(" ");
        let operands = operands.iter().map(|operand| operand.span().byte_range()).collect();
        let line = token.start().line;
        let column = token.start().column + 1;
        self.sites.push(Site { kind, range, operands, original, replacements, line, column });
    }

    fn function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        if signature.constness.is_some() {
            return;
        }
        // A constructor that returns the default value would usually call itself.
        let is_constructor = signature.ident == "new" || signature.ident == "default";
        let is_unsafe = matches!(signature.safety, syn::Safety::Unsafe(_));
        if !is_constructor && !is_unsafe && !body.stmts.is_empty() {
            let start = body.brace_token.span.open().byte_range().end;
            let original = self.text[start..body.brace_token.span.close().byte_range().start].trim();
            let mut values = match &signature.output {
                ReturnType::Default => strings(&["()"]),
                ReturnType::Type(_, result) => values_of(result),
            };
            values.retain(|value| value != original);
            self.add(Kind::Body, signature.ident.span(), start..start, &[], values);
        }
        self.visit_block(body);
    }
}

impl Visit<'_> for Finder<'_> {
    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.function(&item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &syn::TraitItemFn) {
        item.default.iter().for_each(|body| self.function(&item.sig, body));
    }

    fn visit_expr_binary(&mut self, expr: &syn::ExprBinary) {
        if let Some((kind, operators)) = operators_for(expr.op).filter(|_| !binds(&expr.left) && !binds(&expr.right)) {
            self.add(kind, expr.op.span(), expr.span().byte_range(), &[&expr.left, &expr.right], strings(operators));
        }
        visit::visit_expr_binary(self, expr);
    }

    fn visit_expr_unary(&mut self, expr: &syn::ExprUnary) {
        if matches!(expr.op, UnOp::Not(_) | UnOp::Neg(_)) {
            self.add(Kind::Unary, expr.op.span(), expr.span().byte_range(), &[&expr.expr], strings(&[""]));
        }
        visit::visit_expr_unary(self, expr);
    }

    fn visit_expr_match(&mut self, expr: &syn::ExprMatch) {
        let is_wildcard = |arm: &syn::Arm| matches!(arm.pat, syn::Pat::Wild(_));
        for arm in &expr.arms {
            match &arm.pat {
                syn::Pat::Guard(syn::PatGuard { guard, .. }) if binds(guard) => {}
                syn::Pat::Guard(syn::PatGuard { if_token, guard, .. }) => {
                    self.add(
                        Kind::Guard,
                        if_token.span,
                        guard.span().byte_range(),
                        &[guard],
                        strings(&["true", "false"]),
                    );
                }
                _ if !is_wildcard(arm) && expr.arms.iter().any(is_wildcard) => {
                    let end = arm.pat.span().byte_range().end;
                    self.add(Kind::Arm, arm.pat.span(), end..end, &[], strings(&[""]));
                }
                _ => {}
            }
        }
        visit::visit_expr_match(self, expr);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        select_handlers(call).iter().for_each(|handler| self.visit_expr(handler));
    }

    // Only the guard of a pattern is evaluated at run time.
    fn visit_pat(&mut self, pattern: &syn::Pat) {
        if let syn::Pat::Guard(guarded) = pattern {
            self.visit_expr(&guarded.guard);
        }
    }

    // The compiler evaluates an array's length, and everything in the nodes that follow.
    fn visit_expr_repeat(&mut self, array: &syn::ExprRepeat) {
        self.visit_expr(&array.expr);
    }
    fn visit_expr_const(&mut self, _: &syn::ExprConst) {}
    fn visit_item_const(&mut self, _: &syn::ItemConst) {}
    fn visit_item_static(&mut self, _: &syn::ItemStatic) {}
    fn visit_generic_argument(&mut self, _: &GenericArgument) {}
    fn visit_type(&mut self, _: &Type) {}
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// Whether a condition contains `let`, and is therefore not an ordinary expression.
fn binds(condition: &Expr) -> bool {
    match condition {
        Expr::Binary(chain) => binds(&chain.left) || binds(&chain.right),
        _ => matches!(condition, Expr::Let(_)),
    }
}

fn operators_for(operator: BinOp) -> Option<(Kind, &'static [&'static str])> {
    Some(match operator {
        BinOp::Eq(_) => (Kind::Comparison, &["!="]),
        BinOp::Ne(_) => (Kind::Comparison, &["=="]),
        BinOp::Lt(_) => (Kind::Comparison, &["==", ">", "<="]),
        BinOp::Gt(_) => (Kind::Comparison, &["==", "<", ">="]),
        BinOp::Le(_) => (Kind::Comparison, &[">"]),
        BinOp::Ge(_) => (Kind::Comparison, &["<"]),
        BinOp::And(_) => (Kind::Logic, &["||"]),
        BinOp::Or(_) => (Kind::Logic, &["&&"]),
        BinOp::Add(_) => (Kind::Arithmetic, &["-", "*"]),
        BinOp::Sub(_) | BinOp::Mul(_) | BinOp::Rem(_) => (Kind::Arithmetic, &["+", "/"]),
        BinOp::Div(_) => (Kind::Arithmetic, &["%", "*"]),
        BinOp::Shl(_) => (Kind::Arithmetic, &[">>"]),
        BinOp::Shr(_) => (Kind::Arithmetic, &["<<"]),
        BinOp::BitAnd(_) => (Kind::Arithmetic, &["|", "^"]),
        BinOp::BitOr(_) => (Kind::Arithmetic, &["&", "^"]),
        BinOp::BitXor(_) => (Kind::Arithmetic, &["&", "|"]),
        BinOp::AddAssign(_) => (Kind::Assignment, &["-=", "*="]),
        BinOp::SubAssign(_) | BinOp::MulAssign(_) | BinOp::RemAssign(_) => (Kind::Assignment, &["+=", "/="]),
        BinOp::DivAssign(_) => (Kind::Assignment, &["%=", "*="]),
        BinOp::ShlAssign(_) => (Kind::Assignment, &[">>="]),
        BinOp::ShrAssign(_) => (Kind::Assignment, &["<<="]),
        BinOp::BitAndAssign(_) => (Kind::Assignment, &["|="]),
        BinOp::BitOrAssign(_) => (Kind::Assignment, &["&="]),
        BinOp::BitXorAssign(_) => (Kind::Assignment, &["&=", "|="]),
        _ => return None,
    })
}

/// The values that replace the body of a function with this return type. They use nothing from `std`.
fn values_of(result: &Type) -> Vec<String> {
    let mut values = match result {
        Type::Never(_) | Type::ImplTrait(_) => Vec::new(),
        Type::Reference(to) if matches!(&*to.elem, Type::Path(name) if name.path.is_ident("str")) => {
            strings(&["\"\"", "\"xyzzy\""])
        }
        Type::Tuple(tuple) => {
            let extend = |starts: Vec<String>, element| {
                let values = values_of(element);
                starts.iter().flat_map(|start| values.iter().map(move |value| format!("{start}{value}, "))).collect()
            };
            let lists: Vec<String> = tuple.elems.iter().fold(vec![String::new()], extend);
            lists.iter().map(|list| format!("({})", list.trim_end_matches(", "))).collect()
        }
        Type::Path(name) => {
            let argument = name.path.segments.last().and_then(|segment| match &segment.arguments {
                PathArguments::AngleBracketed(arguments) => arguments.args.first(),
                _ => None,
            });
            let wrapped = |before: &str, after: &str| -> Vec<String> {
                let inner =
                    if let Some(GenericArgument::Type(inner)) = argument { values_of(inner) } else { strings(&["()"]) };
                inner.iter().map(|value| format!("{before}{value}{after}")).collect()
            };
            match last_name(&name.path).as_str() {
                "bool" => strings(&["true", "false"]),
                "u8" | "u16" | "u32" | "u64" | "u128" | "usize" => strings(&["0", "1"]),
                "i8" | "i16" | "i32" | "i64" | "i128" | "isize" => strings(&["0", "1", "-1"]),
                "f32" | "f64" => strings(&["0.0", "1.0", "-1.0"]),
                "String" => strings(&["\"\".into()", "\"xyzzy\".into()"]),
                "Option" => [strings(&["None"]), wrapped("Some(", ")")].concat(),
                "Result" => wrapped("Ok(", ")"),
                "Poll" => wrapped("Poll::Ready(", ")"),
                "Vec" | "VecDeque" | "BTreeSet" => [strings(&["[].into()"]), wrapped("[", "].into()")].concat(),
                _ => strings(&["Default::default()"]),
            }
        }
        _ => strings(&["Default::default()"]),
    };
    values.truncate(VALUES_MAX);
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::example;

    #[test]
    fn only_code_that_runs_and_ships_is_mutated() {
        let source = example(
            "const A: u8 = 1 + 1;
            const fn b() -> u8 { 1 + 1 }
            fn c(x: Option<i8>) -> Result<Option<u8>, E> {
                mutant!(set, X => return 1 + 1);
                let _: [u8; 1 + 1] = [0; 1 + 1];
                if let Some(-1) = x && x != None {}
                tokio::select! { biased; () = tick() => !x, }
            }
            #[cfg(test)]
            fn d() -> bool { true }",
        );
        let describe = |site: &Site| Vec::from_iter(site.replacements.iter().map(|with| site.describe(with)));
        assert_eq!(
            find(&source).iter().flat_map(describe).collect::<Vec<_>>(),
            [
                "replace the body with `Ok(None)`",
                "replace the body with `Ok(Some(0))`",
                "replace the body with `Ok(Some(1))`",
                "replace `!=` with `==`",
                "delete `!`",
            ]
        );
    }
}
