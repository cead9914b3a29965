//! Makes the rows of a step by its recipe. It is pure.
//!
//! A row that an earlier task has yet to multiply gives one placeholder. That passes through all later steps like
//! a row, so a group or a join sees exactly which of its rows may still come.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::recipe::{Expansion, Fate, Parameter};
use super::step::{InputSource, Step};
use super::table::{Cell, Cells, Table, UNKNOWN};
use crate::error::Result;

/// Returns the further cells for a row of a table.
pub(super) type Expand<'a> = &'a mut dyn FnMut(&Expansion, &Table, usize) -> Result<Cells, Fate>;

impl Step {
    /// Makes its rows again. `earlier` are the steps above it.
    pub(super) fn build(&mut self, earlier: &[Step], expand: Expand<'_>) -> Result<()> {
        self.take_base(earlier, expand)?;
        self.select();
        self.group()?;
        for mut parameter in self.recipe.parameters.clone() {
            if let Parameter::Lines(Expansion { source, join: Some(join), .. }) = &mut parameter {
                join.look_at(&earlier[*source].table);
            }
            self.multiply(&parameter, expand)?;
        }
        Ok(())
    }

    /// Lets its inputs find the rows that the steps have now.
    pub(super) fn look_at(&mut self, earlier: &[Step]) {
        for input in &mut self.inputs {
            if let InputSource::Step(source) = &mut input.source {
                source.join.look_at(&earlier[source.step].table);
                source
                    .filter
                    .iter_mut()
                    .chain(&mut source.selection)
                    .for_each(|it| it.look_at(&self.base));
            }
        }
    }

    pub(super) fn take_base(&mut self, earlier: &[Step], expand: Expand<'_>) -> Result<()> {
        let parent = self.parent.map(|parent| &earlier[parent]);
        let first = self.recipe.given.as_ref().or(parent.map(|parent| &parent.table));
        self.table = first.cloned().unwrap_or_else(|| Table::single().into());
        let fates = parent.into_iter().flat_map(|parent| &parent.fates);
        self.fates = fates.map(|(row, fate)| (*row, fate.passed_on())).collect();
        self.parent_rows = match self.recipe.expansion.clone() {
            Some(expansion) => Some(self.expand(&expansion, expand)?.into()),
            None => None,
        };
        self.base = self.table.clone();
        (self.selected, self.groups, self.origins) = (None, None, None);
        Ok(())
    }

    pub(super) fn select(&mut self) {
        let wanted = self.recipe.wanted.as_ref();
        let unwanted = self.recipe.unwanted.as_ref();
        if wanted.is_none() && unwanted.is_none() {
            return;
        }
        let may_stay = |row: &usize| {
            wanted.is_none_or(|choices| self.base.matches(*row, choices) != Some(false))
                && unwanted.is_none_or(|choices| self.base.matches(*row, choices) != Some(true))
        };
        let selected = Vec::from_iter((0..self.base.rows.len()).filter(may_stay));
        self.table = self.base.with_only(&selected).into();
        self.fates = self.fates_of(&selected);
        self.selected = Some(selected.into());
    }

    pub(super) fn group(&mut self) -> Result<()> {
        let Some(grouping) = &self.recipe.grouping else { return Ok(()) };
        let (table, mut groups) = self.table.grouped(grouping)?;
        let fate = |group: usize| {
            let fates = groups[group].iter().filter_map(|member| self.fates.get(member));
            Some((group, fates.max_by_key(|fate| fate.urgency())?.clone()))
        };
        self.fates = (0..groups.len())
            .filter(|group| table.is_placeholder(*group))
            .filter_map(fate)
            .collect();
        if let Some(selected) = &self.selected {
            groups.iter_mut().flatten().for_each(|member| *member = selected[*member]);
        }
        self.table = table.into();
        self.groups = Some(groups.into());
        Ok(())
    }

    pub(super) fn multiply(&mut self, parameter: &Parameter, expand: Expand<'_>) -> Result<()> {
        let origins = match parameter {
            Parameter::Lines(expansion) => self.expand(expansion, expand)?,
            Parameter::Values(column, values) => {
                let further = vec![values.clone(); self.table.rows.len()];
                let (table, origins) = self.table.times(std::slice::from_ref(column), &further)?;
                self.table = table.into();
                self.fates = self.fates_of(&origins);
                origins
            }
        };
        let first = |row: usize| self.origins.as_ref().map_or(row, |earlier| earlier[row]);
        self.origins = Some(origins.into_iter().map(first).collect());
        Ok(())
    }

    /// Returns the row from which each new one comes.
    fn expand(&mut self, expansion: &Expansion, expand: Expand<'_>) -> Result<Vec<usize>> {
        let placeholder: Cells = Arc::new([vec![Cell::from(UNKNOWN); expansion.columns.len()]]);
        let mut further = Vec::new();
        for row in 0..self.table.rows.len() {
            let cells = match self.fates.get(&row) {
                Some(fate) => Err(fate.clone()),
                None => expand(expansion, &self.table, row),
            };
            further.push(cells.unwrap_or_else(|fate| {
                self.fates.insert(row, fate);
                placeholder.clone()
            }));
        }
        let (table, origins) = self.table.times(&expansion.columns, &further)?;
        self.table = table.into();
        self.fates = self.fates_of(&origins);
        Ok(origins)
    }

    /// Returns the fates of new rows, which come from these.
    fn fates_of(&self, origins: &[usize]) -> BTreeMap<usize, Fate> {
        let fate = |(row, origin)| Some((row, self.fates.get(origin)?.clone()));
        origins.iter().enumerate().filter_map(fate).collect()
    }
}
