std = 'luajit'
-- What Tarantool adds.
read_globals = {'box', '_TARANTOOL', 'tonumber64', 'utf8',
    os = {fields = {'environ', 'setenv'}}, table = {fields = {'copy', 'deepcopy'}}}
