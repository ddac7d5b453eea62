//! Executes CALL and DO, and validates new procedures and functions by planning their statements.

mod check;
mod check_function;
mod lua;
mod run;
mod unchecked;
