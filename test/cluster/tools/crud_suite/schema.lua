-- Keeps the cluster's tables equal to the spaces of this process. The suite defines its spaces with `box.schema` on its
-- storages; here that code runs in the test process, and `sync` carries the result over.

local json = require('json')
local space_ddl = require('picodata.compat.space_ddl')

local schema = {}

--- The cluster's tables: `{[name] = {statements=, format=, is_split=}}`.
local tables = {}

local function is_user_space(space)
    return space.id > box.schema.SYSTEM_ID_MAX and space.name:sub(1, 1) ~= '_'
end

--- Returns the fields of a row that are not null.
local function row_of(space_name, key)
    local row = {}
    local tuple = box.space[space_name] and box.space[space_name]:get(key)
    for fieldno, value in ipairs(tuple and tuple:totable() or {}) do
        if value ~= nil then row[fieldno] = value end
    end
    return row
end

local function statements_of(space)
    local indexes = {}
    for _, index in box.space._index:pairs(space.id) do table.insert(indexes, space.index[index.iid]) end
    if #indexes == 0 then return {('CREATE TABLE "%s" (id INT)'):format(space.name)} end
    local func = row_of('_ddl_sharding_func', space.name)
    return space_ddl.statements({
        name = space.name,
        engine = space.engine,
        format = space:format(),
        indexes = indexes,
        sharding_key = row_of('_ddl_sharding_key', space.name)[2],
        sharding_func = func[2] or func[3] and {body = func[3]},
    })
end

--- Does on the router what the note of `space_ddl` asks an operator to do.
local function register_sharding_function(router, name)
    local func = row_of('_ddl_sharding_func', name)
    local code = func[2] and ('function(key) return %s(key) end'):format(func[2]) or func[3]
    if code ~= nil then router:eval(('crud.sharding_functions[...] = %s'):format(code), {func[2] or name}) end
end

local function index_names(statements)
    local names = {}
    for _, statement in ipairs(statements) do names[statement] = statement:match('^CREATE %u* ?INDEX (".-") ON') end
    return names
end

--- Returns the statements that turn the table `old` into `new` and keep its rows; nil if there are none.
local function alterations(name, old, new)
    local changes = {}
    for fieldno, field in ipairs(old.format) do
        if json.encode(field) ~= json.encode(new.format[fieldno]) then return nil end
    end
    if old.statements[1]:match('PRIMARY KEY.*') ~= new.statements[1]:match('PRIMARY KEY.*') then return nil end
    for fieldno = #old.format + 1, #new.format do
        local column = new.statements[1]:match(('"%s" %%u+'):format(new.format[fieldno].name))
        table.insert(changes, ('ALTER TABLE "%s" ADD COLUMN %s'):format(name, column))
    end
    local before, after = index_names(old.statements), index_names(new.statements)
    for statement, index in pairs(before) do
        if not after[statement] then table.insert(changes, 'DROP INDEX ' .. index) end
    end
    for _, statement in ipairs(new.statements) do
        if after[statement] and not before[statement] then table.insert(changes, statement) end
    end
    table.insert(changes, new.statements[#new.statements])
    return changes
end

--- Places the buckets as vshard does in the suite, for the tests that expect certain rows to share a replicaset.
local function split(sql, name)
    local rule = 'ALTER TABLE "%s" ADD RULE %s WHERE bucket_id %s 1500 IN TIER %s WAIT APPLIED GLOBALLY'
    sql(rule:format(name, 'low', '<=', 's2'))
    sql(rule:format(name, 'high', '>', 's1'))
end

--- Drops all spaces of this process. The tables stay until the next `sync`, which may keep them.
function schema.clear()
    for _, space in ipairs(box.space._space:select(box.schema.SYSTEM_ID_MAX, {iterator = 'GT'})) do
        box.space[space.id]:drop()
    end
end

function schema.sync(router, is_split)
    local function sql(text) router:call('picodata.sql', {text, {}, {timeout = 120}}) end
    local wanted = {}
    for name, space in pairs(box.space) do
        local statements = type(name) == 'string' and is_user_space(space) and statements_of(space)
        if statements then wanted[name] = {statements = statements, format = space:format(), is_split = is_split} end
    end
    for name, old in pairs(tables) do
        local new = wanted[name]
        if new == nil or json.encode(new) ~= json.encode(old) then
            local changes = new and new.is_split == old.is_split and alterations(name, old, new)
            for _, statement in ipairs(changes or {('DROP TABLE "%s"'):format(name)}) do sql(statement) end
            tables[name] = changes and new or nil
        end
    end
    for name, new in pairs(wanted) do
        register_sharding_function(router, name)
        if tables[name] == nil then
            for _, statement in ipairs(new.statements) do sql(statement) end
            if is_split then split(sql, name) end
            tables[name] = new
        end
    end
end

--- Returns the names of the tables that the cluster has.
function schema.names()
    return require('fun').iter(tables):totable()
end

return schema
