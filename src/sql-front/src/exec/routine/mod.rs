//! Executes CALL and DO, and validates new procedures and functions by planning their statements.

mod aggregates;
pub(super) mod cached_plans;
pub(super) mod call_stack;
pub(super) mod call_state;
mod check;
mod check_function;
mod interpreter;
mod invoke;
mod lua;
mod nested_statements;
mod run;
pub(super) mod scope;
mod transaction_control;
mod unchecked;

pub(super) use interpreter::FunctionCalls;
