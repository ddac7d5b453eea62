-- Tarantool's users and their grants, as the catalog wants them. `users` is {{id, name, hash}, ...}, and `functions`
-- has the names of what they may call: among them those `of_roles`. `natives` are the functions in C that tasks use.

local logins = {}

local SERVICE_USER, REPLICATION_USER = 'pico_service', 'pico_replication'
local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
local EXECUTE_RIGHT, SESSION_AND_USAGE_RIGHTS = 4, 24
--- As `model::access` has them.
local ROLE_ID_FIRST, ROLE_ID_STEP = 100000, 1000

--- What a user of the cluster needs in Tarantool: to connect, the role `public`, and our functions.
local function rights_of(user_id, functions)
    local rights = {
        {user_id, 'universe', 0, SESSION_AND_USAGE_RIGHTS},
        {user_id, 'role', PUBLIC_ROLE_ID, EXECUTE_RIGHT},
    }
    for _, name in ipairs(functions) do
        local func = box.space._func.index.name:get(name)
        if func ~= nil then
            table.insert(rights, {user_id, 'function', func.id, EXECUTE_RIGHT})
        end
    end
    return rights
end

--- The rights that a user of the cluster lacks in Tarantool, and the keys of those that it should not have.
local function compare_rights(user_id, functions)
    local lacking, surplus, wanted = {}, {}, {}
    if user_id == ADMIN_ID then
        return lacking, surplus
    end
    for _, right in ipairs(rights_of(user_id, functions)) do
        local known = box.space._priv:get({unpack(right, 1, 3)})
        wanted[right[2] .. right[3]] = true
        if known == nil or known.privilege ~= right[4] then
            table.insert(lacking, right)
        end
    end
    for _, right in box.space._priv:pairs(user_id) do
        if not wanted[right.object_type .. right.object_id] then
            table.insert(surplus, {user_id, right.object_type, right.object_id})
        end
    end
    return lacking, surplus
end

local function delete_user(user)
    for _, right in box.space._priv:pairs(user.id) do
        box.space._priv:delete({user.id, right.object_type, right.object_id})
    end
    box.space._user:delete(user.id)
end

--- A user that somebody made by hand gives its name to one of the cluster. What it owned and granted is `admin`'s.
local function adopt(user)
    local users = box.space._user
    for _, name in ipairs({'_space', '_sequence'}) do
        for _, object in ipairs(box.space[name].index.owner:select(user.id)) do
            box.space[name]:update(object[1], {{'=', 'owner', ADMIN_ID}})
        end
    end
    for _, right in ipairs(box.space._priv.index.owner:select(user.id)) do
        box.space._priv:update({right.grantee, right.object_type, right.object_id}, {{'=', 'grantor', ADMIN_ID}})
    end
    for _, right in ipairs(box.space._priv:select(user.id)) do
        box.space._priv:delete({user.id, right.object_type, right.object_id})
    end
    if not pcall(users.delete, users, user.id) then
        -- It owns functions, which Tarantool gives to nobody else.
        local nothing = setmetatable({}, {__serialize = 'map'})
        users:update(user.id, {{'=', 'name', user.name .. ' ' .. user.id}, {'=', 'auth', nothing}})
    end
end

--- Whether a user is one of the cluster, by its number: see `ROLE_ID_STEP`.
local function is_ours(user)
    return user.type == 'user' and user.id >= ROLE_ID_FIRST and user.id % ROLE_ID_STEP == 0
end

local function write_user(id, name, hash, functions)
    local space, auth = box.space._user, {['chap-sha1'] = hash}
    local other = space.index.name:get(name)
    if other ~= nil and other.id ~= id then
        if is_ours(other) then
            -- Renamed, and written in its turn.
            space:update(other.id, {{'=', 'name', name .. ' ' .. other.id}})
        else
            adopt(other)
        end
    end
    local known = space:get(id)
    if known == nil then
        -- Tarantool 3 keeps more about each user.
        local is_longer = #space:format() > 5
        space:insert(is_longer and {id, ADMIN_ID, name, 'user', auth, {}, 0} or {id, ADMIN_ID, name, 'user', auth})
    elseif known.name ~= name or known.auth['chap-sha1'] ~= hash then
        space:update(id, {{'=', 'name', name}, {'=', 'auth', auth}})
    end
    local lacking, surplus = compare_rights(id, functions)
    for _, key in ipairs(surplus) do
        box.space._priv:delete(key)
    end
    for _, right in ipairs(lacking) do
        box.space._priv:replace({ADMIN_ID, unpack(right)})
    end
end

--- The body of a function that lets clients call one of a role by its name.
local STUB = "function(...) return require('picodata.facade').role.call(%q, {...}) end"

local function drop_function(func)
    for _, right in ipairs(box.space._priv.index.object:select({'function', func.id})) do
        box.space._priv:delete({right.grantee, 'function', func.id})
    end
    box.space._func:delete(func.id)
end

--- Makes the functions of roles known to Tarantool, and forgets those that are gone.
local function set_functions(of_roles, natives)
    local lacking = {}
    for _, name in ipairs(of_roles) do
        lacking[name] = true
    end
    for _, func in ipairs(box.space._func:select()) do
        local is_stub = func.body == STUB:format(func.name)
        if is_stub and lacking[func.name] then
            lacking[func.name] = nil
        elseif is_stub or lacking[func.name] then
            -- One that was made by hand must not stay: all users are about to be let in.
            box.atomic(drop_function, func)
        end
    end
    for name in pairs(lacking) do
        box.schema.func.create(name, {body = STUB:format(name), setuid = true})
    end
    for _, name in ipairs(natives) do
        box.schema.func.create(name, {language = 'C', if_not_exists = true})
    end
end

--- Makes Tarantool's users those of the catalog: {{id, name, hash}, ...}. Those that were made by hand stay. One that
--- Tarantool refuses keeps none of the others back.
function logins.set_users(users, functions, of_roles, natives)
    local wanted, failure = {}, select(2, pcall(set_functions, of_roles, natives))
    local function try(user, change, ...)
        local is_done, reason = pcall(box.atomic, change, ...)
        if not is_done then
            failure = failure or ('"%s": %s'):format(user, tostring(reason))
        end
    end
    for _, user in ipairs(users) do
        wanted[user[1]] = true
    end
    for _, user in ipairs(box.space._user:select()) do
        if is_ours(user) and not wanted[user.id] then
            try(user.name, delete_user, user)
        end
    end
    for _, user in ipairs(users) do
        try(user[2], write_user, user[1], user[2], user[3], functions)
    end
    if failure ~= nil then
        error(failure, 0)
    end
end

--- The users that somebody made by hand.
function logins.made_by_hand()
    local names = {}
    for _, user in box.space._user:pairs() do
        if user.type == 'user' and not is_ours(user) and user.id > ADMIN_ID and user.name ~= SERVICE_USER
            and user.name ~= REPLICATION_USER then
            table.insert(names, user.name)
        end
    end
    return names
end

--- How many users and roles Tarantool has room for.
local USERS_MAX = 32

local function has_functions(names)
    for _, name in ipairs(names) do
        if box.space._func.index.name:get(name) == nil then
            return false
        end
    end
    return true
end

--- Whether these users are here as they should be, and no others of the cluster. Without room some can not be.
function logins.has_users(users, _, of_roles, natives)
    if not has_functions(of_roles) or not has_functions(natives) then
        return false
    end
    local is_full, count = box.space._user:count() >= USERS_MAX, 0
    for _, user in ipairs(users) do
        local known = box.space._user:get(user[1])
        if known == nil and not is_full or known ~= nil
            and (known.name ~= user[2] or known.auth['chap-sha1'] ~= user[3]
                or #compare_rights(user[1], of_roles) > 0) then
            return false
        end
        count = count + ((user[1] == ADMIN_ID or known == nil) and 0 or 1)
    end
    for _, user in box.space._user:pairs() do
        count = count - (is_ours(user) and 1 or 0)
    end
    return count == 0
end

--- Returns {what is here as one text, {what differs from the catalog, ...}}. Nothing of a hash is in either.
function logins.inspect(users, functions)
    local present, differs, wanted = {}, {}, {}
    local function note(is_right, text, ...)
        table.insert(is_right and present or differs, text:format(...))
    end
    for _, name in ipairs(functions) do
        local is_there = box.space._func.index.name:get(name) ~= nil
        note(is_there, is_there and 'function %s' or 'function %s is missing', name)
    end
    for _, user in ipairs(users) do
        local id, name, hash = unpack(user)
        local known = box.space._user:get(id)
        wanted[id] = true
        if known == nil then
            note(false, 'user %s is missing', name)
        elseif known.name ~= name or known.auth['chap-sha1'] ~= hash then
            note(false, 'user %s has another name or password', name)
        else
            local lacking, surplus = compare_rights(id, functions)
            local is_right = #lacking + #surplus == 0
            note(is_right, is_right and 'user %s' or 'user %s has other grants in Tarantool', name)
        end
    end
    for _, user in box.space._user:pairs() do
        if is_ours(user) and not wanted[user.id] then
            note(false, 'user %s is not in the catalog', user.name)
        end
    end
    return {table.concat(present, '\n') .. table.concat(differs, '\n'), differs}
end

return logins
