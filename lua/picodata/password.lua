-- Verifiers of passwords, made here so that no password leaves the prompt.

local password = {}

--- The verifier that CREATE and ALTER USER accept as a PASSWORD. The module makes it: Tarantool has no SASLprep,
--- and its `digest.pbkdf2` ends a salt at the first zero byte.
function password.verifier(text)
    return require('picodata.core').verifier(text)
end

return password
