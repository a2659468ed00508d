//! Rewrites a file so that each of its sampled mutations can be enabled at run time.
//!
//! A switch calls `evenkeel_mutation(number, differs)`, which records that the mutation was reached and returns whether
//! it is enabled. `differs` is false only if the mutation is known to have no effect on this execution. While no
//! mutation is enabled, every operand is evaluated as often as in the original. Comments mark the inserted code, so
//! that a compiler error can be traced to its mutations.

use std::ops::Range;

use super::sites::{Kind, Site};

/// The declaration that each mutated crate needs. The simulator's program defines the function.
pub const DECLARATION: &str =
    "\nunsafe extern \"C\" { pub(crate) safe fn evenkeel_mutation(number: u32, differs: bool) -> bool; }\n";

/// The comments around inserted code. The first is followed by the numbers of the mutations.
const OPEN: &str = "/*mutation ";
const CLOSE: &str = "/*end of mutation*/";

/// A site, with the number and the replacement of each of its sampled mutations.
pub struct Switch<'a> {
    pub site: &'a Site,
    pub mutations: Vec<(usize, &'a str)>,
}

/// Returns `text` with the switches, which must be in the order of [`super::sites::find`].
pub fn rewrite(text: &str, switches: &[Switch]) -> String {
    render(text, 0..text.len(), switches)
}

fn render(text: &str, range: Range<usize>, switches: &[Switch]) -> String {
    let mut result = String::new();
    let mut position = range.start;
    for (index, switch) in switches.iter().enumerate() {
        let site = switch.site;
        if site.range.start < position || range.end < site.range.end {
            continue;
        }
        let operand = |nth| {
            site.operands.get(nth).map(|range: &Range<usize>| render(text, range.clone(), &switches[index + 1..]))
        };
        let code = code(switch, &operand(0).unwrap_or_default(), &operand(1).unwrap_or_default());
        // Keep the line numbers, which appear in the messages of panics.
        let lost_lines = text[site.range.clone()].matches('\n').count().saturating_sub(code.matches('\n').count());
        result += &text[position..site.range.start];
        result += &marked(switch.mutations.iter().map(|(number, _)| *number), &(code + &"\n".repeat(lost_lines)));
        position = site.range.end;
    }
    result + &text[position..range.end]
}

fn marked(numbers: impl Iterator<Item = usize>, code: &str) -> String {
    format!(" {OPEN}{}*/ {code} {CLOSE} ", numbers.map(|number| format!("{number} ")).collect::<String>())
}

fn code(switch: &Switch, left: &str, right: &str) -> String {
    let operator = &switch.site.original;
    let is_on = |number: usize, differs: &str| format!("crate::evenkeel_mutation({number}, {differs})");
    // A chain of `if` and `else`. `branch` returns the `differs` argument and the value for one replacement.
    let choose = |branch: &dyn Fn(&str) -> (String, String), original: &str| {
        let branches = switch.mutations.iter().map(|&(number, replacement)| {
            let (differs, value) = branch(replacement);
            marked([number].into_iter(), &format!("if {} {{ {value} }}", is_on(number, &differs))) + "else"
        });
        format!("{} {{ {original} }}", branches.collect::<String>())
    };
    let always = |value: String| ("true".to_owned(), value);
    match switch.site.kind {
        Kind::Body => choose(&|value| always(format!("return {value};")), "") + ";",
        Kind::Comparison => {
            let branch = |other: &str| (format!("__v != (*__l {other} *__r)"), format!("*__l {other} *__r"));
            let choice = choose(&branch, "__v");
            format!(
                "(match (&({left}), &({right})) {{ (__l, __r) => {{ let __v = *__l {operator} *__r; {choice} }} }})"
            )
        }
        Kind::Arithmetic => {
            let choice = choose(&|other| always(format!("__l {other} __r")), &format!("__l {operator} __r"));
            format!("(match ({left}, {right}) {{ (__l, __r) => {choice} }})")
        }
        Kind::Assignment => {
            let choice = choose(&|other| always(format!("({left}) {other} __r")), &format!("({left}) {operator} __r"));
            format!("(match ({right}) {{ __r => {choice} }})")
        }
        Kind::Unary => {
            let choice = choose(&|_| always("__v".to_owned()), &format!("{operator}__v"));
            format!("(match ({left}) {{ __v => {choice} }})")
        }
        Kind::Guard => {
            let choice = choose(&|value| (format!("__v != {value}"), value.to_owned()), "__v");
            format!("({{ let __v: bool = {left}; {choice} }})")
        }
        Kind::Arm => format!("if !{}", is_on(switch.mutations[0].0, "true")),
        // `stop` is the value of the left operand at which the original operator skips the right one. The mutation has
        // no effect exactly if neither operand has this value. `let` drops an operand's temporaries, as `&&` does.
        Kind::Logic => {
            let number = switch.mutations[0].0;
            let stop = operator == "||";
            let [after_left, after_right] = ["__l", "__r"].map(|value| is_on(number, &format!("{value} == {stop}")));
            let needs_right = format!("{{ let __l: bool = {left}; (__l == {stop}) == {after_left} }}");
            let skipped = format!("{stop} != {}", is_on(number, "false"));
            format!("(if ({needs_right}) {{ let __r: bool = {right}; {after_right}; __r }} else {{ {skipped} }})")
        }
    }
}

/// Returns the mutations of the innermost inserted code that contains the byte `offset` of a rewritten file.
pub fn mutations_at(rewritten: &str, offset: usize) -> Vec<usize> {
    let mut open = Vec::new();
    for (position, _) in rewritten.match_indices("/*").take_while(|&(position, _)| position < offset) {
        if let Some(rest) = rewritten[position..].strip_prefix(OPEN) {
            open.push(rest.split(' ').map_while(|number| number.parse().ok()).collect());
        } else if rewritten[position..].starts_with(CLOSE) {
            open.pop();
        }
    }
    open.pop().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::mutation::sites;
    use crate::simulator::output;
    use crate::{files, source};

    /// Returns `text` with a switch for every mutation, and the descriptions of the mutations by number.
    fn with_all_switches(text: &str) -> (String, Vec<String>) {
        let sites = sites::find(&source::example(text));
        let mut descriptions = Vec::new();
        let mut switches = Vec::new();
        for site in &sites {
            let mutations = (descriptions.len()..).zip(site.replacements.iter().map(String::as_str)).collect();
            descriptions.extend(site.replacements.iter().map(|replacement| site.describe(replacement)));
            switches.push(Switch { site, mutations });
        }
        (rewrite(text, &switches), descriptions)
    }

    #[test]
    fn each_switch_computes_its_mutation_and_reports_whether_it_differs() {
        let text = "fn f(a: u32, b: u32) -> u32 {
            let mut sum = a + b;
            sum <<= 1;
            match a {
                6 if !(a < b) && b != 0 => sum,
                7 => 77,
                _ => 99,
            }
        }";
        // For each mutation: the results for (6, 2), (6, 6), (6, 0) and (7, 1), and `*` where it reports a difference.
        let driver = "static mut STATE: (u32, u32, bool) = (0, 0, false);
            fn evenkeel_mutation(number: u32, differs: bool) -> bool {
                unsafe { STATE.2 |= differs && number == STATE.1; number == STATE.0 }
            }
            fn main() {
                for number in 0..=COUNT {
                    for (a, b) in [(6, 2), (6, 6), (6, 0), (7, 1)] {
                        unsafe { STATE = (u32::MAX, number, false) };
                        f(a, b);
                        let mark = if unsafe { STATE.2 } { \"*\" } else { \"\" };
                        unsafe { STATE.0 = number };
                        print!(\" {}{mark}\", f(a, b));
                    }
                    println!();
                }
            }";
        let (rewritten, mut descriptions) = with_all_switches(text);
        assert_eq!(rewritten.lines().count(), text.lines().count());
        let directory = std::env::temp_dir().join(format!("evenkeel-switches-{}", std::process::id()));
        files::write(directory.join("a.rs"), rewritten + &driver.replace("COUNT", &descriptions.len().to_string()))
            .unwrap();
        output(Command::new("rustc").current_dir(&directory).args(["--edition=2024", "-Awarnings", "a.rs"])).unwrap();
        let results = output(&mut Command::new(directory.join("a"))).unwrap();
        std::fs::remove_dir_all(&directory).unwrap();

        descriptions.push("none".to_owned());
        let rows: Vec<String> =
            descriptions.iter().zip(results.lines()).map(|(name, row)| format!("{name}:{row}")).collect();
        assert_eq!(
            rows,
            [
                "replace the body with `0`: 0* 0* 0* 0*",
                "replace the body with `1`: 1* 1* 1* 1*",
                "replace `+` with `-`: 8* 0* 99* 77*",
                "replace `+` with `*`: 24* 72* 99* 77*",
                "replace `<<=` with `>>=`: 4* 6* 99* 77*",
                "replace the match guard with `true`: 16 24 12* 77",
                "replace the match guard with `false`: 99* 99* 99 77",
                "replace `&&` with `||`: 16 24 12* 77",
                "delete `!`: 99* 99* 99* 77",
                "replace `<` with `==`: 16 99* 99 77",
                "replace `<` with `>`: 99* 24 99* 77",
                "replace `<` with `<=`: 16 99* 99 77",
                "replace `!=` with `==`: 99* 99* 12* 77",
                "delete the match arm `7`: 16 24 99 99*",
                "none: 16 24 99 77",
            ]
        );
    }

    #[test]
    fn an_error_is_traced_to_the_innermost_mutations() {
        let (rewritten, _) = with_all_switches("fn new() { before; first + second; after; }");
        for (code, mutations) in [("before", &[][..]), ("first", &[0, 1]), ("__l * __r", &[1]), ("after", &[])] {
            assert_eq!(mutations_at(&rewritten, rewritten.find(code).unwrap()), mutations, "{code}");
        }
    }
}
