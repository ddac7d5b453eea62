-- `picodata adopt`: copies the spaces of a running Tarantool or vshard cluster into tables.
--
--   1. survey   read each space, to choose the types of its columns. `--dry-run` ends here
--   2. copy     read it again, and write its rows to a temporary table
--   3. compare  read the table, and compare its count and digest with those of the copied tuples
--   4. recheck  read all spaces, the buckets and the schema a third time: any change fails the whole run
--   5. rename   give the tables their names
--
-- A job is the state of one space through these steps. An error in steps 1 to 3 fails only its own job.

local digest = require('picodata.cli.adopt.digest')
local fields = require('picodata.cli.adopt.fields')
local output = require('picodata.cli.output')
local progress = require('picodata.cli.progress')
local source = require('picodata.cli.adopt.source')
local space_ddl = require('picodata.compat.space_ddl')
local target = require('picodata.cli.adopt.target')
local text = require('picodata.cli.text')
local tls = require('picodata.cli.tls')

local adopt = {}

local COLUMNS = {'space', 'source_rows', 'source_digest', 'table_rows', 'table_digest', 'result'}
local DRY_RUN_COLUMNS = {'space', 'source_rows', 'result'}

local Run = {}
Run.__index = Run

function Run:note(kind, name, remark)
    local key = table.concat({kind, name, remark}, '\0')
    if not self.is_noted[key] then table.insert(self.notes, {kind = kind, name = name, note = remark}) end
    self.is_noted[key] = true
end

function Run:notes_of(job)
    return function(remark, ...) self:note('space', job.name, remark:format(...)) end
end

--- Returns a function that reports more rows of a step as done.
local function counter(step, job, total)
    local bar, done = progress.new({label = step .. ' ' .. job.name, total = total}), 0
    return function(rows)
        done = done + #rows
        bar:update(done)
    end
end

--- Chooses the storages to copy from. A space that is not sharded is often the same on all of them.
local function distinct_parts(parts)
    local distinct, is_seen = {}, {}
    for _, part in ipairs(parts) do
        local content = part.tuples.rows .. ' ' .. part.tuples:text()
        if part.tuples.rows > 0 and not is_seen[content] then table.insert(distinct, part) end
        is_seen[content] = true
    end
    return distinct
end

function Run:survey(job)
    local note, space, holders = self:notes_of(job), self.source:space(job.name)
    if space.skipped then
        job.result = 'left out'
        return note('left out: %s', space.skipped)
    end
    local survey, count, parts, garbage, orphaned = fields.survey(space.fields), counter('survey', job), {}, 0, 0
    job.space, job.row_bytes_max, job.source_rows = space, 0, 0
    for at, storage in ipairs(holders) do
        local tuples, others = source.read(storage, space, function(rows, bytes_max)
            for _, values in ipairs(rows) do survey:add(values) end
            job.row_bytes_max = math.max(job.row_bytes_max, bytes_max)
            count(rows)
        end)
        parts[at] = {storage = storage, tuples = tuples}
        garbage, orphaned = garbage + others.garbage, orphaned + others.orphaned
    end
    job.parts, job.copied_parts = parts, distinct_parts(parts)
    for _, part in ipairs(job.copied_parts) do job.source_rows = job.source_rows + part.tuples.rows end
    if garbage > 0 then note('%d tuples are left out: their buckets have moved to another storage', garbage) end
    if orphaned > 0 then note('%d tuples are left out: their storage does not have their bucket', orphaned) end
    if not space.bucket_field and #job.copied_parts > 1 then
        note('it has no index "%s", and differs between sources: their tuples are merged', self.source.shard_index)
    end
    for _, remark in ipairs(space.notes) do note('%s', remark) end
    job.format = survey:format(note)
    self:plan(job)
end

function Run:plan(job)
    job.exists = self.target.tables[job.name]
    job.table = job.exists and job.name or self.target:temporary_name(job.name)
    local definition = table.copy(job.space)
    definition.format, definition.table = job.format, job.table
    local statements, remarks = space_ddl.statements(definition)
    if not statements then error(remarks, 0) end
    job.statements = statements
    for _, remark in ipairs(remarks) do self:note('space', job.name, remark) end
end

--- Computes the digest of the source's values, and writes them unless the table exists already.
function Run:copy(job)
    self.target:drop_leftovers(job.name)
    local unique_indexes = job.exists and {} or self.target:create(job.statements)
    local copied, count = digest.new(), counter(job.exists and 'read' or 'copy', job, job.source_rows)
    for _, part in ipairs(job.copied_parts) do
        part.copied = source.read(part.storage, job.space, function(tuples)
            local rows = {}
            for at, values in ipairs(tuples) do
                copied:add_values(values, #job.format)
                rows[at] = not job.exists and fields.to_row(job.format, values) or nil
            end
            self.target:insert(job.table, rows)
            count(tuples)
        end)
    end
    self.target:flush()
    job.copied = copied
    for _, statement in ipairs(unique_indexes) do
        local violation = self.target:create_unique_index(statement)
        if violation then self:note('space', job.name, 'an index is not unique across the sources: ' .. violation) end
    end
end

local function has_columns(metadata, format)
    for at, field in ipairs(format) do
        if not metadata[at] or metadata[at].name ~= field.name then return false end
    end
    return #metadata == #format
end

function Run:compare(job)
    local stored, count = digest.new(), counter('compare', job, job.source_rows)
    local advice = job.exists and '; it existed before and is not changed: drop or rename it to copy the space' or ''
    self.target:scan(job.table, job.row_bytes_max, function(page)
        if not has_columns(page.metadata, job.format) then error('the table has other columns' .. advice, 0) end
        for _, row in ipairs(page.rows) do stored:add_values(fields.from_row(job.format, row), #job.format) end
        count(page.rows)
    end)
    job.stored = stored
    if not stored:equals(job.copied) then error('the table has other rows than the space' .. advice, 0) end
end

--- Raises unless every space had the same tuples in all three reads. The third begins after the last row was copied,
--- so the tables together show the source as it was at that moment.
function Run:recheck(is_all)
    self.source:check_layout_unchanged(self.names, is_all)
    for _, job in ipairs(self.jobs) do
        local count = counter('recheck', job)
        for _, part in ipairs(job.parts or {}) do
            local now = source.read(part.storage, job.space, count)
            if not (now:equals(part.tuples) and now:equals(part.copied or now)) then
                part.storage:fail('space "%s" was written during the copy; stop the writers, and run the command again',
                    job.name)
            end
        end
    end
    self.source:check_layout_unchanged(self.names, is_all)
end

function Run:rename(job)
    if not job.exists then self.target:rename(job.table, job.name) end
    job.result = job.exists and 'already there' or 'copied'
end

--- Runs a step for each job that has no result yet.
function Run:for_each_job(step)
    for _, job in ipairs(self.jobs) do
        local is_done, failure = true, nil
        if not job.result then is_done, failure = pcall(step, self, job) end
        if not is_done then
            -- The job's last write must not be taken for one of the next job.
            pcall(self.target.flush, self.target)
            job.result, self.failures = 'failed', self.failures + 1
            local reason = tostring(failure):gsub(' %(adopting %x+%)', '')
            self:note('space', job.name, 'failed: ' .. reason)
        end
    end
end

function Run:drop_unfinished_tables()
    for _, job in ipairs(self.jobs) do
        -- If this fails too, the next run drops the table.
        local is_unfinished = job.table and not job.exists and job.result ~= 'copied'
        if is_unfinished then pcall(self.target.drop, self.target, job.table) end
    end
end

function Run:transfer(is_all)
    self:for_each_job(self.copy)
    self:for_each_job(self.compare)
    local is_unchanged, failure = pcall(self.recheck, self, is_all)
    if is_unchanged then self:for_each_job(self.rename) end
    self:drop_unfinished_tables()
    if not is_unchanged then error(tostring(failure) .. '. No table was created', 0) end
end

local function chosen_names(all, list)
    if #all == 0 then error('the source has no spaces; name the storages of a cluster, not its routers', 0) end
    if not list then return all end
    local names, is_left = {}, {}
    for _, name in ipairs(list:split(',')) do is_left[name] = true end
    for _, name in ipairs(all) do
        if is_left[name] then table.insert(names, name) end
        is_left[name] = nil
    end
    if next(is_left) then error(('the source has no space "%s"'):format(text.printable((next(is_left)))), 0) end
    return names
end

local function rows_of(records, columns)
    local rows = {}
    for at, record in ipairs(records) do
        rows[at] = {}
        for position, column in ipairs(columns) do rows[at][position] = record[column] or box.NULL end
    end
    return rows
end

function Run:report(args)
    local spaces = {}
    for at, job in ipairs(self.jobs) do
        spaces[at] = {
            space = job.name, source_rows = job.source_rows, source_digest = job.copied and job.copied:text(),
            table_rows = job.stored and job.stored.rows, table_digest = job.stored and job.stored:text(),
            result = job.result or job.exists and 'would be compared' or 'would be copied',
        }
    end
    local columns = args.dry_run and DRY_RUN_COLUMNS or COLUMNS
    output.show(args, {
        value = {spaces = spaces, notes = self.notes}, columns = columns, rows = rows_of(spaces, columns),
    })
    for _, note in ipairs(args.format ~= 'json' and self.notes or {}) do
        output.note(args, text.printable(('%s %s: %s'):format(note.kind, note.name, note.note)))
    end
end

function adopt.run(args)
    -- The JIT of Tarantool 2.6 can crash on code that encodes values of mixed types.
    jit.off()
    local run = setmetatable({jobs = {}, notes = {}, is_noted = {}, failures = 0}, Run)
    run.source = source.open(args.sources, args.shard_index or 'bucket_id', tls.files(tls.SOURCE, args))
    run.target = target.open(args.address)
    run.names = chosen_names(run.source:space_names(), args.spaces)
    local function note(...) run:note(...) end
    if run.source.is_vshard or args.shard_index then
        run.source:check_shard_index()
        run.source:check_buckets(run.target:bucket_count())
        run.source:check_replicasets(note)
    end
    for at, name in ipairs(run.names) do run.jobs[at] = {name = name} end
    run:for_each_job(run.survey)
    run.source:list_other_objects(note)
    if not args.dry_run then run:transfer(args.spaces == nil) end
    progress.clear()
    run:report(args)
    if run.failures > 0 then error(('%d of %d spaces failed'):format(run.failures, #run.jobs), 0) end
    return 0
end

return adopt
