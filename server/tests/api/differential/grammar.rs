//! Generates random texts from the rules in `grammar.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use rand::seq::IndexedRandom;
use rand_xoshiro::SplitMix64;

/// Each choice as often as it weighs.
static RULES: LazyLock<BTreeMap<String, Vec<String>>> = LazyLock::new(|| {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api/differential/grammar.txt")).unwrap();
    let weighed = |choice: &str| {
        let (weight, choice) = choice.split_once('*').unwrap_or(("1", choice));
        vec![choice.to_owned(); weight.trim().parse().expect(weight)]
    };
    let rule = |line: &str| {
        let (word, choices) = line.split_once(" =").expect(line);
        (word.to_owned(), choices.split('|').flat_map(weighed).collect())
    };
    text.replace("\n ", " ").lines().filter(|line| line.starts_with('$')).map(rule).collect()
});

/// Appends the words that `pattern` may stand for. Those without a rule stay as they are.
pub fn expand<'a>(pattern: &'a str, random: &mut SplitMix64, words: &mut Vec<&'a str>) {
    for word in pattern.split_whitespace() {
        match RULES.get(word) {
            Some(choices) => expand(choices.choose(random).unwrap(), random, words),
            None => words.push(word),
        }
    }
}
