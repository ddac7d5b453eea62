-- The two sharding functions of vshard. They return its bucket ids, so that the ids in copied rows stay valid.

local digest = require('digest')
local msgpack = require('msgpackffi')

jit.off(true, true)

local bucket_ids = {}

local function hash_parts(key, bucket_count, to_bytes)
    local bytes = {}
    for at, part in ipairs(type(key) == 'table' and key or {key}) do
        bytes[at] = to_bytes(part)
    end
    return digest.crc32(table.concat(bytes)) % bucket_count + 1
end

local function packed(part)
    return type(part) == 'string' and part or msgpack.encode(part)
end

--- Returns the bucket id of a value or an array of values, from their text. So 1 and 1ULL get different ids.
function bucket_ids.strcrc32(key, bucket_count)
    return hash_parts(key, bucket_count, tostring)
end

--- Returns the bucket id of a value or an array of values, from their MessagePack. Strings are hashed as they are.
function bucket_ids.mpcrc32(key, bucket_count)
    return hash_parts(key, bucket_count, packed)
end

return bucket_ids
