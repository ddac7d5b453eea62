-- SQL text as it comes from files, pipes and people: bytes become text, and text becomes statements and commands that
-- know the line they begin in.

local iconv = require('iconv')
local utf8 = require('utf8')

local script = {}

local PIECES_PER_YIELD = 5000

-- What files begin with that say how they are written.
local BYTE_ORDER_MARKS = {
    {'\239\187\191', 'UTF-8'},
    {'\255\254', 'UTF-16LE'},
    {'\254\255', 'UTF-16BE'},
}

local function count_lines(text)
    return select(2, text:gsub('\n', ''))
end

-- How many bytes follow the last line feed. (The pattern `[^\n]*$` would start over at each byte of a long line.)
local function last_column(text)
    return #(text:match('^.*\n(.*)$') or text)
end

-- Whether the bytes say that they are in UTF-16, which comes in pairs of bytes.
local function is_wide(bytes)
    local mark = bytes:sub(1, 2)
    return mark == '\255\254' or mark == '\254\255'
end

--- The bytes of a whole file, or of whole lines of one, as UTF-8 with line feeds. `first_line` is that of the bytes:
-- only the first one of a file may begin with a mark. Raises in which line they are something else.
function script.decode(bytes, first_line)
    for _, mark in ipairs((first_line or 1) == 1 and BYTE_ORDER_MARKS or {}) do
        local sign, encoding = unpack(mark)
        if bytes:sub(1, #sign) == sign then
            bytes = bytes:sub(#sign + 1)
            if encoding ~= 'UTF-8' then
                local is_read, text = pcall(iconv.new('UTF-8', encoding), bytes)
                if not is_read then error(('the text is not the %s that it says to be'):format(encoding), 0) end
                bytes = text
            end
            break
        end
    end
    local length, wrong_at = utf8.len(bytes)
    wrong_at = length and bytes:find('\0', 1, true) or wrong_at
    if wrong_at then
        local line = (first_line or 1) + count_lines(bytes:sub(1, wrong_at))
        error(('line %d is not in UTF-8: it has the byte 0x%02X; save the text as UTF-8'):format(line,
            bytes:byte(wrong_at)), 0)
    end
    -- Line ends of old Macs; in all others a carriage return is white space.
    return bytes:find('\n', 1, true) and bytes or (bytes:gsub('\r', '\n'))
end

--- The text of a file, decoded. Raises a message that names the file.
function script.read_file(path)
    local file, reason = io.open(path, 'rb')
    if not file then error(reason, 0) end
    local bytes, failure = file:read('*a')
    file:close()
    if not bytes then error(('%s: %s'):format(path, failure), 0) end
    local is_text, text = pcall(script.decode, bytes)
    if not is_text then error(('%s: %s'):format(path, text), 0) end
    return text
end

--- What `read` returns until it returns nil, in parts of whole lines, decoded.
function script.parts(read)
    local rest, line, is_over = '', 1, false
    return function()
        if is_over then return nil end
        local part
        repeat
            local more = read()
            is_over = more == nil
            rest = rest .. (more or '')
            local last = not is_wide(rest) and rest:match('^.*()\n')
            if is_over then last = #rest end
            if last then part, rest = rest:sub(1, last), rest:sub(last + 1) end
        until part
        local text = script.decode(part, line)
        line = line + count_lines(text)
        return text
    end
end

-- Statements ----------------------------------------------------------------------------------------------------------

-- Where a comment ends that begins at a place; comments of this kind nest.
local function comment_end(text, at)
    local depth = 0
    repeat
        local mark = text:match('^()/%*', at) and 1 or text:match('^()%*/', at) and -1
        depth = depth + (mark or 0)
        at = mark and at + 2 or text:find('[/*]', at + 1) or #text + 1
    until depth == 0 or at > #text
    return depth == 0 and at - 1 or nil
end

-- Where a string ends in which a backslash takes the next character along.
local function escaped_end(text, at)
    repeat
        at = text:find("['\\]", at + 1)
        local is_backslash = at and text:sub(at, at) == '\\'
        if is_backslash then at = at + 1 end
    until not is_backslash
    return at
end

-- Where the string, name or comment ends that may begin at a place: the place itself where none does, nil where the end
-- is missing.
local function token_end(text, at)
    local c, two = text:sub(at, at), text:sub(at, at + 1)
    if c == "'" and text:sub(math.max(at - 2, 1), at - 1):find('%f[%w_][eE]$') then
        return escaped_end(text, at)
    elseif c == "'" or c == '"' then
        return text:find(c, at + 1, true)
    elseif two == '--' then
        return text:find('\n', at, true)
    elseif two == '/*' then
        return comment_end(text, at)
    elseif c == '$' and not text:sub(at - 1, at - 1):find('[%w_$]') then
        local tag = text:match('^%$[%a_]?[%w_]*%$', at)
        if not tag then return at end
        local closing = text:find(tag, at + #tag, true)
        return closing and closing + #tag - 1
    end
    return at
end

-- Where something stands that is neither white space nor a comment, or just past the text.
local function blank_end(text, at)
    repeat
        local before = at
        at = text:match('^%s*()', at)
        if text:sub(at, at + 1) == '--' then at = text:find('\n', at, true) or #text + 1 end
        if text:sub(at, at + 1) == '/*' then at = (comment_end(text, at) or #text) + 1 end
    until at == before
    return at
end

--- An iterator over the pieces of a text: 'comment', 'quoted' (a string or a name) or 'code', with the first and the
-- last position of the piece. A semicolon is a piece of its own, and a comment does not include the end of its line.
-- `yield`, if given, is called now and then.
function script.pieces(text, yield)
    local at, count = 1, 0
    return function()
        if at > #text then return nil end
        count = count + 1
        if yield and count % PIECES_PER_YIELD == 0 then yield() end
        local first, kind, last = at, 'code', text:find("[;'\"$/-]", at) or #text + 1
        if last > first then
            last = last - 1
        else
            local two = text:sub(at, at + 1)
            last = token_end(text, at) or #text
            if two == '--' and text:sub(last, last) == '\n' then last = last - 1 end
            kind = (two == '--' or two == '/*') and 'comment' or last > first and 'quoted' or 'code'
        end
        at = last + 1
        return kind, first, last
    end
end

--- The text without comments, and with single spaces between its words. Within quotes only CRLF changes, to LF.
function script.normalize(text, yield)
    local parts, is_after_space = {}, true
    for kind, first, last in script.pieces(text, yield) do
        local piece = kind == 'comment' and ' ' or text:sub(first, last)
        piece = kind == 'quoted' and piece:gsub('\r\n', '\n') or piece:gsub('%s+', ' ')
        if is_after_space and piece:sub(1, 1) == ' ' then piece = piece:sub(2) end
        if piece ~= '' then
            table.insert(parts, piece)
            is_after_space = piece:sub(-1) == ' '
        end
    end
    return table.concat(parts):rstrip()
end

local ENDS_TRANSACTION = {COMMIT = true, END = true, ROLLBACK = true}

-- Whether a transaction is under way behind a statement that stands at a place.
local function is_within_transaction(was_within, text, at)
    local first, second = text:match('^(%a*)%s*(%a*)', blank_end(text, at))
    first, second = first:upper(), second:upper()
    if ENDS_TRANSACTION[first] then return false end
    return was_within or first == 'BEGIN' or first == 'START' and second == 'TRANSACTION'
end

--- Whether an item of a reader is a transaction.
function script.is_transaction(text)
    return is_within_transaction(false, text, 1)
end

-- Takes text in parts and gives what is complete in it. `begins` is where the text stands that was not given yet,
-- `from` the last statement in it when it is a transaction, `at` how far it was looked at.
local Reader = {}
Reader.__index = Reader

function script.reader()
    local reader = {text = '', line = 1, column = 0, begins = 1, from = 1, at = 1, in_transaction = false}
    return setmetatable(reader, Reader)
end

--- Adds whole lines; the last one may lack its end.
function Reader:add(text)
    local given = self.begins - 1
    self.text = self.text:sub(self.begins) .. text
    self.begins, self.from, self.at = 1, self.from - given, self.at - given
end

-- Goes on behind a place. Returns the text up to there, without white space and comments before it, and where it
-- begins.
function Reader:take(last)
    local begins = blank_end(self.text, self.begins)
    local before, taken = self.text:sub(self.begins, begins - 1), self.text:sub(begins, last)
    local line = self.line + count_lines(before)
    local column = (line == self.line and self.column or 0) + last_column(before)
    self.line, self.column = line + count_lines(taken), last_column(taken)
    if self.line == line then self.column = self.column + column end
    self.begins, self.from, self.at, self.in_transaction = last + 1, last + 1, last + 1, false
    return taken, line, column
end

--- Forgets what is not complete.
function Reader:clear()
    self:take(#self.text)
end

--- Whether something has begun that is not complete.
function Reader:is_within()
    return blank_end(self.text, self.begins) <= #self.text
end

--- The next complete statement, `{text=, line=, column=}` with a column from 0, or command, `{command=, line=}`; nil
-- until more is added. A transaction, from BEGIN to COMMIT, is one statement.
function Reader:next()
    local begins = blank_end(self.text, self.begins)
    if self.text:sub(begins, begins) == '\\' then
        local taken, line = self:take((self.text:find('\n', begins, true) or #self.text))
        return {command = taken:match('^[^\n]*'), line = line}
    end
    local at = self.text:find("[;'\"$/-]", self.at)
    while at do
        local last = token_end(self.text, at)
        self.at = last and last + 1 or at
        if not last then return nil end
        if self.text:sub(at, at) == ';' then
            self.in_transaction = is_within_transaction(self.in_transaction, self.text, self.from)
            self.from = at + 1
            if not self.in_transaction then
                local taken, line, column = self:take(at)
                local text = taken:sub(1, -2):match('^.*%S')
                if text then return {text = text, line = line, column = column} end
                -- A command may follow an empty statement.
                return self:next()
            end
        end
        at = self.text:find("[;'\"$/-]", self.at)
    end
    self.at = #self.text + 1
    return nil
end

--- An iterator over all statements and commands of a text whose parts a function returns, and nil at the end.
function Reader:all(parts)
    local is_over = false
    return function()
        local item = self:next()
        while not item and not is_over do
            local part = parts()
            if part then
                self:add(part)
                item = self:next()
            else
                is_over = true
                item = self:last()
            end
        end
        return item
    end
end

--- What is left when nothing comes any more: a last statement without its semicolon, complete or not.
function Reader:last()
    self:add('\n;')
    local item = self:next()
    if item then return item end
    local text, line, column = self:take(#self.text)
    if text:find('[^%s;]') then return {text = text, line = line, column = column} end
end

return script
