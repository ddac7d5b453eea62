//! Internal scripts: the operations that Tarantool offers only in Lua, one script for each subject. Rust calls them
//! with `Script::call_msgpack`.
//!
//! Two rules hold for every internal script, here or beside its caller:
//! - Its name starts with `NAME_PREFIX`, so the watchdog does not interrupt it. It may be loaded, or run as a trigger,
//!   on the fiber of an interrupted program, and must finish there. So it must not call users' code.
//! - It begins with `jit.off(true, true)`. It gains little from the JIT, which miscompiles some loops; that shows only
//!   after a process has run them often enough.

use super::script::Script;

/// The start of the names of the scripts that the watchdog does not interrupt.
pub(super) const NAME_PREFIX: &[u8] = b"=picodata.internal";

pub static AUTHENTICATION: Script =
    Script { name: c"=picodata.internal.authentication", source: include_str!("authentication.lua"), uses: &[&USERS] };
pub static BOOTSTRAP: Script =
    Script { name: c"=picodata.internal.bootstrap", source: include_str!("bootstrap.lua"), uses: &[&USERS] };
pub static BOX_CFG: Script = Script {
    name: c"=picodata.internal.box_cfg",
    source: include_str!("box_cfg.lua"),
    uses: &[&CHECKPOINTS, &IPROTO_SQL, &UNBUILT_INDEXES],
};
pub static SNAPSHOT_COPY_SCRIPT: Script =
    Script { name: c"=picodata.internal.copies", source: include_str!("copies.lua"), uses: &[&CHECKPOINTS] };
pub static FUNCTIONS: Script =
    Script { name: c"=picodata.internal.functions", source: include_str!("functions.lua"), uses: &[] };
pub static MEMORY: Script =
    Script { name: c"=picodata.internal.memory", source: include_str!("memory.lua"), uses: &[] };
pub static REPLICATION: Script =
    Script { name: c"=picodata.internal.replication", source: include_str!("replication.lua"), uses: &[&USERS] };
pub static TRIGGERS: Script =
    Script { name: c"=picodata.internal.triggers", source: include_str!("triggers.lua"), uses: &[] };
pub static USERS: Script = Script { name: c"=picodata.internal.users", source: include_str!("users.lua"), uses: &[] };

pub static CHECKPOINTS: Script =
    Script { name: c"=picodata.internal.checkpoints", source: include_str!("checkpoints.lua"), uses: &[] };
static IPROTO_SQL: Script =
    Script { name: c"=picodata.internal.iproto_sql", source: include_str!("iproto_sql.lua"), uses: &[] };
static UNBUILT_INDEXES: Script =
    Script { name: c"=picodata.internal.unbuilt_indexes", source: include_str!("unbuilt_indexes.lua"), uses: &[] };
