//! The values of `{var:NAME}`.

use std::collections::BTreeMap;

use proto::flow::list_value;
use serde::{Deserialize, Serialize};
use template::placeholders;
use toml::{Table, Value};

use super::request::FlowFile;
use crate::error::{Error, Result};
use crate::flags::file::{parse_variables, read_text, scalar};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Variable {
    Text(String),
    List(Vec<String>),
}

/// By their names, in which a dot leads into a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Variables(BTreeMap<String, Variable>);

/// Returns a text, a number or a truth value as it is written.
pub(super) fn text_of(value: &Value) -> Option<String> {
    scalar(value).or(value.as_bool().map(|flag| flag.to_string()))
}

/// Returns a list as one text, as `--param` reads it.
pub(super) fn joined(members: &[String]) -> String {
    Vec::from_iter(members.iter().map(|member| member.replace(',', "\\,"))).join(",")
}

fn split(text: &str) -> Vec<String> {
    let members = text.replace("\\,", "\0");
    members.split_terminator(',').map(|member| member.replace('\0', ",")).collect()
}

impl Variable {
    pub(super) fn members(&self) -> &[String] {
        match self {
            Variable::Text(text) => std::slice::from_ref(text),
            Variable::List(members) => members,
        }
    }

    /// Returns it as a task's plan has it.
    pub(super) fn for_command(&self) -> String {
        match self {
            Variable::Text(text) => text.clone(),
            Variable::List(members) => list_value(members),
        }
    }
}

impl Variables {
    pub(super) fn of(table: &Table) -> Result<Variables> {
        let mut variables = Variables::default();
        variables.add_table("", table)?;
        Ok(variables)
    }

    fn add_table(&mut self, prefix: &str, table: &Table) -> Result<()> {
        for (name, value) in table {
            let name = format!("{prefix}{name}");
            let text = |value: &Value| {
                text_of(value).filter(|text| !text.contains('\0')).ok_or_else(|| {
                    Error::invalid(format!(
                        "the variable {name} takes texts or numbers, not {value}"
                    ))
                })
            };
            let variable = match value {
                Value::Table(inner) => {
                    self.add_table(&format!("{name}."), inner)?;
                    continue;
                }
                Value::Array(members) => {
                    Variable::List(members.iter().map(text).collect::<Result<_>>()?)
                }
                value => Variable::Text(text(value)?),
            };
            self.0.insert(name, variable);
        }
        Ok(())
    }

    /// Takes the values of others. Each must be among these, or be used in `text`, the content of `file`.
    pub(super) fn take(&mut self, others: Variables, text: &str, file: &str) -> Result<()> {
        for (name, variable) in others.0 {
            self.check(&name, text, file)?;
            self.0.insert(name, variable);
        }
        Ok(())
    }

    fn check(&self, name: &str, text: &str, file: &str) -> Result<()> {
        if self.0.contains_key(name) || text.contains(&format!("{{var:{name}}}")) {
            return Ok(());
        }
        Err(Error::invalid(format!("{name:?} is not among the [vars] of {file}")))
    }

    /// Takes those of `--vars`, and then those of `--set`.
    pub(super) fn take_requested(
        &mut self,
        request: &FlowFile,
        text: &str,
        file: &str,
    ) -> Result<()> {
        for path in &request.variable_files {
            let shown = path.display().to_string();
            let table = parse_variables(&read_text(path, &shown)?, &shown)?;
            let taken = Variables::of(&table).and_then(|others| self.take(others, text, file));
            taken.map_err(|error| error.within(&shown))?;
        }
        for (name, value) in &request.variables {
            self.check(name, text, file)?;
            let variable = match self.0.get(name) {
                Some(Variable::List(_)) if value.starts_with('[') && value.ends_with(']') => {
                    return Err(Error::invalid(format!("the list for {name:?} has brackets"))
                        .with_hint(format!("write it as {name}=a,b")));
                }
                Some(Variable::List(_)) => Variable::List(split(value)),
                _ => Variable::Text(value.clone()),
            };
            self.0.insert(name.clone(), variable);
        }
        Ok(())
    }

    pub(super) fn named(&self, name: &str) -> Option<&Variable> {
        self.0.get(name)
    }

    /// Returns the variable of a placeholder, which begins with `var:`.
    pub(super) fn get(&self, placeholder: &str) -> Option<&Variable> {
        self.named(placeholder.strip_prefix("var:")?)
    }

    /// Returns the text that takes the place of a placeholder outside a command.
    pub(super) fn text(&self, placeholder: &str) -> Option<String> {
        self.get(placeholder).map(|variable| match variable {
            Variable::Text(text) => text.clone(),
            Variable::List(members) => joined(members),
        })
    }

    /// Fills all texts in a value. If `keeps_lists`, a list that is a whole text stays one.
    pub(super) fn fill(&self, value: &mut Value, keeps_lists: bool) -> Result<()> {
        match value {
            Value::Array(all) => {
                for mut member in std::mem::take(all) {
                    let is_text = member.is_str();
                    self.fill(&mut member, keeps_lists)?;
                    match member {
                        Value::Array(members) if is_text => all.extend(members),
                        member => all.push(member),
                    }
                }
            }
            Value::Table(all) => {
                all.iter_mut().try_for_each(|(_, inner)| self.fill(inner, keeps_lists))?
            }
            Value::String(text) => {
                let is_unknown = |name: &&str| name.starts_with("var:") && self.get(name).is_none();
                if let Some(name) = placeholders::names(text).find(is_unknown) {
                    return Err(Error::invalid(format!("{{{name}}} is not among the [vars]")));
                }
                let whole =
                    text.strip_prefix('{').and_then(|rest| self.get(rest.strip_suffix('}')?));
                *value = match whole {
                    Some(Variable::List(members)) if keeps_lists => members.clone().into(),
                    _ => placeholders::fill(text, |name| self.text(name)).into(),
                };
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_spliced_where_it_is_a_whole_text_and_joined_elsewhere() {
        let table = "l = ['a', 'b,c']\nnone = []\nref = { build = 38 }".parse().unwrap();
        let variables = Variables::of(&table).unwrap();
        for (written, wanted) in [
            ("'{var:l}'", "['a', 'b,c']"),
            ("['x', '{var:l}', '{var:none}']", "['x', 'a', 'b,c']"),
            ("'n={var:l}'", r"'n=a,b\,c'"),
            ("{ k = 'hg{var:ref.build}' }", "{ k = 'hg38' }"),
        ] {
            let mut value: Value = written.parse().unwrap();
            variables.fill(&mut value, true).unwrap();
            assert_eq!(value, wanted.parse().unwrap(), "{written}");
        }
        assert_eq!(split(&joined(&["a".into(), "b,c".into()])), ["a", "b,c"]);
        assert!(split("").is_empty());
    }
}
