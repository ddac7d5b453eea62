-- The error objects that `crud` returns: `{class_name=, err=, str=, code=}`, where `code` is that of docs/errors.md.
--
-- Inside these modules errors are raised, and `convert` turns them into such objects at the boundary. Applications
-- recognise errors by their text, so the common ones are worded as in crud and Tarantool.

local ffi = require('ffi')
local codes = require('picodata.codes')

-- The codes are fields of this module too.
local errors = setmetatable({}, {__index = codes})

local ErrorObject = {__tostring = function(object) return object.str end}

function errors.raise(code, message, ...)
    box.error({code = code, reason = message:format(...)})
end

--- Returns the code of a raised value, or of an element of the `errors` in a result of `picodata.crud`.
function errors.code_of(failure)
    return (ffi.istype('struct error', failure) or type(failure) == 'table') and failure.code or nil
end

function errors.new(class_name, code, message)
    local object = {class_name = class_name, err = message, str = class_name .. ': ' .. message, code = code}
    return setmetatable(object, ErrorObject)
end

--- Returns the error object for anything that `code_of` takes.
function errors.convert(class_name, failure)
    if getmetatable(failure) == ErrorObject then return failure end
    local code = errors.code_of(failure)
    local message = tostring(code and failure.message or failure)
    return errors.new(class_name, code, code == errors.DUPLICATE_KEY and 'Duplicate key exists: ' .. message or message)
end

return errors
