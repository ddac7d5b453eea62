-- What only Lua can do in Tarantool: box.cfg, users and privileges, our own spaces. Called by `start`, in this order:
-- `is_open`, `open_log`, `open`, then on a writable instance `create`.

local digest = require('digest')
local ffi = require('ffi')
local fiber = require('fiber')
local fio = require('fio')
local log = require('log')
local uri = require('uri')

local setup = {}

local SERVICE_USER, REPLICATION_USER = 'pico_service', 'pico_replication'
local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
--- Spaces with smaller numbers are Tarantool's own.
local USER_SPACE_ID_FIRST = 512
--- Spaces with larger numbers are applications' own.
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
--- The log may always grow this much between two snapshots.
local LOG_BYTES_MIN = 32 * 2 ^ 20

--- Whether the storage is open: until then Tarantool keeps a function in the place of its options.
function setup.is_open()
    return type(box.cfg) ~= 'function'
end

--- Has the log go where it belongs before the storage is open, with `log` and `level` as in box.cfg.
function setup.open_log(options)
    log.cfg(options)
end

--- Closes Tarantool's own SQL: it sees only the rows of this instance, and `guest` may use it. No text is short enough
--- for it from here on, until the process ends.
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

--- A fiber that makes an index on vinyl waits for a checkpoint to end, and Tarantool before 2.11.4 does not say when it
--- has: the change of the schema, or all of a member's replication, would stand still. A fiber that is woken looks
--- again.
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

--- The bytes of the log that a start reads after the last snapshot.
local function log_bytes_to_replay()
    local signature, bytes = last_checkpoint(), 0
    for _, name in ipairs(fio.listdir(box.cfg.wal_dir)) do
        if (tonumber(name:match('^(%d+)%.xlog$')) or -1) >= signature then
            bytes = bytes + file_bytes(fio.pathjoin(box.cfg.wal_dir, name))
        end
    end
    return bytes
end

--- `checkpoint_wal_threshold` as this module left it; another value is the operator's, and stays.
local own_threshold

--- Has the next snapshot made when the log is as large as the last one: that bounds the time of a start, and about
--- doubles what is written.
local function bound_log()
    local threshold = math.max(file_bytes(snapshot_path(last_checkpoint())), LOG_BYTES_MIN)
    if box.cfg.checkpoint_wal_threshold == own_threshold and threshold ~= own_threshold then
        own_threshold = threshold
        box.cfg({checkpoint_wal_threshold = threshold})
    end
end

--- Does what is due after each checkpoint, of whose end Tarantool does not tell.
local function watch_checkpoints()
    local was_underway, last = true, last_checkpoint()
    while true do
        local is_underway, signature = box.info.gc().checkpoint_is_in_progress, last_checkpoint()
        if (was_underway or signature ~= last) and not is_underway and uses_vinyl() then
            wake_index_builds()
        end
        if signature ~= last then
            -- box.cfg may have to wait for a change of replication, and that for an index build.
            fiber.new(bound_log)
        end
        was_underway, last = is_underway, signature
        fiber.sleep(CHECKPOINT_PAUSE_S)
    end
end

local function start_checkpoints()
    own_threshold = box.cfg.checkpoint_wal_threshold
    bound_log()
    fiber.new(watch_checkpoints):name('pico_checkpoints')
    -- Tarantool before 2.11.7 counts the log from 0 at each start, so restarts would let it grow without end.
    if log_bytes_to_replay() > own_threshold / 2 then
        fiber.new(box.snapshot):name('pico_snapshot')
    end
end

--- Has `execute` of connectors answer with picodata's SQL, to whoever may call `picodata.sql`. Tarantool lets others
--- answer since 2.11.
local function answer_sql()
    local core, msgpack = require('picodata.core'), require('msgpack')
    local types, may_call = box.iproto.type, require('picodata.grants').may_call
    box.iproto.override(types.EXECUTE, function(header, body)
        local user_id = box.session.euid()
        if user_id ~= ADMIN_ID and not box.session.su('admin', may_call, user_id, 'picodata.sql') then
            local reason = "Execute access to function 'picodata.sql' is denied for user '%s'"
            box.error({code = box.error.ACCESS_DENIED, reason = reason:format(box.session.user())})
        end
        -- As `picodata.sql` runs when it is called: users have no rights on the spaces of tables.
        local answer = box.session.su('admin', core.execute, msgpack.encode(body))
        local reply = {request_type = types.OK, sync = header.sync, schema_version = box.internal.schema_version()}
        box.iproto.send(box.session.id(), reply, answer)
        return true
    end)
    box.iproto.override(types.PREPARE, function()
        box.error(box.error.UNSUPPORTED, 'picodata', 'prepared statements: run their text, which is compiled once')
    end)
end

--- What Tarantool after 2.6 does in another way than this module expects, if it is not asked. `options` are box.cfg's.
local function ask_newer_versions(options)
    -- C functions answer with their results, not with an array of them. On 2.6 `reply.rs` sees to that.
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

--- Opens the storage. `options` are box.cfg's own names; a failure is raised as Tarantool says it.
function setup.open(options)
    -- The daemon reports each instance to Tarantool's makers. A build without it refuses the option.
    if box.internal.feedback_daemon ~= nil then
        options.feedback_enabled = false
    end
    ask_newer_versions(options)
    box.cfg(options)
    start_checkpoints()
    -- No client is connected yet.
    if box.iproto ~= nil and box.iproto.override ~= nil then
        answer_sql()
    else
        close_sql()
    end
end

--- Changes options while the storage is open.
function setup.configure(options)
    box.cfg(options)
end

--- The password by which members follow one another. It stands in a URI, where the cluster's secret may have characters
--- that mean something else, or nothing: a digest takes its place then.
local function replication_password(secret)
    local parsed = uri.parse(('%s:%s@localhost:1'):format(REPLICATION_USER, secret))
    if parsed ~= nil and parsed.password == secret and parsed.host == 'localhost' then
        return secret
    end
    return digest.sha1_hex('picodata replication ' .. secret)
end

--- Sets which members this instance follows: those at these addresses, if any.
function setup.follow(secret, addresses)
    local replication = {}
    for i, address in ipairs(addresses) do
        replication[i] = ('%s:%s@%s'):format(REPLICATION_USER, replication_password(secret), address)
    end
    box.cfg({replication = replication})
end

--- The services of this instance that IPROTO clients may call, as C functions of the trampolines.
local function create_function(name, user)
    if not box.schema.func.exists(name) then
        box.schema.func.create(name, {language = 'C', setuid = true})
    end
    if user then
        box.schema.user.grant(user, 'execute', 'function', name, {if_not_exists = true})
    end
end

--- What Tarantool gives to every user, by the role `public`, is taken away, but for what a connector reads when it
--- connects: the function `LUA` runs any code as `admin`.
local function close_public_role()
    local needed = {_vspace = true, _vindex = true, _vcollation = true, _vspace_sequence = true}
    local functions = {LUA = true, ['box.schema.user.info'] = true}
    for _, right in ipairs(box.space._priv:select(PUBLIC_ROLE_ID)) do
        local kind, id = right.object_type, right.object_id
        local is_given_up = false
        if kind == 'space' and id < USER_SPACE_ID_FIRST then
            is_given_up = not needed[box.space._space:get(id).name]
        elseif kind == 'function' then
            local func = box.space._func:get(id)
            is_given_up = func.language == 'SQL_BUILTIN' or functions[func.name]
        end
        if is_given_up then
            box.space._priv:delete({PUBLIC_ROLE_ID, kind, id})
        end
    end
end

--- Has spaces that applications create without an id numbered far above the tables, which count up from 1024. Tarantool
--- 2.6 continues from a counter, later versions from the largest id in use.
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

--- Makes users, functions and our own spaces where they are missing. Runs on a writable instance; replicas receive
--- the result. `spec`: secret, admin_password or nil, functions = {{name=, peer=}, ...},
--- spaces = {{id=, name=, is_local=, format=, parts=}, ...}.
function setup.create(spec)
    box.atomic(create_missing, spec)
end

--- Has Tarantool load the library of each package now. It copies a library to the temporary folder at the first call,
--- which would fail once that disk is full. The functions refuse to be called without arguments, or only read.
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

--- Wrong passwords by user and address: how many there were, and when the last. Two generations: the older one goes
--- when the other is full.
local failures, older_failures, failures_count = {}, {}, 0
local FAILURES_FREE, FAILURES_MAX, FAILURE_S, DELAY_S_MAX = 5, 10000, 600, 30

local function recent_failures(key)
    local failure = failures[key] or older_failures[key]
    return failure ~= nil and fiber.clock() - failure.at <= FAILURE_S and failure.count or 0
end

--- For how long the next answer to a log-in has to wait: from the sixth wrong password on 1 s at first, and twice as
--- long each time. Nobody is locked out.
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

--- Answers that are being delayed, by user and address, and all of them. Each holds one of Tarantool's message slots.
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

--- Called when Tarantool has compared a password: raises for those whom the catalog does not let in.
local function on_login(name, is_known)
    local core, peer = require('picodata.core'), box.session.peer() or ''
    -- An instance never waits for the mistakes of others at its address: the cluster would lose its connections.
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
    -- Names that nobody has are one: they must not fill the notes.
    local key = (user == nil and '' or name) .. ' ' .. peer:gsub(':%d+$', '')
    local delay = delay_of(key)
    -- This applies to any password, so that an answer without a delay tells nothing about it.
    if delay > 0 and (delayed_count >= DELAYED_MAX or (delayed[key] or 0) >= DELAYED_OF_ONE_MAX) then
        refuse('too many log-ins are waiting after wrong passwords: try again later')
    end
    count_login(key, is_known)
    if delay > 0 then
        sleep_in_slot(key, delay)
        local now = box.session.su('admin', find)
        -- Tarantool goes on with the user that it found before.
        local is_same = now == nil and user == nil or now ~= nil and user ~= nil and now.id == user.id
            and now.auth['chap-sha1'] == user.auth['chap-sha1']
        if not is_same then
            refuse('the user was changed meanwhile: log in again')
        end
    end
    if is_known then
        local is_let_in, reason = pcall(core.check_login, name, user.auth['chap-sha1'] or '')
        if not is_let_in then
            refuse(reason)
        end
    end
    core.note_login(name, peer, is_known and 'yes' or 'no')
end

--- The user and the address of the connection that the running fiber works for; nothing for other fibers.
function setup.client()
    local address = box.session.peer()
    return address and {box.session.user(), address} or {}
end

--- Tells the module whenever Tarantool's schema changed, by its own hand or by replication, and when the process ends.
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

--- How long Tarantool waits for shutdown triggers. Before 2.8 it has no limit.
function setup.set_shutdown_timeout(seconds)
    if box.ctl.set_on_shutdown_timeout then
        box.ctl.set_on_shutdown_timeout(seconds)
    end
end

--- The triggers that tell of each change of a table's rows, by the number of its space.
local row_triggers = {}

--- Lua's collector does not know how large a tuple is, and would keep replaced rows until memory is full.
local function let_go(tuple)
    if tuple ~= nil then ffi.C.box_tuple_unref(ffi.gc(tuple, nil)) end
end

function setup.watch_rows(space_id)
    local row_changed = require('picodata.core').row_changed
    local trigger = function(old, new)
        row_changed(space_id, old, new)
        let_go(old)
        let_go(new)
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

--- What each function of `picodata` does, or those with `name` in their names.
function setup.help(name)
    return require('picodata.facade').help(name)
end

--- Tarantool tries again by itself when a connection breaks, and never when a row could not be read or applied. It
--- tries in vain when the other's log does not reach back to this instance's rows, as after a restore.
local function failure_of(upstream)
    local message = tostring(upstream.message)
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

--- Whether this instance follows a member, and the clock of one that follows it: {[uuid] = {upstream=, downstream=}}.
--- What has ended following one for good is its `failure`.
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

--- How far the members that follow this instance have acknowledged its own rows: {[id] = lsn}, and its own lsn at [0].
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

--- How much of `memtx_memory` there is and is used, in bytes.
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

--- Free places of tuples, as pairs of their size and how many bytes of them there are.
function setup.places()
    local places = {}
    for number, class in ipairs(box.slab.stats()) do
        places[number] = {class.item_size, class.mem_free}
    end
    return places
end

--- Whether Tarantool keeps the files of a copy: it does so for one user of `box.backup` at a time.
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
            -- Tarantool does not tell when its own has ended, and that one may lack what is here now.
            fiber.sleep(0.05)
        end
    until is_made
end

--- Writes down all that is here now: {whether files are kept until `release_copy`, their paths, the snapshot first}. A
--- snapshot alone stays until the second one after it.
function setup.copy()
    if uses_vinyl() and not keeps_copy then
        -- Refused here, and not after the snapshot, while an operator makes a backup.
        keep_copy()
    end
    make_snapshot()
    if uses_vinyl() then
        return {true, keep_copy()}
    end
    return {false, {snapshot_path(last_checkpoint())}}
end

--- The same for a backup: all files are kept until `release_copy`. Returns their paths.
function setup.backup()
    -- Refused here, and not after the snapshot, while an operator makes one with `box.backup`.
    keep_copy()
    make_snapshot()
    return keep_copy()
end

--- This instance's number in its replicaset, and how many rows it has of each member: {id, {[id] = lsn}}. Local rows do
--- not count.
function setup.clock()
    return {box.info.id, replicated(box.info.vclock)}
end

return setup
