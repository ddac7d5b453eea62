-- The Tarantool users that picodata itself needs: one for calls between instances, and one for replication.

local digest = require('digest')
local uri = require('uri')

jit.off(true, true)

local users = {}

users.SERVICE, users.REPLICATION = 'pico_service', 'pico_replication'
users.ADMIN_ID = 1

--- Returns the password for replication. It goes into a URI, so a digest is used if the cluster secret has characters
--- that do not survive URI parsing.
function users.replication_password(secret)
    local parsed = uri.parse(('%s:%s@localhost:1'):format(users.REPLICATION, secret))
    if parsed ~= nil and parsed.password == secret and parsed.host == 'localhost' then
        return secret
    end
    return digest.sha1_hex('picodata replication ' .. secret)
end

--- Whether other instances can log in with this secret.
function users.accepts(secret)
    local service = box.space._user.index.name:get(users.SERVICE)
    return service ~= nil and service.auth['chap-sha1'] == box.schema.user.password(secret)
end

--- Sets the passwords of both users, within the caller's transaction.
function users.set_secret(secret)
    box.schema.user.passwd(users.SERVICE, secret)
    box.schema.user.passwd(users.REPLICATION, users.replication_password(secret))
end

function users.change_secret(secret)
    box.atomic(users.set_secret, secret)
end

return users
