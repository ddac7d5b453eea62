//! Executes DDL statements on a worker thread, as one schema change, as a batch, or in several steps.

use crate::ddl::constraints::drop_references;
use crate::ddl::draft::DdlRecorder;
use crate::ddl::new_view::define_view;
use crate::ddl::routines::complete_definition;
use crate::ddl::schema_change::{self, Context};
use crate::ddl::warnings::warn;
use crate::ddl::{format_10, view_readers};
use crate::exec::literals::Literals;
use crate::exec::numbered_columns::adds_numbered_column;
use crate::exec::triggers::{check_truncation_fires_none, is_truncation_with_triggers};
use crate::exec::{Execution, StatementContext, may_be_stale_catalog};
use crate::expand::{nextval, views};
use crate::names::NameResolver;
use crate::parse::parse;
use crate::rights;
use crate::statement::{SchemaAction, SchemaStatement, Statement, TableAlterationDraft};
use model::schema::BATCH_CHANGES_MAX;
use model::{Code, Column, Error, PrivilegeTarget, RequiredRights, Result, Rights, SchemaChange, View};
use sql_cluster::result::{ResultColumn, StatementResult};
use sql_cluster::{Cluster, Schema};
use sql_syntax::Name;
use sql_syntax::parts::quoted_text;
use sqlparser::ast::Query;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

impl Execution<'_> {
    /// Applies all schema changes of the SQL text atomically.
    pub(crate) async fn execute_ddl(&self, schema: &SchemaStatement) -> Result<StatementResult> {
        schema.check_deferrable_keys(&*self.cluster.schema())?;
        let adapted =
            if self.cluster.schema().supports_jsonb() { None } else { Some(format_10::adapt_to_format_10(schema)?) };
        let schema = adapted.as_ref().unwrap_or(schema);
        let filled = Box::pin(self.with_values_for_existing_rows(schema)).await?;
        let schema = filled.as_ref().unwrap_or(schema);
        let deadline = match schema.timeout_ms {
            Some(timeout_ms) => Instant::now() + Duration::from_millis(timeout_ms),
            None => self.deadline,
        };
        match Box::pin(self.apply_with_temporary_objects(schema, deadline)).await {
            Ok(result) => Ok(self.with_trigger_warnings(self.with_schema_notices(result, schema), schema)),
            Err(error) if error.code == Code::SchemaAborted => {
                Err(self.find_primary_key_violation(&schema.actions, deadline).await.unwrap_or(error))
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn apply_actions(&self, schema: &SchemaStatement, deadline: Instant) -> Result<StatementResult> {
        match &schema.actions[..] {
            actions if is_truncation_with_triggers(actions, &*self.cluster.schema()) => {
                self.truncate_with_triggers(actions, deadline).await?
            }
            actions if actions.iter().any(adds_numbered_column) => {
                Box::pin(self.apply_with_numbered_columns(actions, deadline)).await?
            }
            [action] if may_convert_key(action, &*self.cluster.schema()) => {
                self.apply_as_batch(&schema.actions, deadline).await?
            }
            // Its two steps must not be parted by a crash or a cancellation.
            [action] if adds_required_column(action) && self.cluster.client_session().is_some() => {
                self.apply_as_batch(&schema.actions, deadline).await?
            }
            [action] if may_request_validation(action) => {
                self.context.began_writing.fetch_or(!only_validates(action), Ordering::Relaxed);
                if let Some(change) =
                    schema_change::run(action, self.ddl_context(), self.text, self.cluster, deadline).await?
                {
                    self.validate_constraints(&change, deadline).await?;
                }
            }
            [action] => return self.action(action, deadline).await.map(StatementResult::Count),
            drops if schema.is_one_drop && !self.cluster.schema().supports_ddl_batches() => {
                self.drop_one_by_one(drops, deadline).await?
            }
            actions => self.apply_as_batch(actions, deadline).await?,
        }
        Ok(StatementResult::Count(0))
    }

    /// Drops objects in one batch if they fit, otherwise one by one after a dry run of all of them.
    pub(crate) async fn drop_all(&self, drops: &[SchemaAction]) -> Result<()> {
        match self.cluster.schema().supports_ddl_batches() && drops.len() <= BATCH_CHANGES_MAX {
            true => self.apply_as_batch(drops, self.deadline).await,
            false => self.drop_one_by_one(drops, self.deadline).await,
        }
    }

    /// Applies actions as one batch.
    pub(super) async fn apply_as_batch(&self, actions: &[SchemaAction], deadline: Instant) -> Result<()> {
        let (Some(batch), after) = self.draft_batch(actions, deadline).await? else { return Ok(()) };
        let drafting = self.check_rows_early(&batch, &*after, deadline).await?;
        Execution { cluster: drafting.as_ref().unwrap_or(self.cluster), ..*self }.apply_batch(batch, deadline).await
    }

    async fn apply_batch(&self, batch: SchemaChange, deadline: Instant) -> Result<()> {
        self.context.began_writing.store(true, Ordering::Relaxed);
        self.cluster.change_schema(batch.clone(), deadline).await.map_err(|error| match error.code {
            // The dry run accepted these names, so the schema has changed since. A retry evaluates IF EXISTS again.
            code if code == Code::AlreadyExists || code != Code::AccessDenied && may_be_stale_catalog(code) => {
                Error { code: Code::SchemaChanged, ..error }
            }
            Code::InUse if view_readers::is_outdated(&batch, &**self.cluster) => {
                Error::new(Code::SchemaChanged, error.message)
            }
            _ => error,
        })?;
        self.validate_constraints(&batch, deadline).await
    }

    /// Returns the batch of the actions, if they change anything, and the schema that results from it.
    pub(super) async fn draft_batch(
        &self,
        actions: &[SchemaAction],
        deadline: Instant,
    ) -> Result<(Option<SchemaChange>, Arc<dyn Schema>)> {
        let draft = Arc::new(DdlRecorder::new(self.cluster));
        let cluster: Arc<dyn Cluster> = draft.clone();
        let within = StatementContext { began_writing: Arc::default(), ..self.context.clone() };
        let drafting = Execution { cluster: &cluster, context: &within, ..*self };
        // The schema before each action.
        let mut schemas = Vec::with_capacity(actions.len());
        let now_us = Some(cluster.schema().now_us());
        let mut next = 0;
        for (at, action) in actions.iter().enumerate() {
            schemas.push(cluster.schema());
            if at < next {
                continue;
            }
            next = at + 1 + skipped_constraints(action, &*schemas[at]) + skipped_namings(&actions[at..], &*schemas[at]);
            if let Some(parent) = dropped_table(action) {
                // Tables that are dropped together may reference each other, in any order.
                let later = actions[at + 1..].iter().map_while(dropped_table);
                for change in drop_references(parent, later, &*cluster.schema()) {
                    cluster.change_schema(change, deadline).await?;
                }
            }
            if matches!(action, SchemaAction::CreateTableAs { with_data: true, .. }) {
                let message = "CREATE TABLE AS writes rows, which is not supported together with other schema changes";
                return Err(Error::new(Code::Unsupported, message).with_hint("send it separately, or use WITH NO DATA"));
            }
            if let SchemaAction::AlterTable { alteration, .. } = action
                && let TableAlterationDraft::SetType { actions_before, .. } = **alteration
            {
                let original = schemas.iter().nth_back(actions_before).cloned();
                let context = Context { original, ..self.ddl_context() };
                schema_change::run(action, context, self.text, &cluster, deadline).await?;
            } else if adds_computed_default(action) {
                let context = Context { now_us, ..self.ddl_context() };
                schema_change::run(action, context, self.text, &cluster, deadline).await?;
            } else {
                drafting.action(action, deadline).await?;
            }
        }
        Ok((draft.batch(), cluster.schema()))
    }

    /// Drops several objects one by one, after a dry run.
    async fn drop_one_by_one(&self, drops: &[SchemaAction], deadline: Instant) -> Result<()> {
        self.draft_batch(drops, deadline).await?;
        for (done, action) in drops.iter().enumerate() {
            match self.apply_schema_action(action, None, deadline).await {
                Err(error) if done > 0 => {
                    let message =
                        format!("{done} of {} changes were applied before this error: {}", drops.len(), error.message);
                    // Some changes were applied, so the error must not be retryable.
                    let code = if error.code.is_retryable() { Code::Unknown } else { error.code };
                    return Err(Error { code, message, ..error });
                }
                result => result?,
            };
        }
        Ok(())
    }

    /// Executes one action; returns the number of rows written.
    async fn action(&self, action: &SchemaAction, deadline: Instant) -> Result<u64> {
        check_truncation_fires_none(action, &*self.cluster.schema())?;
        match action {
            SchemaAction::CreateTableAs { .. } => self.create_table_as(action, deadline).await,
            SchemaAction::SetConstraints(setting) => {
                self.cluster.set_constraints(setting.names.clone(), setting.is_deferred, deadline).await.map(|()| 0)
            }
            SchemaAction::AlterTable { table, alteration, if_exists } => match &**alteration {
                TableAlterationDraft::SetStorageParameters { .. } => {
                    let schema = self.cluster.schema();
                    if !if_exists {
                        NameResolver { schema: &*schema, text: self.text }.table(table)?;
                    }
                    schema.require_ownership(&PrivilegeTarget::Table(table.text.clone())).map(|()| 0)
                }
                TableAlterationDraft::Trigger(change) => self.change_triggers(action, table, change, deadline).await,
                TableAlterationDraft::AddColumn { column, .. } if adds_required_column(action) => {
                    self.add_not_null(action, table, column, deadline).await
                }
                _ => self.apply_schema_action(action, None, deadline).await,
            },
            SchemaAction::CreateRoutine { routine, replace, deferred } => {
                let schema = self.cluster.schema();
                let names = NameResolver { schema: &*schema, text: self.text };
                let mut routine = complete_definition(routine, deferred, *replace, names)?;
                let mut literals = Literals::new(&*self.executor.engine, &schema);
                if deferred.binds_names {
                    routine.body = literals.fix_in_body(&routine)?;
                }
                let routine = self.validate_routine(routine).await?;
                literals.warnings.into_iter().for_each(|message| warn(message, &**self.cluster));
                let complete = SchemaAction::CreateRoutine { routine, replace: *replace, deferred: Default::default() };
                self.apply_schema_action(&complete, None, deadline).await
            }
            _ => self.apply_schema_action(action, self.view(action).await?, deadline).await,
        }
    }

    pub(crate) async fn apply_schema_action(
        &self,
        action: &SchemaAction,
        view: Option<View>,
        deadline: Instant,
    ) -> Result<u64> {
        self.context.began_writing.store(true, Ordering::Relaxed);
        schema_change::run(action, Context { view, ..self.ddl_context() }, self.text, self.cluster, deadline).await?;
        Ok(0)
    }

    fn ddl_context(&self) -> Context {
        Context { engine: Some(Arc::clone(&self.executor.engine)), ..Context::default() }
    }

    /// Builds the definition for CREATE VIEW. The engine plans the query to find its columns, without reading any rows.
    async fn view(&self, action: &SchemaAction) -> Result<Option<View>> {
        let SchemaAction::CreateView { name, columns, query, replace } = action else { return Ok(None) };
        if !self.params.is_empty() {
            return Err(Error::new(Code::InvalidStatement, "a view takes no parameters"));
        }
        let schema = self.cluster.schema();
        // Authorize before planning, because planning may run subqueries.
        self.cluster.authorize(&rights::required_rights(&Statement::Query(query.clone()), &*schema)?)?;
        let mut resolved = query.clone();
        let mut literals = Literals::new(&*self.executor.engine, &schema);
        literals.fix_in_view(&mut resolved)?;
        let view = define_view(name, columns, &mut resolved, &*self.executor.engine, &*schema)?;
        let mut probe = views::with_limit_zero(&resolved)?;
        if schema.uses_binder() && !view.is_qualified() {
            views::for_binder::restore_for_binder(&mut probe, &*schema)?;
        }
        views::expand(&mut probe, &*schema)?;
        nextval::reject_nextval_for_each_row(&probe)?;
        let columns =
            self.executor.engine.query(self.cluster, self.query_request(probe.clone())).await?.columns().to_vec();
        self.executor.engine.check_view(&schema, &probe)?;
        if *replace {
            self.check_types_unchanged(&view, &columns).await?;
        }
        literals.warnings.into_iter().for_each(|message| warn(message, &**self.cluster));
        Ok(Some(view))
    }

    /// Checks that replacing a view that other views read keeps its column types. The catalog checks the column names.
    ///
    /// Errors: `InUse`.
    async fn check_types_unchanged(&self, view: &View, columns: &[ResultColumn]) -> Result<()> {
        let schema = self.cluster.schema();
        let dropped = schema.with_change(&SchemaChange::DropView { view: view.name.clone(), cascade: false });
        if !dropped.is_err_and(|error| error.code == Code::InUse) {
            return Ok(());
        }
        let mut probe =
            query_of(&format!("SELECT * FROM {}.{} LIMIT 0", sql_syntax::PUBLIC_SCHEMA, quoted_text(&view.name)))?;
        let planned = async {
            self.cluster.authorize(&[RequiredRights {
                on: PrivilegeTarget::Table(view.name.clone()),
                rights: Rights::SELECT,
            }])?;
            views::expand(&mut probe, &*schema)?;
            self.executor.engine.query(self.cluster, self.query_request(probe)).await
        };
        let present = match planned.await {
            Ok(stream) => stream.columns().to_vec(),
            Err(error) if error.code.is_retryable() => return Err(error),
            // A view that fails already has no types to keep, and replacing it is the way to repair it.
            Err(_) => return Ok(()),
        };
        let mut pairs = present.iter().zip(columns).zip(&view.columns);
        let Some(((old, new), _)) =
            pairs.find(|((old, new), (_, name))| old.name == *name && old.ty.name() != new.ty.name())
        else {
            return Ok(());
        };
        let message = format!(
            "column \"{}\" of view \"{}\" would change from {} to {}, and other views read it",
            old.name, view.name, old.ty, new.ty
        );
        Err(Error::new(Code::InUse, message).with_hint("CAST it to its present type, or drop the other views first"))
    }

    /// Adds a NOT NULL column without a default, which requires an empty table. The column is added as nullable and
    /// then set NOT NULL, which checks the rows again.
    async fn add_not_null(
        &self,
        action: &SchemaAction,
        table: &Name,
        column: &Column,
        deadline: Instant,
    ) -> Result<u64> {
        // Only the owner may learn whether the table has rows.
        self.cluster.schema().require_ownership(&PrivilegeTarget::Table(table.text.clone()))?;
        let known = self.cluster.schema().table(&table.text);
        let is_new = known.is_some_and(|known| known.column_position(&column.name).is_none());
        if is_new && self.has_rows(&table.text).await? {
            let message = format!("column \"{}\" is NOT NULL and has no default for the existing rows", column.name);
            return Err(Error::new(Code::NullViolation, message).with_hint("give it a DEFAULT"));
        }
        let altered = |alteration| match action.clone() {
            SchemaAction::AlterTable { table, if_exists, .. } => {
                SchemaAction::AlterTable { table, if_exists, alteration: Box::new(alteration) }
            }
            other => other,
        };
        let name = Name { text: column.name.clone(), at: None };
        let nullable = Column { nullable: true, ..column.clone() };
        let added =
            altered(TableAlterationDraft::AddColumn { column: nullable, if_not_exists: false, constraints_after: 0 });
        match self.apply_schema_action(&added, None, deadline).await {
            Err(error) if error.code == Code::AlreadyExists => {
                return self.apply_schema_action(action, None, deadline).await;
            }
            result => result?,
        };
        let required = altered(TableAlterationDraft::SetNotNull { column: name.clone() });
        match self.apply_schema_action(&required, None, deadline).await {
            Err(error) => {
                self.apply_schema_action(
                    &altered(TableAlterationDraft::DropColumn { column: name, if_exists: true, cascade: false }),
                    None,
                    deadline,
                )
                .await?;
                Err(error)
            }
            result => result,
        }
    }

    pub(super) async fn has_rows(&self, table: &str) -> Result<bool> {
        self.cluster
            .authorize(&[RequiredRights { on: PrivilegeTarget::Table(table.to_owned()), rights: Rights::SELECT }])?;
        let query = query_of(&format!("SELECT 1 FROM {}.{} LIMIT 1", sql_syntax::PUBLIC_SCHEMA, quoted_text(table)))?;
        let mut stream = self.executor.engine.query(self.cluster, self.query_request(query)).await?;
        while let Some(rows) = stream.next_values().await? {
            if !rows.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn may_convert_key(action: &SchemaAction, schema: &dyn Schema) -> bool {
    let SchemaAction::AlterTable { table, alteration, .. } = action else { return false };
    matches!(**alteration, TableAlterationDraft::SetType { .. })
        && schema.table(&table.text).is_some_and(|table| !table.constraints.is_empty())
}

fn may_request_validation(action: &SchemaAction) -> bool {
    match action {
        SchemaAction::CreateIndex { unique, .. } => *unique,
        SchemaAction::AlterTable { alteration, .. } => matches!(
            **alteration,
            TableAlterationDraft::AddUnique { .. }
                | TableAlterationDraft::AddForeignKey { .. }
                | TableAlterationDraft::ValidateConstraint { .. }
        ),
        _ => false,
    }
}

/// Such an action can be repeated whatever its outcome was.
fn only_validates(action: &SchemaAction) -> bool {
    matches!(action, SchemaAction::AlterTable { alteration, .. }
        if matches!(**alteration, TableAlterationDraft::ValidateConstraint { .. }))
}

/// Whether it adds a NOT NULL column without a default.
fn adds_required_column(action: &SchemaAction) -> bool {
    let SchemaAction::AlterTable { alteration, .. } = action else { return false };
    matches!(&**alteration, TableAlterationDraft::AddColumn { column, .. } if !column.nullable && has_no_value(column))
}

fn adds_computed_default(action: &SchemaAction) -> bool {
    let SchemaAction::AlterTable { alteration, .. } = action else { return false };
    let TableAlterationDraft::AddColumn { column, .. } = &**alteration else { return false };
    matches!(column.generated, Some(model::Generated::Computed(_)))
}

/// The number of the following actions that ADD COLUMN IF NOT EXISTS skips together with its column.
fn skipped_constraints(action: &SchemaAction, schema: &dyn Schema) -> usize {
    let SchemaAction::AlterTable { table, alteration, .. } = action else { return 0 };
    let TableAlterationDraft::AddColumn { column, if_not_exists: true, constraints_after } = &**alteration else {
        return 0;
    };
    let exists = schema.table(&table.text).is_some_and(|table| table.column_position(&column.name).is_some());
    if exists { *constraints_after } else { 0 }
}

/// The number of actions for SEQUENCE NAME that are skipped with the first action, a CREATE TABLE IF NOT EXISTS.
fn skipped_namings(actions: &[SchemaAction], schema: &dyn Schema) -> usize {
    let [SchemaAction::CreateTable { table, if_not_exists: true, .. }, rest @ ..] = actions else { return 0 };
    let is_naming = |action: &&SchemaAction| {
        matches!(action, SchemaAction::AlterTable { alteration, .. }
            if matches!(**alteration, TableAlterationDraft::NameSequence { .. }))
    };
    if schema.has_relation(&table.name) { rest.iter().take_while(is_naming).count() } else { 0 }
}

fn dropped_table(action: &SchemaAction) -> Option<&str> {
    if let SchemaAction::DropTable { table, .. } = action { Some(&table.text) } else { None }
}

fn has_no_value(column: &Column) -> bool {
    column.default.is_none() && column.generated.is_none() && column.expression.is_none()
}

pub(super) fn query_of(text: &str) -> Result<Box<Query>> {
    match parse(text)?.statement {
        Statement::Query(query) => Ok(query),
        other => Err(Error::internal(format!("expected a query, found {}", other.kind()))),
    }
}
