-- The command line: runs an instance from a YAML file, and talks to running ones.
--
-- In come the words after `picodata`; out goes the exit status: 0, 1 when the work failed, 2 for a wrong command, 3 for
-- a cluster in trouble. Nothing here decides anything about the cluster: it calls the same public functions as
-- any client.

local fio = require('fio')
local net_box = require('net.box')
local yaml = require('yaml')
local console = require('picodata.console')
local script = require('picodata.script')

local cli = {}

local CONNECT_TIMEOUT_S = 5
local DEFAULT_HOST, DEFAULT_PORT = '127.0.0.1', '3301'

local USAGE = [[
picodata run FILE.yaml                run an instance; the file holds the options of picodata.start
picodata sql [ADDRESS] [-c TEXT]      an SQL prompt; or run TEXT, or a script from standard input, up to the first
                                      error, and with --force beyond; --dry-run only explains each statement
picodata status [ADDRESS]             instances, replicasets and work; ends with 3 while there is no leader,
                                      or an instance does not follow the cluster's log
picodata switchover REPLICASET [INSTANCE] [ADDRESS]
                                      have another member become the master
picodata plan [ADDRESS]               the next moves, or why there are none
picodata weight REPLICASET NUMBER|auto [ADDRESS] [--dry-run]
                                      set the share of its tier's rows that a replicaset takes
picodata balance on|off|MIB_PER_S [ADDRESS] [--dry-run]
                                      pause moves, or bound their speed
picodata settings [ADDRESS]           the settings of the cluster
picodata set NAME VALUE [ADDRESS]     change one; the value `default` resets it
picodata expel NAME,... [ADDRESS] [--cancel] [--dry-run]
                                      remove instances from the cluster for good
picodata backup FOLDER [ADDRESS]      copy an instance's data to a new folder on its machine, while it serves
picodata recover NAME,... [ADDRESS]   go on without instances that are lost for good, with what they had
picodata role new FOLDER              make the folder of a role, which works as it is
picodata role test FOLDER             run its tests on a throw-away cluster
picodata role deploy FOLDER [ADDRESS] [NAME=VALUE ...] [--settle SECONDS] [--watch]
                                      put it on the cluster; with --watch again at each save
picodata role call FUNCTION [JSON_ARRAY] [ADDRESS] [--on any|all|INSTANCE]
picodata role status [ROLE] [ADDRESS] ends with 3 while a role is unhealthy
picodata role configure ROLE NAME=VALUE ... [ADDRESS]
picodata role rollback ROLE [ADDRESS] [--down]
picodata role drop ROLE [ADDRESS] [--force] [--forget-migrations]
picodata demo [start|stop|sql]        four instances with the nycflights13 data in ./.run
picodata --version

ADDRESS is [USER:PASSWORD@]HOST:PORT, by default admin at 127.0.0.1:3301; the password can also stand in the environment
variable PICODATA_PASSWORD.]]

local function fail(message, status)
    io.stderr:write('picodata: ' .. message .. '\n')
    return status or 1
end

--- Reads an address: `{host=, port=, user=, password=}`. Raises what is wrong with it, without its password.
function cli.address(text)
    local userinfo, place = text:match('^(.*)@([^@]*)$')
    place = place or text
    local user, password = (userinfo or 'admin'):match('^([^:]*):?(.*)$')
    if password == '' then password = os.getenv('PICODATA_PASSWORD') end
    local host, port = place:match('^()(%d+)$')
    if host then host = '' else host, port = place:match('^%[([%x:.]+)%]:?(%d*)$') end
    if not host then host, port = place:match('^([^:]*):?(%d*)$') end
    if not host then error(('"%s" is not an address; write HOST:PORT'):format(place), 0) end
    return {
        host = host ~= '' and host or DEFAULT_HOST, port = port ~= '' and port or DEFAULT_PORT,
        user = user, password = password,
    }
end

--- A connection to an instance. Raises a message that names the address when there is none.
function cli.connect(text)
    local address = cli.address(text or '')
    local options = {user = address.user, password = address.password, connect_timeout = CONNECT_TIMEOUT_S}
    local connection = net_box.connect(address.host, address.port, options)
    if not connection:is_connected() then
        local reason, hint = tostring(connection.error or 'no answer'), ''
        if not address.password then
            hint = '; no password was given: write USER:PASSWORD@HOST:PORT, or set PICODATA_PASSWORD'
        elseif reason:find('credentials', 1, true) then
            hint = '; check the user and the password'
        end
        error(('no connection to %s:%s: %s%s'):format(address.host, address.port, reason, hint), 0)
    end
    return connection
end

--- What an instance knows of the cluster. Without a leader that is old, so `silent` names the instances that do not
-- answer now.
function cli.status(connection)
    local status = connection:call('picodata.status')
    if status.leader == nil then
        local answers = {}
        for _, instance in ipairs(connection:call('picodata.queries').instances) do
            answers[instance.name] = not instance.error
        end
        status.silent = {}
        for _, instance in ipairs(status.instances) do
            if instance.state ~= 'Expelled' and not answers[instance.name] then
                table.insert(status.silent, instance.name)
            end
        end
    end
    return status
end

--- What the console needs to run statements on the instance at an address.
function cli.session(address)
    local connection = cli.connect(address)
    -- The session's number, by which the instance knows its statements.
    local number = connection:call('picodata.queries').session
    local function cancel()
        local other = cli.connect(address)
        local name = other:call('picodata.status').name
        for _, query in ipairs(other:call('picodata.queries').queries) do
            if query.instance == name and query.session == number then
                return other:call('picodata.cancel', {query.id})
            end
        end
        error('the statement can not be cancelled', 0)
    end
    return {
        execute = function(text) return connection:call('picodata.sql', {text}) end,
        status = function() return cli.status(connection) end,
        cancel = cancel,
    }
end

-- Commands ------------------------------------------------------------------------------------------------------------

local COMMANDS = {}

-- The key that stands twice at the beginning of a line, of which YAML would take the last.
local function repeated_key(text)
    local seen = {}
    for key in ('\n' .. text):gmatch('\n([%w_]+)%s*:') do
        if seen[key] then return key end
        seen[key] = true
    end
end

--- The options in a YAML file. Raises what is wrong with the file.
function cli.options(path)
    local file, reason = io.open(path, 'rb')
    if not file then error(reason, 0) end
    local is_text, text = pcall(script.decode, file:read('*a'))
    file:close()
    if not is_text then error(('%s: %s'):format(path, text), 0) end
    local ok, options = pcall(yaml.decode, text)
    if not ok then error(('%s is not YAML: %s'):format(path, options), 0) end
    local twice = repeated_key(text)
    if twice then error(('%s has the option %s twice'):format(path, twice), 0) end
    return options
end

function COMMANDS.run(words)
    if not words[1] then return fail('run needs a YAML file', 2) end
    require('picodata').start(cli.options(words[1]))
    return nil -- The process goes on and serves.
end

function COMMANDS.sql(words)
    local address, text, force, is_dry_run
    local at = 1
    while words[at] do
        if words[at] == '-c' then
            text, at = words[at + 1], at + 1
            if not text then return fail('-c needs a statement', 2) end
        elseif words[at] == '--force' then
            force = true
        elseif words[at] == '--dry-run' then
            is_dry_run = true
        elseif address then
            return fail(('sql takes one address, not also "%s"'):format(words[at]), 2)
        else
            address = words[at]
        end
        at = at + 1
    end
    local session = cli.session(address)
    session.force = force
    if is_dry_run then
        local execute = session.execute
        session.execute = function(statement) return execute('EXPLAIN ' .. statement) end
    end
    if text then return console.run_text(text, session) and 0 or 1 end
    return console.run(session) and 0 or 1
end

function COMMANDS.status(words)
    local status = cli.status(cli.connect(words[1]))
    console.print_status(status)
    if status.leader == nil or #(status.differs or {}) > 0 then return 3 end
    for _, instance in ipairs(status.instances) do
        if instance.raft_error ~= nil then return 3 end
    end
    return 0
end

function COMMANDS.switchover(words)
    if not words[1] then return fail('switchover needs the name of a replicaset', 2) end
    -- An address has a colon or an @, which no name has.
    local instance = words[2] and not words[2]:find('[:@]') and words[2] or nil
    local connection = cli.connect(words[instance and 3 or 2])
    print(('%s is the master of %s'):format(connection:call('picodata.switchover', {words[1], instance}), words[1]))
    return 0
end

-- Parts the words of a command into `count_max` arguments and the options of its function. Raises what else there is: a
-- misspelt --dry-run must not move rows.
local function with_options(words, count_max, known)
    local arguments, options = {}, nil
    for _, word in ipairs(words) do
        if known[word] then
            options = options or {}
            options[known[word]] = true
        elseif word:match('^%-[%-%a]') or #arguments == count_max then
            error({usage = ('"%s" is not expected here; see picodata --help'):format((word:gsub('^.*@', '')))})
        else
            table.insert(arguments, word)
        end
    end
    return arguments, options
end

local DRY_RUN = {['--dry-run'] = 'dry_run'}

-- Prints the plan of a dry run, or else what was done.
local function report(answer, done)
    print(type(answer) == 'table' and table.concat(answer.lines, '\n') or done)
    return 0
end

function COMMANDS.plan(words)
    return report(cli.connect(with_options(words, 1, {})[1]):call('picodata.plan'))
end

function COMMANDS.weight(all)
    local words, options = with_options(all, 3, DRY_RUN)
    if not words[2] or words[2]:find('[:@]') then
        return fail('weight needs the name of a replicaset and a number', 2)
    end
    local weight = tonumber(words[2]) or words[2]
    local answer = cli.connect(words[3]):call('picodata.set_weight', {words[1], weight, options})
    return report(answer, ('the weight of %s is %s'):format(words[1], words[2]))
end

function COMMANDS.balance(all)
    local words, options = with_options(all, 2, DRY_RUN)
    if not words[1] or words[1]:find('[:@]') then return fail('balance needs on, off or MiB a second', 2) end
    local answer = cli.connect(words[2]):call('picodata.balance', {tonumber(words[1]) or words[1], options})
    local said = {on = 'moves run at full speed', off = 'moves are paused'}
    return report(answer, said[words[1]] or ('moves run at up to %s MiB a second'):format(words[1]))
end

function COMMANDS.settings(words)
    local rows = {}
    for _, setting in ipairs(cli.connect(words[1]):call('picodata.settings')) do
        table.insert(rows, {setting.name, setting.value, setting.default, setting.meaning})
    end
    console.print_rows(rows, {'setting', 'value', 'default', 'meaning'})
    return 0
end

function COMMANDS.set(words)
    if not words[2] then return fail('set needs the name of a setting and a value', 2) end
    local value = words[2]
    if value == 'default' then value = box.NULL
    elseif value == 'true' or value == 'false' then value = value == 'true'
    else value = tonumber(value) or value end
    cli.connect(words[3]):call('picodata.set_setting', {words[1], value})
    print(('%s is %s'):format(words[1], words[2]))
    return 0
end

function COMMANDS.expel(all)
    local words, options = with_options(all, 2, {['--dry-run'] = 'dry_run', ['--cancel'] = 'cancel'})
    if not words[1] or words[1]:find('[:@]') then return fail('expel needs the name of an instance', 2) end
    local names = words[1]:split(',')
    local answer = cli.connect(words[2]):call('picodata.expel', {#names > 1 and names or words[1], options})
    local function of_each(text) return table.concat(names, text .. '\n') .. text end
    if options and options.cancel then return report(answer, of_each(' stays')) end
    return report(answer, of_each(' is leaving: its rows go to others first')
        .. '\nit is out when `picodata status` says Expelled; its process ends by itself')
end

function COMMANDS.backup(words)
    if not words[1] then return fail('backup needs a folder', 2) end
    local copy = cli.connect(words[2]):call('picodata.backup', {words[1]})
    print(('%s has %d bytes'):format(copy.folder, tonumber(copy.bytes)))
    return 0
end

function COMMANDS.recover(words)
    if not words[1] then return fail('recover needs the names of the instances that are lost', 2) end
    local lost = words[1]:split(',')
    local connection = cli.connect(words[2])
    local plan = connection:call('picodata.recover', {{lost = lost}})
    print(plan.summary)
    io.stdout:write(('Type %q to go on: '):format(plan.confirm))
    if io.stdin:read('*l') ~= plan.confirm then return fail('nothing was done') end
    connection:call('picodata.recover', {{lost = lost, confirm = plan.confirm}})
    print('they are given up; if the majority was lost, the instance begins again, and the others follow it')
    return 0
end

function COMMANDS.role(words)
    local status, reason = require('picodata.role_cli').main(words)
    return status or fail(reason, 2)
end

function COMMANDS.demo(words)
    local demo = require('picodata.demo')
    local action = demo[words[1] or 'start']
    if not action then return fail('demo start, demo stop or demo sql', 2) end
    return action({program = cli.program, dir = fio.abspath('.run')})
end

local function asks_for_help(words)
    for _, word in ipairs(words) do
        if word == '--help' or word == '-h' then return true end
        if word == '-c' then return false end
    end
    return words[1] == 'help'
end

--- Runs a command of `program`. Returns the exit status, or not at all when the command serves.
function cli.main(words, program)
    cli.program = program
    io.stdout:setvbuf('line')
    if asks_for_help(words) then
        print(USAGE)
        return 0
    end
    if words[1] == '--version' or words[1] == 'version' then
        print(('picodata %s on Tarantool %s'):format(require('picodata.version'), _TARANTOOL))
        return 0
    end
    local command = COMMANDS[words[1] or '']
    if not command then
        io.stderr:write(USAGE .. '\n')
        return words[1] and fail(('"%s" is not a command'):format(words[1]), 2) or 2
    end
    local ok, status = pcall(command, {unpack(words, 2)})
    if not ok then
        if type(status) == 'table' and status.usage then return fail(status.usage, 2) end
        if type(status) ~= 'cdata' then return fail(tostring(status)) end
        return fail(('error %d: %s'):format(status.code, status.message))
    end
    return status
end

return cli
