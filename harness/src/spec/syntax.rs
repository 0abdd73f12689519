//! Parses and formats a [`RunSpec`]: as options of the command line, as a list of settings, and as a table in
//! a file.

use std::sync::OnceLock;

use clap::Arg;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value as Json};
use systems::error::{Error, Result};
use systems::parameters::Assignments;
use systems::{names, shell};

use super::{RunSpec, list};

/// Writes only the options that are set.
impl Serialize for RunSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_map(self.options())
    }
}

impl<'de> Deserialize<'de> for RunSpec {
    fn deserialize<D: Deserializer<'de>>(table: D) -> std::result::Result<Self, D::Error> {
        Self::from_table(Map::deserialize(table)?).map_err(|error| {
            let help = error.help.as_deref().unwrap_or("see `harness test --help`");
            de::Error::custom(format!("{}; {help}", error.message))
        })
    }
}

impl RunSpec {
    /// Parses options in the format of `compare` and `vary`, for example
    /// `pre-vote=off,faults=kill,pause,param.w=2`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_settings(text: &str) -> Result<Self> {
        let known = Self::names();
        let mut settings = Vec::<String>::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let name = item.split(['=', '.']).next().unwrap_or_default().trim_start_matches('-');
            let is_list =
                |last: &&mut String| ["faults=", "scenario="].iter().any(|start| last.starts_with(start));
            match settings.last_mut().filter(is_list) {
                Some(list) if !known.iter().any(|known| known == name) => *list += &format!(",{item}"),
                _ => settings.push(item.to_owned()),
            }
        }
        Self::from_options(settings.iter().map(|item| name_and_value(item)).collect())
    }

    /// Parses options in the format of the command line, for example `--faults kill --time-limit 40`.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the invalid option.
    pub fn from_words(text: &str) -> Result<Self> {
        let mut words = text.split_whitespace().peekable();
        let mut options = Vec::new();
        while let Some(word) = words.next() {
            let (name, value) = name_and_value(word);
            options.push((name, value.or_else(|| words.next_if(|next| !next.starts_with("--")))));
        }
        Self::from_options(options)
    }

    fn from_options(options: Vec<(&str, Option<&str>)>) -> Result<Self> {
        let mut fields = Map::new();
        // Unlike other options, these two add up when they are repeated.
        let mut param = None;
        let mut tcp = None;
        for (name, value) in options {
            let name = name.trim_start_matches('-');
            let text = value.unwrap_or_default();
            let (option, assignments) = match name.split_once('.') {
                Some((option, key)) => (option, format!("{key}={text}")),
                None => (name, text.to_owned()),
            };

            let table: &mut Option<Assignments> = match option {
                "param" => &mut param,
                "tcp" => &mut tcp,
                _ => {
                    fields.insert(name.to_owned(), field_value(value));
                    continue;
                }
            };
            let parsed: Assignments =
                assignments.parse().map_err(|reason| Error::usage(format!("--{option}: {reason}")))?;
            table.get_or_insert_default().0.extend(parsed.0);
        }

        let mut spec = Self::from_table(fields)?;
        spec.cluster.param = param;
        spec.tcp = tcp;
        Ok(spec)
    }

    /// Parses the fields of a table in a file. The fields have the names of the options of `harness test`.
    fn from_table(fields: Map<String, Json>) -> Result<Self> {
        let known = Self::names();
        if let Some(name) = fields.keys().find(|name| !known.contains(name)) {
            let known = known.iter().map(|known| format!("--{known}")).collect::<Vec<_>>();
            let known = known.iter().map(String::as_str);
            return Err(names::unknown("option", &format!("--{name}"), known, "harness test --help"));
        }
        let spec = Self::from_fields(fields.clone()).map_err(|error| {
            // Serde does not name the invalid field. An invalid field is also invalid by itself, so parse
            // each field separately to find the invalid field.
            let parse = |(name, value): (String, Json)| {
                Self::from_fields([(name, value)].into_iter().collect::<Map<_, _>>())
            };
            let invalid = fields.into_iter().find(|field| parse(field.clone()).is_err());
            let name = invalid.map(|(name, _)| format!("--{name}: ")).unwrap_or_default();
            Error::usage(format!("{name}{error}"))
        })?;
        let mut lists = spec.faults.iter().chain(&spec.scenario).filter(|text| !text.is_empty());
        lists.try_for_each(|text| list(text).map(drop)).map_err(Error::usage)?;
        Ok(spec)
    }

    /// The names of all fields, in the order of the options.
    pub(crate) fn names() -> &'static [String] {
        static NAMES: OnceLock<Vec<String>> = OnceLock::new();
        let command = || <Self as clap::Args>::augment_args(clap::Command::new("run"));
        NAMES.get_or_init(|| command().get_arguments().filter_map(Arg::get_long).map(str::to_owned).collect())
    }

    fn from_fields(fields: Map<String, Json>) -> serde_json::Result<Self> {
        Self::deserialize(Json::Object(fields))
    }

    /// The fields that are set.
    fn fields(&self) -> Map<String, Json> {
        let Ok(Json::Object(mut fields)) = Self::serialize(self, serde_json::value::Serializer) else {
            unreachable!("a specification is serialized as an object")
        };
        fields.retain(|_, value| !value.is_null());
        fields
    }

    /// The fields that are set, in the order of the options.
    fn options(&self) -> Vec<(String, Json)> {
        let mut fields = self.fields();
        Self::names().iter().filter_map(|name| fields.remove_entry(name)).collect()
    }

    /// A specification with only the options that `set` sets.
    pub(crate) fn with(set: impl FnOnce(&mut Self)) -> Self {
        let mut spec = Self::default();
        set(&mut spec);
        spec
    }

    /// One specification for each option that is set.
    pub(crate) fn split(&self) -> Vec<Self> {
        let single = |field| {
            Self::from_fields([field].into_iter().collect::<Map<_, _>>())
                .expect("it comes from a specification")
        };
        self.options().into_iter().map(single).collect()
    }

    /// The specification as TOML, with one line per field.
    pub(crate) fn to_toml(&self) -> String {
        toml::to_string(self).expect("numbers are in range, as the specification was checked")
    }

    /// The specification as options of `harness test`, quoted for a shell.
    pub fn to_options(&self) -> String {
        let mut words = Vec::new();
        for (name, value) in self.options() {
            words.push(match value {
                Json::Bool(true) => format!("--{name}"),
                Json::Bool(false) => format!("--{name}=false"),
                Json::Object(_) => format!("--{name} {}", shell::quoted(settings("", &value).join(","))),
                _ => format!("--{name} {}", shell::quoted(plain(&value))),
            });
        }
        words.join(" ")
    }

    /// The specification in the format of [`from_settings`](Self::from_settings), one option per item.
    pub(crate) fn to_settings(&self) -> Vec<String> {
        settings("", &self.fields().into())
    }
}

fn settings(prefix: &str, table: &Json) -> Vec<String> {
    let mut all = Vec::new();
    for (name, value) in table.as_object().into_iter().flatten() {
        match value {
            Json::Bool(true) => all.push(name.clone()),
            Json::Object(_) => all.extend(settings(&format!("{name}."), value)),
            _ => all.push(format!("{prefix}{name}={}", plain(value))),
        }
    }
    all
}

/// A value without quotes.
pub(crate) fn plain(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Replaces a value. Of a table, only the given fields are replaced.
pub(crate) fn merge(base: &mut Json, value: Json) {
    match value {
        Json::Object(fields) if base.is_object() => {
            for (name, value) in fields {
                merge(&mut base[name], value);
            }
        }
        value => *base = value,
    }
}

/// The value of an option as a file would contain it. An option without a value is a flag.
fn field_value(value: Option<&str>) -> Json {
    let Some(text) = value else { return true.into() };
    if let Ok(flag) = text.parse::<bool>() {
        flag.into()
    } else if let Ok(number) = text.parse::<u64>() {
        number.into()
    } else {
        text.into()
    }
}

fn name_and_value(option: &str) -> (&str, Option<&str>) {
    option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::OnOff;

    #[test]
    fn options_can_be_parsed_after_formatting() {
        let words = "--system etcd@3.4.23 --nodes 3 --pre-vote off --faults kill,pause:leader --mode stepped";
        let spec = RunSpec::from_words(words).expect("these are options");
        assert_eq!(spec.to_options(), words);
        assert_eq!(
            (spec.cluster.nodes, spec.cluster.pre_vote, spec.mode == Some(crate::spec::Mode::Stepped)),
            (Some(3), Some(OnOff::Off), true)
        );
        let side = RunSpec::from_settings("--pre-vote=off,nodes=3").expect("these are options");
        assert_eq!((side.cluster.nodes, side.cluster.pre_vote), (Some(3), Some(OnOff::Off)));
        assert_eq!(toml::from_str::<RunSpec>(&spec.to_toml()).expect("it was just written"), spec);
    }

    #[test]
    fn errors_name_the_invalid_option() {
        let refused = |text| RunSpec::from_settings(text).expect_err("it is refused");
        let error = refused("prevote=off");
        assert_eq!(error.message, "there is no option `--prevote`");
        assert!(error.help.is_some_and(|help| help.contains("did you mean `--pre-vote`?")));
        assert!(
            refused("nodes=many").message.starts_with("--nodes: invalid type"),
            "{}",
            refused("nodes=many")
        );
        assert!(refused("pre-vote=maybe").message.starts_with("--pre-vote: unknown variant `maybe`"));
        assert!(refused("nodes=70000").message.starts_with("--nodes: "));
    }
}
