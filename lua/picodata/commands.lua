-- The table of all commands. The parser accepts only the commands and flags listed here, and the help is generated from
-- it.
--
--   name, alias        the words that select the command
--   arguments          in order: {'AS SHOWN', field =, needed = text for "needs ...", is_list =, is_never_numeric =}
--   flags              {'--name', value = 'AS SHOWN', help =, repeats =, field =}; a flag without `value` is a switch
--   takes_assignments  accepts NAME=VALUE words
--   connects           accepts an ADDRESS; with `takes_host_alone` also a host without a port, as the last word
--   reads_script       reads SQL from standard input; the usage error says so if a file is passed as an argument
--   run                receives the parsed command line, and returns the exit status or raises

local cluster = require('picodata.cluster_cli')
local role = require('picodata.role_cli')

local JSON = {'--json', help = 'print the result as JSON'}
local DRY_RUN = {'--dry-run', help = 'print the plan and change nothing'}
local CONFIG = {'--config', value = 'FILE', help = 'read values from a YAML file; NAME=VALUE overrides them'}

local FOLDER = {'FOLDER', field = 'folder', needed = 'a folder'}
local ROLE = {'ROLE', field = 'role', needed = 'the name of a role'}
local REPLICASET = {'REPLICASET', field = 'replicaset', needed = 'the name of a replicaset'}
local INSTANCE = {'INSTANCE', field = 'instance'}
local INSTANCES = {'NAME,...', field = 'instances', needed = 'the names of instances', is_list = true}

-- The demo is loaded only when it runs.
local function demo(action)
    return function(args) return require('picodata.demo')[action](args.program) end
end

return {
    {
        name = 'run', summary = 'run an instance; the file holds the options of picodata.start',
        arguments = {{'FILE.yaml', field = 'file', needed = 'a YAML file'}}, run = cluster.run,
    },
    {
        name = 'sql', summary = 'open an SQL prompt, or run TEXT or a script from standard input',
        flags = {
            {'-c', value = 'TEXT', field = 'texts', repeats = true, help = 'run these statements; may be repeated'},
            {'--force', help = 'continue after an error'},
            {'--dry-run', help = 'explain each statement instead of running it'},
            {'--csv', help = 'print rows as CSV with a header'},
            {'--json', help = 'print the result of each statement as one line of JSON'},
        },
        connects = true, takes_host_alone = true, reads_script = true, run = cluster.sql,
    },
    {
        name = 'status', summary = 'show instances, replicasets and jobs; exits with 3 while the cluster is unhealthy',
        flags = {JSON}, connects = true, takes_host_alone = true, run = cluster.status,
    },
    {
        name = 'queries', summary = 'list the statements that are running',
        flags = {JSON}, connects = true, run = cluster.queries,
    },
    {
        name = 'cancel', summary = 'cancel a running statement',
        arguments = {{'ID', field = 'id', needed = 'the id that `picodata queries` shows'}},
        connects = true, run = cluster.cancel,
    },
    {
        name = 'switchover', summary = 'make another member of a replicaset its master',
        arguments = {REPLICASET, INSTANCE}, connects = true, takes_host_alone = true, run = cluster.switchover,
    },
    {
        name = 'plan', summary = 'show the next bucket moves, or why there are none',
        flags = {JSON}, connects = true, takes_host_alone = true, run = cluster.plan,
    },
    {
        name = 'weight', summary = "set the share of its tier's rows that a replicaset takes",
        arguments = {REPLICASET, {'NUMBER|auto', field = 'weight', needed = 'a number, or auto'}},
        flags = {DRY_RUN}, connects = true, takes_host_alone = true, run = cluster.weight,
    },
    {
        name = 'balance', summary = 'resume or pause bucket moves, or limit their speed',
        arguments = {{'on|off|MIB_PER_S', field = 'speed', needed = 'on, off or MiB a second'}},
        flags = {DRY_RUN}, connects = true, takes_host_alone = true, run = cluster.balance,
    },
    {
        name = 'settings', summary = 'show the settings of the cluster',
        flags = {JSON}, connects = true, takes_host_alone = true, run = cluster.settings,
    },
    {
        name = 'set', summary = 'change a setting; the value `default` resets it',
        arguments = {
            {'NAME', field = 'name', needed = 'the name of a setting and a value'},
            {'VALUE', field = 'value', needed = 'a value after the name of the setting'},
        },
        connects = true, takes_host_alone = true, run = cluster.set,
    },
    {
        name = 'expel', summary = 'remove instances from the cluster permanently',
        arguments = {INSTANCES}, flags = {{'--cancel', help = 'keep instances that have not left yet'}, DRY_RUN},
        connects = true, takes_host_alone = true, run = cluster.expel,
    },
    {
        name = 'labels', summary = 'show the labels of instances, or change those of one; NAME= removes a label',
        arguments = {INSTANCE}, takes_assignments = true, flags = {JSON}, connects = true, run = cluster.labels,
    },
    {
        name = 'backup', summary = "copy a running instance's data to a new folder on its machine",
        arguments = {FOLDER}, flags = {JSON}, connects = true, takes_host_alone = true, run = cluster.backup,
    },
    {
        name = 'recover', summary = 'continue without instances that are permanently lost; asks for confirmation',
        arguments = {INSTANCES}, flags = {DRY_RUN}, connects = true, takes_host_alone = true, run = cluster.recover,
    },
    {
        name = 'role new', summary = 'create a working role from a template',
        arguments = {FOLDER}, run = role.new,
    },
    {
        name = 'role test', summary = "run a role's tests on a temporary cluster",
        arguments = {FOLDER}, takes_assignments = true, flags = {CONFIG}, run = role.test,
    },
    {
        name = 'role deploy', summary = 'deploy a role to the cluster',
        arguments = {FOLDER}, takes_assignments = true,
        flags = {
            CONFIG,
            {'--settle', value = 'SECONDS', help = 'how long the new version must be healthy on each instance'},
            {'--watch', help = 'deploy a draft whenever a file is saved'},
        },
        connects = true, run = role.deploy,
    },
    {
        name = 'role call', summary = 'call a function of a role, and print its result as JSON',
        arguments = {{'FUNCTION', field = 'name', needed = 'the name of a function'}, {'JSON_ARRAY', field = 'json'}},
        flags = {{'--on', value = 'any|all|INSTANCE', help = 'where the function runs'}},
        connects = true, run = role.call,
    },
    {
        name = 'role status', summary = 'show versions and health; exits with 3 while a role is unhealthy',
        arguments = {{'ROLE', field = 'role', is_never_numeric = true}}, flags = {JSON},
        connects = true, run = role.status,
    },
    {
        name = 'role configure', summary = "change a role's configuration; `default` resets an entry",
        arguments = {ROLE}, takes_assignments = true, flags = {CONFIG}, connects = true, run = role.configure,
    },
    {
        name = 'role rollback', summary = 'roll a role back to its previous version',
        arguments = {ROLE}, flags = {{'--down', help = 'undo migrations too'}}, connects = true, run = role.rollback,
    },
    {
        name = 'role drop', summary = 'stop and remove a role; its tables stay',
        arguments = {ROLE},
        flags = {
            {'--force', help = 'drop the role even if it has waiting or running tasks'},
            {'--forget-migrations', help = 'let the next deploy run all migrations again'},
        },
        connects = true, run = role.drop,
    },
    {
        name = 'demo start', alias = 'demo', summary = 'start four instances with the nycflights13 data in ./.run',
        run = demo('start'),
    },
    {name = 'demo sql', summary = 'open an SQL prompt on the demo cluster', run = demo('sql')},
    {name = 'demo stop', summary = 'stop the demo cluster and keep its data', run = demo('stop')},
    {name = '--version', alias = 'version', summary = 'print the version', run = cluster.version},
}
