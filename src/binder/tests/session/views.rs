//! The views of a session. All belong to the role `binding_owner`.

use super::Session;
use binder::ViewDescription;
use sql_syntax::fold_case;
use sqlparser::ast;
use std::sync::Arc;

impl Session {
    /// The query is bound only where the view is used.
    pub(super) fn create_view(&mut self, view: ast::CreateView) {
        let options = view.options.to_string().replace(['\'', ' '], "");
        let has = |option: &str| options.contains(&format!("{option}=true"));
        self.views.push(Arc::new(ViewDescription {
            name: self.new_name(&view.name),
            columns: view.columns.iter().map(|column| fold_case(&column.name).text).collect(),
            query: *view.query,
            owner: (!has("security_invoker")).then(|| "binding_owner".into()),
            is_barrier: has("security_barrier"),
        }));
    }
}
