-- Creates what picodata needs in Tarantool's own schema (users, functions and system spaces), and revokes the default
-- grants that would bypass picodata's access control. It can be repeated: existing objects are kept.

local users = ...

jit.off(true, true)

local bootstrap = {}

local PUBLIC_ROLE_ID = 2
--- Spaces with smaller ids belong to Tarantool.
local USER_SPACE_ID_FIRST = 512
--- Spaces with larger ids belong to applications.
local TABLE_IDS_END = 500000000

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

--- Returns the secret that is in use, or else the first. Only a rotation switches between two known secrets, because it
--- first checks that all instances have the new one.
local function present_secret(secrets)
    for _, secret in ipairs(secrets) do
        if users.accepts(secret) then return secret end
    end
    return secrets[1]
end

local function create_missing(spec)
    box.schema.user.create(users.SERVICE, {if_not_exists = true})
    box.schema.user.create(users.REPLICATION, {if_not_exists = true})
    users.set_secret(present_secret(spec.secrets))
    box.schema.user.grant(users.REPLICATION, 'replication', nil, nil, {if_not_exists = true})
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
        create_function(func.name, func.peer and users.SERVICE or nil)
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
--- `spec`: secrets, admin_password or nil, functions = {{name=, peer=}, ...},
--- spaces = {{id=, name=, is_local=, format=, parts=}, ...}.
function bootstrap.create(spec)
    box.atomic(create_missing, spec)
end

return bootstrap
