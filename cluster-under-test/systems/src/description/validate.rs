//! Checks what the types of a description cannot express: placeholders, ranges, and fields that depend on
//! each other.

use std::fmt;
use std::path::Path;

use hyper::header::HeaderName;
use toml::de::{DeTable, DeValue};

use super::actions::{Action, CommandSpecs};
use super::calculation::{self, Condition};
use super::command_spec::CommandSpec;
use super::http_kv::HttpKvOptions;
use super::leader::{LeaderTable, OutputStream, PRESETS, Terms};
use super::pattern::Pattern;
use super::request::RequestLine;
use super::text::Texts;
use super::values::{FURTHER, NODE_LISTS, OF_EXAMPLES, RESERVED};
use super::{CommandArgument, Description, MAIN_PROCESS, Protocol, text, words, workload};
use crate::error::Error;
use crate::names::{NAME_BYTES_MAX, is_plain_name};
use crate::node::parameters::Parameter;
use crate::node::settings::TIMEOUT_MAX_MS;

/// The maximum of a time limit: one hour.
const LIMIT_MAX_S: u64 = 3600;

pub(super) const MANUAL: &str =
    "`harness list docs description.md` describes every field, and `harness init` writes an example";

/// What is wrong with a field.
#[derive(Debug)]
pub(crate) struct FieldError {
    /// The keys that lead to the field, joined by dots. The elements of a list are counted from 1.
    field: String,
    text: String,
}

pub(super) type Checked = Result<(), FieldError>;

pub(super) fn require(holds: bool, field: &str, text: impl fmt::Display) -> Checked {
    if holds { Ok(()) } else { Err(FieldError { field: field.to_owned(), text: text.to_string() }) }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.text)
    }
}

impl FieldError {
    /// Returns a function that attaches an error to this field.
    pub(super) fn at<E: fmt::Display>(field: &str) -> impl FnOnce(E) -> Self + use<E> {
        let field = field.to_owned();
        |error| Self { field, text: error.to_string() }
    }

    /// Returns the error for a file with this text.
    pub(super) fn in_file(&self, path: &Path, text: &str) -> Error {
        let line = self.line_in(text).map(|line| format!(", line {line}")).unwrap_or_default();
        Error::usage(format!("{}{line}: {self}", path.display())).help(MANUAL)
    }

    /// Returns the line of the field in the file, or of the innermost table that should contain it.
    fn line_in(&self, file: &str) -> Option<usize> {
        let root = DeValue::Table(DeTable::parse(file).ok()?.into_inner());
        let mut value = &root;
        let mut start = None;
        for key in self.field.split('.') {
            let inner = match (value, key.parse::<usize>()) {
                (DeValue::Array(items), Ok(number)) => items.get(number - 1),
                (DeValue::Array(items), Err(_)) => items.first().and_then(|first| first.get_ref().get(key)),
                _ => value.get(key),
            };
            let Some(inner) = inner else { break };
            value = inner.get_ref();
            start = Some(inner.span().start);
        }
        Some(file[..start?].matches('\n').count() + 1)
    }
}

/// A text with placeholders, or a condition.
pub(super) struct Template<'a> {
    field: String,
    text: &'a str,
    is_condition: bool,

    /// The placeholders that only this field has.
    own: Vec<&'a str>,
}

impl<'a> Template<'a> {
    fn new(field: &str, text: &'a str, own: &[&'a str]) -> Self {
        Self { field: field.to_owned(), text, is_condition: false, own: own.to_vec() }
    }

    fn condition(field: &str, condition: &'a Condition, own: &[&'a str]) -> Self {
        Self { is_condition: true, ..Self::new(field, &condition.0, own) }
    }

    pub(super) fn names(&self) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        if self.is_condition {
            Box::new(calculation::names(self.text))
        } else {
            Box::new(text::names(self.text))
        }
    }

    fn check(&self, everywhere: &[&str]) -> Checked {
        let text = if self.is_condition {
            self.names().map(|name| format!("{{{name}}}")).collect()
        } else {
            self.text.to_owned()
        };
        let error = text::unknown(&text, &[&self.own, everywhere].concat());
        require(error.is_none(), &self.field, error.unwrap_or_default())
    }
}

/// Collects the templates of a description, field by field.
#[derive(Default)]
struct Templates<'a>(Vec<Template<'a>>);

impl<'a> Templates<'a> {
    /// Adds the texts of a field that has no placeholders of its own.
    fn add(&mut self, field: &str, texts: impl IntoIterator<Item = &'a String>) {
        self.add_with(field, texts, &[]);
    }

    /// Adds the texts of a field in which the placeholders `own` are valid too.
    fn add_with(&mut self, field: &str, texts: impl IntoIterator<Item = &'a String>, own: &[&'a str]) {
        for text in texts {
            self.0.push(Template::new(field, text, own));
        }
    }
}

impl Description {
    /// Returns the texts and conditions that are needed to start a node.
    pub(super) fn node_templates(&self) -> Vec<Template<'_>> {
        let node = &self.node;
        let mut all = Templates::default();
        all.add("node.command", words(&node.command));
        all.add("node.entrypoint", node.entrypoint.iter().flatten());
        all.add("node.directory", &node.directory);
        all.add("node.logs", node.logs.iter().flat_map(Texts::all));
        all.add("node.member", [&node.member]);

        for (name, text) in &node.env {
            all.add(&format!("node.env.{name}"), [text]);
        }
        for (path, text) in &node.files {
            all.add(&format!("node.files.{path}"), [path, text]);
        }
        for (path, text) in &node.initial_files {
            all.add(&format!("node.initial_files.{path}"), [path, text]);
        }
        for prepare in &node.prepare {
            all.add("node.prepare.command", words(&prepare.command));
            all.add("node.prepare.creates", [&prepare.creates]);
        }

        for (name, process) in &self.processes {
            all.add(&format!("processes.{name}"), words(&process.command).chain(process.env.values()));
        }

        for (name, value) in &self.values {
            let field = format!("values.{name}");
            let (texts, conditions) = value.parts();
            for text in texts {
                all.0.push(Template::new(&field, text, &[]));
            }
            for condition in conditions {
                all.0.push(Template::condition(&field, condition, &[]));
            }
        }

        all.0
    }

    /// Returns all texts and conditions that reach the nodes.
    pub(super) fn templates(&self) -> Vec<Template<'_>> {
        let mut all = self.node_templates();
        for (field, action, spec) in self.all_specs() {
            let own = match action {
                Some(action) => self.placeholders_in_action(action, spec),
                None => Vec::new(),
            };
            for text in spec.texts() {
                all.push(Template::new(&field, text, &own));
            }
            if let Some(condition) = &spec.r#if {
                all.push(Template::condition(&field, condition, &own));
            }
        }
        all.extend(self.client_templates());
        all
    }

    /// Returns the placeholders that only this command has: those of its action, and the values that earlier
    /// commands save.
    fn placeholders_in_action(&self, action: Action, spec: &CommandSpec) -> Vec<&str> {
        let mut own: Vec<&str> = action.placeholders().to_vec();
        let mut sources = vec![action];
        if action == Action::Compacted {
            sources.push(Action::Compact);
        }
        for source in sources {
            let Some(specs) = self.actions.get(&source) else { continue };
            for earlier in &specs.0 {
                if std::ptr::eq(earlier, spec) {
                    break;
                }
                own.extend(earlier.save.keys().map(String::as_str));
            }
        }
        own
    }

    fn client_templates(&self) -> Vec<Template<'_>> {
        let mut all = Templates::default();
        match &self.client {
            Protocol::EtcdV3 { .. } => {}
            Protocol::Redis(options) => all.add("client.redis.wait_replicas", &options.wait_replicas),
            Protocol::Lines(options) => {
                all.add("client.lines.command", words(&options.command));
                for (name, text) in &options.env {
                    all.add(&format!("client.lines.env.{name}"), [text]);
                }
            }
            Protocol::HttpKv(store) | Protocol::Grpc(store) => {
                let field = |name: &str| self.client.field(name);
                let mut of_cas = vec!["key", "value", "from"];
                if store.revision.is_some() {
                    of_cas.push("revision");
                }

                all.add_with(&field("read"), [&store.read.0], &["key"]);
                all.add_with(&field("read_body"), [&store.read_body], &["key"]);
                all.add_with(&field("local_read"), store.local_read.iter().map(|line| &line.0), &["key"]);
                all.add_with(&field("write"), [&store.write.0], &["key", "value"]);
                all.add_with(&field("body"), [&store.body], &["key", "value"]);
                all.add_with(&field("cas"), store.cas.iter().map(|line| &line.0), &of_cas);
                all.add_with(&field("cas_body"), &store.cas_body, &of_cas);
                all.add_with(&field("delete"), store.delete.iter().map(|line| &line.0), &["key"]);
                all.add_with(&field("delete_body"), &store.delete_body, &["key"]);
                all.add_with(&field("add"), store.add.iter().map(|line| &line.0), &["key", "value"]);
                all.add_with(&field("add_body"), &store.add_body, &["key", "value"]);
                all.add(&field("headers"), store.headers.values());
            }
        }
        all.0
    }

    /// Checks the description.
    pub(crate) fn check(&self) -> Checked {
        for (field, name) in [("name", Some(&self.name)), ("version", self.version.as_ref())] {
            let help = format!(
                "use at most {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, and begin with a letter or a digit"
            );
            require(
                name.is_none_or(|name| is_plain_name(name)),
                field,
                format!("it is part of a directory name; {help}"),
            )?;
        }

        for (field, is_set) in [("version", self.version.is_some()), ("program", self.program.is_some())] {
            require(
                !is_set || self.download.is_empty(),
                field,
                "remove this field, because each table [[download]] has it",
            )?;
        }
        for (index, package) in self.download.iter().enumerate() {
            package
                .check()
                .or_else(|error| require(false, &format!("download.{}", index + 1), error.message))?;
        }

        if let Some(time_ms) = self.settings.step_down_ms {
            let help = format!("use 1 to {TIMEOUT_MAX_MS} milliseconds");
            require((1..=TIMEOUT_MAX_MS).contains(&time_ms), "settings.step_down_ms", help)?;
        }

        self.check_tolerances()?;
        self.check_groups()?;
        self.check_program()?;
        self.check_nodes()?;

        // Check each further group as a description of its own, and name the group in the field of an error.
        let known = self.check_placeholders()?;
        for (name, group) in self.further_groups() {
            let own = self.of_group(group);
            let checked = own.check_nodes().and_then(|()| own.check_templates(&known));
            checked
                .map_err(|error| FieldError { field: format!("groups.{name}.{}", error.field), ..error })?;
        }

        self.check_actions()?;
        self.check_client()?;
        self.check_workload()
    }

    /// Checks the fields that a group can have too.
    fn check_nodes(&self) -> Checked {
        let range = format!("use 1 to {LIMIT_MAX_S} seconds");
        require((1..=LIMIT_MAX_S).contains(&self.node.boot_limit_s), "node.boot_limit_s", &range)?;
        if let Some(pattern) = &self.node.retry {
            regex::Regex::new(pattern).map_err(FieldError::at("node.retry"))?;
        }
        require(self.node.disk_mib > 0, "node.disk_mib", "use at least 1")?;
        let is_in_name =
            |path: &String| !path.rsplit_once('/').is_some_and(|(directory, _)| directory.contains('*'));
        require(
            self.node.logs.iter().flat_map(Texts::all).all(is_in_name),
            "node.logs",
            "only the name of a file may contain `*`",
        )?;
        self.check_image()?;
        self.check_commands()?;
        for (field, action, spec) in self.all_specs() {
            self.check_spec(&field, action, spec)?;
        }
        self.check_leader()
    }

    /// Checks what the description says about the faults and behaviours that are normal for its system.
    fn check_tolerances(&self) -> Checked {
        for (table, faults) in
            [("excluded_faults", &self.excluded_faults), ("opt_in_faults", &self.opt_in_faults)]
        {
            for (fault, reason) in faults {
                let field = format!("{table}.{fault}");
                nemesis::faults::find(fault).map_err(FieldError::at(&field))?;
                require(
                    !reason.trim().is_empty(),
                    &field,
                    "the reason is empty; write why the system does not tolerate this fault",
                )?;
            }
        }

        let defaults = &self.defaults;
        if let Some(text) = &defaults.consistency {
            text.parse::<evidence::Consistency>().map_err(FieldError::at("defaults.consistency"))?;
        }
        for fault in &defaults.tolerates {
            nemesis::faults::find(fault).map_err(FieldError::at("defaults.tolerates"))?;
        }

        for (exception, reason) in &self.exceptions {
            let field = &format!("exceptions.{exception}");
            require(!reason.trim().is_empty(), field, "write why the system needs this exception")?;
        }
        Ok(())
    }

    fn check_image(&self) -> Checked {
        let node = &self.node;
        let Some(image) = &node.image else {
            let help = "this field needs `node.image`";
            require(node.entrypoint.is_none(), "node.entrypoint", help)?;
            return require(node.volume.is_none(), "node.volume", help);
        };
        Template::new("node.image", image, &[]).check(&["here"])?;
        let is_below_root = |path: &std::path::PathBuf| path.is_absolute() && path.parent().is_some();
        require(
            node.volume.iter().all(is_below_root),
            "node.volume",
            "name a directory in the image, such as /data",
        )?;
        Ok(())
    }

    fn check_commands(&self) -> Checked {
        let mut commands = Vec::new();
        if self.node.image.is_none() {
            commands.push(("node.command".to_owned(), &self.node.command[..]));
        }
        if let Protocol::Lines(options) = &self.client {
            commands.push(("client.lines.command".to_owned(), &options.command[..]));
        }
        commands.extend(self.tools());
        commands.extend(self.workload_commands());

        for (field, command) in commands {
            let help = r#"the first element must be the program, as a string: ["./server", "--id", "{id}"]"#;
            require(
                matches!(command, [CommandArgument::One(program), ..] if !program.is_empty()),
                &field,
                help,
            )?;
        }

        for name in self.processes.keys() {
            let help = format!(
                "a name consists of letters, digits and `-`, and `{MAIN_PROCESS}` is the process of `node.command`"
            );
            require(is_plain_name(name) && name != MAIN_PROCESS, &format!("processes.{name}"), help)?;
        }
        Ok(())
    }

    fn check_program(&self) -> Checked {
        for (field, is_set) in [
            ("download", !self.download.is_empty()),
            ("program", self.program.is_some()),
            ("version_command", self.version_command.is_some()),
        ] {
            require(
                !is_set || self.node.image.is_none(),
                field,
                "remove this field, because `node.image` has the program",
            )?;
        }
        let is_started = |name: &String| {
            self.uses_placeholder("program") || words(&self.node.command).next() == Some(name)
        };
        require(
            self.program.as_ref().is_none_or(is_started),
            "program",
            "no command starts it; write {program} in `node.command`",
        )
    }

    /// Returns the placeholders that are valid everywhere.
    fn check_placeholders(&self) -> Result<Vec<&str>, FieldError> {
        let saved = self.steps.iter().enumerate().flat_map(|(index, spec)| {
            spec.save.keys().map(move |name| (format!("steps.{}.save", index + 1), name))
        });
        let declared = self.parameters.keys().map(|name| ("parameters".to_owned(), name));
        let mut known = RESERVED.to_vec();
        let used = self.placeholders();

        for (table, name) in
            declared.chain(self.values.keys().map(|name| ("values".to_owned(), name))).chain(saved)
        {
            let field = format!("{table}.{name}");
            require(
                !RESERVED.contains(&name.as_str())
                    && !["key", "value", "from"].contains(&name.as_str())
                    && !name.starts_with("target_"),
                &field,
                format!("{{{name}}} is a built-in placeholder; choose another name"),
            )?;
            require(
                !known.contains(&name.as_str()),
                &field,
                format!("{{{name}}} is already defined; choose another name"),
            )?;
            let help = "the nodes and the clients do not get this value; name it with lowercase letters and `_`, and use its placeholder";
            require(used.contains(name), &field, help)?;
            known.push(name);
        }

        for (name, Parameter { values, default, tries, .. }) in &self.parameters {
            let are_accepted = tries.iter().all(|value| values.resolve(value, usize::MAX).is_some());
            require(are_accepted, &format!("parameters.{name}.try"), format!("choose {values}"))?;
            require(
                values.resolve(default, usize::MAX).is_some(),
                &format!("parameters.{name}.default"),
                format!("choose {values}"),
            )?;
        }

        known.extend(FURTHER);
        known.extend(
            self.saved_names().map(String::as_str).filter(|name| !known.contains(name)).collect::<Vec<_>>(),
        );
        self.check_templates(&known)?;
        Ok(known)
    }

    fn check_templates(&self, known: &[&str]) -> Checked {
        let mut templates = self.templates();
        for condition in self.requires.keys() {
            templates.push(Template::condition("requires", condition, &[]));
        }
        for table in self.leader.iter().chain(self.elections.values()) {
            for (_, pattern) in table.patterns() {
                for condition in pattern.conditions() {
                    templates.push(Template::condition("leader", condition, &[]));
                }
            }
        }
        for template in &templates {
            template.check(known)?;
        }
        for text in self.client.examples() {
            Template::new("client", text, &[]).check(OF_EXAMPLES)?;
        }
        for text in words(self.version_command.as_deref().unwrap_or_default()) {
            Template::new("version_command", text, &[]).check(OF_EXAMPLES)?;
        }
        self.check_cycles(&templates)
    }

    fn check_cycles(&self, templates: &[Template<'_>]) -> Checked {
        // Each round removes the values that depend on no remaining one. The lists of nodes depend on
        // `node.member`.
        let lists = NODE_LISTS.map(|list| (list, "node.member".to_owned()));
        let mut open: Vec<_> =
            self.values.keys().map(|name| (name.as_str(), format!("values.{name}"))).chain(lists).collect();
        while let Some(first) = open.first() {
            let is_open = |name: &str| open.iter().any(|(other, _)| *other == name);
            let is_free = |(_, field): &(_, String)| {
                !templates
                    .iter()
                    .filter(|template| template.field == *field)
                    .flat_map(Template::names)
                    .any(is_open)
            };
            let free = open.iter().position(is_free);
            require(free.is_some(), &first.1, "this value depends on itself, or on a value that does")?;
            open.remove(free.unwrap_or(0));
        }
        Ok(())
    }

    fn check_spec(&self, field: &str, action: Option<Action>, spec: &CommandSpec) -> Checked {
        require(
            spec.command.is_some() != spec.request.is_some(),
            field,
            "write either `command` or `request`",
        )?;
        require(
            spec.limit_s.is_none_or(|limit| (1..=LIMIT_MAX_S).contains(&limit)),
            field,
            format!("limit_s: use 1 to {LIMIT_MAX_S} seconds"),
        )?;

        let has_port = |line: &RequestLine| {
            line.parts().is_some_and(|(_, port, _)| port.or(self.client.port()).is_some())
        };
        require(
            spec.request.as_ref().is_none_or(has_port),
            field,
            "the request needs a port, as in `GET :8080/status`",
        )?;

        let is_startup_command = self.steps.iter().any(|known| std::ptr::eq(known, spec));
        let misplaced = [
            (
                spec.command.is_some() && !(spec.body.is_empty() && spec.headers.is_empty()),
                "`body` and `headers` belong to a request",
            ),
            (
                !is_startup_command && (spec.nodes.is_some() || spec.each_start),
                "`nodes` and `each_start` belong to [[steps]]",
            ),
            (
                action != Some(Action::Members)
                    && (spec.list.is_some()
                        || spec.id.is_some()
                        || spec.learner.is_some()
                        || spec.leaving.is_some()),
                "`list`, `id`, `learner` and `leaving` belong to `actions.members`",
            ),
            (
                spec.list.as_ref().is_some_and(|list| !list.starts_with('/')),
                "`list` must be a JSON pointer, such as \"/members\"",
            ),
            (
                !spec.save.values().chain(&spec.id).all(Pattern::captures),
                "a value needs a JSON pointer, or a group in parentheses",
            ),
            (
                spec.headers.keys().any(|name| name.parse::<HeaderName>().is_err()),
                "a header has an invalid name",
            ),
        ];
        misplaced.into_iter().try_for_each(|(is_misplaced, text)| require(!is_misplaced, field, text))
    }

    fn check_actions(&self) -> Checked {
        use Action::{Add, Compact, Compacted, Members, Promote, Remove, Replace, Settings, Status};
        let has = |action| self.actions.contains_key(&action);
        let pairs = [
            (Remove, Members),
            (Add, Remove),
            (Promote, Remove),
            (Replace, Promote),
            (Settings, Members),
            (Compacted, Compact),
        ];
        for (action, needed) in pairs {
            require(
                !has(action) || has(needed),
                &action.to_string(),
                format!("this action is used only together with `{needed}`"),
            )?;
        }

        for (&action, specs) in &self.actions {
            check_saved(action, specs)?;
        }

        let listing = self.actions.get(&Members).and_then(|specs| specs.0.last());
        require(
            !has(Promote) || listing.is_some_and(|spec| spec.learner.is_some()),
            "actions.promote",
            "`actions.members` needs the pattern `learner`",
        )?;
        require(
            !has(Replace) || !self.uses_placeholder("trace"),
            "actions.replace",
            "a trace cannot show a joint configuration; describe the log with [leader] instead",
        )?;
        require(
            !has(Status) || !self.uses_placeholder("trace"),
            "actions.status",
            "remove it: the trace already has these indexes",
        )?;
        require(
            !self.uses_placeholder("target_member") || has(Members),
            "actions",
            "{target_member} comes from `actions.members`, which is missing",
        )
    }

    fn check_workload(&self) -> Checked {
        let Some(table) = &self.workload else { return Ok(()) };
        let help = "only a client program can perform your own operations; add [client.lines]";
        require(self.client.is_program(), "workload", help)?;
        let range = format!("use 1 to {LIMIT_MAX_S} seconds");
        require((1..=LIMIT_MAX_S).contains(&table.check_limit_s), "workload.check_limit_s", range)?;
        for (field, command) in table.commands() {
            words(command)
                .try_for_each(|text| Template::new(field, text, &[]).check(workload::PLACEHOLDERS))?;
        }
        Ok(())
    }

    fn check_client(&self) -> Checked {
        let Some(store) = self.client.store() else { return Ok(()) };
        let field = |name: &str| self.client.field(name);
        require(store.port != 0, &field("port"), "missing field `port`")?;

        if let Protocol::Grpc(_) = self.client {
            // These defaults are those of HTTP.
            let default = HttpKvOptions::default();
            for (name, is_set) in [
                ("proto", store.proto.is_some()),
                ("read", store.read != default.read),
                ("write", store.write != default.write),
                ("body", store.body != default.body),
                ("value", store.value != default.value),
                ("conflict", store.conflict != default.conflict || store.cas.is_none()),
            ] {
                require(is_set, &field(name), format!("missing field `{name}`"))?;
            }
        }

        // Each request must send the placeholders that it needs, in its request line, its body or a header.
        let read = [&store.read.0, &store.read_body];
        let write = [&store.write.0, &store.body];
        let mut requests = vec![("read", read, "key"), ("write", write, "key"), ("write", write, "value")];
        requests.extend(store.delete_request().map(|(line, body)| ("delete", [&line.0, body], "key")));
        let has_request = store.delete.is_some() || store.delete_body.is_none();
        require(has_request, &field("delete"), "`delete_body` needs this request")?;
        if let Some((line, body)) = store.add_request() {
            requests.extend(["key", "value"].map(|needed| ("add", [&line.0, body], needed)));
        }
        require(
            store.add.is_some() || store.add_body.is_none(),
            &field("add"),
            "`add_body` needs this request",
        )?;
        for (name, texts, needed) in requests {
            let is_sent = texts
                .into_iter()
                .chain(store.headers.values())
                .flat_map(|text| text::names(text))
                .any(|name| name == needed);
            require(is_sent, &field(name), format!("the request or its body must contain {{{needed}}}"))?;
        }

        for (name, pattern) in [
            ("value", Some(&store.value)),
            ("revision", store.revision.as_ref()),
            ("redirect", store.redirect.as_ref()),
        ] {
            let help = r#"the pattern has no capture group; put the value in parentheses, as in '^200 (\d+)', or write a JSON pointer"#;
            require(pattern.is_none_or(Pattern::captures), &field(name), help)?;
        }
        require(
            store.headers.keys().all(|name| name.parse::<HeaderName>().is_ok()),
            &field("headers"),
            "a header has an invalid name",
        )?;

        let Some(cas) = &store.cas else {
            return require(
                store.cas_body.is_none() && store.revision.is_none(),
                &field("cas"),
                "`cas_body` and `revision` need this request",
            );
        };

        let condition = if store.revision.is_some() { "revision" } else { "from" };
        let is_conditional = [&cas.0]
            .into_iter()
            .chain(&store.cas_body)
            .any(|text| text::names(text).any(|name| name == condition));
        require(
            is_conditional,
            &field("cas"),
            format!("the request or `cas_body` must contain {{{condition}}}"),
        )
    }

    fn check_leader(&self) -> Checked {
        let libraries = PRESETS.iter().map(|(name, _)| *name).collect::<Vec<_>>();
        let is_known = self.library.as_deref().is_none_or(|library| libraries.contains(&library));
        require(is_known, "library", format!("choose one of {}", libraries.join(", ")))?;

        let Some(table) = self.leader_table() else {
            return require(
                self.elections.is_empty(),
                "elections",
                "extra elections need `library` or the table [leader]",
            );
        };

        let help = "remove `library` and this table, or remove {trace} from [node]: the trace file already reports the leader";
        require(!self.uses_placeholder("trace"), "leader", help)?;
        require(
            table.status.is_none() || table.log.is_none(),
            "leader",
            "`log` and `status` exclude each other; remove one of them",
        )?;
        require(
            table.status.as_ref().is_none_or(|status| status.0.len() == 1),
            "leader.status",
            "write one request or one command",
        )?;
        require(
            self.node.logs.is_none() || table.log != Some(OutputStream::Stdout),
            "leader.log",
            "the lines of `node.logs` count as standard error; write \"both\"",
        )?;
        require(table.follower.is_some(), "leader", "missing field `follower`")?;
        table.check("leader")?;

        for (name, table) in &self.elections {
            let field = format!("elections.{name}");
            let own = ["group", "term", "next_term", "leader", "follower", "candidate"];
            let is_plain = table.log.is_none() && table.status.is_none() && table.terms.is_none();
            require(
                is_plain && table.patterns().iter().all(|(name, _)| own.contains(name)),
                &field,
                format!("use only {}", own.join(", ")),
            )?;
            table.check(&field)?;
        }
        Ok(())
    }
}

/// Checks that the commands of an action save the values that the harness reads.
fn check_saved(action: Action, specs: &CommandSpecs) -> Checked {
    let field = action.to_string();
    let saved: Vec<_> = specs.0.iter().flat_map(|spec| spec.save.keys()).collect();
    let saves = |name: &str| saved.iter().any(|known| *known == name);
    require(!specs.0.is_empty(), &field, "the list of commands is empty")?;
    let used: Vec<_> =
        specs.0.iter().flat_map(CommandSpec::texts).flat_map(|text| text::names(text)).collect();
    let is_used = |name: &&&String| {
        ["commit", "applied", "last"].contains(&name.as_str()) || used.contains(&name.as_str())
    };
    if let Some(name) = saved.iter().find(|name| action == Action::Status && !is_used(name)) {
        require(false, &field, format!("nothing uses `save.{name}`; save `commit`, `applied` or `last`"))?;
    }
    require(
        action != Action::Status || saves("commit") || saves("applied"),
        &field,
        r#"save `commit` or `applied`, and `last` if there is one: save = { commit = "/commit" }"#,
    )?;
    require(
        action != Action::Digest || saves("digest"),
        &field,
        r#"save `digest`, and `index` if there is one: save = { digest = "/hash" }"#,
    )?;
    Ok(())
}

impl LeaderTable {
    fn check(&self, table: &str) -> Checked {
        require(self.leader.is_some(), table, "missing field `leader`")?;
        let has_terms = self.term.is_some()
            || self.next_term.is_some()
            || self.leader.as_ref().is_some_and(|pattern| pattern.has_group("term"));
        let help = "write either `term`, or `terms = \"none\"` for a system without terms";
        require(has_terms != (self.terms == Some(Terms::None)), table, help)?;
        for (name, pattern) in self.patterns() {
            let what = match name {
                "term" | "next_term" => "term",
                "group" | "own_id" => "name",
                "last_index" | "truncation" => "index",
                "voters" => "list",
                "vote_request" | "vote_received" | "pre_vote_received" | "snapshot_sent" => "other node",
                _ if name.contains("vote_") && self.vote_request.is_none() => "other node",
                _ => continue,
            };
            let help = format!(
                r"the pattern has no capture group; put the {what} in parentheses, as in 'word=(\w+)'"
            );
            require(pattern.captures(), &format!("{table}.{name}"), help)?;
        }
        Ok(())
    }
}
