//! Executes CALL and DO, and validates new procedures and functions by planning their statements.

mod check;
mod check_function;
mod interpreter;
mod invoke;
mod lua;
mod run;
mod unchecked;
