//! Chains such as `pod.list("spec.volumes").iter().any(|volume| volume["nfs"].has("path"))`.

use super::{Scanner, Tokens};
use crate::access::{Access, Form, Outcome, is_rooted_path};
use crate::flow::{Known, Symbol};
use crate::schemas::Step;
use crate::tokens::Token::{Atom, Group, Text};
use crate::tokens::{Closure, is_word, split_at_commas};
use raftsman_apimachinery::schema::{Definitions, Shape};
use std::collections::BTreeSet;

/// The types that a variable with one of these names has, if nothing else is known of it.
const NAMED_TYPES: &[(&str, &[&str])] = &[
    (
        "container",
        &[
            "io.k8s.api.core.v1.Container",
            "io.k8s.api.core.v1.ContainerStatus",
            "io.k8s.api.core.v1.EphemeralContainer",
        ],
    ),
    ("deployment", &["io.k8s.api.apps.v1.Deployment"]),
    ("job", &["io.k8s.api.batch.v1.Job"]),
    ("node", &["io.k8s.api.core.v1.Node"]),
    ("pod", &["io.k8s.api.core.v1.Pod", "io.k8s.api.core.v1.PodSpec"]),
    (
        "service",
        &[
            "io.k8s.api.core.v1.Service",
            "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.APIService",
            "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.ServiceReference",
        ],
    ),
];

/// Methods whose result is their receiver, or has the same items.
const TRANSPARENT_METHODS: &[&str] = &[
    "as_mut",
    "as_object",
    "as_object_mut",
    "as_ref",
    "as_str",
    "clone",
    "cloned",
    "copied",
    "filter",
    "find",
    "first",
    "flatten",
    "into",
    "into_iter",
    "iter",
    "iter_mut",
    "last",
    "next",
    "rev",
    "to_owned",
];

/// Methods whose result has the items that their closure returns.
const MAPPING_METHODS: &[&str] = &["and_then", "filter_map", "find_map", "flat_map", "map"];

impl<'a> Scanner<'_, 'a> {
    /// Scans the chain at the start of `tokens`. Returns its value, and what follows it.
    pub(super) fn chain(&mut self, tokens: Tokens<'a>) -> (Known<'a>, Tokens<'a>) {
        let (mut value, mut rest) = self.operand(tokens);

        loop {
            // `Params` reads query parameters with methods of the same names as those of `At`.
            if matches!(&tokens[..tokens.len() - rest.len()], [.., Atom("params")]) {
                value = Known::Foreign;
            }

            (value, rest) = match rest {
                [Atom("?"), after @ ..] => (value, after),
                [Group("[", index), after @ ..] => (self.index(&value, index), after),
                [Atom("."), Atom(name), Group("(", arguments), after @ ..] => {
                    (self.method(value, name, arguments), after)
                }
                [Atom("."), Atom(_), after @ ..] => (Known::Nothing, after),
                _ => return (value, rest),
            };
        }
    }

    fn operand(&mut self, tokens: Tokens<'a>) -> (Known<'a>, Tokens<'a>) {
        let mut module = None;
        let mut tokens = tokens;
        while let [Atom(outer), Atom("::"), Atom(inner), ..] = tokens
            && is_word(inner)
        {
            module = Some(*outer);
            tokens = &tokens[2..];
        }

        let value = match tokens {
            [Atom(name), Group("(", arguments), rest @ ..] => return (self.call(module, name, arguments), rest),
            [Atom(name), ..] => self.variable(name),
            [Text(literal), ..] => {
                let value = Known::Texts(BTreeSet::from([*literal]));
                if is_rooted_path(literal.text) {
                    self.access(Access { form: Form::Rooted, accessor: "" }, &Known::Nothing, &value);
                }
                value
            }
            [Group("[", items), ..] => self.each(items).into_iter().fold(Known::Nothing, Known::union),
            [Group("(", parts), ..] if parts.contains(&Atom(",")) => Known::Tuple(self.each(parts)),
            [Group(_, inner), ..] => self.scope(inner),
            [] => unreachable!("a chain has an operand"),
        };

        (value, &tokens[1..])
    }

    fn each(&mut self, expressions: Tokens<'a>) -> Vec<Known<'a>> {
        split_at_commas(expressions).into_iter().map(|expression| self.scope(expression)).collect()
    }

    fn variable(&self, name: &'a str) -> Known<'a> {
        if name.starts_with(char::is_uppercase) {
            let constant = self.flow.resolve(self.source.file, name);
            return constant.map_or(Known::Nothing, |constant| self.flow.argument(constant, 0));
        }

        match self.variables.iter().rfind(|(bound, _)| *bound == name) {
            None | Some((_, Known::Nothing)) => type_by_name(name),
            Some((_, value)) => value.clone(),
        }
    }

    fn index(&mut self, receiver: &Known<'a>, index: Tokens<'a>) -> Known<'a> {
        match (self.scope(index), index) {
            (key @ Known::Texts(_), _) => self.access(Access { form: Form::Index, accessor: "" }, receiver, &key),
            (_, [Atom(number)]) if number.parse::<usize>().is_ok() => self.items(receiver),
            _ => Known::Nothing,
        }
    }

    fn call(&mut self, module: Option<&str>, name: &'a str, arguments: Tokens<'a>) -> Known<'a> {
        let file = self.source.file;
        let arguments = self.each(arguments);

        let item = self.flow.resolve(file, name);
        let callee = match (module, self.variable(name)) {
            (None, Known::Closure(closure)) => Some(closure),
            _ => item,
        };

        let is_variable = self.variables.iter().any(|(bound, _)| *bound == name);
        let is_local = is_variable || item == Some(Symbol::Item { file, name });
        let is_of_value = module.map_or(!is_local, |module| module == "value");
        let access = Access { form: Form::Function, accessor: name };

        match (name, arguments.as_slice()) {
            ("at_mut" | "ensure" | "remove", [object, path]) if is_of_value => self.access(access, object, path),
            ("list_mut", [object, path]) if is_of_value => {
                let list = self.access(access, object, path);
                self.items(&list)
            }
            ("push" | "set" | "set_default", [object, path, _]) | ("copy", [object, _, path]) if is_of_value => {
                self.access(access, object, path);
                Known::Nothing
            }
            _ => {
                if let Some(callee) = callee {
                    self.flow.pass(callee, arguments);
                }
                Known::Nothing
            }
        }
    }

    fn method(&mut self, receiver: Known<'a>, name: &'a str, arguments: Tokens<'a>) -> Known<'a> {
        let is_transparent = TRANSPARENT_METHODS.contains(&name);

        if let [argument] = split_at_commas(arguments)[..]
            && let Some(closure) = Closure::parse(argument)
            && !closure.parameters.contains(&Atom(","))
        {
            let result = self.scope_with(vec![(closure.parameters, receiver.clone())], closure.body);
            return match name {
                _ if is_transparent => receiver,
                _ if MAPPING_METHODS.contains(&name) => result,
                _ => Known::Nothing,
            };
        }

        let arguments = self.each(arguments);
        let access = |form| Access { form, accessor: name };

        // Other maps have the methods that take a key, too.
        let is_json = matches!(receiver, Known::Json(_));
        let may_be_json = self.source.uses_json;

        match (name, arguments.as_slice()) {
            ("at" | "flag" | "has" | "int" | "map" | "text", [path]) => {
                self.access(access(Form::Method), &receiver, path)
            }
            ("list", [path]) => {
                let list = self.access(access(Form::Method), &receiver, path);
                self.items(&list)
            }
            ("contains_key" | "get" | "get_mut" | "remove", [key]) if may_be_json => {
                self.access(access(Form::Key), &receiver, key)
            }
            ("entry" | "insert", [key, ..]) if is_json => {
                self.access(access(Form::Key), &receiver, key);
                Known::Nothing
            }
            ("pointer" | "pointer_mut", [pointer]) => self.access(access(Form::Pointer), &receiver, pointer),
            ("as_array" | "as_array_mut", []) => self.items(&receiver),
            _ if is_transparent => receiver,
            _ => {
                self.flow.pass(Symbol::Method { file: self.source.file, name }, arguments);
                Known::Nothing
            }
        }
    }

    /// Checks and records each string that `paths` may be. Returns the value that they lead to.
    fn access(&mut self, access: Access<'_>, receiver: &Known<'a>, paths: &Known<'a>) -> Known<'a> {
        let (shapes, paths) = match (receiver, paths) {
            (Known::Foreign, _) => return Known::Foreign,
            (Known::Json(shapes), Known::Texts(paths)) => (shapes.as_slice(), paths),
            (_, Known::Texts(paths)) => ([&Shape::Any].as_slice(), paths),
            _ => return Known::Nothing,
        };

        let mut reached = Vec::new();
        for path in paths {
            match access.check(self.schemas, shapes, path.text) {
                Outcome::Valid(shapes) => reached.extend(shapes),
                Outcome::Invalid => {
                    self.findings.invalid.insert(*path, self.source.file);
                }
                Outcome::NotAField => {
                    reached.push(&Shape::Any);
                    continue;
                }
            }
            self.findings.checked.entry(access.form).or_default().insert(*path);
        }

        if reached.is_empty() { Known::Foreign } else { Known::Json(reached) }
    }

    fn items(&self, list: &Known<'a>) -> Known<'a> {
        match list {
            Known::Json(shapes) => {
                let items = self.schemas.step(shapes, Step::Item);
                if items.is_empty() { Known::Nothing } else { Known::Json(items) }
            }
            Known::Foreign => Known::Foreign,
            _ => Known::Nothing,
        }
    }
}

fn type_by_name(variable: &str) -> Known<'static> {
    let Some((_, types)) = NAMED_TYPES.iter().find(|(name, _)| *name == variable) else { return Known::Nothing };

    Known::Json(types.iter().map(|name| Definitions::global().by_name(name).expect(name)).collect())
}
