-- The commands that query and administer a cluster. They call the same public functions as any client. Each
-- receives its parsed command line (see commands.lua), and returns the exit status or raises.

local arguments = require('picodata.cli.arguments')
local client = require('picodata.cli.client')
local console = require('picodata.cli.console')
local login = require('picodata.cli.login')
local output = require('picodata.cli.output')
local pending = require('picodata.cli.pending')
local report = require('picodata.cli.status')
local units = require('picodata.cli.units')
local watch = require('picodata.cli.watch')

local commands = {}

local MIB = 2 ^ 20
local BOOLEANS = {['true'] = true, on = true, yes = true, ['false'] = false, off = false, no = false}

local function call(args, name, ...)
    return client.connect(args.address):call('picodata.' .. name, {...})
end

local function show(args, value, text, ...)
    return output.show(args, {value = value, text = text:format(...)})
end

local function show_plan(args, plan)
    local rows = {}
    for i, move in ipairs(plan.moves) do rows[i] = {move.from, move.to, move.buckets, move.bytes} end
    local columns = {'from', 'to', 'buckets', 'bytes'}
    return output.show(args, {value = plan, rows = rows, columns = columns, text = table.concat(plan.lines, '\n')})
end

local function find(list, name)
    for _, item in ipairs(list) do
        if item.name == name then return item end
    end
end

function commands.version(args)
    local version = require('picodata.version')
    return show(args, {picodata = version, tarantool = _TARANTOOL}, 'picodata %s on Tarantool %s', version, _TARANTOOL)
end

function commands.sql(args)
    if args.escape_formulas and args.format ~= 'csv' then arguments.usage_error('--escape-formulas is for CSV') end
    local session = client.session(args.address)
    session.force, session.dry_run, session.escape_formulas = args.force, args.dry_run, args.escape_formulas
    session.database, session.format = args.database, args.format ~= 'table' and args.format or nil
    if args.texts then return console.run_texts(args.texts, session) and 0 or 1 end
    return console.run(session) and 0 or 1
end

-- Prints the status when the cluster has settled, or the last one after the timeout.
local function wait_for_status(args)
    local status
    local is_settled, why = watch.wait(args, function(connection)
        status = nil
        status = client.status(connection, watch.CALL_OPTIONS)
        return pending.in_status(status)
    end)
    if status then report.show(args, status) end
    if is_settled then return 0 end
    io.stderr:write(('picodata: the cluster is not ready within the timeout: %s\n'):format(why))
    return status and 3 or 1
end

function commands.status(args)
    if args.wait then return wait_for_status(args) end
    if args.watch then
        local function ask(connection) return client.status(connection, watch.CALL_OPTIONS) end
        return watch.forever(args, ask, function(status) report.show(args, status) end)
    end
    local status = client.status(client.connect(args.address))
    report.show(args, status)
    return report.problem(status) and 3 or 0
end

local function show_queries(args, running)
    local rows = {}
    for i, query in ipairs(running.queries) do
        local text = args.format == 'table' and query.text:gsub('%s+', ' ') or query.text
        rows[i] = {query.id, query.user, math.floor(query.seconds * 10) / 10, text}
    end
    output.show(args, {value = running, rows = rows, columns = {'id', 'user', 'seconds', 'text'}})
    for _, instance in ipairs(running.instances) do
        if instance.error then
            output.note(args, ('The statements of %s are not listed: %s'):format(instance.name, instance.error))
        end
    end
    return 0
end

function commands.queries(args)
    if not args.watch then return show_queries(args, call(args, 'queries')) end
    local function ask(connection) return connection:call('picodata.queries', {}, watch.CALL_OPTIONS) end
    return watch.forever(args, ask, function(running) show_queries(args, running) end)
end

function commands.cancel(args)
    if not call(args, 'cancel', args.id) then
        error(('%s is not running; `picodata queries` lists the statements that are'):format(args.id), 0)
    end
    return show(args, {cancelled = args.id}, '%s is cancelled', args.id)
end

function commands.switchover(args)
    local master = call(args, 'switchover', args.replicaset, args.instance)
    return show(args, {replicaset = args.replicaset, master = master}, '%s is the master of %s', master,
        args.replicaset)
end

function commands.plan(args)
    return show_plan(args, call(args, 'plan'))
end

function commands.weight(args)
    local weight = tonumber(args.weight) or args.weight
    local plan = call(args, 'set_weight', args.replicaset, weight, args.dry_run and {dry_run = true})
    if args.dry_run then return show_plan(args, plan) end
    if args.wait then watch.wait_or_fail(args, 'the rebalancing', pending.balance) end
    return show(args, {replicaset = args.replicaset, weight = weight}, 'the weight of %s is %s', args.replicaset,
        args.weight)
end

-- Returns the MiB a second for a number or a size. The server checks any other word.
local function parse_speed(word)
    local bytes = not tonumber(word) and units.parse_size(word)
    if bytes and bytes % MIB ~= 0 then arguments.usage_error('the speed must be a whole number of MiB, such as 50M') end
    return bytes and bytes / MIB or tonumber(word) or word
end

function commands.balance(args)
    local speed = parse_speed(args.speed)
    local plan = call(args, 'balance', speed, args.dry_run and {dry_run = true})
    if args.dry_run then return show_plan(args, plan) end
    if args.wait then
        watch.wait_or_fail(args, 'the rebalancing', speed == 'off' and pending.moves or pending.balance)
    end
    local messages = {on = 'moves run at full speed', off = 'moves are paused'}
    return show(args, {balance = speed}, messages[speed] or 'moves run at up to %s MiB a second', speed)
end

function commands.settings(args)
    local settings, rows = call(args, 'settings'), {}
    for i, setting in ipairs(settings) do rows[i] = {setting.name, setting.value, setting.default, setting.meaning} end
    return output.show(args, {value = settings, rows = rows, columns = {'setting', 'value', 'default', 'meaning'}})
end

function commands.set(args)
    local connection = client.connect(args.address)
    local setting, word = find(connection:call('picodata.settings'), args.name), args.value:lower()
    if word == 'default' then
        connection:call('picodata.set_setting', {args.name, box.NULL})
        return show(args, {name = args.name, value = setting.default}, '%s is %s, its default', args.name,
            setting.default)
    end
    local value = BOOLEANS[word]
    if value == nil then value = tonumber(word) or args.value end
    connection:call('picodata.set_setting', {args.name, value})
    return show(args, {name = args.name, value = value}, '%s is %s', args.name, value)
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

-- Returns the login for an instance that can report the end of an expulsion: the connected one, unless it is leaving.
local function staying_login(args, status, expelled)
    local own = login.find(args.address)
    if not expelled[status.name] then return own end
    for _, instance in ipairs(status.instances) do
        if instance.state == 'Online' and not instance.leaving and not expelled[instance.name] then
            local other = login.parse(instance.address)
            other.user, other.password = own.user, own.password
            if client.try_connect(other) then return other end
        end
    end
    error(('--wait needs an instance that stays, and none can be reached; %s is not expelled'):format(status.name), 0)
end

local function wait_for_expulsion(args, observer, version)
    local function check(connection) return pending.expulsion(connection, args.instances, version) end
    watch.wait_or_fail(args, 'the expulsion', check, observer)
    local outcomes, lines = {}, {}
    for i, name in ipairs(args.instances) do
        outcomes[i], lines[i] = {instance = name, outcome = 'is expelled'}, name .. ' is expelled'
    end
    return show(args, outcomes, '%s', table.concat(lines, '\n'))
end

function commands.expel(args)
    local connection, names = client.connect(args.address), args.instances
    local before, expelled = connection:call('picodata.status'), {}
    for _, name in ipairs(names) do expelled[name] = true end
    local observer = args.wait and staying_login(args, before, expelled)
    local options = (args.cancel or args.dry_run) and {cancel = args.cancel, dry_run = args.dry_run}
    -- The plan of a dry run, or the catalog version of the change.
    local result = connection:call('picodata.expel', {#names > 1 and names or names[1], options})
    if args.dry_run then return show_plan(args, result) end
    if args.wait then return wait_for_expulsion(args, observer, result) end
    local outcomes, lines, is_pending = {}, {}, false
    for i, name in ipairs(names) do
        local instance = find(before.instances, name)
        local outcome = args.cancel and 'stays' or instance and describe_expel(before, instance, expelled)
        outcomes[i] = {instance = name, outcome = outcome or 'is leaving'}
        lines[i] = name .. ' ' .. outcomes[i].outcome
        is_pending = is_pending or not args.cancel and (not instance or instance.state ~= 'Expelled')
    end
    -- This call can fail: the connected instance may be the one that is expelled.
    local has_answered, after = pcall(connection.call, connection, 'picodata.status')
    for _, name in ipairs(names) do
        local work = is_pending and has_answered and find(after.work or {}, 'expel ' .. name)
        if work and work.waits then table.insert(lines, name .. ' ' .. work.why) end
    end
    if is_pending then
        table.insert(lines, 'it is removed when `picodata status` shows Expelled; its process then exits')
    end
    return show(args, outcomes, '%s', table.concat(lines, '\n'))
end

local function show_labels(args, by_instance)
    local rows = {}
    for instance, labels in pairs(by_instance) do
        local words = {}
        for name, value in pairs(labels) do table.insert(words, name .. '=' .. value) end
        table.sort(words)
        table.insert(rows, {instance, table.concat(words, ' ')})
    end
    table.sort(rows, function(one, other) return one[1] < other[1] end)
    return output.show(args, {value = by_instance, rows = rows, columns = {'instance', 'labels'}})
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
    return show_labels(args, by_instance)
end

function commands.backup(args)
    local backup = call(args, 'backup', args.folder)
    return show(args, backup, '%s has %d bytes', backup.folder, tonumber(backup.bytes))
end

function commands.recover(args)
    local connection = client.connect(args.address)
    local plan = connection:call('picodata.recover', {{lost = args.instances}})
    if args.dry_run then return show(args, plan, '%s', plan.summary) end
    output.note(args, plan.summary)
    local screen = args.format == 'table' and io.stdout or io.stderr
    screen:write(('Type %q to continue: '):format(plan.confirm))
    screen:flush()
    if io.stdin:read('*l') ~= plan.confirm then error('nothing was done', 0) end
    connection:call('picodata.recover', {{lost = args.instances, confirm = plan.confirm}})
    return show(args, {removed = args.instances}, 'the lost instances are removed; if the majority was lost, this'
        .. ' instance restarts and the others follow it')
end

return commands
