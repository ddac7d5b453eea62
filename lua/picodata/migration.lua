-- Splits a migration file into its statements up and down.
--
-- The way down must never run on the way up. So the markers of other migration tools split a file too, and a comment
-- that could be a marker, but is no known one, has the file refused.

local fiber = require('fiber')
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

-- Markers by their letters alone. Builds before format 7 knew only the first set.
local FIRST_MARKERS = set_of('down downmigration rollback migratedown goosedown picodown')
local DOWN_MARKERS = set_of([[downs createabovedropbelow migratedownnotransaction
    migratedowntransactionfalse migratedowntransactiontrue]])
local UP_MARKERS = set_of([[up ups upmigration migrateup gooseup picoup migrateupnotransaction
    migrateuptransactionfalse migrateuptransactiontrue]])

-- Words that suggest a way down near the beginning of a comment.
local UNDO_WORDS = set_of('undo revert reverse rollback downgrade downs teardown backward backwards uninstall')
local UNDO_WORD_POSITION_MAX = 3
-- "Down" is also an ordinary word. It suggests a way down only between words like these.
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
    return FIRST_MARKERS[letters] or DOWN_MARKERS[letters] or comment:find('^%-%-%s*//%s*@UNDO%s*$')
end

-- Whether a line is a marker with a remark, such as "down (cents can not be restored)", and not a statement about the
-- way down, such as "rollback is not possible".
local function is_marker_with_remark(line)
    local first, rest = line:match('^%A*(%a+)(.*)$')
    if not FIRST_MARKERS[first] or PROSE_WORDS[rest:match('^[ -](%a+)')] then return false end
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

-- Whether one line of a comment could introduce a way down. At the beginning of a file only a bare heading could.
local function suggests_down(line, comment)
    local words, is_heading, suggests = {}, true, false
    line = line:lower():gsub('roll[ -]back', 'rollback')
    if comment.is_line and not comment.is_first and is_marker_with_remark(line) then return true end
    for _, denial in ipairs(DENIALS) do
        if line:find(denial) then return false end
    end
    for _, phrase in ipairs(PROSE) do line = line:gsub(phrase, 'prose') end
    for word in line:gmatch('%a+') do table.insert(words, word) end
    local function is_beside_down(word) return word == nil or HEADING_WORDS[word] or UNDO_WORDS[word] end
    for at, word in ipairs(words) do
        local stands_out = is_beside_down(words[at + 1]) or line:find('down%s*[:(%[=-]') or line:find('[:+@!]down')
        suggests = suggests or UNDO_WORDS[word] and at <= UNDO_WORD_POSITION_MAX
            or word == 'down' and is_beside_down(words[at - 1]) and stands_out
        is_heading = is_heading and (word == 'down' or is_beside_down(word))
    end
    return suggests and (is_heading or not comment.is_first)
end

-- The comments of a text, each with its `text` and its `first` and `last` position. `is_line`: a `--` comment on a line
-- of its own; `is_within` a statement; `is_first` and `is_last`: before and after all statements.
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

--- The statements of a text as {text, line, column}, without those of pg_dump that have no effect here. Raises for a
-- SET that would have one.
function migration.statements(text)
    local statements = {}
    for _, item in ipairs(items_of(text)) do
        local parameter = session_parameters.read(item.text)
        if parameter and parameter.seconds then
            error('a migration can not SET statement_timeout; the setting sql_timeout_s limits its statements', 0)
        elseif not parameter and not item.text:find('^\\restrict ') and not item.text:find('^\\unrestrict ') then
            table.insert(statements, item)
        end
    end
    return statements
end

-- Why a file without a marker can not run; nil if it can.
local function ambiguity(comments)
    for at, comment in ipairs(comments) do
        local precedes_statement = not comment.is_within and not comment.is_last
        for line in comment.text:gmatch('[^\r\n]+') do
            if precedes_statement and suggests_down(line, comment) then
                local shown = #line <= QUOTED_BYTES_MAX and line or line:match('^[%w%p ]*'):sub(1, QUOTED_BYTES_MAX)
                return ('the comment "%s" may begin the way down (hint: if it does, write `-- down` alone on a line;'
                    .. ' if not, reword it)'):format(shown:strip())
            end
        end
        if at % STATEMENTS_PER_YIELD == 0 then yield() end
    end
end

--- Reads a file:
--
-- up, down           lists of statements, as from `migration.statements`; `down` is nil without a marker
-- normalized         the statements up, without what does not count as a change of the file
-- refusal            why the file can not run, if it has not run yet
-- has_inner_comment  whether it has no marker, and a comment between two statements
function migration.read(text)
    local comments, file, marker = comments_of(text), {has_inner_comment = false}, nil
    for _, comment in ipairs(comments) do
        if marker and comment.is_line and UP_MARKERS[letters_of(comment.text)] then
            file.refusal = 'its way up follows its way down (hint: write the statements up first)'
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
        normalized[at] = script.normalize(statement.text, yield)
        if at % STATEMENTS_PER_YIELD == 0 then yield() end
    end
    file.normalized = table.concat(normalized, ';')
    return file
end

--- The statements that builds before format 7 ran up, and recorded the hash of; nil for a file that they refused.
function migration.earlier_up(text)
    text = '\n' .. text .. '\n'
    for at, comment in text:gmatch('\n()[ \t]*%-%-([^\n]*)') do
        if FIRST_MARKERS[letters_of(comment)] then return texts_of(items_of(text:sub(1, at - 1))) end
        if FIRST_MARKERS[comment:lower():match('%a+')] then return nil end
    end
    return texts_of(items_of(text))
end

return migration
