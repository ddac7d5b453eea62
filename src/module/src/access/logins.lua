-- Tarantool's users and their grants, as the catalog wants them. The functions here take the same arguments:
--
-- users       {{id, name, hash}, ...}. A user with an empty hash can not log in, and stays while there is room for it.
-- functions   the names of the functions that each user is granted.
-- of_roles    the names of the functions of roles.
-- natives     the functions in C that tasks use.
-- is_shared   whether `of_roles` are granted once, to the role `public`. Otherwise they are among `functions`.
--
-- Tarantool reloads all grants of a user at each change of one, so grants by user and function take quadratic time.

local grants = require('picodata.grants')

local logins = {}

local SERVICE_USER, REPLICATION_USER = 'pico_service', 'pico_replication'
local ADMIN_ID, PUBLIC_ROLE_ID = 1, 2
local EXECUTE_RIGHT, SESSION_AND_USAGE_RIGHTS = 4, 24
--- How many users and roles Tarantool has room for.
local USERS_MAX = 32
--- Grants that one transaction changes. Other fibers run between two of them.
local SLICE_GRANTS = 100

local function in_slices(items, change)
    for first = 1, #items, SLICE_GRANTS do
        box.atomic(function()
            for at = first, math.min(first + SLICE_GRANTS - 1, #items) do
                change(items[at])
            end
        end)
    end
end

local function delete_grant(key)
    box.space._priv:delete(key)
end

--- The grants that a user needs in Tarantool: our functions, to connect, and the role `public`. That comes last,
--- since each later grant would reload those of the role.
local function rights_of(user_id, functions)
    local rights = {}
    for _, name in ipairs(functions) do
        local func = box.space._func.index.name:get(name)
        if func ~= nil then
            table.insert(rights, {user_id, 'function', func.id, EXECUTE_RIGHT})
        end
    end
    table.insert(rights, {user_id, 'universe', 0, SESSION_AND_USAGE_RIGHTS})
    table.insert(rights, {user_id, 'role', PUBLIC_ROLE_ID, EXECUTE_RIGHT})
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

local function delete_user(user_id)
    local keys = {{user_id, 'role', PUBLIC_ROLE_ID}}
    for _, right in box.space._priv:pairs(user_id) do
        table.insert(keys, {user_id, right.object_type, right.object_id})
    end
    in_slices(keys, delete_grant)
    box.space._user:delete(user_id)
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

local function is_ours(user)
    return user.type == 'user' and grants.is_of_cluster(user.id)
end

local function is_same(known, name, hash)
    return known.name == name and (known.auth['chap-sha1'] or '') == hash
end

local function write_login(id, name, hash)
    local space = box.space._user
    local auth = setmetatable({['chap-sha1'] = hash ~= '' and hash or nil}, {__serialize = 'map'})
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
    elseif not is_same(known, name, hash) then
        space:update(id, {{'=', 'name', name}, {'=', 'auth', auth}})
    end
end

local function write_user(id, name, hash, functions)
    box.atomic(write_login, id, name, hash)
    local lacking, surplus = compare_rights(id, functions)
    in_slices(surplus, delete_grant)
    in_slices(lacking, function(right) box.space._priv:replace({ADMIN_ID, unpack(right)}) end)
end

--- The body of a function that lets clients call one of a role by its name.
local function stub_of(name, is_shared)
    local check = is_shared and ("require('picodata.grants').check_caller(%q) "):format(name) or ''
    return ("function(...) %sreturn require('picodata.facade').role.call(%q, {...}) end"):format(check, name)
end

--- Returns the grants that the function had.
local function drop_function(func)
    local rights = box.space._priv.index.object:select({'function', func.id})
    for _, right in ipairs(rights) do
        delete_grant({right.grantee, 'function', func.id})
    end
    box.space._func:delete(func.id)
    return rights
end

--- Makes a stub, in place of `old` if that is given. Users that were made by hand keep their grants on an old one.
local function write_stub(name, is_shared, old)
    local rights = old and drop_function(old) or {}
    box.schema.func.create(name, {body = stub_of(name, is_shared), setuid = true})
    local id = box.space._func.index.name:get(name).id
    for _, right in ipairs(rights) do
        if not grants.is_of_cluster(right.grantee) then
            box.space._priv:replace({right.grantor, right.grantee, 'function', id, right.privilege})
        end
    end
    if is_shared then
        box.space._priv:replace({ADMIN_ID, PUBLIC_ROLE_ID, 'function', id, EXECUTE_RIGHT})
    end
end

local function is_public(func)
    return box.space._priv:get({PUBLIC_ROLE_ID, 'function', func.id}) ~= nil
end

--- Makes the functions of roles known to Tarantool, and forgets those that are gone. One transaction for each.
local function set_functions(of_roles, natives, is_shared)
    local lacking = {}
    for _, name in ipairs(of_roles) do
        lacking[name] = true
    end
    for _, func in ipairs(box.space._func:select()) do
        local name = func.name
        local is_stub = func.body == stub_of(name, true) or func.body == stub_of(name, false)
        if is_stub and lacking[name] then
            lacking[name] = nil
            if func.body ~= stub_of(name, is_shared) or is_shared and not is_public(func) then
                box.atomic(write_stub, name, is_shared, func)
            end
        elseif is_stub or lacking[name] then
            -- One that was made by hand must not stay: all users are about to be let in.
            box.atomic(drop_function, func)
        end
    end
    for name in pairs(lacking) do
        box.atomic(write_stub, name, is_shared)
    end
    for _, name in ipairs(natives) do
        box.schema.func.create(name, {language = 'C', if_not_exists = true})
    end
    if is_shared then
        box.schema.func.create('box.info', {if_not_exists = true})
    end
end

--- The numbers of the users that Tarantool keeps: those without a password give way when there is no room for others.
local function kept_of(users)
    -- Admin has its place, whether or not it is among the users.
    local kept, room = {}, USERS_MAX - 1
    for _, user in box.space._user:pairs() do
        room = room - ((is_ours(user) or user.id == ADMIN_ID) and 0 or 1)
    end
    for _, user in ipairs(users) do
        if user[3] ~= '' then
            kept[user[1]], room = true, room - (user[1] == ADMIN_ID and 0 or 1)
        end
    end
    for _, user in ipairs(users) do
        if user[3] == '' and room > 0 then
            kept[user[1]], room = true, room - 1
        end
    end
    return kept
end

--- Makes Tarantool's users those of the catalog. Those that were made by hand stay. One that Tarantool refuses keeps
--- none of the others back.
function logins.set_users(users, functions, of_roles, natives, is_shared)
    local failure = select(2, pcall(set_functions, of_roles, natives, is_shared))
    local function try(user, change, ...)
        local is_done, reason = pcall(change, ...)
        if not is_done then
            failure = failure or ('"%s": %s'):format(user, tostring(reason))
        end
    end
    local kept = kept_of(users)
    for _, user in ipairs(box.space._user:select()) do
        if is_ours(user) and not kept[user.id] then
            try(user.name, delete_user, user.id)
        end
    end
    for _, user in ipairs(users) do
        if kept[user[1]] then
            try(user[2], write_user, user[1], user[2], user[3], functions)
        end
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

local function has_functions(names)
    for _, name in ipairs(names) do
        if box.space._func.index.name:get(name) == nil then
            return false
        end
    end
    return true
end

--- Whether these users are here as they should be, and no others of the cluster. Without room some can not be.
function logins.has_users(users, _, of_roles, natives, is_shared)
    if not has_functions(of_roles) or not has_functions(natives) then
        return false
    end
    local is_full, kept = box.space._user:count() >= USERS_MAX, kept_of(users)
    local granted = is_shared and {} or of_roles
    for _, user in ipairs(users) do
        local known = box.space._user:get(user[1])
        if known == nil and not is_full or known ~= nil
            and (not is_same(known, user[2], user[3]) or #compare_rights(user[1], granted) > 0) then
            return false
        end
    end
    for _, user in box.space._user:pairs() do
        if is_ours(user) and not kept[user.id] then
            return false
        end
    end
    return true
end

--- Returns {what is here as one text, {what differs from the catalog, ...}}. Nothing of a hash is in either.
function logins.inspect(users, functions, of_roles, _, is_shared)
    local present, differs, wanted = {}, {}, {}
    local function note(is_right, text, ...)
        table.insert(is_right and present or differs, text:format(...))
    end
    for _, name in ipairs(functions) do
        local is_there = box.space._func.index.name:get(name) ~= nil
        note(is_there, is_there and 'function %s' or 'function %s is missing', name)
    end
    for _, name in ipairs(is_shared and of_roles or {}) do
        local func = box.space._func.index.name:get(name)
        local is_there = func ~= nil and is_public(func)
        note(is_there, is_there and 'function %s' or 'function %s is missing, or not granted', name)
    end
    for _, user in ipairs(users) do
        local id, name, hash = unpack(user)
        local known = box.space._user:get(id)
        wanted[id] = true
        if known == nil then
            note(false, 'user %s is missing', name)
        elseif not is_same(known, name, hash) then
            note(false, 'user %s has another name or password', name)
        -- A user without a password is not on the replicasets that were founded since.
        elseif hash ~= '' then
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
