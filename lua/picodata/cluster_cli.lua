-- The commands that run an instance and administer a cluster. They call the same public functions as any client. Each
-- receives its parsed command line (see commands.lua), and returns the exit status or raises.

local arguments = require('picodata.arguments')
local client = require('picodata.client')
local console = require('picodata.console')
local output = require('picodata.output')
local report = require('picodata.status')
local yaml_file = require('picodata.yaml_file')

local commands = {}

local BOOLEANS = {['true'] = true, on = true, yes = true, ['false'] = false, off = false, no = false}

local function call(args, name, ...)
    return client.connect(args.address):call('picodata.' .. name, {...})
end

-- Prints the result as JSON with `--json`, and with `print_text` otherwise.
local function show(args, result, print_text)
    if args.json then output.json(result) else print_text(result) end
    return 0
end

local function print_line(text, ...)
    output.line(text:format(...))
    return 0
end

local function print_plan(plan)
    return print_line('%s', table.concat(plan.lines, '\n'))
end

local function find(list, name)
    for _, item in ipairs(list) do
        if item.name == name then return item end
    end
end

function commands.version()
    return print_line('picodata %s on Tarantool %s', require('picodata.version'), _TARANTOOL)
end

--- Returns no exit status: the process keeps running as an instance.
function commands.run(args)
    require('picodata').start(yaml_file.options(args.file))
end

function commands.sql(args)
    if args.csv and args.json then arguments.usage_error('sql takes either --csv or --json') end
    local session = client.session(args.address)
    session.force, session.dry_run = args.force, args.dry_run
    session.format = args.csv and 'csv' or args.json and 'json' or nil
    if args.texts then return console.run_texts(args.texts, session) and 0 or 1 end
    return console.run(session) and 0 or 1
end

function commands.status(args)
    local status = client.status(client.connect(args.address))
    show(args, status, report.print)
    return report.is_healthy(status) and 0 or 3
end

function commands.queries(args)
    return show(args, call(args, 'queries'), function(running)
        local rows = {}
        for i, query in ipairs(running.queries) do
            local seconds = math.floor(query.seconds * 10) / 10
            rows[i] = {query.id, query.user, seconds, (query.text:gsub('%s+', ' '))}
        end
        output.rows(rows, {'id', 'user', 'seconds', 'text'})
        for _, instance in ipairs(running.instances) do
            if instance.error then
                print_line('The statements of %s are not listed: %s', instance.name, instance.error)
            end
        end
    end)
end

function commands.cancel(args)
    if not call(args, 'cancel', args.id) then
        error(('no statement %s is running; `picodata queries` lists them'):format(args.id), 0)
    end
    return print_line('%s is cancelled', args.id)
end

function commands.switchover(args)
    local master = call(args, 'switchover', args.replicaset, args.instance)
    return print_line('%s is the master of %s', master, args.replicaset)
end

function commands.plan(args)
    return show(args, call(args, 'plan'), print_plan)
end

function commands.weight(args)
    local weight = tonumber(args.weight) or args.weight
    local plan = call(args, 'set_weight', args.replicaset, weight, args.dry_run and {dry_run = true})
    return args.dry_run and print_plan(plan) or print_line('the weight of %s is %s', args.replicaset, args.weight)
end

function commands.balance(args)
    local plan = call(args, 'balance', tonumber(args.speed) or args.speed, args.dry_run and {dry_run = true})
    if args.dry_run then return print_plan(plan) end
    local messages = {on = 'moves run at full speed', off = 'moves are paused'}
    return print_line(messages[args.speed] or 'moves run at up to %s MiB a second', args.speed)
end

function commands.settings(args)
    return show(args, call(args, 'settings'), function(settings)
        local rows = {}
        for i, setting in ipairs(settings) do
            rows[i] = {setting.name, setting.value, setting.default, setting.meaning}
        end
        output.rows(rows, {'setting', 'value', 'default', 'meaning'})
    end)
end

function commands.set(args)
    local connection = client.connect(args.address)
    local setting, word = find(connection:call('picodata.settings'), args.name), args.value:lower()
    if word == 'default' then
        connection:call('picodata.set_setting', {args.name, box.NULL})
        return print_line('%s is %s, its default', args.name, setting.default)
    end
    local value = BOOLEANS[word]
    if value == nil then value = tonumber(word) or args.value end
    connection:call('picodata.set_setting', {args.name, value})
    return print_line('%s is %s', args.name, value)
end

-- Describes how expelling an instance affects its replicaset's rows. `expelled` is the set of all names being expelled.
local function describe_expel(status, instance, expelled)
    if instance.state == 'Expelled' then return 'is already expelled' end
    local buckets, staying, has_spare = {}, {}, false
    for _, replicaset in ipairs(status.replicasets) do buckets[replicaset.name] = replicaset.buckets end
    if (buckets[instance.replicaset] or 0) == 0 then return 'is leaving: it has no rows' end
    for _, other in ipairs(status.instances) do
        if other.state ~= 'Expelled' and not other.leaving and not expelled[other.name] then
            if other.replicaset == instance.replicaset then table.insert(staying, other.name) end
            local is_spare = other.tier == instance.tier and (buckets[other.replicaset] or 0) == 0
            has_spare = has_spare or is_spare and other.state == 'Online'
        end
    end
    if #staying == 0 then return 'is leaving: its rows move to other replicasets first' end
    local copies = #staying == 1 and 'a single copy' or #staying .. ' copies'
    local rest = ('%s of %s, on %s'):format(copies, instance.replicaset, table.concat(staying, ', '))
    if has_spare then return ('is leaving: a spare can take its place beside %s'):format(rest) end
    return ('is leaving, and no spare can take its place: that leaves %s'):format(rest)
end

function commands.expel(args)
    local connection, names = client.connect(args.address), args.instances
    local before = connection:call('picodata.status')
    local options = (args.cancel or args.dry_run) and {cancel = args.cancel, dry_run = args.dry_run}
    local plan = connection:call('picodata.expel', {#names > 1 and names or names[1], options})
    if args.dry_run then return print_plan(plan) end
    if args.cancel then return print_line('%s stays', table.concat(names, ' stays\n')) end
    -- This call can fail: the connected instance may be the one that is expelled.
    local has_answered, after = pcall(connection.call, connection, 'picodata.status')
    local expelled, is_pending = {}, false
    for _, name in ipairs(names) do expelled[name] = true end
    for _, name in ipairs(names) do
        local instance = find(before.instances, name)
        print_line('%s %s', name, instance and describe_expel(before, instance, expelled) or 'is leaving')
        is_pending = is_pending or not instance or instance.state ~= 'Expelled'
    end
    for _, name in ipairs(names) do
        local work = has_answered and find(after.work or {}, 'expel ' .. name)
        if work and work.waits then print_line('%s %s', name, work.why) end
    end
    if is_pending then print_line('it is removed when `picodata status` shows Expelled; its process then exits') end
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

function commands.labels(args)
    local has_changes = next(args.assignments) ~= nil
    if has_changes and not args.instance then
        arguments.usage_error('labels needs the name of the instance to change')
    end
    local connection, by_instance = client.connect(args.address), {}
    for _, instance in ipairs(connection:call('picodata.status').instances) do
        if instance.state ~= 'Expelled' and (args.instance or instance.name) == instance.name then
            by_instance[instance.name] = instance.labels or error('this build does not report labels', 0)
        end
    end
    if args.instance and not by_instance[args.instance] then
        error(('there is no instance "%s"'):format(args.instance), 0)
    end
    if has_changes then
        local labels = by_instance[args.instance]
        for name, value in pairs(args.assignments) do labels[name] = value ~= '' and value or nil end
        connection:call('picodata.set_labels', {args.instance, labels})
    end
    return show(args, by_instance, print_labels)
end

function commands.backup(args)
    return show(args, call(args, 'backup', args.folder), function(backup)
        print_line('%s has %d bytes', backup.folder, tonumber(backup.bytes))
    end)
end

function commands.recover(args)
    local connection = client.connect(args.address)
    local plan = connection:call('picodata.recover', {{lost = args.instances}})
    print_line('%s', plan.summary)
    if args.dry_run then return 0 end
    io.stdout:write(('Type %q to continue: '):format(plan.confirm))
    io.stdout:flush()
    if io.stdin:read('*l') ~= plan.confirm then error('nothing was done', 0) end
    connection:call('picodata.recover', {{lost = args.instances, confirm = plan.confirm}})
    return print_line('the lost instances are removed; if the majority was lost, this instance restarts'
        .. ' and the others follow it')
end

return commands
