-- `picodata role ...`. Each command returns the exit status, or raises.

local fio = require('fio')
local json = require('json')
local yaml = require('yaml')
local cli = require('picodata.cli')
local console = require('picodata.console')
local encode = require('picodata.json').encode
local folder = require('picodata.folder')

local role_cli = {}

--- A value as YAML reads it; `default` and `null` reset it.
local function value_of(text)
    if text == 'default' or text == 'null' then return box.NULL end
    local is_yaml, value = pcall(yaml.decode, text)
    if is_yaml and value ~= nil and (type(value) ~= 'string' or text:find('^["\']')) then return value end
    return text
end

local function is_address(word)
    return word:find(':') and not word:find('^[[{"].*[]}"]$') and not fio.path.is_dir(word)
end

--- Sorts words into plain ones, `address`, `config` from NAME=VALUE, and the options that a command takes.
local function sort_out(words, takes)
    local given, at = {config = {}}, 2
    while words[at] do
        local word = words[at]
        local option, attached = word:match('^%-%-([^=]+)=?(.*)$')
        local name, value = word:match('^([%w_.-]+)=(.*)$')
        if option and takes[option] == 'value' then
            at = attached == '' and at + 1 or at
            given[option] = attached == '' and words[at] or attached
        elseif option and takes[option] == 'flag' then
            given[option] = true
        elseif option then
            return nil, ('role %s has no option --%s'):format(words[1], option)
        elseif name and takes.config then
            given.config[name] = value_of(value)
        elseif is_address(word) or word:find('^%d+$') and not (takes.words and #given < takes.words) then
            given.address = word
        elseif #given < (takes.words or 1) then
            table.insert(given, word)
        else
            return nil, ('role %s does not take "%s"; an address is HOST:PORT'):format(words[1], word)
        end
        at = at + 1
    end
    return given
end

local function call(given, name, ...)
    return cli.connect(given.address):call('picodata.role.' .. name, {...})
end

local function show(role)
    local coming = role.next_version and ', to ' .. role.next_version or ''
    print(('%s %s: %s%s'):format(role.name, role.version or '-', role.state, coming))
    local rows, failure = {}, role.failure
    for i, instance in ipairs(role.instances) do
        local trouble = instance.step and ('%s: %s'):format(instance.step, instance.error or '') or ''
        rows[i] = {instance.name, instance.version or '', instance.state, trouble}
    end
    console.print_rows(rows, {'instance', 'version', 'state', 'error'})
    if failure then
        local where = ('%s failed on %s in %s'):format(failure.version, failure.instance, failure.step)
        print(where .. ': ' .. (failure.error or ''))
    end
    return 0
end

local COMMANDS = {
    new = {needs = 'a name'},
    test = {needs = 'a folder', config = true},
    deploy = {needs = 'a folder', config = true, watch = 'flag', settle = 'value'},
    configure = {needs = 'a name', config = true},
    rollback = {needs = 'a name', down = 'flag'},
    drop = {needs = 'a name', force = 'flag', ['forget-migrations'] = 'flag'},
    call = {needs = 'the name of a function', words = 2, on = 'value'},
    status = {},
}

function COMMANDS.new.run(given)
    local path, files = given[1], {}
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

function COMMANDS.test.run(given)
    return require('picodata.role_test').run(given[1], given.config)
end

function COMMANDS.deploy.run(given)
    local settle = tonumber(given.settle) or given.settle or given.watch and 0
    local function deploy()
        local options = {config = given.config, settle = settle, draft = given.watch}
        return call(given, 'deploy', folder.read(given[1]), options)
    end
    if not given.watch then return show(deploy()) end
    folder.watch(given[1], function()
        local is_done, role = pcall(deploy)
        print(is_done and ('%s %s is deployed'):format(role.name, role.version) or 'not deployed: ' .. tostring(role))
    end)
end

function COMMANDS.configure.run(given)
    print(encode(call(given, 'configure', given[1], given.config).config))
    return 0
end

function COMMANDS.rollback.run(given)
    return show(call(given, 'rollback', given[1], {down = given.down}))
end

function COMMANDS.drop.run(given)
    call(given, 'drop', given[1], {force = given.force, forget_migrations = given['forget-migrations']})
    print(given[1] .. ' is dropped; its tables stay')
    return 0
end

function COMMANDS.call.run(given)
    local is_json, args = pcall(json.decode, given[2] or '[]')
    if not is_json then error([[the arguments are an array in JSON, such as '["Ann", 17]']], 0) end
    print(encode((call(given, 'call', given[1], args, {on = given.on}))))
    return 0
end

function COMMANDS.status.run(given)
    local roles, status = call(given, 'status', given[1]), 0
    for _, role in ipairs(given[1] and {roles} or roles) do
        show(role)
        status = ({unhealthy = 3, unplaced = 3, failed = 3})[role.state] or status
    end
    if next(roles) == nil then print('no role is deployed') end
    return status
end

--- Returns the exit status; or nil and what is wrong with the words.
function role_cli.main(words)
    local command = COMMANDS[words[1] or '']
    if not command then return nil, 'role takes new, test, deploy, call, status, configure, rollback or drop' end
    local given, reason = sort_out(words, command)
    if not given then return nil, reason end
    if command.needs and not given[1] then return nil, ('role %s needs %s'):format(words[1], command.needs) end
    return command.run(given)
end

return role_cli
