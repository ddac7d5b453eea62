-- The commands that run an instance and operate a cluster. They call the same public functions as any client.
-- Each gets its parsed command line (see commands.lua), and returns the exit status or raises.

local arguments = require('picodata.arguments')
local client = require('picodata.client')
local console = require('picodata.console')
local output = require('picodata.output')
local report = require('picodata.status')
local yaml_file = require('picodata.yaml_file')

local commands = {}

local BOOLEANS = {['true'] = true, on = true, yes = true, ['false'] = false, off = false, no = false}

local function call(given, name, ...)
    return client.connect(given.address):call('picodata.' .. name, {...})
end

-- Prints the result as JSON if that was asked for, and otherwise with a function.
local function show(given, result, print_text)
    if given.json then output.json(result) else print_text(result) end
    return 0
end

local function say(text, ...)
    output.line(text:format(...))
    return 0
end

local function print_plan(plan)
    return say('%s', table.concat(plan.lines, '\n'))
end

local function find(list, name)
    for _, item in ipairs(list) do
        if item.name == name then return item end
    end
end

function commands.version()
    return say('picodata %s on Tarantool %s', require('picodata.version'), _TARANTOOL)
end

--- Returns no status: the process goes on and serves.
function commands.run(given)
    require('picodata').start(yaml_file.options(given.file))
end

function commands.sql(given)
    if given.csv and given.json then arguments.refuse('sql takes either --csv or --json') end
    local session = client.session(given.address)
    session.force, session.dry_run = given.force, given.dry_run
    session.format = given.csv and 'csv' or given.json and 'json' or nil
    if given.texts then return console.run_texts(given.texts, session) and 0 or 1 end
    return console.run(session) and 0 or 1
end

function commands.status(given)
    local status = client.status(client.connect(given.address))
    show(given, status, report.print)
    return report.is_healthy(status) and 0 or 3
end

function commands.queries(given)
    return show(given, call(given, 'queries'), function(running)
        local rows = {}
        for i, query in ipairs(running.queries) do
            local seconds = math.floor(query.seconds * 10) / 10
            rows[i] = {query.id, query.user, seconds, (query.text:gsub('%s+', ' '))}
        end
        output.rows(rows, {'id', 'user', 'seconds', 'text'})
        for _, instance in ipairs(running.instances) do
            if instance.error then say('The statements of %s are not listed: %s', instance.name, instance.error) end
        end
    end)
end

function commands.cancel(given)
    if not call(given, 'cancel', given.id) then
        error(('no statement %s is running; `picodata queries` lists them'):format(given.id), 0)
    end
    return say('%s is cancelled', given.id)
end

function commands.switchover(given)
    return say('%s is the master of %s', call(given, 'switchover', given.replicaset, given.instance), given.replicaset)
end

function commands.plan(given)
    return show(given, call(given, 'plan'), print_plan)
end

function commands.weight(given)
    local weight = tonumber(given.weight) or given.weight
    local plan = call(given, 'set_weight', given.replicaset, weight, given.dry_run and {dry_run = true})
    return given.dry_run and print_plan(plan) or say('the weight of %s is %s', given.replicaset, given.weight)
end

function commands.balance(given)
    local plan = call(given, 'balance', tonumber(given.speed) or given.speed, given.dry_run and {dry_run = true})
    if given.dry_run then return print_plan(plan) end
    local said = {on = 'moves run at full speed', off = 'moves are paused'}
    return say(said[given.speed] or 'moves run at up to %s MiB a second', given.speed)
end

function commands.settings(given)
    return show(given, call(given, 'settings'), function(settings)
        local rows = {}
        for i, setting in ipairs(settings) do
            rows[i] = {setting.name, setting.value, setting.default, setting.meaning}
        end
        output.rows(rows, {'setting', 'value', 'default', 'meaning'})
    end)
end

function commands.set(given)
    local connection = client.connect(given.address)
    local setting, word = find(connection:call('picodata.settings'), given.name), given.value:lower()
    if word == 'default' then
        connection:call('picodata.set_setting', {given.name, box.NULL})
        return say('%s is %s, its default', given.name, setting.default)
    end
    local value = BOOLEANS[word]
    if value == nil then value = tonumber(word) or given.value end
    connection:call('picodata.set_setting', {given.name, value})
    return say('%s is %s', given.name, value)
end

-- Describes the effect of an expulsion on its replicaset's rows. `leaves` has the names of all that are expelled.
local function departure(status, instance, leaves)
    if instance.state == 'Expelled' then return 'has left already' end
    local buckets, staying, has_spare = {}, {}, false
    for _, replicaset in ipairs(status.replicasets) do buckets[replicaset.name] = replicaset.buckets end
    if (buckets[instance.replicaset] or 0) == 0 then return 'is leaving: it has no rows' end
    for _, other in ipairs(status.instances) do
        if other.state ~= 'Expelled' and not other.leaving and not leaves[other.name] then
            if other.replicaset == instance.replicaset then table.insert(staying, other.name) end
            local is_spare = other.tier == instance.tier and (buckets[other.replicaset] or 0) == 0
            has_spare = has_spare or is_spare and other.state == 'Online'
        end
    end
    if #staying == 0 then return 'is leaving: its rows go to others first' end
    local copies = #staying == 1 and 'a single copy' or #staying .. ' copies'
    local rest = ('%s of %s, on %s'):format(copies, instance.replicaset, table.concat(staying, ', '))
    if has_spare then return ('is leaving: a spare can take its place beside %s'):format(rest) end
    return ('is leaving, and no spare can take its place: that leaves %s'):format(rest)
end

function commands.expel(given)
    local connection, names = client.connect(given.address), given.instances
    local before = connection:call('picodata.status')
    local options = (given.cancel or given.dry_run) and {cancel = given.cancel, dry_run = given.dry_run}
    local plan = connection:call('picodata.expel', {#names > 1 and names or names[1], options})
    if given.dry_run then return print_plan(plan) end
    if given.cancel then return say('%s stays', table.concat(names, ' stays\n')) end
    -- The instance that was asked may be the one that leaves.
    local has_answered, after = pcall(connection.call, connection, 'picodata.status')
    local leaves, is_pending = {}, false
    for _, name in ipairs(names) do leaves[name] = true end
    for _, name in ipairs(names) do
        local instance = find(before.instances, name)
        say('%s %s', name, instance and departure(before, instance, leaves) or 'is leaving')
        is_pending = is_pending or not instance or instance.state ~= 'Expelled'
    end
    for _, name in ipairs(names) do
        local work = has_answered and find(after.work or {}, 'expel ' .. name)
        if work and work.waits then say('%s %s', name, work.why) end
    end
    if is_pending then say('it is out when `picodata status` says Expelled; its process ends by itself') end
    return 0
end

local function print_labels(by_instance)
    local rows = {}
    for instance, labels in pairs(by_instance) do
        local words = {}
        for name, value in pairs(labels) do table.insert(words, name .. '=' .. value) end
        table.sort(words)
        table.insert(rows, {instance, table.concat(words, ' ')})
    end
    table.sort(rows, function(one, other) return one[1] < other[1] end)
    output.rows(rows, {'instance', 'labels'})
end

function commands.labels(given)
    local has_changes = next(given.assignments) ~= nil
    if has_changes and not given.instance then arguments.refuse('labels needs the name of the instance to change') end
    local connection, by_instance = client.connect(given.address), {}
    for _, instance in ipairs(connection:call('picodata.status').instances) do
        if instance.state ~= 'Expelled' and (given.instance or instance.name) == instance.name then
            by_instance[instance.name] = instance.labels or error('this instance runs a build that shows no labels', 0)
        end
    end
    if given.instance and not by_instance[given.instance] then
        error(('there is no instance "%s"'):format(given.instance), 0)
    end
    if has_changes then
        local labels = by_instance[given.instance]
        for name, value in pairs(given.assignments) do labels[name] = value ~= '' and value or nil end
        connection:call('picodata.set_labels', {given.instance, labels})
    end
    return show(given, by_instance, print_labels)
end

function commands.backup(given)
    return show(given, call(given, 'backup', given.folder), function(copy)
        say('%s has %d bytes', copy.folder, tonumber(copy.bytes))
    end)
end

function commands.recover(given)
    local connection = client.connect(given.address)
    local plan = connection:call('picodata.recover', {{lost = given.instances}})
    say('%s', plan.summary)
    if given.dry_run then return 0 end
    io.stdout:write(('Type %q to go on: '):format(plan.confirm))
    io.stdout:flush()
    if io.stdin:read('*l') ~= plan.confirm then error('nothing was done', 0) end
    connection:call('picodata.recover', {{lost = given.instances, confirm = plan.confirm}})
    return say('they are given up; if the majority was lost, the instance begins again, and the others follow it')
end

return commands
