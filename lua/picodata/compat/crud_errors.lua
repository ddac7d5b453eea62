-- The error objects that `crud` returns: `{class_name=, err=, str=, code=}`, where `code` is that of docs/errors.md.
--
-- Inside these modules errors are raised, and `convert` turns them into such objects at the boundary. Applications
-- recognise errors by their text, so the common ones are worded as in crud and Tarantool.

local ffi = require('ffi')

local errors = {
    ARGUMENT = 20002,
    UNSUPPORTED = 20004,
    NO_SUCH_TABLE = 20101,
    NO_SUCH_COLUMN = 20102,
    NO_SUCH_INDEX = 20103,
    WRONG_TYPE = 20107,
    NULL_VIOLATION = 20108,
    DUPLICATE_KEY = 20109,
    VALUE_OUT_OF_RANGE = 20110,
    CHECK_VIOLATION = 20112,
    FOREIGN_KEY_VIOLATION = 20118,
    LIMIT_EXCEEDED = 20200,
    CANCELLED = 20203,
    SCHEMA_CHANGED = 20306,
}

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
