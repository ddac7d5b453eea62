-- Operations that Tarantool offers only in Lua: box.cfg, users and privileges, system spaces, statistics. At startup
-- `start` calls `is_open`, `open_log`, `open`, and then `create` on a writable instance.

local digest = require('digest')
local ffi = require('ffi')
local fiber = require('fiber')
local fio = require('fio')
local log = require('log')
local uri = require('uri')

local setup = {}

local SERVICE_USER, REPLICATION_USER = 'pico_service', 'pico_replication'
local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
--- Spaces with smaller ids belong to Tarantool.
local USER_SPACE_ID_FIRST = 512
--- Spaces with larger ids belong to applications.
local TABLE_IDS_END = 500000000
local PICODATA_ERROR_FIRST = 20000

ffi.cdef [[
    struct sql;
    struct sql *sql_get(void);
    int sql_limit(struct sql *sql, int limit, int value);
]]
local SQL_LIMIT_SQL_LENGTH = 1
local CHECKPOINT_PAUSE_S = 1
local SLICE_UNLIMITED_S = 100 * 365 * 86400
--- The WAL may always grow by this much between two snapshots.
local LOG_BYTES_MIN = 32 * 2 ^ 20

--- Whether the storage is open. Until then `box.cfg` is a function, not a table.
function setup.is_open()
    return type(box.cfg) ~= 'function'
end

--- Opens the log before the storage is open, with `log` and `level` as in box.cfg.
function setup.open_log(options)
    log.cfg(options)
end

--- Disables Tarantool's own SQL, which sees only this instance's rows and is open to `guest`, by setting the maximum
--- statement length to 0.
local function close_sql()
    local is_closed, failure = pcall(function()
        ffi.C.sql_limit(ffi.C.sql_get(), SQL_LIMIT_SQL_LENGTH, 0)
    end)
    if not is_closed then
        log.error("picodata: Tarantool's own SQL stays open to every user: %s", failure)
    end
end

local function uses_vinyl()
    for _, name in ipairs(fio.listdir(box.cfg.vinyl_dir)) do
        if name:find('%.vylog$') then
            return true
        end
    end
    return false
end

--- Wakes vinyl index builds that wait for a checkpoint. Tarantool before 2.11.4 does not wake them when it ends, which
--- would stall the schema change, or all replication to a member. A woken fiber rechecks its condition.
local function wake_index_builds()
    for id, one in pairs(fiber.info()) do
        for _, frame in ipairs(one.backtrace or {}) do
            if (frame.C or ''):find('vy_scheduler_dump', 1, true) then
                fiber.find(id):wakeup()
            end
        end
    end
end

local function last_checkpoint()
    local checkpoints = box.info.gc().checkpoints
    return tonumber(checkpoints[#checkpoints].signature)
end

local function snapshot_path(signature)
    return fio.pathjoin(box.cfg.memtx_dir, ('%020d.snap'):format(signature))
end

local function file_bytes(path)
    local stat = fio.stat(path)
    return stat and stat.size or 0
end

--- Returns the size of the WAL that a start replays after the last snapshot.
local function log_bytes_to_replay()
    local signature, bytes = last_checkpoint(), 0
    for _, name in ipairs(fio.listdir(box.cfg.wal_dir)) do
        if (tonumber(name:match('^(%d+)%.xlog$')) or -1) >= signature then
            bytes = bytes + file_bytes(fio.pathjoin(box.cfg.wal_dir, name))
        end
    end
    return bytes
end

--- The `checkpoint_wal_threshold` that picodata last set. Any other value was set by an operator, and is kept.
local own_threshold

--- Triggers the next snapshot when the WAL is as large as the last snapshot. That limits the startup time, and about
--- doubles the disk writes.
local function limit_wal_size()
    local threshold = math.max(file_bytes(snapshot_path(last_checkpoint())), LOG_BYTES_MIN)
    if box.cfg.checkpoint_wal_threshold == own_threshold and threshold ~= own_threshold then
        own_threshold = threshold
        box.cfg({checkpoint_wal_threshold = threshold})
    end
end

--- Runs the work that follows each checkpoint. It polls, because Tarantool has no trigger for that.
local function watch_checkpoints()
    local was_underway, last = true, last_checkpoint()
    while true do
        local is_underway, signature = box.info.gc().checkpoint_is_in_progress, last_checkpoint()
        if (was_underway or signature ~= last) and not is_underway and uses_vinyl() then
            wake_index_builds()
        end
        if signature ~= last then
            -- Use a new fiber: box.cfg may wait for a change of replication, which may wait for an index build.
            fiber.new(limit_wal_size)
        end
        was_underway, last = is_underway, signature
        fiber.sleep(CHECKPOINT_PAUSE_S)
    end
end

local function start_checkpoints()
    own_threshold = box.cfg.checkpoint_wal_threshold
    limit_wal_size()
    fiber.new(watch_checkpoints):name('pico_checkpoints')
    -- Tarantool before 2.11.7 counts the WAL size from 0 at each start, so restarts would let it grow without limit.
    if log_bytes_to_replay() > own_threshold / 2 then
        fiber.new(box.snapshot):name('pico_snapshot')
    end
end

--- Routes connectors' `execute` requests to picodata's SQL, for users who may call `picodata.sql`. Tarantool allows
--- such overrides since 2.11.
local function override_execute()
    local core, msgpack = require('picodata.core'), require('msgpack')
    local types, may_call = box.iproto.type, require('picodata.grants').may_call
    box.iproto.override(types.EXECUTE, function(header, body)
        local user_id = box.session.euid()
        if user_id ~= ADMIN_ID and not box.session.su('admin', may_call, user_id, 'picodata.sql') then
            local reason = "Execute access to function 'picodata.sql' is denied for user '%s'"
            box.error({code = box.error.ACCESS_DENIED, reason = reason:format(box.session.user())})
        end
        -- Run as admin, as `picodata.sql` does: users have no privileges on the spaces of tables.
        local answer = box.session.su('admin', core.execute, msgpack.encode(body))
        local reply = {request_type = types.OK, sync = header.sync, schema_version = box.internal.schema_version()}
        box.iproto.send(box.session.id(), reply, answer)
        return true
    end)
    box.iproto.override(types.PREPARE, function()
        box.error(box.error.UNSUPPORTED, 'picodata', 'prepared statements: run their text, which is compiled once')
    end)
end

--- Configures Tarantool versions after 2.6 to behave as picodata expects. `options` are box.cfg's.
local function configure_newer_versions(options)
    -- C functions return their results without an extra array. On 2.6 `reply.rs` takes care of that.
    pcall(function() require('compat').c_func_iproto_multireturn = 'new' end)
    -- Tarantool 3 fails box operations after 1 s without a yield. The module bounds its own transactions, which must
    -- not fail on a slow machine, and `lua_busy_max_ms` bounds programs.
    if fiber.set_max_slice ~= nil then
        fiber.set_max_slice(SLICE_UNLIMITED_S)
    end
    if box.ctl.make_bootstrap_leader ~= nil then
        options.bootstrap_strategy = 'legacy'
    end
end

--- Opens the storage. `options` use box.cfg's own names; Tarantool's errors are passed through.
function setup.open(options)
    -- Switch off Tarantool's telemetry. A build without it rejects the option.
    if box.internal.feedback_daemon ~= nil then
        options.feedback_enabled = false
    end
    configure_newer_versions(options)
    box.cfg(options)
    start_checkpoints()
    -- No client is connected yet.
    if box.iproto ~= nil and box.iproto.override ~= nil then
        override_execute()
    else
        close_sql()
    end
end

--- Changes options while the storage is open.
function setup.configure(options)
    box.cfg(options)
end

--- Returns the password for replication. It goes into a URI, so a digest is used if the cluster secret has characters
--- that do not survive URI parsing.
local function replication_password(secret)
    local parsed = uri.parse(('%s:%s@localhost:1'):format(REPLICATION_USER, secret))
    if parsed ~= nil and parsed.password == secret and parsed.host == 'localhost' then
        return secret
    end
    return digest.sha1_hex('picodata replication ' .. secret)
end

--- Sets the addresses of the members that this instance replicates from.
function setup.follow(secret, addresses)
    local replication = {}
    for i, address in ipairs(addresses) do
        replication[i] = ('%s:%s@%s'):format(REPLICATION_USER, replication_password(secret), address)
    end
    box.cfg({replication = replication})
end

--- Registers an endpoint as a C function, which IPROTO clients call through its trampoline.
local function create_function(name, user)
    if not box.schema.func.exists(name) then
        box.schema.func.create(name, {language = 'C', setuid = true})
    end
    if user then
        box.schema.user.grant(user, 'execute', 'function', name, {if_not_exists = true})
    end
end

--- Revokes the default grants of the role `public`, except for the views that connectors read when they connect. In
--- particular, the function `LUA` would run any code as `admin`.
local function close_public_role()
    local needed = {_vspace = true, _vindex = true, _vcollation = true, _vspace_sequence = true}
    local functions = {LUA = true, ['box.schema.user.info'] = true}
    for _, right in ipairs(box.space._priv:select(PUBLIC_ROLE_ID)) do
        local kind, id = right.object_type, right.object_id
        local must_revoke = false
        if kind == 'space' and id < USER_SPACE_ID_FIRST then
            must_revoke = not needed[box.space._space:get(id).name]
        elseif kind == 'function' then
            local func = box.space._func:get(id)
            must_revoke = func.language == 'SQL_BUILTIN' or functions[func.name]
        end
        if must_revoke then
            box.space._priv:delete({PUBLIC_ROLE_ID, kind, id})
        end
    end
end

--- Makes spaces that applications create without an id get ids far above those of tables, which count up from 1024.
--- Tarantool 2.6 continues from a counter, later versions from the largest id in use.
local function reserve_table_ids()
    if box.space[TABLE_IDS_END] == nil then
        box.schema.space.create('_pico_table_ids_end', {id = TABLE_IDS_END})
    end
    local counter = box.space._schema:get('max_id')
    if counter ~= nil and counter[2] < TABLE_IDS_END then
        box.space._schema:replace({'max_id', TABLE_IDS_END})
    end
end

local function create_missing(spec)
    box.schema.user.create(SERVICE_USER, {if_not_exists = true})
    box.schema.user.passwd(SERVICE_USER, spec.secret)
    box.schema.user.create(REPLICATION_USER, {if_not_exists = true})
    box.schema.user.passwd(REPLICATION_USER, replication_password(spec.secret))
    box.schema.user.grant(REPLICATION_USER, 'replication', nil, nil, {if_not_exists = true})
    if spec.admin_password then
        box.schema.user.passwd('admin', spec.admin_password)
    end
    -- A guest may connect, and nothing else.
    for _, object in ipairs({{'role', 'public'}, {'universe', nil}}) do
        local privileges = object[1] == 'role' and 'execute' or 'session,usage'
        box.schema.user.revoke('guest', privileges, object[1], object[2], {if_exists = true})
    end
    close_public_role()
    for _, func in ipairs(spec.functions) do
        create_function(func.name, func.peer and SERVICE_USER or nil)
    end
    for _, space in ipairs(spec.spaces) do
        if box.space[space.name] == nil then
            local options = {id = space.id, is_local = space.is_local, format = space.format}
            local made = box.schema.space.create(space.name, options)
            made:create_index('primary', {parts = space.parts})
        end
    end
    reserve_table_ids()
end

--- Creates any missing users, functions and system spaces. Runs on a writable instance; replicas receive the result.
--- `spec`: secret, admin_password or nil, functions = {{name=, peer=}, ...},
--- spaces = {{id=, name=, is_local=, format=, parts=}, ...}.
function setup.create(spec)
    box.atomic(create_missing, spec)
end

--- Makes Tarantool load the library of each package now. It copies a library to the temporary folder on the first call,
--- which would fail once that disk is full. The called functions only read, or reject a call without arguments.
function setup.load_libraries()
    for _, name in ipairs({'options', 'crud.len', 'peer.batch', 'role.call', 'schedule.drop', 'task.get'}) do
        local func = box.func['picodata.' .. name]
        local _, failure = pcall(func and func.call, func, {})
        local is_from_tarantool = type(failure) == 'cdata' and failure.code < PICODATA_ERROR_FIRST
        if is_from_tarantool then
            error(failure)
        end
    end
end

--- Failed logins by user and address: their count and the time of the last. There are two generations; the older one is
--- dropped when the newer is full.
local failures, older_failures, failures_count = {}, {}, 0
local FAILURES_FREE, FAILURES_MAX, FAILURE_S, DELAY_S_MAX = 5, 10000, 600, 30

local function recent_failures(key)
    local failure = failures[key] or older_failures[key]
    return failure ~= nil and fiber.clock() - failure.at <= FAILURE_S and failure.count or 0
end

--- Returns the delay of the next login response: 1 s from the sixth wrong password on, doubling each time. Nobody is
--- locked out.
local function delay_of(key)
    local count = recent_failures(key)
    return count < FAILURES_FREE and 0 or math.min(2 ^ (count - FAILURES_FREE), DELAY_S_MAX)
end

local function count_login(key, is_known)
    if is_known then
        failures[key], older_failures[key] = nil, nil
        return
    end
    local failure = {count = recent_failures(key) + 1, at = fiber.clock()}
    if failures[key] == nil then
        if failures_count >= FAILURES_MAX then
            failures, older_failures, failures_count = {}, failures, 0
        end
        failures_count = failures_count + 1
    end
    failures[key] = failure
end

--- The number of delayed responses, by user and address, and in total. Each holds one of Tarantool's message slots.
local delayed, delayed_count = {}, 0
local DELAYED_OF_ONE_MAX, DELAYED_MAX = 32, 1000

local function sleep_in_slot(key, delay)
    delayed[key], delayed_count = (delayed[key] or 0) + 1, delayed_count + 1
    local is_over, failure = pcall(fiber.sleep, delay)
    delayed[key], delayed_count = delayed[key] > 1 and delayed[key] - 1 or nil, delayed_count - 1
    if not is_over then
        error(failure)
    end
end

--- Called after Tarantool has checked a password. Raises if the catalog rejects the login.
local function on_login(name, is_known)
    local core, peer = require('picodata.core'), box.session.peer() or ''
    -- Instances are never delayed by others' failures from the same address: the cluster would lose its connections.
    if is_known and (name == SERVICE_USER or name == REPLICATION_USER) then
        core.note_login(name, peer, 'yes')
        return
    end
    local function refuse(reason)
        core.note_login(name, peer, 'no')
        error(reason, 0)
    end
    local function find()
        return box.space._user.index.name:get(name)
    end
    local user = box.session.su('admin', find)
    -- All unknown names share one key, so that they cannot fill the table of failures.
    local key = (user == nil and '' or name) .. ' ' .. peer:gsub(':%d+$', '')
    local delay = delay_of(key)
    -- This applies to any password, so that an immediate response reveals nothing about it.
    if delay > 0 and (delayed_count >= DELAYED_MAX or (delayed[key] or 0) >= DELAYED_OF_ONE_MAX) then
        refuse('too many log-ins are waiting after wrong passwords: try again later')
    end
    count_login(key, is_known)
    if delay > 0 then
        sleep_in_slot(key, delay)
        local now = box.session.su('admin', find)
        -- Tarantool continues with the user that it found before the delay.
        local is_same = now == nil and user == nil or now ~= nil and user ~= nil and now.id == user.id
            and now.auth['chap-sha1'] == user.auth['chap-sha1']
        if not is_same then
            refuse('the user was changed meanwhile: log in again')
        end
    end
    if is_known then
        local is_accepted, reason = pcall(core.check_login, name, user.auth['chap-sha1'] or '')
        if not is_accepted then
            refuse(reason)
        end
    end
    core.note_login(name, peer, is_known and 'yes' or 'no')
end

--- Returns the user and address of the running fiber's connection; nothing for other fibers.
function setup.client()
    local address = box.session.peer()
    return address and {box.session.user(), address} or {}
end

--- Installs the triggers for schema changes (local or replicated), truncations, logins and shutdown.
function setup.watch_schema()
    local core = require('picodata.core')
    for _, name in ipairs({'_space', '_index', '_user', '_priv', '_func'}) do
        box.space[name]:on_replace(core.schema_changed)
    end
    box.space._index:on_replace(function(old, new)
        if old == nil and new ~= nil and box.space._space:get(new[1]).engine == 'memtx' then
            core.index_begins(new[1], new[2])
        end
    end)
    box.space._truncate:on_replace(core.space_truncated)
    box.ctl.on_shutdown(core.shut_down)
    box.session.on_auth(function(user, is_known)
        on_login(user, is_known)
        if is_known and user == REPLICATION_USER then
            core.follower_connected(box.session.fd())
        end
    end)
end

--- Sets how long Tarantool waits for shutdown triggers. Before 2.8 it has no limit.
function setup.set_shutdown_timeout(seconds)
    if box.ctl.set_on_shutdown_timeout then
        box.ctl.set_on_shutdown_timeout(seconds)
    end
end

--- The triggers that report changes to a table's rows, by space id.
local row_triggers = {}

--- Releases a tuple now. Lua's collector does not know its size, and would keep replaced rows until memory is full.
local function release_tuple(tuple)
    if tuple ~= nil then ffi.C.box_tuple_unref(ffi.gc(tuple, nil)) end
end

function setup.watch_rows(space_id)
    local row_changed = require('picodata.core').row_changed
    local trigger = function(old, new)
        row_changed(space_id, old, new)
        release_tuple(old)
        release_tuple(new)
    end
    box.space[space_id]:on_replace(trigger)
    row_triggers[space_id] = trigger
end

function setup.unwatch_rows(space_id)
    local trigger = row_triggers[space_id]
    row_triggers[space_id] = nil
    -- A space that was dropped has lost its triggers.
    if trigger ~= nil and box.space[space_id] ~= nil then
        pcall(box.space[space_id].on_replace, box.space[space_id], nil, trigger)
    end
end

--- Returns the help for all functions of `picodata`, or for those whose names contain `name`.
function setup.help(name)
    return require('picodata.facade').help(name)
end

--- Returns an upstream's permanent error, if any. Tarantool retries a broken connection, but not a row that it could
--- not read or apply. It retries in vain when the upstream's WAL starts after this instance's rows, as after a restore.
local function failure_of(upstream)
    -- When the local WAL rolls back a row that was already applied, Tarantool 2.6 and 2.11 stop the applier and lose
    -- the error. Every other stop has a message.
    local message = upstream.message or 'Failed to write to disk'
    local has_gap = upstream.status ~= 'follow' and message:find('Missing .xlog file', 1, true)
    return (upstream.status == 'stopped' or has_gap) and message or nil
end

--- A vector clock as a map, without local rows.
local function replicated(vclock)
    local clock = setmetatable({}, {__serialize = 'map'})
    for id, lsn in pairs(vclock) do
        if id ~= 0 then
            clock[id] = lsn
        end
    end
    return clock
end

--- Returns {[uuid] = {upstream=, downstream=, failure=, lacks_memory=}}: whether this instance follows each member, the
--- member's vector clock if it follows this instance, and any permanent replication error.
function setup.links()
    local links = setmetatable({}, {__serialize = 'map'})
    for _, member in pairs(box.info.replication) do
        links[member.uuid] = {
            upstream = member.upstream ~= nil and member.upstream.status == 'follow',
            downstream = member.downstream and member.downstream.status == 'follow'
                and replicated(member.downstream.vclock or {}) or nil,
            failure = member.upstream and failure_of(member.upstream),
            lacks_memory = member.upstream ~= nil and member.upstream.status ~= 'follow'
                and tostring(member.upstream.message):find('Failed to allocate', 1, true) ~= nil,
        }
    end
    return links
end

--- Returns this instance's LSN as acknowledged by each follower, {[id] = lsn}, with its own LSN at [0].
function setup.acknowledged()
    local positions = setmetatable({[0] = box.info.lsn}, {__serialize = 'map'})
    for id, member in pairs(box.info.replication) do
        local downstream = member.downstream
        if downstream ~= nil and downstream.status == 'follow' then
            positions[id] = downstream.vclock[box.info.id] or 0
        end
    end
    return positions
end

--- Returns the size and usage of `memtx_memory`, in bytes.
function setup.memory()
    local info = box.slab.info()
    return {quota = info.quota_size, items = info.items_size, items_used = info.items_used, used = info.arena_used}
end

--- The bytes of all tuples in these spaces.
function setup.tuple_bytes(space_ids)
    local bytes = 0
    for _, id in ipairs(space_ids) do bytes = bytes + box.space[id]:bsize() end
    return bytes
end

--- Whether vinyl may be writing its memory to disk.
function setup.is_dumping()
    return box.info.gc().checkpoint_is_in_progress or box.stat.vinyl().scheduler.tasks_inprogress > 0
end

--- Returns the free tuple slots, as pairs of slot size and total free bytes.
function setup.places()
    local places = {}
    for number, class in ipairs(box.slab.stats()) do
        places[number] = {class.item_size, class.mem_free}
    end
    return places
end

--- Whether Tarantool is keeping the files of a copy. It does so for one user of `box.backup` at a time.
local keeps_copy = false

--- Lets Tarantool delete the files of the last copy.
function setup.release_copy()
    if keeps_copy then
        box.backup.stop()
        keeps_copy = false
    end
end

local function keep_copy()
    setup.release_copy()
    local files = box.backup.start()
    keeps_copy = true
    return files
end

local function make_snapshot()
    repeat
        local is_made, failure = pcall(box.snapshot)
        if not is_made then
            if failure.code ~= box.error.CHECKPOINT_IN_PROGRESS then
                error(failure)
            end
            -- Poll until the running checkpoint ends, then make a new one: that one may lack the latest rows.
            fiber.sleep(0.05)
        end
    until is_made
end

--- Makes a snapshot for copying. Returns {whether the files are kept until `release_copy`, their paths with the
--- snapshot first}. Without vinyl, the snapshot stays until the second one after it.
function setup.copy()
    if uses_vinyl() and not keeps_copy then
        -- Fail before the snapshot, not after it, if an operator is making a backup.
        keep_copy()
    end
    make_snapshot()
    if uses_vinyl() then
        return {true, keep_copy()}
    end
    return {false, {snapshot_path(last_checkpoint())}}
end

--- Like `copy`, for a backup: all files are kept until `release_copy`. Returns their paths.
function setup.backup()
    -- Fail before the snapshot, not after it, if an operator is using `box.backup`.
    keep_copy()
    make_snapshot()
    return keep_copy()
end

--- Returns this instance's replica id and its vector clock without local rows: {id, {[id] = lsn}}.
function setup.clock()
    return {box.info.id, replicated(box.info.vclock)}
end

return setup
