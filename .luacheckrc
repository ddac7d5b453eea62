std = 'luajit'
-- What Tarantool adds.
read_globals = {'box', '_TARANTOOL', 'tonumber64', 'utf8',
    package = {fields = {'search'}}, os = {fields = {'environ', 'setenv'}}, table = {fields = {'copy', 'deepcopy'}}}
