-- Verifiers of passwords, made here so that no password leaves the prompt.

local password = {}

--- What PASSWORD of CREATE and ALTER USER takes in place of a password. The module makes it: Tarantool has no SASLprep,
--- and its `digest.pbkdf2` ends a salt at the first zero byte.
function password.verifier(text)
    return require('picodata.core').verifier(text)
end

return password
