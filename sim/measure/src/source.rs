//! Finds the shipped code by following the module trees of the server, the client and the crates that they use.
//!
//! Tests, mutants, failpoints and other code that only the simulator has are not shipped. Neither are deprecated
//! aliases, which the lints forbid the server and the client to call. Code is classified by whole lines, which is
//! exact for formatted sources.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;

use proc_macro2::{Span, TokenTree};
use syn::parse::ParseStream;
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Meta, Token};

use crate::{Result, files};

/// A range of line numbers, which start at 1.
pub type Lines = RangeInclusive<usize>;

/// A shipped source file.
pub struct Source {
    /// The directory of the file's crate.
    pub package: String,
    /// The path from the root of the repository.
    pub path: String,
    pub text: String,
    pub syntax: syn::File,
    /// The shipped functions.
    pub functions: Vec<Function>,
    not_shipped: Vec<Lines>,
    not_simulated: Vec<Lines>,
}

/// A function that has a body.
pub struct Function {
    /// `name` for a free function, and `Type::name` for a method.
    pub name: String,
    pub lines: Lines,
    /// The line on which the body opens.
    pub body: usize,
}

impl Source {
    /// Parses a file. Also returns its shipped submodules, and whether each is compiled into the simulator.
    pub fn parse(package: &str, path: &str, text: String, simulated: bool) -> Result<(Source, Vec<(String, bool)>)> {
        let syntax =
            syn::parse_file(&text).map_err(|error| format!("{path}:{}: {error}", error.span().start().line))?;
        let mut scan = Scan { simulated, ..Scan::default() };
        scan.not_simulated.extend((!simulated).then_some(1..=usize::MAX));
        scan.conditional(&syntax.attrs, &syntax, |scan| scan.visit_file(&syntax));
        let Scan { functions, not_shipped, not_simulated, modules, .. } = scan;
        let package = package.to_owned();
        let path = path.to_owned();
        Ok((Source { package, path, text, syntax, functions, not_shipped, not_simulated }, modules))
    }

    /// Whether a line is both shipped and compiled into the simulator.
    pub fn is_simulated(&self, line: usize) -> bool {
        self.is_shipped(line) && !self.not_simulated.iter().any(|lines| lines.contains(&line))
    }

    fn is_shipped(&self, line: usize) -> bool {
        !self.not_shipped.iter().any(|lines| lines.contains(&line))
    }

    /// The innermost function that contains a line.
    pub fn function_at(&self, line: usize) -> Option<&Function> {
        self.functions.iter().rfind(|function| function.lines.contains(&line))
    }

    /// The shipped lines of a function that are neither blank nor comments.
    pub fn code_lines(&self, function: &Function) -> Vec<usize> {
        let lines = (1..).zip(self.text.lines()).take(*function.lines.end()).skip(function.lines.start() - 1);
        let is_code = |text: &str| !text.is_empty() && !text.starts_with("//");
        lines.filter(|&(line, text)| is_code(text.trim()) && self.is_shipped(line)).map(|(line, _)| line).collect()
    }
}

/// Reads all shipped files of the repository at `root`, ordered by crate and path.
pub fn load(root: &Path) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for package in shipped_packages(root)? {
        let crate_roots = ["lib", "main"].map(|name| format!("{package}/src/{name}.rs"));
        let mut pending: Vec<_> =
            crate_roots.iter().filter(|path| root.join(path).exists()).map(|path| (path.clone(), true)).collect();
        while let Some((path, simulated)) = pending.pop() {
            let (source, modules) = Source::parse(&package, &path, files::read(root.join(&path))?, simulated)?;
            let directory = match path.rsplit_once('/') {
                Some((directory, name)) if name == "mod.rs" || crate_roots.contains(&path) => directory,
                _ => path.trim_end_matches(".rs"),
            };
            for (module, simulated) in modules {
                let file = format!("{directory}/{module}.rs");
                let file = if root.join(&file).exists() { file } else { format!("{directory}/{module}/mod.rs") };
                pending.push((file, simulated));
            }
            sources.push(source);
        }
    }
    sources.sort_by(|a, b| (&a.package, &a.path).cmp(&(&b.package, &b.path)));
    Ok(sources)
}

/// The directories of the server, the client and the workspace's crates that are linked into them. The catalog of
/// mutants does not count, because a release build runs none of its code.
fn shipped_packages(root: &Path) -> Result<BTreeSet<String>> {
    let manifest = |package: &str| -> Result<toml::Value> {
        let path = root.join(package).join("Cargo.toml");
        Ok(toml::from_str(&files::read(&path)?).map_err(files::at(&path))?)
    };
    let workspace = manifest("")?;
    let directory_of =
        |name: &String| workspace.get("workspace")?.get("dependencies")?.get(name)?.get("path")?.as_str();
    let mut packages = BTreeSet::new();
    let mut pending = vec!["server", "client"];
    while let Some(package) = pending.pop() {
        let manifest = manifest(package)?;
        let is_macro = manifest.get("lib").is_some_and(|lib| lib.get("proc-macro").is_some());
        if !is_macro && package != "server/mutants" && packages.insert(package.to_owned()) {
            let targets = manifest.get("target").and_then(toml::Value::as_table);
            let sections = targets.into_iter().flat_map(toml::Table::values).chain([&manifest]);
            let dependencies = sections.filter_map(|section| section.get("dependencies")?.as_table());
            pending.extend(dependencies.flat_map(toml::Table::keys).filter_map(directory_of));
        }
    }
    Ok(packages)
}

/// Returns the handlers of the branches if `call` is tokio's `select` macro. Other macros' arguments are not parsed.
pub fn select_handlers(call: &syn::Macro) -> Vec<Expr> {
    let handlers = |input: ParseStream| {
        let mut handlers = Vec::new();
        while !input.is_empty() {
            if input.parse::<Option<Token![=>]>>()?.is_none() {
                input.parse::<TokenTree>()?;
            } else if input.peek(syn::token::Brace) {
                handlers.push(Expr::Block(input.parse()?));
            } else {
                handlers.push(input.parse()?);
            }
        }
        Ok(handlers)
    };
    if last_name(&call.path) == "select" { call.parse_body_with(handlers).unwrap_or_default() } else { Vec::new() }
}

/// The last segment of a path.
pub fn last_name(path: &syn::Path) -> String {
    path.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default()
}

fn lines(span: Span) -> Lines {
    span.start().line..=span.end().line
}

/// Evaluates a `cfg` predicate on Linux, for the simulator's build or for the production build.
fn is_enabled(predicate: &Meta, simulator: bool) -> bool {
    let name = last_name(predicate.path());
    match predicate {
        Meta::Path(_) => name == "unix" || name == "madsim" && simulator,
        Meta::NameValue(pair) => match &pair.value {
            Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(value), .. }) => match value.value().as_str() {
                "mutants" => simulator,
                value => matches!(value, "linux" | "unix" | "gnu"),
            },
            _ => false,
        },
        Meta::List(list) => {
            let parts = list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated).unwrap_or_default();
            let mut values = parts.iter().map(|part| is_enabled(part, simulator));
            match name.as_str() {
                "not" => !values.any(|value| value),
                "any" => values.any(|value| value),
                _ => values.all(|value| value),
            }
        }
    }
}

/// The state of a walk through one file.
#[derive(Default)]
struct Scan {
    /// Whether the current node is compiled into the simulator.
    simulated: bool,
    /// `Type::` inside an `impl` block or a trait.
    owner: String,
    /// The path of the current inline module, with a trailing slash.
    directory: String,
    functions: Vec<Function>,
    not_shipped: Vec<Lines>,
    not_simulated: Vec<Lines>,
    modules: Vec<(String, bool)>,
}

impl Scan {
    /// Classifies a node by its `cfg` attributes, and calls `inside` if the node is shipped.
    fn conditional(&mut self, attributes: &[Attribute], node: &dyn Spanned, inside: impl FnOnce(&mut Scan)) {
        let conditions = || attributes.iter().filter(|attribute| attribute.path().is_ident("cfg"));
        let is_built = |simulator| conditions().all(|attribute| is_enabled(&attribute.meta, simulator));
        if !is_built(false) || attributes.iter().any(|attribute| attribute.path().is_ident("deprecated")) {
            return self.not_shipped.push(lines(node.span()));
        }
        let outer = self.simulated;
        if !is_built(true) {
            self.not_simulated.push(lines(node.span()));
            self.simulated = false;
        }
        inside(self);
        self.simulated = outer;
    }

    fn function(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let lines = signature.fn_token.span.start().line..=body.brace_token.span.close().end().line;
        let name = format!("{}{}", self.owner, signature.ident);
        self.functions.push(Function { name, lines, body: body.brace_token.span.open().start().line });
        self.owned_by(String::new(), |scan| scan.visit_block(body));
    }

    fn owned_by(&mut self, owner: String, inside: impl FnOnce(&mut Scan)) {
        let outer = std::mem::replace(&mut self.owner, owner);
        inside(self);
        self.owner = outer;
    }
}

impl Visit<'_> for Scan {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident == "mutants" || module.ident == "mutant" {
            return self.not_shipped.push(lines(module.span()));
        }
        self.conditional(&module.attrs, module, |scan| {
            let path = format!("{}{}", scan.directory, module.ident);
            if module.content.is_none() {
                return scan.modules.push((path, scan.simulated));
            }
            let outer = std::mem::replace(&mut scan.directory, path + "/");
            visit::visit_item_mod(scan, module);
            scan.directory = outer;
        });
    }

    fn visit_item_impl(&mut self, block: &syn::ItemImpl) {
        let owner = match &*block.self_ty {
            syn::Type::Path(name) => last_name(&name.path) + "::",
            _ => String::new(),
        };
        self.conditional(&block.attrs, block, |scan| scan.owned_by(owner, |scan| visit::visit_item_impl(scan, block)));
    }

    fn visit_item_trait(&mut self, item: &syn::ItemTrait) {
        let owner = format!("{}::", item.ident);
        self.conditional(&item.attrs, item, |scan| scan.owned_by(owner, |scan| visit::visit_item_trait(scan, item)));
    }

    fn visit_item_fn(&mut self, item: &syn::ItemFn) {
        self.conditional(&item.attrs, item, |scan| scan.function(&item.sig, &item.block));
    }

    fn visit_impl_item_fn(&mut self, item: &syn::ImplItemFn) {
        self.conditional(&item.attrs, item, |scan| scan.function(&item.sig, &item.block));
    }

    fn visit_trait_item_fn(&mut self, item: &syn::TraitItemFn) {
        if let Some(body) = &item.default {
            self.conditional(&item.attrs, item, |scan| scan.function(&item.sig, body));
        }
    }

    fn visit_item_macro(&mut self, item: &syn::ItemMacro) {
        if item.ident.as_ref().is_some_and(|name| name == "mutant" || name == "failpoint") {
            return self.not_shipped.push(lines(item.span()));
        }
        self.conditional(&item.attrs, item, |_| {});
    }

    fn visit_stmt(&mut self, statement: &syn::Stmt) {
        let attributes: &[Attribute] = match statement {
            syn::Stmt::Local(syn::Local { attrs, .. }) | syn::Stmt::Macro(syn::StmtMacro { attrs, .. }) => attrs,
            syn::Stmt::Expr(
                Expr::Block(syn::ExprBlock { attrs, .. })
                | Expr::If(syn::ExprIf { attrs, .. })
                | Expr::Match(syn::ExprMatch { attrs, .. })
                | Expr::ForLoop(syn::ExprForLoop { attrs, .. })
                | Expr::Call(syn::ExprCall { attrs, .. })
                | Expr::MethodCall(syn::ExprMethodCall { attrs, .. })
                | Expr::Await(syn::ExprAwait { attrs, .. })
                | Expr::Try(syn::ExprTry { attrs, .. })
                | Expr::Return(syn::ExprReturn { attrs, .. }),
                _,
            ) => attrs,
            _ => &[],
        };
        self.conditional(attributes, statement, |scan| visit::visit_stmt(scan, statement));
    }

    fn visit_arm(&mut self, arm: &syn::Arm) {
        self.conditional(&arm.attrs, arm, |scan| visit::visit_arm(scan, arm));
    }

    fn visit_field_value(&mut self, field: &syn::FieldValue) {
        self.conditional(&field.attrs, field, |scan| visit::visit_field_value(scan, field));
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if matches!(last_name(&call.path).as_str(), "mutant" | "failpoint") {
            self.not_shipped.push(lines(call.span()));
        }
        select_handlers(call).iter().for_each(|handler| self.visit_expr(handler));
    }
}

/// Parses the text of a test as the file `server/src/a.rs`.
#[cfg(test)]
pub fn example(text: &str) -> Source {
    Source::parse("server", "server/src/a.rs", text.to_owned(), true).unwrap().0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shipped_lines_that_the_simulator_compiles_are_simulated() {
        let text = "impl Log {                                 // yes
            fn append(&self) {                                 // yes
                mutant!(set, Name =>
                    return);
                tokio::select! { biased; () = tick() => {      // yes
                    failpoint!(self, \"wal.synced\");
                } }                                            // yes
                #[cfg(feature = \"mutants\")]
                self.count();
            }                                                  // yes
            #[cfg(not(madsim))]
            fn open() {}
            #[cfg(madsim)]
            fn open_simulated() {}
            #[deprecated]
            fn add(&self) {}
        }                                                      // yes
        #[cfg(all(test, not(madsim)))]
        mod tests { fn appends() {} }";
        let source = example(text);
        for (line, text) in (1..).zip(text.lines()) {
            assert_eq!(source.is_simulated(line), text.ends_with("// yes"), "{text}");
        }
        let names: Vec<&str> = source.functions.iter().map(|function| function.name.as_str()).collect();
        assert_eq!(names, ["Log::append", "Log::open"]);
    }

    #[test]
    fn a_submodule_inherits_its_conditions() {
        let text = "mod a; #[cfg(test)] mod b; mod mutants; #[cfg(not(madsim))] mod c { mod d; }";
        let (_, modules) = Source::parse("server", "server/src/lib.rs", text.to_owned(), true).unwrap();
        assert_eq!(modules, [("a".to_owned(), true), ("c/d".to_owned(), false)]);
    }
}
