-- Prints the cluster status for `picodata status` and the prompt's `\s`, and decides whether the cluster is healthy.

local output = require('picodata.cli.output')
local units = require('picodata.cli.units')

local report = {}

local MIB, GIB = 2 ^ 20, 2 ^ 30

local function usage_text(part, whole)
    part, whole = tonumber(part), tonumber(whole)
    if not part or not whole or whole == 0 then return '-' end
    if whole >= 2 * GIB then return ('%.1f of %.1f GiB'):format(part / GIB, whole / GIB) end
    return (whole < 10 * MIB and '%.1f of %.1f MiB' or '%.0f of %.0f MiB'):format(part / MIB, whole / MIB)
end

-- Returns a line for each replicaset whose buckets are not served.
local function unserved(status)
    if status.unserved ~= nil and #status.unserved > 0 then return status.unserved end
    -- Older builds do not report `unserved`, and no build does before the buckets are first distributed.
    local states, lines, buckets = {}, {}, 0
    for _, instance in ipairs(status.instances) do states[instance.name] = instance.state end
    for _, r in ipairs(status.replicasets) do
        buckets = buckets + r.buckets
        if r.buckets > 0 and (r.master == nil or states[r.master] ~= 'Online') then
            local why = r.master == nil and 'it has no master' or ('its master %s is not online'):format(r.master)
            table.insert(lines, ('The %d buckets of %s are not served: %s'):format(r.buckets, r.name, why))
        end
    end
    if buckets == 0 then table.insert(lines, 'No buckets are served: no replicaset owns any yet') end
    return lines
end

local function format_domain(failure_domain)
    local parts = {}
    for name, value in pairs(failure_domain or {}) do table.insert(parts, name .. '=' .. value) end
    table.sort(parts)
    return table.concat(parts, ' ')
end

-- Without a leader states are not updated, so Online may be stale.
local function state_of(instance, status)
    local state = instance.state
    for _, name in ipairs(status.silent or {}) do
        if name == instance.name and state ~= 'Offline' then state = 'No answer' end
    end
    return state .. (instance.leaving and ', leaving' or '')
end

local function role_of(instance)
    if instance.state == 'Expelled' then return '-' end
    if instance.role ~= nil then return instance.role end
    return instance.master and 'master' or 'replica'
end

-- Returns the rows and the columns of the table of instances.
local function instances_of(status)
    local names = {'instance', 'state', 'role', 'voter', 'replicaset', 'tier', 'address', 'build'}
    local rows, has_domains = {}, false
    for _, i in ipairs(status.instances) do has_domains = has_domains or format_domain(i.failure_domain) ~= '' end
    if has_domains then table.insert(names, 'failure domain') end
    for _, i in ipairs(status.instances) do
        local build = i.build ~= nil and ('%s, format %d'):format(i.build, i.build_format) or '-'
        local replicaset = i.state ~= 'Expelled' and i.replicaset or '-'
        table.insert(rows, {i.name, state_of(i, status), role_of(i), i.voter and 'yes' or 'no', replicaset, i.tier,
            i.address, build, has_domains and format_domain(i.failure_domain) or nil})
    end
    return rows, names
end

--- Names the memory that slabs take only if it is well above that in use. Indexes always take a block of 16 MiB.
local function memory_text(replicaset)
    local used, taken, limit = replicaset.memory_used, replicaset.memory_taken, replicaset.memory
    local is_sparse = taken ~= nil and limit ~= nil and taken - used > 16 * MIB + limit / 8
    return usage_text(used, limit) .. (is_sparse and (', %.0f taken'):format(tonumber(taken) / MIB) or '')
end

local function describe_stuck_commit(status)
    for _, t in ipairs(status.transactions_in_doubt or {}) do
        if t.error ~= nil then return ('The commit of %s is stuck on %s: %s'):format(t.id, t.instance, t.error) end
    end
end

local function print_replicasets(status)
    local is_full, rows = {}, {}
    for _, i in ipairs(status.instances) do is_full[i.name] = i.memory_full end
    for _, r in ipairs(status.replicasets) do
        local memory = memory_text(r) .. (r.master ~= nil and is_full[r.master] and ', full' or '')
        table.insert(rows, {r.name, r.master, table.concat(r.in_sync or {}, ' '), memory, r.weight, r.buckets})
    end
    output.rows(rows, {'replicaset', 'master', 'in_sync', 'memory', 'weight', 'buckets'})
end

local function describe_restore(restore)
    local what = restore.table ~= nil and ('table "%s" from backup'):format(restore.table) or 'backup'
    return ('The restore of %s %s is not finished: %d of %d files are loaded'):format(what, restore.backup,
        restore.files_loaded, restore.files)
end

--- Returns the first reason why `picodata status` exits with 3, or nil if the cluster is healthy.
function report.problem(status)
    if status.leader == nil then return 'There is no leader' end
    for _, instance in ipairs(status.instances) do
        if instance.raft_error ~= nil then return ('%s is blocked: %s'):format(instance.name, instance.raft_error) end
    end
    if status.restore ~= nil and status.restore.table == nil then return describe_restore(status.restore) end
    local difference = (status.differs or {})[1]
    return unserved(status)[1] or describe_stuck_commit(status) or difference and 'The schema differs on ' .. difference
end

--- Prints the result of `client.status`.
function report.print(status)
    output.line(('cluster %s, leader %s, catalog version %s'):format(status.cluster,
        status.leader ~= nil and status.leader or '-',
        status.catalog_version))
    if status.leader == nil then
        output.line('There is no leader: no majority of the voters answers. The last known state is shown.')
    end
    if status.silent and #status.silent > 0 then
        output.line('No answer now from ' .. table.concat(status.silent, ', '))
    end
    for _, i in ipairs(status.instances) do
        if i.raft_error ~= nil then
            local entries = i.log_behind or 0
            local how = entries > 0 and ("does not follow the cluster's log, %s entries behind"):format(entries)
            output.line(('%s %s: %s'):format(i.name, how or 'is blocked', i.raft_error))
        end
        if i.connection_error ~= nil then output.line(('%s: %s'):format(i.name, i.connection_error)) end
    end
    for _, line in ipairs(unserved(status)) do output.line(line) end
    local stuck = describe_stuck_commit(status)
    if stuck then output.line(stuck) end
    for _, what in ipairs(status.differs or {}) do
        output.line('The schema differs on ' .. what)
    end
    for _, warning in ipairs(status.warnings or {}) do output.line('Warning: ' .. warning) end
    if status.restore ~= nil then
        output.line(describe_restore(status.restore) .. '. If `picodata restore` has stopped, run it again.')
    end
    output.rows(instances_of(status))
    print_replicasets(status)
    local rows = {}
    for _, w in ipairs(status.work or {}) do
        table.insert(rows, {w.name, usage_text(w.bytes_done, w.bytes_total), units.duration_text(w.ends_in_s), w.why})
    end
    if #rows > 0 then output.rows(rows, {'work', 'done', 'ends in', 'why'}) end
    rows = {}
    for _, m in ipairs(status.moves or {}) do
        local buckets = ('%d-%d'):format(m.first_bucket, m.last_bucket)
        table.insert(rows, {m.id, m.from, m.to, buckets, m.phase, m.trouble ~= nil and m.trouble or ''})
    end
    if #rows > 0 then output.rows(rows, {'move', 'from', 'to', 'buckets', 'phase', 'trouble'}) end
    rows = {}
    for _, t in ipairs(status.transactions_in_doubt or {}) do
        table.insert(rows, {t.id, t.instance, t.home, units.duration_text(tonumber(t.seconds))})
    end
    if #rows > 0 then output.rows(rows, {'transaction in doubt', 'instance', 'home', 'for'}) end
end

--- Prints the result of `client.status` in the format of a command. CSV has the table of instances.
function report.show(args, status)
    local rows, columns = instances_of(status)
    output.show(args, {value = status, rows = rows, columns = columns, text = report.print})
end

return report
