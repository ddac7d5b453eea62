-- The table of all commands. The parser accepts only the commands and flags listed here, and the help is generated from
-- it.
--
--   name, alias        the words that select the command
--   arguments          in order: {'AS SHOWN', field =, needed = text for "needs ...", is_list =, is_never_numeric =}
--   flags              {'--name', value = 'AS SHOWN', help =, repeats =, field =}; a flag without `value` is a switch
--                      An argument or a flag may have `choices`, or a `type`: 'size' (bytes), 'duration' (seconds) or
--                      'count'. `run` then receives the checked value.
--                      A flag may have `needs = '--other'` and `excludes = {'--other'}`. With `takes_sql`, its value
--                      may look like an unknown flag.
--   formats            the values of --format, the default first; table, csv and json if omitted. See output.show
--   examples           command lines for the help; at least one, and none with a password
--   takes_assignments  accepts NAME=VALUE words; `value` replaces VALUE in the help
--   connects           accepts an ADDRESS; with `takes_host_alone` also a host without a port, as the last word
--   reads_script       reads SQL from standard input; the usage error says so if a file is passed as an argument
--   is_hidden          not listed in the help, and not completed
--   run                receives the parsed command line, and returns the exit status or raises

local backup = require('picodata.cli.backup.command')
local certs = require('picodata.cli.certs')
local client = require('picodata.cli.client')
local cluster = require('picodata.cli.cluster')
local export = require('picodata.cli.export')
local import = require('picodata.cli.import.command')
local instance = require('picodata.cli.instance')
local output = require('picodata.cli.output')
local role = require('picodata.cli.role')
local shell_completion = require('picodata.cli.shell_completion')
local task = require('picodata.cli.task')
local tls = require('picodata.cli.tls')

local DRY_RUN = {'--dry-run', help = 'print the plan and change nothing'}
local TRUST_MIGRATIONS = {'--trust-migrations', help = 'run migrations even if they look like down migrations'}
local CONFIG = {'--config', value = 'FILE', help = 'read values from a YAML file; NAME=VALUE overrides them'}

local WATCH = {'--watch', help = 'print the result again and again, until Ctrl-C'}
local INTERVAL = {'--interval', value = 'TIME', type = 'duration', needs = '--watch', help = 'how often; 2s by default'}
local TIMEOUT = {'--timeout', value = 'TIME', type = 'duration', needs = '--wait', help = 'fail after this time'}

local function wait_until(condition)
    return {'--wait', help = 'show progress until ' .. condition, excludes = {'--dry-run', '--cancel', '--watch'}}
end

local JSON_FIRST = {'json', 'table', 'csv'}

local FOLDER = {'FOLDER', field = 'folder', needed = 'a folder'}
local TABLE = {'TABLE', field = 'table', needed = 'the name of a table'}
local ROLE = {'ROLE', field = 'role', needed = 'the name of a role'}
local REPLICASET = {'REPLICASET', field = 'replicaset', needed = 'the name of a replicaset'}
local INSTANCE = {'INSTANCE', field = 'instance'}
local INSTANCES = {'NAME,...', field = 'instances', needed = 'the names of instances', is_list = true}

local TASK_ID = {'ID', field = 'id', needed = 'the id of a task'}
local TASK_IDS = {'ID,...', field = 'ids', is_list = true, is_never_numeric = true}
local QUEUE = {'QUEUE', field = 'name', needed = 'the name of a queue'}
local SCHEDULE = {'SCHEDULE', field = 'name', needed = 'the name of a schedule'}

-- Returns the flags that select tasks in one of these states, for a command that changes them.
local function task_selection(states)
    return {
        {'--state', value = 'STATE', choices = states, help = 'all tasks in a state: ' .. table.concat(states, ', ')},
        {'--task', value = 'NAME', needs = '--state', help = 'only those with this handler'},
        {'--queue', value = 'NAME', needs = '--state', help = 'only those in this queue'},
        {'--dry-run', needs = '--state', help = 'count the tasks and change nothing'},
    }
end

local function print_completion_script(args)
    output.line(shell_completion.SCRIPTS[args.shell])
    return 0
end

local function print_completions()
    local lines = shell_completion.answer(require('picodata.cli.commands'), io.stdin:read('*a'))
    if #lines > 0 then output.line(table.concat(lines, '\n')) end
    return 0
end

-- The demo is loaded only when it runs.
local function demo(action)
    return function(args) return require('picodata.cli.demo')[action](args) end
end

return {
    {
        name = 'run', summary = 'run an instance; the file holds the options of picodata.start',
        examples = {'picodata run /etc/picodata/i1.yaml'},
        arguments = {{'FILE.yaml', field = 'file', needed = 'a YAML file'}}, formats = {}, run = instance.run,
    },
    {
        name = 'check', summary = 'check the configuration of an instance; starts and changes nothing',
        examples = {'picodata check /etc/picodata/i1.yaml'},
        arguments = {{'FILE.yaml', field = 'file', needed = 'a YAML file'}}, run = instance.check,
    },
    {
        name = 'certs create', summary = 'make a TLS certificate for each instance; a new folder gets a CA',
        examples = {
            'picodata certs create certs i1=db1.example.com,10.0.0.1 i2=db2.example.com',
            'picodata certs create certs --client app',
        },
        arguments = {FOLDER}, takes_assignments = true, value = 'HOST,...', flags = certs.FLAGS, run = certs.create,
    },
    {
        name = 'rotate-secret', summary = 'switch all instances to the first cluster secret of their configuration',
        examples = {'picodata rotate-secret db1:3301'},
        connects = true, takes_host_alone = true, run = instance.rotate_secret,
    },
    {
        name = 'sql', summary = 'open an SQL prompt, or run TEXT or a script from standard input',
        examples = {
            'picodata sql app@db1:3301',
            "picodata sql -c 'SELECT * FROM orders' --format csv > orders.csv",
            'picodata sql < schema.sql',
        },
        flags = {
            {'-c', value = 'TEXT', field = 'texts', repeats = true, takes_sql = true,
                help = 'run these statements; may be repeated'},
            client.DATABASE_FLAG,
            {'--force', help = 'continue after an error'},
            {'--dry-run', help = 'explain each statement instead of running it'},
            {'--escape-formulas', help = "in CSV, put ' before strings that a spreadsheet would compute, such as =A1"},
        },
        connects = true, takes_host_alone = true, reads_script = true, run = cluster.sql,
    },
    {
        name = 'import', summary = 'load a file of CSV or JSON Lines into a table; resumes if it was interrupted',
        examples = {
            'picodata import orders orders.csv --create --primary-key id',
            'picodata import orders march.csv --decimal comma --date-order dmy --encoding windows-1252',
        },
        arguments = {TABLE, {'FILE', field = 'file', needed = 'a file, or - for standard input'}},
        flags = import.FLAGS, connects = true, takes_host_alone = true, run = import.run,
    },
    {
        name = 'export', summary = 'write the rows of a table as CSV or JSON Lines, to a file or to standard output',
        examples = {'picodata export orders orders.csv --escape-formulas', 'picodata export orders --format json'},
        arguments = {TABLE, {'FILE', field = 'file', is_never_numeric = true}}, formats = {'csv', 'json'},
        flags = export.FLAGS, connects = true, run = export.run,
    },
    {
        name = 'status', summary = 'show instances, replicasets and jobs; exits with 3 while the cluster is unhealthy',
        examples = {'picodata status db1:3301', 'picodata status --watch', 'picodata status --wait --timeout 5m'},
        flags = {WATCH, INTERVAL, wait_until('the cluster is healthy and has no work left'), TIMEOUT},
        connects = true, takes_host_alone = true, run = cluster.status,
    },
    {
        name = 'queries', summary = 'list the statements that are running',
        examples = {'picodata queries', 'picodata queries --watch --interval 1s'},
        flags = {WATCH, INTERVAL},
        connects = true, run = cluster.queries,
    },
    {
        name = 'cancel', summary = 'cancel a running statement, or a transaction',
        examples = {'picodata cancel i1-17'},
        arguments = {{'ID', field = 'id', needed = 'the id that `picodata queries` shows'}},
        connects = true, run = cluster.cancel,
    },
    {
        name = 'switchover', summary = 'make another member of a replicaset its master',
        examples = {'picodata switchover default_1', 'picodata switchover default_1 i2'},
        arguments = {REPLICASET, INSTANCE}, connects = true, takes_host_alone = true, run = cluster.switchover,
    },
    {
        name = 'plan', summary = 'show the next bucket moves, or why there are none',
        examples = {'picodata plan'},
        connects = true, takes_host_alone = true, run = cluster.plan,
    },
    {
        name = 'weight', summary = "set the share of its tier's rows that a replicaset takes",
        examples = {'picodata weight default_3 2 --dry-run', 'picodata weight default_3 0 --wait'},
        arguments = {REPLICASET, {'NUMBER|auto', field = 'weight', needed = 'a number, or auto'}},
        flags = {DRY_RUN, wait_until('the buckets have moved'), TIMEOUT},
        connects = true, takes_host_alone = true, run = cluster.weight,
    },
    {
        name = 'balance', summary = 'resume or pause bucket moves, or limit their speed',
        examples = {'picodata balance off --wait', 'picodata balance 50M'},
        arguments = {{'on|off|MIB_PER_S', field = 'speed', needed = 'on, off or MiB a second'}},
        flags = {DRY_RUN, wait_until('the buckets have moved; with off, until no move runs'), TIMEOUT},
        connects = true, takes_host_alone = true, run = cluster.balance,
    },
    {
        name = 'settings', summary = 'show the settings of the cluster',
        examples = {'picodata settings --format csv'},
        connects = true, takes_host_alone = true, run = cluster.settings,
    },
    {
        name = 'set', summary = 'change a setting; the value `default` resets it',
        examples = {'picodata set min_in_sync 2', 'picodata set min_in_sync default'},
        arguments = {
            {'NAME', field = 'name', needed = 'the name of a setting and a value'},
            {'VALUE', field = 'value', needed = 'a value after the name of the setting'},
        },
        connects = true, takes_host_alone = true, run = cluster.set,
    },
    {
        name = 'expel', summary = 'remove instances from the cluster permanently',
        examples = {'picodata expel i3,i4 --dry-run', 'picodata expel i3 --wait', 'picodata expel i3 --cancel'},
        arguments = {INSTANCES},
        flags = {
            {'--cancel', help = 'keep instances that have not left yet'}, DRY_RUN,
            wait_until('the instances have left'), TIMEOUT,
        },
        connects = true, takes_host_alone = true, run = cluster.expel,
    },
    {
        name = 'labels', summary = 'show the labels of instances, or change those of one; NAME= removes a label',
        examples = {'picodata labels', 'picodata labels i2 disk=ssd rack='},
        arguments = {INSTANCE}, takes_assignments = true, connects = true, run = cluster.labels,
    },
    {
        name = 'backup', summary = "back up the cluster, or copy one instance's data to a new folder on its machine",
        examples = {
            'picodata backup --cluster /backup/monday db1:3301', 'picodata backup --check /backup/monday',
            'picodata backup /backup/i1 db1:3301',
        },
        flags = {
            {'--cluster', help = 'write one snapshot of the whole cluster to a new folder on this machine'},
            {'--check', excludes = {'--cluster'}, help = 'check that the backup of a cluster is complete and intact'},
        },
        arguments = {FOLDER}, connects = true, takes_host_alone = true, run = backup.backup,
    },
    {
        name = 'restore', summary = 'restore a backup into a new cluster, or one of its tables into any cluster',
        examples = {
            'picodata restore /backup/monday db1:3301 --tier eu=default',
            'picodata restore /backup/monday --table orders --as orders_old',
        },
        flags = {
            {'--table', value = 'TABLE', help = 'restore only this table'},
            {'--as', value = 'NAME', needs = '--table', help = 'give the table this name'},
            {'--tier', value = 'OLD=NEW', field = 'tiers', repeats = true, help = 'use tier NEW in place of OLD'},
        },
        arguments = {FOLDER}, connects = true, takes_host_alone = true, run = backup.restore,
    },
    {
        name = 'cancel-restore', summary = 'cancel the unfinished restore, and drop all that it has restored',
        examples = {'picodata cancel-restore db1:3301'},
        connects = true, takes_host_alone = true, run = backup.cancel_restore,
    },
    {
        name = 'recover', summary = 'continue without instances that are permanently lost; asks for confirmation',
        examples = {'picodata recover i2,i3 --dry-run'},
        arguments = {INSTANCES}, flags = {DRY_RUN}, connects = true, takes_host_alone = true, run = cluster.recover,
    },
    {
        name = 'adopt', summary = 'copy the spaces of a running Tarantool or vshard cluster into tables',
        -- A single address is the source, and not the ADDRESS of this cluster.
        arguments = {{
            'SOURCE,...', field = 'sources', needed = 'the addresses of the masters to copy from', is_list = true,
            is_address = true,
        }},
        flags = {
            DRY_RUN,
            {'--spaces', value = 'NAME,...', help = 'copy only these spaces'},
            {'--shard-index', value = 'NAME', help = "vshard's shard_index, if it is not bucket_id"},
            unpack(tls.flags(tls.SOURCE)),
        },
        examples = {
            'picodata adopt storage@10.0.0.1:3301,10.0.0.2:3301 --dry-run',
            'picodata adopt reader@10.0.0.1:3301 10.0.1.1:3301 --spaces users,orders',
        },
        connects = true, run = function(args) return require('picodata.cli.adopt.command').run(args) end,
    },
    {
        name = 'role new', summary = 'create a working role from a template',
        examples = {'picodata role new shop'},
        arguments = {FOLDER}, run = role.new,
    },
    {
        name = 'role test', summary = "run a role's tests on a temporary cluster",
        examples = {'picodata role test shop greeting=Hi'},
        arguments = {FOLDER}, takes_assignments = true, flags = {CONFIG, TRUST_MIGRATIONS}, run = role.test,
    },
    {
        name = 'role deploy', summary = 'deploy a role to the cluster',
        examples = {'picodata role deploy shop --config production.yaml', 'picodata role deploy shop --watch'},
        arguments = {FOLDER}, takes_assignments = true,
        flags = {
            CONFIG,
            {'--settle', value = 'SECONDS', type = 'duration',
                help = 'how long the new version must be healthy on each instance'},
            {'--watch', help = 'deploy a draft whenever a file is saved'},
            TRUST_MIGRATIONS,
        },
        connects = true, run = role.deploy,
    },
    {
        name = 'role call', summary = 'call a function of a role, and print its result as JSON',
        examples = {[=[picodata role call shop.hello '["Ann"]']=]},
        arguments = {
            {'FUNCTION', field = 'name', needed = 'the name of a function'}, {'JSON_ARRAY', field = 'values'},
        },
        flags = {{'--on', value = 'any|all|INSTANCE', help = 'where the function runs'}},
        formats = JSON_FIRST, connects = true, run = role.call,
    },
    {
        name = 'role status', summary = 'show versions and health; exits with 3 while a role is unhealthy',
        examples = {'picodata role status', 'picodata role status shop --format json'},
        arguments = {{'ROLE', field = 'role', is_never_numeric = true}},
        connects = true, run = role.status,
    },
    {
        name = 'role configure', summary = "change a role's configuration; `default` resets an entry",
        examples = {'picodata role configure shop greeting=Hi'},
        arguments = {ROLE}, takes_assignments = true, flags = {CONFIG},
        formats = JSON_FIRST, connects = true, run = role.configure,
    },
    {
        name = 'role rollback', summary = 'roll a role back to its previous version',
        examples = {'picodata role rollback shop'},
        arguments = {ROLE}, flags = {{'--down', help = 'undo migrations too'}}, connects = true, run = role.rollback,
    },
    {
        name = 'role drop', summary = 'stop and remove a role; its tables stay',
        examples = {'picodata role drop shop'},
        arguments = {ROLE},
        flags = {
            {'--force', help = 'drop the role even if it has waiting or running tasks'},
            {'--forget-migrations', help = 'let the next deploy run all migrations again'},
        },
        connects = true, run = role.drop,
    },
    {
        name = 'task list', summary = 'list the newest tasks',
        examples = {'picodata task list --state dead', 'picodata task list --queue video --limit 1000 --format csv'},
        flags = {
            {'--state', value = 'STATE', choices = task.STATES, help = table.concat(task.STATES, ', ')},
            {'--task', value = 'NAME', help = 'only tasks with this handler'},
            {'--queue', value = 'NAME', help = 'only tasks in this queue'},
            {'--limit', value = 'COUNT', type = 'count', help = 'how many; 100 by default'},
        },
        connects = true, run = task.list,
    },
    {
        name = 'task show', summary = 'show a task with its arguments, result and failed attempts',
        examples = {'picodata task show 5f1c0e9a7b3d2c4800064a1b2c3d4e5f'},
        arguments = {TASK_ID}, connects = true, run = task.show,
    },
    {
        name = 'task submit', summary = 'submit a task',
        examples = {"picodata task submit shop.charge '[17, 1250]' --table accounts --key ann --wait"},
        arguments = {{'TASK', field = 'task', needed = 'the name of a handler'}, {'JSON_ARRAY', field = 'values'}},
        flags = {
            {'--table', value = 'NAME', needs = '--key', help = 'the table whose rows the task changes'},
            {'--key', value = 'KEY', needs = '--table', help = 'the key in it: a word, an integer, or JSON'},
            {'--queue', value = 'NAME', help = "the queue, instead of the handler's"},
            {'--delay', value = 'TIME', type = 'duration', help = 'start the task after this time'},
            {'--idempotency-key', value = 'TEXT', help = 'return the earlier task if it has this key'},
            wait_until('the task has finished'), TIMEOUT,
        },
        connects = true, run = task.submit,
    },
    {
        name = 'task wait', summary = 'wait until a task has finished; exits with 1 unless it is done',
        examples = {'picodata task wait 5f1c0e9a7b3d2c4800064a1b2c3d4e5f --timeout 10m'},
        arguments = {TASK_ID}, flags = {{'--timeout', value = 'TIME', type = 'duration', help = TIMEOUT.help}},
        connects = true, run = task.wait,
    },
    {
        name = 'task retry', summary = 'make failed or waiting tasks due now',
        examples = {'picodata task retry --state dead --task shop.charge'},
        arguments = {TASK_IDS}, flags = task_selection({'dead', 'lost', 'expired', 'cancelled', 'waiting'}),
        connects = true, run = task.retry,
    },
    {
        name = 'task cancel', summary = 'cancel tasks',
        examples = {'picodata task cancel --state waiting --queue video --dry-run'},
        arguments = {TASK_IDS}, flags = task_selection({'waiting', 'running', 'dead', 'lost'}),
        connects = true, run = task.cancel,
    },
    {
        name = 'task queues', summary = 'count the tasks of each queue by state',
        examples = {'picodata task queues'}, connects = true, run = task.queues,
    },
    {
        name = 'task pause', summary = 'stop starting the tasks of a queue',
        examples = {'picodata task pause video'}, arguments = {QUEUE}, connects = true, run = task.pause,
    },
    {
        name = 'task resume', summary = 'resume a paused queue',
        examples = {'picodata task resume video'}, arguments = {QUEUE}, connects = true, run = task.resume,
    },
    {
        name = 'schedule list', summary = 'list the schedules with their last and next runs',
        examples = {'picodata schedule list'}, connects = true, run = task.list_schedules,
    },
    {
        name = 'schedule run', summary = 'submit the task of a schedule now',
        examples = {'picodata schedule run billing.close --wait'},
        arguments = {SCHEDULE}, flags = {wait_until('the task has finished'), TIMEOUT},
        connects = true, run = task.run_schedule,
    },
    {
        name = 'schedule pause', summary = 'stop a schedule from submitting tasks',
        examples = {'picodata schedule pause billing.close'},
        arguments = {SCHEDULE}, connects = true, run = task.pause_schedule,
    },
    {
        name = 'schedule resume', summary = 'resume a paused schedule',
        examples = {'picodata schedule resume billing.close'},
        arguments = {SCHEDULE}, connects = true, run = task.resume_schedule,
    },
    {
        name = 'completion', summary = 'print the script that completes these commands in a shell',
        examples = {'picodata completion bash > ~/.local/share/bash-completion/completions/picodata'},
        arguments = {{'bash|zsh|fish', field = 'shell', needed = 'a shell', choices = {'bash', 'zsh', 'fish'}}},
        formats = {}, run = print_completion_script,
    },
    {
        name = '__complete', summary = 'answer a completion script', is_hidden = true,
        formats = {}, run = print_completions,
    },
    {
        name = 'demo start', alias = 'demo', summary = 'start four instances with the nycflights13 data in ./.run',
        examples = {'picodata demo start'},
        formats = {}, run = demo('start'),
    },
    {
        name = 'demo sql', summary = 'open an SQL prompt on the demo cluster',
        examples = {'picodata demo sql'},
        run = demo('sql'),
    },
    {
        name = 'demo stop', summary = 'stop the demo cluster and keep its data',
        examples = {'picodata demo stop'},
        run = demo('stop'),
    },
    {
        name = '--version', alias = 'version', summary = 'print the version',
        examples = {'picodata --version'},
        run = cluster.version,
    },
}
