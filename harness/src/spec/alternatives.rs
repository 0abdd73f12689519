//! The alternatives of a [test file](super::test_file), which make it stand for several tests.
//!
//! Each `[[alternatives]]` table is a list of values, and a *combination* takes one value of each list. The
//! values fill the *parts* of the test, which its steps and roles name as `<part>`.
//!
//! The combinations multiply, but most bugs need only two things to come together (Kuhn and others, "Software
//! Fault Interactions and Implications for Software Testing", 2004). So a suite runs a *sample* in which each
//! pair of values occurs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use systems::names;
use toml::Spanned;

use super::RunSpec;
use super::scenario::options;
use super::test_file::StoreFeature;

/// The limit on the combinations of one test.
const COMBINATIONS_MAX: usize = 2_000;
/// The limit on the text that parts give. A part that contains itself may reach it.
const TEXT_BYTES_MAX: usize = 100_000;

/// The fields of a test that concern its alternatives.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Alternatives {
    /// The parts that no value of a combination has set.
    parts: BTreeMap<String, String>,
    alternatives: Vec<BTreeMap<String, Spanned<Value>>>,
    /// Further combinations for the sample, for bugs that are known to need more than a pair.
    always_run: Vec<String>,
}

/// What one value changes about its test.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Value {
    /// The value in plain words.
    about: Option<String>,
    parts: BTreeMap<String, String>,
    /// The values of other lists with which it makes no sense.
    not_with: Vec<String>,
    /// True if the combinations with this value only add to the sample of the others, whose names may be in
    /// use.
    extends_sample: bool,
    pub nodes: Option<Vec<u16>>,
    pub runs: Option<u64>,
    #[serde(deserialize_with = "options")]
    pub prefers: RunSpec,
    pub needs: Vec<String>,
    pub features: Vec<StoreFeature>,
}

/// One value of each list, with its name.
#[derive(Clone)]
pub(super) struct Combination<'a> {
    values: Vec<(&'a str, &'a Value)>,
    defaults: &'a BTreeMap<String, String>,
    pub is_in_sample: bool,
}

impl Alternatives {
    /// Returns all combinations. A test without alternatives has one, whose name is empty.
    pub(super) fn combinations(&self) -> Result<Vec<Combination<'_>>, String> {
        self.check_names()?;
        let mut all = vec![Combination { values: Vec::new(), defaults: &self.parts, is_in_sample: false }];
        for list in &self.alternatives {
            let mut values: Vec<_> = list.iter().collect();
            values.sort_by_key(|(_, value)| value.span().start);

            let mut longer = Vec::new();
            for start in &all {
                for &(name, value) in &values {
                    let mut combination = start.clone();
                    combination.values.push((name, value.get_ref()));
                    longer.extend(Some(combination).filter(Combination::makes_sense));
                }
                if longer.len() > COMBINATIONS_MAX {
                    return Err(format!("a test can have at most {COMBINATIONS_MAX} combinations"));
                }
            }
            all = longer;
        }

        if all.is_empty() {
            return Err(
                "`alternatives` has no combination: a list is empty, or `not-with` excludes all".to_owned()
            );
        }
        draw_sample(&mut all);
        for name in &self.always_run {
            let named = all.iter_mut().find(|combination| combination.name() == *name);
            named.ok_or(format!("`always-run` names `{name}`, which is no combination"))?.is_in_sample = true;
        }
        Ok(all)
    }

    fn check_names(&self) -> Result<(), String> {
        let mut known = BTreeSet::new();
        for name in self.alternatives.iter().flat_map(BTreeMap::keys) {
            let is_usable = names::is_plain_name(name) && !name.contains(['+', '.']);
            if !is_usable || !known.insert(name) {
                return Err(format!(
                    "the value `{name}` needs a name of its own, of letters, digits and `-`"
                ));
            }
        }

        let values = self.alternatives.iter().flat_map(BTreeMap::values);
        match values.flat_map(|value| &value.get_ref().not_with).find(|name| !known.contains(name)) {
            Some(name) => Err(format!("`not-with` names `{name}`, which is no value of `alternatives`")),
            None => Ok(()),
        }
    }
}

/// Marks combinations until each pair of values has occurred.
fn draw_sample(all: &mut [Combination<'_>]) {
    let names: Vec<_> = all.iter().map(Combination::name).collect();
    for may_extend in [false, true] {
        let fits = |combination: &Combination<'_>| {
            may_extend || !combination.values().any(|value| value.extends_sample)
        };
        let candidates = names.iter().zip(&mut *all).filter(|(_, combination)| fits(combination));
        cover_pairs(candidates.map(|(name, combination)| (&**name, &mut combination.is_in_sample)).collect());
    }
}

/// Chooses further combinations, until the chosen ones have each pair of values that any of them has. Each
/// comes with its name, and with whether it is chosen.
///
/// Each choice is a combination with the most new pairs, and among those, one with the rarest values, so that
/// all values get about the same share. A value also pairs with itself, which covers a test with a single
/// list.
pub(crate) fn cover_pairs(mut combinations: Vec<(&str, &mut bool)>) {
    // Numbers are faster to count than pairs of names.
    let mut numbers = BTreeMap::new();
    let mut pairs = Vec::new();
    for (name, _) in &combinations {
        let mut own = Vec::new();
        for (position, one) in name.split('+').enumerate() {
            for other in name.split('+').skip(position) {
                let next = numbers.len();
                own.push(*numbers.entry((one, other)).or_insert(next));
            }
        }
        pairs.push(own);
    }

    // How often the chosen combinations have each pair.
    let mut times = vec![0_usize; numbers.len()];
    for (own, (_, is_chosen)) in pairs.iter().zip(&combinations) {
        for &pair in own {
            times[pair] += usize::from(**is_chosen);
        }
    }

    while times.contains(&0) {
        let merit = |position: &usize| {
            let own = pairs[*position].iter().map(|&pair| times[pair]);
            let new_pairs = own.clone().filter(|&earlier| earlier == 0).count();
            (new_pairs, Reverse(own.sum::<usize>()), Reverse(*position))
        };
        let best = (0..pairs.len()).max_by_key(merit).expect("some combination has the missing pair");
        *combinations[best].1 = true;
        for &pair in &pairs[best] {
            times[pair] += 1;
        }
    }
}

impl Combination<'_> {
    /// The names of its values, as in `removal+unsent+restarts+appends`.
    pub(super) fn name(&self) -> String {
        self.values.iter().map(|(name, _)| *name).collect::<Vec<_>>().join("+")
    }

    /// Its values in plain words.
    pub(super) fn about(&self) -> impl Iterator<Item = &str> {
        self.values.iter().map(|(name, value)| value.about.as_deref().unwrap_or(name))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Value> {
        self.values.iter().map(|(_, value)| *value)
    }

    fn makes_sense(&self) -> bool {
        let mut excluded = self.values().flat_map(|value| &value.not_with);
        !excluded.any(|other| self.values.iter().any(|(name, _)| name == other))
    }

    /// Replaces each `<part>` in a text. If several values set a part, that of the last list counts.
    pub(super) fn fill(&self, text: &str) -> Result<String, String> {
        let mut parts: BTreeMap<_, _> = self.defaults.iter().collect();
        parts.extend(self.values().flat_map(|value| &value.parts));

        // Each round fills at least one level, and only a part that contains itself has more levels than
        // there are parts.
        let mut text = text.to_owned();
        'rounds: for _ in 0..=parts.len() {
            let mut has_changed = false;
            for (name, part) in &parts {
                let place = format!("<{name}>");
                let places = text.matches(&place).count();
                if text.len() + places * part.len() > TEXT_BYTES_MAX {
                    break 'rounds;
                }
                if places > 0 {
                    text = text.replace(&place, part.trim());
                    has_changed = true;
                }
            }
            if !has_changed {
                let unknown = unfilled_part(&text).filter(|_| !parts.is_empty());
                return unknown
                    .map_or(Ok(text.clone()), |name| Err(format!("nothing sets the part `<{name}>`")));
            }
        }
        Err(format!("a part contains itself, or the parts add up to more than {TEXT_BYTES_MAX} bytes"))
    }
}

/// Returns the first name in angle brackets, outside of comments. The arrow of a link is none.
fn unfilled_part(text: &str) -> Option<&str> {
    let code = text.lines().filter_map(|line| line.split('#').next());
    let mut bracketed =
        code.flat_map(|line| line.split('<').skip(1)).filter_map(|rest| Some(rest.split_once('>')?.0));
    bracketed.find(|name| name.starts_with(char::is_alphabetic) && names::is_plain_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTS: &str = r#"
        parts = { fault = "kill <victim>", victim = "leader" }
        [[alternatives]]
        short = {}
        long = { not-with = ["paused"] }
        endless = {}
        [[alternatives]]
        killed = {}
        paused = { parts.fault = "pause <victim>" }
        [[alternatives]]
        leader = {}
        follower = { parts.victim = "follower" }
    "#;

    #[test]
    fn excluded_combinations_do_not_count_towards_the_limit() {
        let mut first = String::new();
        let mut second = String::new();
        for one in 0..45 {
            let others: Vec<_> =
                (0..45).filter(|&other| other != one).map(|other| format!("b{other}")).collect();
            first += &format!("a{one}.not-with = {others:?}\n");
            second += &format!("b{one} = {{}}\n");
        }
        let lists = format!("[[alternatives]]\n{first}[[alternatives]]\n{second}");
        let alternatives: Alternatives = toml::from_str(&lists).expect("TOML");
        assert_eq!(alternatives.combinations().expect("they are few").len(), 45);
    }

    #[test]
    fn the_sample_has_each_possible_pair_and_is_smaller_than_the_whole() {
        let alternatives: Alternatives = toml::from_str(LISTS).expect("TOML");
        let all = alternatives.combinations().expect("they are valid");
        let pairs = |only_sample: bool| {
            let mut pairs = BTreeSet::new();
            for Combination { values, .. } in all.iter().filter(|one| one.is_in_sample || !only_sample) {
                pairs.extend([(0, 1), (0, 2), (1, 2)].map(|(one, other)| (values[one].0, values[other].0)));
            }
            pairs
        };
        assert_eq!(pairs(true), pairs(false));
        assert!(!pairs(false).contains(&("long", "paused")));
        assert!(all.len() == 10 && all.iter().any(|one| !one.is_in_sample));
    }

    #[test]
    fn a_value_replaces_a_default_also_within_another_part() {
        let alternatives: Alternatives = toml::from_str(LISTS).expect("TOML");
        let all = alternatives.combinations().expect("they are valid");
        let filled = |name: &str| all.iter().find(|one| one.name() == name).map(|one| one.fill("<fault>"));
        assert_eq!(filled("short+killed+leader"), Some(Ok("kill leader".to_owned())));
        assert_eq!(filled("endless+paused+follower"), Some(Ok("pause follower".to_owned())));
    }
}
