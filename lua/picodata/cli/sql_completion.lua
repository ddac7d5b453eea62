-- Completes keywords and the names of tables, columns and routines at the SQL prompt. Names are read from the system
-- tables each time Tab is pressed, so they are never stale.

local fio = require('fio')
local script = require('picodata.script')

local sql_completion = {}

local QUERY_OPTIONS = {timeout = 5}
--- The most tables of one statement whose columns are read.
local TABLES_MAX = 8

local function set_of(text)
    local set = {}
    for word in text:gmatch('%S+') do set[word] = true end
    return set
end

local STATEMENTS = set_of([[alter begin call comment commit create delete drop explain grant insert release revoke
    rollback savepoint select set truncate update values with]])
local KEYWORDS = set_of([[add all analyze and as asc avg between bigint boolean by cascade case cast check coalesce
    column conflict constraint count cross date decimal default delete desc distinct distributed do double else end
    except exists false for foreign from full function globally group having if in index inner insert integer intersect
    interval into is isolation join key lateral left level like limit max min not nothing null offset on or order outer
    over partition password primary procedure references rename returning right role select sequence serializable set
    sum table text then tier timestamp to true union unique update user using uuid values view when where with]])
-- A name that is spelled like one of these is completed in quotes.
local RESERVED = set_of([[all and as asc case cast check column constraint create cross default desc distinct do else
    end except false for foreign from full grant group having in inner intersect into is join lateral left like limit
    not null offset on or order outer primary references returning right select table then to true union unique user
    using values when where with]])
local BEFORE_TABLE = set_of('from join into update table truncate references view')
-- The system tables do not list themselves.
local SYSTEM_TABLES = set_of([[_pico_bucket _pico_column _pico_foreign_key _pico_index _pico_instance _pico_lock
    _pico_membership _pico_move _pico_outdated_definition _pico_privilege _pico_query _pico_queue _pico_replicaset
    _pico_role _pico_routine _pico_rule _pico_schedule _pico_schema_change _pico_sequence _pico_setting
    _pico_statement _pico_table _pico_task _pico_tier _pico_transaction _pico_user _pico_view]])

local TABLES = 'SELECT name FROM _pico_table UNION ALL SELECT name FROM _pico_view'
local COLUMNS = 'SELECT DISTINCT name FROM _pico_column'
local ROUTINES = 'SELECT DISTINCT name FROM _pico_routine'

local function quoted(name)
    return '"' .. name:gsub('"', '""') .. '"'
end

-- Returns the names and punctuation marks of the last statement in a text, and the word that ends the text. The word is
-- nil within a string or a comment.
local function read_tokens(text)
    local tokens, word = {}, ''
    -- The added character is a piece of its own only if no string, quoted name or comment is open.
    for kind, first, last in script.pieces(text .. ';') do
        local piece = text:sub(first, last)
        if first > #text then break end
        word = ''
        if last > #text then
            return tokens, piece:startswith('"') and piece or nil
        elseif piece == ';' then
            tokens = {}
        elseif piece:startswith('"') then
            table.insert(tokens, piece:sub(2, -2))
        elseif kind == 'code' then
            word = last == #text and piece:reverse():match('^[%w_\128-\255]*'):reverse() or ''
            for name, mark in piece:sub(1, #piece - #word):gmatch('([%w_\128-\255]*)([^%w_\128-\255]?)') do
                if name ~= '' then table.insert(tokens, name:lower()) end
                if mark:find('%S') then table.insert(tokens, mark) end
            end
        end
    end
    return tokens, word
end

-- Collects the completions of a word.
local Matches = {}
Matches.__index = Matches

function Matches:add_names(names)
    local is_quoted = self.word:startswith('"')
    local prefix = is_quoted and self.word:sub(2) or self.word:lower()
    for name in pairs(names) do
        if (is_quoted and name or name:lower()):startswith(prefix) and not name:find('%c') then
            local is_plain = not is_quoted and name:find('^[%l_][%l%d_]*$') and not RESERVED[name]
            self.found[is_plain and name or quoted(name)] = true
        end
    end
end

-- A keyword keeps the case in which it was begun.
function Matches:add_keywords(keywords)
    for keyword in pairs(keywords) do
        if keyword:startswith(self.word:lower()) then
            self.found[self.word:find('^%l') and keyword or keyword:upper()] = true
        end
    end
end

-- Returns an empty result for a query that fails: completion must not disturb the line that is being typed.
function Matches:query(text)
    if self.has_failed then return {} end
    local ok, result = pcall(self.execute, text, {}, QUERY_OPTIONS)
    return ok and result or {}
end

function Matches:names(text)
    local rows, names = self:query(text).rows, {}
    -- Every user can read these names, so the instance is at fault, and further queries would only wait as well.
    self.has_failed = rows == nil
    for _, row in ipairs(rows or {}) do names[row[1]] = true end
    return names
end

function Matches:add_tables()
    self:add_names(self:names(TABLES))
    if self.word:startswith('_') then self:add_names(SYSTEM_TABLES) end
end

-- Adds the columns of the tables that the tokens name, or of the one with this name or alias. Returns whether there is
-- such a table.
function Matches:add_columns(tokens, qualifier)
    local tables, is_read, count = self:names(TABLES), {}, 0
    for at, name in ipairs(tokens) do
        local alias = tokens[at + 1] == 'as' and tokens[at + 2] or tokens[at + 1]
        local is_wanted = not qualifier or qualifier == name or qualifier == alias
        if (tables[name] or SYSTEM_TABLES[name]) and is_wanted and not is_read[name] and count < TABLES_MAX then
            is_read[name], count = true, count + 1
            for _, column in ipairs(self:query(('SELECT * FROM %s LIMIT 0'):format(quoted(name))).metadata or {}) do
                self:add_names({[column.name] = true})
            end
        end
    end
    return count > 0
end

local function complete_sql(matches, tokens, statement_tokens)
    local previous = tokens[#tokens]
    if not previous then return matches:add_keywords(STATEMENTS) end
    if previous == 'call' then return matches:add_names(matches:names(ROUTINES)) end
    if previous == '.' then return matches:add_columns(statement_tokens, tokens[#tokens - 1]) end
    -- DO UPDATE and FOR UPDATE are not followed by a table.
    if BEFORE_TABLE[previous] and tokens[#tokens - 1] ~= 'do' and tokens[#tokens - 1] ~= 'for' then
        return matches:add_tables()
    end
    if not matches:add_columns(statement_tokens) then matches:add_names(matches:names(COLUMNS)) end
    if matches.word == '' then return end
    matches:add_keywords(KEYWORDS)
    matches:add_tables()
    matches:add_names(matches:names(ROUTINES))
end

local function complete_command(matches, line, commands)
    local name, argument = line:match('^(%S+)%s+(.*)$')
    matches.word = argument or line
    if not name then
        for command in pairs(commands) do matches.found[command] = command:startswith(line) or nil end
    elseif name == '\\d' or name == '\\dt' then
        matches:add_tables()
    elseif name == '\\i' then
        for _, path in ipairs(fio.glob(argument:gsub('[][*?\\]', '\\%0') .. '*')) do
            matches.found[fio.path.is_dir(path) and path .. '/' or path] = true
        end
    end
end

--- Returns the completions at a cursor between the texts `before` and `after`, and the word that they replace.
--- `execute` runs a statement, and the keys of `commands` are the prompt's backslash commands.
function sql_completion.complete(before, after, execute, commands)
    local matches = setmetatable({execute = execute, found = {}, word = ''}, Matches)
    local command = ('\n' .. before):match('\n *(\\[^\n]*)$')
    local tokens, word = read_tokens(before)
    if command then
        complete_command(matches, command, commands)
    elseif word then
        matches.word = word
        local rest = before:sub(1, #before - #word) .. ' ' .. after:match('^[^;]*') .. '\n'
        complete_sql(matches, tokens, (read_tokens(rest)))
    end
    local candidates = {}
    for candidate in pairs(matches.found) do table.insert(candidates, candidate) end
    table.sort(candidates)
    return candidates, matches.word
end

return sql_completion
