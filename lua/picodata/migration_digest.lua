-- The form of a statement from which the digest of a migration is computed.
--
-- Clusters store these digests, so the rules here are a stored format and must never change. They misread some quotes,
-- such as a dollar tag that is not ASCII. Nothing is split or run by them.

local script = require('picodata.script')

local migration_digest = {}

-- Returns the end of the block comment that begins at `at`, or nil if it is unterminated. Block comments nest.
local function comment_end(text, at)
    local depth = 0
    repeat
        local mark = text:match('^()/%*', at) and 1 or text:match('^()%*/', at) and -1
        depth = depth + (mark or 0)
        at = mark and at + 2 or text:find('[/*]', at + 1) or #text + 1
    until depth == 0 or at > #text
    return depth == 0 and at - 1 or nil
end

-- Returns the end of an E'...' string, in which a backslash escapes the next character.
local function escaped_end(text, at)
    repeat
        at = text:find("['\\]", at + 1)
        local is_backslash = at and text:sub(at, at) == '\\'
        if is_backslash then at = at + 1 end
    until not is_backslash
    return at
end

-- Returns the end of the string, quoted name or comment that begins at `at`; `at` itself if none begins there; nil if
-- it is unterminated.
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

local function piece_at(text, at)
    local mark = text:find("[;'\"$/-]", at) or #text + 1
    if mark > at then return 'code', mark - 1 end
    local two, last = text:sub(at, at + 1), token_end(text, at) or #text
    return (two == '--' or two == '/*') and 'comment' or last > at and 'quoted' or 'code', last
end

--- Returns a statement without its comments and its layout. `yield` is called periodically.
function migration_digest.normalize(statement, yield)
    return script.normalize(statement, yield, piece_at)
end

return migration_digest
