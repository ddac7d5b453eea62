-- The commands `picodata role ...`. Each gets its parsed command line (see commands.lua), and returns the exit status
-- or raises.

local fio = require('fio')
local json = require('json')
local arguments = require('picodata.arguments')
local client = require('picodata.client')
local folder = require('picodata.folder')
local output = require('picodata.output')
local yaml_file = require('picodata.yaml_file')

local commands = {}

local UNHEALTHY = {unhealthy = true, unplaced = true, failed = true}

local function call(given, name, ...)
    local connection = client.connect(given.address)
    local result = connection:call('picodata.role.' .. name, {...})
    connection:close()
    return result
end

-- Configuration -------------------------------------------------------------------------------------------------------

-- The value of NAME=VALUE for an entry of a type; the type is nil when it is not known.
local function value_of(name, text, kind)
    if text == 'default' or text == 'null' then return box.NULL end
    if text == '' or kind == 'string' and not text:find('^(["\']).*%1$') then return text end
    local is_yaml, value = pcall(yaml_file.decode, text, {})
    if is_yaml and value ~= nil then return value end
    if is_yaml or kind == nil or kind == 'string' then return text end
    arguments.refuse('the value of %s: %s', name, value)
end

-- The values of --config and of NAME=VALUE. `get_types` returns the types of the role's entries by their names.
local function read_config(given, get_types)
    if not given.config and next(given.assignments) == nil then return {} end
    local types, strings, config = get_types(), {}, {}
    for name, kind in pairs(types) do
        if kind == 'string' then table.insert(strings, name) end
    end
    if given.config then
        config = yaml_file.read(given.config, {strings = strings, variables = true})
        if config == nil then config = {} end
        if type(config) ~= 'table' or #config > 0 then error(given.config .. ' has no lines NAME: VALUE', 0) end
    end
    for name, text in pairs(given.assignments) do config[name] = value_of(name, text, types[name]) end
    return config
end

-- The configuration for the role in a folder. Errors in its manifest are left to the deploy, which checks all of it.
local function config_for_folder(given)
    return read_config(given, function()
        local schema, types = yaml_file.manifest(given.folder).config, {}
        for name, entry in pairs(type(schema) == 'table' and schema or {}) do
            types[name] = type(entry) == 'table' and entry.type or 'string'
        end
        return types
    end)
end

-- Commands ------------------------------------------------------------------------------------------------------------

local function show(role)
    local coming = role.next_version and ', to ' .. role.next_version or ''
    output.line(('%s %s: %s%s'):format(role.name, role.version or '-', role.state, coming))
    local rows, failure = {}, role.failure
    for i, instance in ipairs(role.instances) do
        local error_text = instance.step and ('%s: %s'):format(instance.step, instance.error or '') or ''
        rows[i] = {instance.name, instance.version or '', instance.state, error_text}
    end
    output.rows(rows, {'instance', 'version', 'state', 'error'})
    if failure then
        local where = ('%s failed on %s in %s'):format(failure.version, failure.instance, failure.step)
        output.line(where .. ': ' .. (failure.error or ''))
    end
    if role.extra_migrations then
        local files = table.concat(role.extra_migrations, ', ')
        output.line(('migrations of a version that does not run are still applied: %s'):format(files))
    end
    return 0
end

function commands.new(given)
    local path, files = given.folder, {}
    local name = fio.basename(fio.abspath(path))
    if not name:find('^%l[%l%d_]*$') then
        error(('"%s" is no name for a role: use small Latin letters, digits and _'):format(name), 0)
    elseif fio.path.exists(path) and #(fio.listdir(path) or {path}) > 0 then
        error(path .. ' exists, and is no empty folder', 0)
    end
    for file, text in pairs(require('picodata.role_template')) do files[file] = text:gsub('NAME', name) end
    folder.write(path, files)
    print(('made %s; next: `picodata role test %s`, `picodata role deploy %s ADDRESS`'):format(path, path, path))
    return 0
end

function commands.test(given)
    return require('picodata.role_test').run(given.program, given.folder, config_for_folder(given))
end

function commands.deploy(given)
    local settle = given.watch and 0
    if given.settle then settle = tonumber(given.settle) or arguments.refuse('--settle takes a number of seconds') end
    local function deploy()
        local files = folder.read(given.folder)
        return call(given, 'deploy', files, {config = config_for_folder(given), settle = settle, draft = given.watch})
    end
    if not given.watch then return show(deploy()) end
    folder.watch(given.folder, function()
        local is_done, role = pcall(deploy)
        if type(role) == 'table' and role.usage then error(role) end
        print(is_done and ('%s %s is deployed'):format(role.name, role.version) or 'not deployed: ' .. tostring(role))
    end)
end

function commands.configure(given)
    local config = read_config(given, function() return call(given, 'status', given.role).config_types or {} end)
    output.json(call(given, 'configure', given.role, config).config)
    return 0
end

function commands.rollback(given)
    return show(call(given, 'rollback', given.role, {down = given.down}))
end

function commands.drop(given)
    call(given, 'drop', given.role, {force = given.force, forget_migrations = given.forget_migrations})
    print(given.role .. ' is dropped; its tables stay')
    return 0
end

function commands.call(given)
    local is_json, args = pcall(json.decode, given.json or '[]')
    if not is_json or not (given.json or '['):find('^%s*%[') then
        error([[the arguments are an array in JSON, such as '["Ann", 17]']], 0)
    end
    output.json(call(given, 'call', given.name, args, {on = given.on}))
    return 0
end

function commands.status(given)
    local result, status = call(given, 'status', given.role), 0
    if given.json then
        output.json(result)
    elseif next(result) == nil then
        print('no role is deployed')
    end
    for _, role in ipairs(given.role and {result} or result) do
        if not given.json then show(role) end
        if UNHEALTHY[role.state] then status = 3 end
    end
    return status
end

return commands
