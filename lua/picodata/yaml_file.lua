-- The YAML that the command line reads: the options of an instance, and the manifest and configuration of a role.

local msgpack = require('msgpack')
local script = require('picodata.script')

local yaml_file = {}

--- The value of a YAML text. Raises what is wrong with it.
--
-- how.strings    true if all scalars are strings, or a list of the top-level keys whose values are
-- how.variables  whether ${NAME} is replaced by the environment variable
function yaml_file.decode(text, how)
    -- The parser is in the module, which most commands do not need to load.
    local read_yaml = require('picodata.core').read_yaml
    local keys = how.strings ~= true and setmetatable(how.strings or {}, {__serialize = 'seq'}) or msgpack.NULL
    return (msgpack.decode(read_yaml(text, msgpack.encode({keys, how.variables == true}))))
end

--- The same for a file, whose name is in the errors.
function yaml_file.read(path, how)
    local is_read, value = pcall(yaml_file.decode, script.read_file(path), how)
    if not is_read then error(('%s: %s'):format(path, value), 0) end
    return value
end

--- The options of `picodata.start` in a file. `start` knows their types, and reads numbers from strings.
function yaml_file.options(path)
    local options = yaml_file.read(path, {strings = true, variables = true})
    if type(options) ~= 'table' or #options > 0 then
        error(path .. ' has no table of options: write lines such as `name: i1`', 0)
    end
    return options
end

--- The manifest in the folder of a role, with all scalars as strings; empty if it is no map.
function yaml_file.manifest(folder)
    local manifest = yaml_file.read(folder .. '/role.yaml', {strings = true})
    return type(manifest) == 'table' and manifest or {}
end

return yaml_file
