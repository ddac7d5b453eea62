-- Splits a migration file into its up and down statements.
--
-- Down statements must never run as part of the up migration. So the markers of other migration tools also split a
-- file, and a file is rejected if it has a comment that looks like a down marker but is not a known one.

local fiber = require('fiber')
local migration_digest = require('picodata.migration_digest')
local script = require('picodata.script')
local session_parameters = require('picodata.session_parameters')

local migration = {}

local STATEMENTS_PER_YIELD = 100
local QUOTED_BYTES_MAX = 60

local function set_of(words)
    local set = {}
    for word in words:gmatch('%S+') do set[word] = true end
    return set
end

-- Markers, compared by their letters only. Builds before format 7 knew only LEGACY_DOWN_MARKERS.
local LEGACY_DOWN_MARKERS = set_of('down downmigration rollback migratedown goosedown picodown')
local DOWN_MARKERS = set_of([[downs createabovedropbelow migratedownnotransaction
    migratedowntransactionfalse migratedowntransactiontrue]])
local UP_MARKERS = set_of([[up ups upmigration migrateup gooseup picoup migrateupnotransaction
    migrateuptransactionfalse migrateuptransactiontrue]])

-- Words that suggest a down section if they are near the beginning of a comment.
local UNDO_WORDS = set_of('undo revert reverse rollback downgrade downs teardown backward backwards uninstall')
local UNDO_WORD_POSITION_MAX = 3
-- "Down" is also an ordinary word. It suggests a down section only between words like these.
local HEADING_WORDS = set_of([[migrate migration migrations goose pico section script part step steps sql statement
    statements begin start the this it above below here way go going roll tear for changes]])
local DENIALS = {'not possible', 'impossible', 'not supported', 'not needed', 'irreversible', 'can ?not be', "can't be",
    '^%A*no ', ': *none'}
-- A comment that begins with "down" or "rollback" is a marker with a remark, unless one of these words follows.
local PROSE_WORDS = set_of('payment payments time stream vote votes')
local LINKING_WORDS = set_of('is are')
-- Ordinary phrases with one of the UNDO_WORDS.
local PROSE = {'backwards?[ -]compat', 'reverse[ -]index', 'reverse[ -]lookup'}

local function yield()
    fiber.sleep(0)
end

local function letters_of(comment)
    return (comment:lower():gsub('%A', ''))
end

local function is_down_marker(comment)
    local letters = letters_of(comment)
    return LEGACY_DOWN_MARKERS[letters] or DOWN_MARKERS[letters] or comment:find('^%-%-%s*//%s*@UNDO%s*$')
end

-- Whether a line is a marker with a remark, such as "down (cents cannot be restored)", rather than a sentence about the
-- down migration, such as "rollback is not possible".
local function is_marker_with_remark(line)
    local first, rest = line:match('^%A*(%a+)(.*)$')
    if not LEGACY_DOWN_MARKERS[first] or PROSE_WORDS[rest:match('^[ -](%a+)')] then return false end
    for at, word in rest:gmatch('()(%a+)') do
        if not (HEADING_WORDS[word] or LINKING_WORDS[word]) then
            for _, denial in ipairs(DENIALS) do
                if rest:find('^' .. denial, at) then return false end
            end
            return word ~= 'none'
        end
    end
    return true
end

-- Whether a comment line could introduce a down section. Before the first statement only a bare heading can.
local function suggests_down(line, comment)
    local words, is_heading, suggests = {}, true, false
    line = line:lower():gsub('roll[ -]back', 'rollback')
    if comment.is_line and not comment.is_first and is_marker_with_remark(line) then return true end
    for _, denial in ipairs(DENIALS) do
        if line:find(denial) then return false end
    end
    for _, phrase in ipairs(PROSE) do line = line:gsub(phrase, 'prose') end
    for word in line:gmatch('%a+') do table.insert(words, word) end
    local function is_heading_word(word) return word == nil or HEADING_WORDS[word] or UNDO_WORDS[word] end
    for at, word in ipairs(words) do
        local stands_out = is_heading_word(words[at + 1]) or line:find('down%s*[:(%[=-]') or line:find('[:+@!]down')
        suggests = suggests or UNDO_WORDS[word] and at <= UNDO_WORD_POSITION_MAX
            or word == 'down' and is_heading_word(words[at - 1]) and stands_out
        is_heading = is_heading and (word == 'down' or is_heading_word(word))
    end
    return suggests and (is_heading or not comment.is_first)
end

-- Returns the comments in SQL text, each with its `text` and its `first` and `last` position. Flags: `is_line` for a
-- `--` comment on its own line, `is_within` inside a statement, `is_first` before and `is_last` after all statements.
local function comments_of(text)
    local comments, is_within, is_first, begins_line, code_last = {}, false, true, true, 0
    for kind, first, last in script.pieces(text, yield) do
        local piece = text:sub(first, last)
        if kind == 'comment' then
            table.insert(comments, {
                text = piece, first = first, last = last, is_within = is_within, is_first = is_first,
                is_line = begins_line and piece:startswith('--'),
            })
        elseif piece:find('%S') then
            is_within, is_first, code_last = piece ~= ';', false, last
        end
        local rest = kind == 'code' and piece:match('^.*\n(.*)$')
        begins_line = (rest or begins_line) and not (rest or piece):find('%S')
    end
    for _, comment in ipairs(comments) do comment.is_last = comment.first > code_last end
    return comments
end

local function items_of(text)
    local items = {}
    local function once()
        local all = text
        text = nil
        return all
    end
    for item in script.reader():all(once) do
        table.insert(items, {text = item.text or item.command, line = item.line, column = item.column or 0})
        if #items % STATEMENTS_PER_YIELD == 0 then yield() end
    end
    return items
end

local function texts_of(items)
    local texts = {}
    for at, item in ipairs(items) do texts[at] = item.text end
    return texts
end

--- Returns the statements in SQL text as {text, line, column}, skipping pg_dump statements that have no effect here.
--- Raises for a SET that would have an effect.
function migration.statements(text)
    local statements = {}
    for _, item in ipairs(items_of(text)) do
        local parameter = session_parameters.read(item.text)
        -- A migration is never idle within a transaction.
        if parameter and parameter.seconds and parameter.name ~= 'idle_in_transaction_session_timeout' then
            local message = 'a migration cannot SET %s; the setting sql_timeout_s limits its statements'
            error(message:format(parameter.name), 0)
        elseif not parameter and not item.text:find('^\\restrict ') and not item.text:find('^\\unrestrict ') then
            table.insert(statements, item)
        end
    end
    return statements
end

-- Returns why a file without a down marker is ambiguous and cannot run, or nil if it can run.
local function ambiguity(comments)
    for at, comment in ipairs(comments) do
        local precedes_statement = not comment.is_within and not comment.is_last
        for line in comment.text:gmatch('[^\r\n]+') do
            if precedes_statement and suggests_down(line, comment) then
                local shown = #line <= QUOTED_BYTES_MAX and line or line:match('^[%w%p ]*'):sub(1, QUOTED_BYTES_MAX)
                return ('the comment "%s" may begin the down section (hint: if so, write `-- down` alone on a line;'
                    .. ' if not, reword it)'):format(shown:strip())
            end
        end
        if at % STATEMENTS_PER_YIELD == 0 then yield() end
    end
end

--- Parses a migration file into:
--
-- up, down           lists of statements, as from `migration.statements`; `down` is nil without a marker
-- normalized         the up statements without comments and extra white space, used to detect a changed file
-- refusal            why the file cannot run; applies only if it has not run yet
-- has_inner_comment  whether the file has no marker but has a comment between two statements
function migration.read(text)
    local comments, file, marker = comments_of(text), {has_inner_comment = false}, nil
    for _, comment in ipairs(comments) do
        if marker and comment.is_line and UP_MARKERS[letters_of(comment.text)] then
            file.refusal = 'its up section follows its down section (hint: write the up statements first)'
        end
        marker = marker or comment.is_line and is_down_marker(comment.text) and comment or nil
        if not (comment.is_within or comment.is_first or comment.is_last) then file.has_inner_comment = true end
    end
    file.up = migration.statements(marker and text:sub(1, marker.first - 1) or text)
    if marker then
        local line_ends = text:sub(1, marker.last):gsub('[^\n]+', '')
        file.down, file.has_inner_comment = migration.statements(line_ends .. text:sub(marker.last + 1)), false
    else
        file.refusal = ambiguity(comments)
    end
    local normalized = {}
    for at, statement in ipairs(file.up) do
        normalized[at] = migration_digest.normalize(statement.text, yield)
        if at % STATEMENTS_PER_YIELD == 0 then yield() end
    end
    file.normalized = table.concat(normalized, ';')
    return file
end

--- Returns the up statements that builds before format 7 ran and hashed, or nil for a file that they rejected.
function migration.earlier_up(text)
    text = '\n' .. text .. '\n'
    for at, comment in text:gmatch('\n()[ \t]*%-%-([^\n]*)') do
        if LEGACY_DOWN_MARKERS[letters_of(comment)] then return texts_of(items_of(text:sub(1, at - 1))) end
        if LEGACY_DOWN_MARKERS[comment:lower():match('%a+')] then return nil end
    end
    return texts_of(items_of(text))
end

return migration
