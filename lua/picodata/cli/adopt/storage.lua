-- One instance of the Tarantool or vshard cluster that `picodata adopt` copies: its connection, tuples and buckets.
--
-- It is read with plain `select` requests. So the user needs only the privilege `read`.

local key_def = require('key_def')
local login = require('picodata.cli.login')
local msgpack = require('msgpack')
local tls = require('picodata.cli.tls')

local storage = {}

local CONNECT_TIMEOUT_S, TIMEOUT_S = 5, 120
--- The first page is short, because the size of the tuples is not known yet.
local PAGE_ROWS_FIRST, PAGE_ROWS_MAX, PAGE_BYTES = 16, 2000, 2 * 2 ^ 20
local IS_OWNED = {active = true, pinned = true}
local IS_GARBAGE = {sent = true, garbage = true}

local Storage = {}
Storage.__index = Storage

--- Connects to `[USER[:PASSWORD]@]HOST:PORT`. An address without a user has the login of `previous`, if that is given.
--- The passwords that `login.find` knows are for picodata, and are not tried here. `tls_files` is the result of
--- `tls.files`.
function storage.connect(text, previous, tls_files)
    local given = login.parse(text)
    if previous and not given.user then given.user, given.password = previous.login.user, previous.login.password end
    if not given.port then error('the address of a source needs a port: write [USER@]HOST:PORT', 0) end
    local host, password = given.host or '127.0.0.1', given.password or os.getenv('PICODATA_SOURCE_PASSWORD')
    local address, options = host .. ':' .. given.port, given.user and {user = given.user, password = password} or {}
    options.connect_timeout = CONNECT_TIMEOUT_S
    local connection, failure = tls.connect(host, given.port, options, tls_files)
    if not connection then error(('no connection to the source %s: %s'):format(address, failure), 0) end
    if not connection:wait_connected(CONNECT_TIMEOUT_S) then
        local hint = connection.peer_uuid and '; check the user, and the password in PICODATA_SOURCE_PASSWORD' or ''
        if tostring(connection.error):find('accepts only TLS') then hint = '; for a source, use --source-tls-ca' end
        error(('no connection to the source %s: %s%s'):format(address, connection.error or 'no answer', hint), 0)
    end
    local self = setmetatable({address = address, login = given, connection = connection}, Storage)
    -- `_vspace` would silently hide the spaces that the user may not read.
    for _, name in ipairs({'_space', '_index', '_schema', '_user', '_func', '_sequence'}) do
        if not self:has_space(name) then
            self:fail("user %s may not read all spaces; grant it 'read' on 'universe'", options.user or 'guest')
        end
    end
    for _, space in ipairs(self:tuples('_space')) do
        if space[3] == '_pico_table_ids_end' then self:fail('it is an instance of picodata; use picodata backup') end
        self.is_vshard = self.is_vshard or space[3] == '_bucket'
    end
    return self
end

function Storage:fail(text, ...)
    error(('source %s: %s'):format(self.address, text:format(...)), 0)
end

function Storage:has_space(name)
    return self.connection.space[name] ~= nil
end

--- Calls `visit` with each page of a space: an array of tuples as MessagePack, in the order of the primary index.
function Storage:scan(name, visit)
    local space = self.connection.space[name]
    local primary = space and space.index[0] or self:fail('space "%s" is missing, or may not be read', name)
    local parts = {}
    for at, part in ipairs(primary.parts) do parts[at] = {fieldno = part.fieldno, type = part.type} end
    -- The key stays a tuple: decoding would turn a whole double into an integer, and binary into a string.
    local definition, key, limit = key_def.new(parts), nil, PAGE_ROWS_FIRST
    while true do
        local options = {iterator = key and 'GT' or 'ALL', limit = limit, timeout = TIMEOUT_S}
        local is_read, tuples = pcall(primary.select, primary, key, options)
        if not is_read then self:fail('space "%s" cannot be read: %s', name, tuples) end
        local page, bytes = {}, 0
        for at, tuple in ipairs(tuples) do
            page[at], bytes = msgpack.encode(tuple), bytes + tuple:bsize()
        end
        visit(page)
        if #page < limit then return end
        key = definition:extract_key(tuples[#tuples])
        limit = math.min(math.ceil(PAGE_BYTES * #page / bytes), 4 * limit, PAGE_ROWS_MAX)
    end
end

--- Returns the decoded tuples of a small space; none if it does not exist.
function Storage:tuples(name)
    local tuples = {}
    if not self:has_space(name) then return tuples end
    self:scan(name, function(page)
        for _, bytes in ipairs(page) do table.insert(tuples, (msgpack.decode(bytes))) end
    end)
    return tuples
end

function Storage:replicaset_uuid()
    for _, entry in ipairs(self:tuples('_schema')) do
        if entry[1] == 'cluster' or entry[1] == 'replicaset_uuid' then return entry[2] end
    end
    return self.connection.peer_uuid
end

--- Returns the result of a function; nil if it does not exist or the user may not call it.
function Storage:try_call(name)
    local is_done, result = pcall(self.connection.call, self.connection, name, {}, {timeout = TIMEOUT_S})
    return is_done and type(result) == 'table' and result or nil
end

--- Returns 'owned' or 'garbage' by bucket id; nil if this is no vshard storage. Raises while a bucket moves.
function Storage:buckets()
    if not self.is_vshard then return nil end
    local states = {}
    if not self:has_space('_bucket') then self:fail('space "_bucket" may not be read') end
    for _, bucket in ipairs(self:tuples('_bucket')) do
        local id, status = bucket[1], bucket[2]
        states[id] = IS_OWNED[status] and 'owned' or IS_GARBAGE[status] and 'garbage' or self:fail(
            'bucket %s is moving (%s); let the rebalancer finish, disable it, and run the command again', id, status)
    end
    return states
end

return storage
