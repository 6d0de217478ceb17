/**
 * The verbs of the `concord` command other than those of plugins, with their arguments and flags. Only this is loaded to parse a
 * command line; what a verb does is imported when it is run.
 */
import { type Command, Option } from 'commander'
import type { Cli } from './cli.ts'
import { COMMAND } from './failure.ts'

/** Exit code of a verb; undefined is 0. */
export type Outcome = number | void
export type Action = (cli: Cli, ...given: never[]) => Promise<Outcome>

/** Makes the handler of a verb from its action, which is imported when the verb is run. */
type Run = (load: () => Promise<Action>) => (...given: unknown[]) => Promise<void>

const TXN = `
Takes a free lock for 30 seconds; revision 0 means that the key is absent:

  ${COMMAND} txn <<'END'
  { "compare": [{ "key": "lock", "revision": 0 }],
    "success": [{ "op": "put", "key": "lock", "value": "me", "ttl": 30 }],
    "failure": [{ "op": "get", "key": "lock" }] }
  END

Operations: get, put, delete, touch and increment. When a compare does not hold,
those of failure run, and the exit code is 6.`

export function addBuiltinVerbs(program: Command, run: Run): void {
  addNode(program, run)
  addKeys(program, run)
  addConfig(program, run)
  addCluster(program, run)
  addPlugins(program, run)
  addTls(program, run)
}

function addNode(program: Command, run: Run): void {
  program.commandsGroup('The node:')
  program
    .command('start')
    .description('Run a node in the foreground; Ctrl-C stops it.')
    .option('--accept-loss', 'vote even if a power loss may have cut off the end of the log; once')
    .action(run(async () => (await import('./commands/start.ts')).start))
  program
    .command('dev')
    .description('Run a test cluster on this machine, with keys that make its nodes fail.')
    .option('--nodes <n>', 'how many, 1 to 9 (default 3)')
    .option('--dir <path>', 'data directory (default .concord-dev)')
    .option('--fresh', 'delete the existing data first')
    .action(run(async () => (await import('./commands/dev.ts')).dev))
  program
    .command('init')
    .description('Write a concord.config.ts to start from.')
    .addOption(
      new Option('--plugins <names>', 'turn these on, and print what to install: http,auth,… or all')
        .argParser((names, before: string | undefined) =>
          before === undefined ? names : `${before},${names}`,
        )
        .conflicts('template'),
    )
    .addOption(
      new Option('--template <name>', 'files for deployment instead, into ./deploy').choices([
        'compose',
        'k8s',
        'systemd',
      ]),
    )
    .action(run(async () => (await import('./commands/init.ts')).init))
  program
    .command('status')
    .description('Show the state of the node.')
    .option('--cluster', 'show the state of every member of the cluster')
    .action(run(async () => (await import('./commands/status.ts')).status))
  program
    .command('health')
    .description(
      'Check whether the cluster serves. Exit codes: 0, 5 no node, 7 no leader, majority or database.',
    )
    .option('--live', 'check only whether the node responds')
    .action(run(async () => (await import('./commands/health.ts')).health))
  program
    .command('snapshot')
    .description('Take a snapshot of the node now, and compact its log.')
    .action(run(async () => (await import('./commands/cluster.ts')).snapshot))
  program
    .command('doctor')
    .description('Check config, certificates, members, clocks and disk; exit code 9 when a check fails.')
    .action(run(async () => (await import('./commands/doctor.ts')).doctor))
  program
    .command('bench [KIND]')
    .description('Run a short load against the node: put, get or mixed (default), with its own keys.')
    .option('--duration <duration>', 'how long (default 10s)')
    .option('--clients <n>', 'how many callers at once, 1 to 256 (default 16)')
    .option('--value-size <bytes>', 'how large a value is (default 256)')
    .action(run(async () => (await import('./commands/bench.ts')).bench))
  program
    .command('fsck [DIR]')
    .description('Check the files of a stopped node, and the state that they contain.')
    .option('--no-load', 'read the files only, and do not build the state from them')
    .action(run(async () => (await import('./offline/fsck.ts')).fsck))
  program
    .command('recover [DIR]')
    .description('Turn one member into a new cluster after a permanent loss of the quorum; asks first.')
    .option('--unasked', 'continue even if another member cannot be asked whether it is alive')
    .action(run(async () => (await import('./offline/recover.ts')).recover))
  program
    .command('version')
    .description('Print the versions of the package and of Node.js; -o json for all details.')
    .action(run(async () => (await import('./commands/version.ts')).version))
}

const requestId = (): Option => new Option('--request-id <id>', 'a retry under the same id applies once')
const guard = (): Option =>
  new Option('--guard <revision:key>', 'only while this key exists with this create revision')

function addKeys(program: Command, run: Run): void {
  const data = () => import('./commands/keys.ts')
  program.commandsGroup('Keys:')
  program
    .command('get <KEY>')
    .description('Print the value of a key.')
    .option('--meta', 'with its revisions and time to live')
    .option('--min-revision <n>', 'wait until the node has reached this revision')
    .action(run(async () => (await data()).get))
  program
    .command('put <KEY> <VALUE>')
    .description('Set a key. VALUE is -, for stdin, or @FILE, or the value itself: JSON, or else text.')
    .addOption(new Option('--type <type>', 'what VALUE is').choices(['json', 'text', 'bytes']))
    .option('--ttl <duration>', 'the key expires after this')
    .option('--if-absent', 'only if the key does not exist')
    .option('--if-revision <n>', 'only if this is its revision')
    .addOption(requestId())
    .addOption(guard())
    .action(run(async () => (await data()).put))
  program
    .command('del <KEY...>')
    .description('Delete keys, all at once.')
    .option('--prefix', 'all keys that begin with KEY; asks first')
    .option('--if-revision <n>', 'only if this is its revision')
    .option('--dry-run', 'print what would be deleted')
    .addOption(requestId())
    .addOption(guard())
    .action(run(async () => (await data()).del))
  program
    .command('touch <KEY...>')
    .description('Set the time to live of existing keys.')
    .requiredOption('--ttl <duration>', 'the keys expire after this')
    .addOption(guard())
    .action(run(async () => (await data()).touch))
  program
    .command('ttl <KEY>')
    .description('Show the remaining time to live of a key.')
    .action(run(async () => (await data()).ttl))
  program
    .command('list [PREFIX]')
    .description('List keys and values in order, from one consistent view.')
    .option('--keys-only', 'without values')
    .option('--count', 'print only their number')
    .option('--limit <n>', 'at most this many')
    .option('--after <key>', 'only keys after this one')
    .action(run(async () => (await data()).list))
  program
    .command('txn')
    .description('Run a transaction, given as JSON: { compare, success, failure }.')
    .option('-f, --file <file>', 'the file to read; default stdin')
    .addOption(requestId())
    .addOption(guard())
    .addHelpText('after', TXN)
    .action(run(async () => (await import('./commands/txn.ts')).txn))
  const transfer = () => import('./commands/export-import.ts')
  program
    .command('export [PREFIX]')
    .description('Print keys, values and times to live as lines of JSON, from one consistent view.')
    .option('--after <key>', 'only keys after this one')
    .action(run(async () => (await transfer()).exportKeys))
  program
    .command('import <FILE>')
    .description('Import an export of Concord, Consul or etcd; - is stdin. Refuses keys that exist.')
    .option('--overwrite', 'replace existing keys')
    .addOption(
      new Option('--type <type>', 'of values of Consul and etcd (default text)').choices([
        'json',
        'text',
        'bytes',
      ]),
    )
    .option('--lease-ttl <duration>', 'import keys with a lease of etcd, with this time to live')
    .option('--dry-run', 'check every line, and write nothing')
    .action(run(async () => (await transfer()).importKeys))
}

function addConfig(program: Command, run: Run): void {
  const load = () => import('./commands/config.ts')
  program.commandsGroup('Config and plugins:')
  const config = program
    .command('config')
    .usage('validate|print|explain KEY|schema')
    .helpCommand(false)
    .description('Check, print and explain the config.')
  config
    .command('validate')
    .description('Report every problem of the config, in every mode.')
    .action(run(async () => (await load()).validate))
  config
    .command('print')
    .description('Print the effective config; secrets are hidden.')
    .action(run(async () => (await load()).print))
  config
    .command('explain <KEY>')
    .description('Show where the value of an option comes from.')
    .action(run(async () => (await load()).explainOption))
  config
    .command('schema')
    .description('Print the JSON Schema of the config, for editors.')
    .action(run(async () => (await load()).schema))
}

function addCluster(program: Command, run: Run): void {
  const load = () => import('./commands/cluster.ts')
  program
    .command('members')
    .helpGroup('The cluster:')
    .description('List the members of the cluster, with roles and versions.')
    .action(run(async () => (await load()).members))
  const member = program
    .command('member')
    .helpGroup('The cluster:')
    .usage('add ADDRESS|remove NAME|promote NAME|demote NAME|leave')
    .helpCommand(false)
    .description('Change the members and the voters of the cluster.')
  member
    .command('add <ADDRESS>')
    .description('Add the empty node that listens for peers at ADDRESS, host:port.')
    .action(run(async () => (await load()).add))
  member
    .command('remove <NAME>')
    .description('Remove a member permanently; its node stops.')
    .action(run(async () => (await load()).remove))
  member
    .command('promote <NAME>')
    .description('Turn a learner that has caught up into a voter.')
    .action(run(async () => (await load()).promote))
  member
    .command('demote <NAME>')
    .description('Turn a voter into a learner: it keeps the data and does not vote.')
    .action(run(async () => (await load()).demote))
  member
    .command('leave')
    .description('With autopilot: the node hands its vote over before it stops; waits up to 20 s.')
    .action(run(async () => (await load()).leave))
  const leader = program
    .command('leader')
    .helpGroup('The cluster:')
    .usage('show|transfer [NAME]')
    .helpCommand(false)
    .description('Show the leader, or transfer leadership.')
  leader
    .command('show')
    .description('Show the leader and its term.')
    .action(run(async () => (await load()).leader))
  leader
    .command('transfer [NAME]')
    .description('Transfer leadership to NAME, or to the most up-to-date voter.')
    .action(run(async () => (await load()).transfer))
}

function addPlugins(program: Command, run: Run): void {
  const load = () => import('./commands/plugin.ts')
  const plugin = program
    .command('plugin')
    .usage('list|new NAME|retire NAME')
    .helpCommand(false)
    .description('List, write and retire plugins.')
  plugin
    .command('list')
    .description('The plugins of the config: on or off, and their verbs.')
    .action(run(async () => (await load()).list))
  plugin
    .command('new <NAME>')
    .description('Write the package of a new plugin: concord-plugin-NAME.')
    .action(run(async () => (await load()).create))
  plugin
    .command('retire <NAME>')
    .description('Remove a plugin from the replicated state.')
    .action(run(async () => (await load()).retire))
}

function addTls(program: Command, run: Run): void {
  const load = () => import('./commands/tls.ts')
  const tls = program
    .command('tls')
    .usage('init|issue NAME')
    .helpCommand(false)
    .description('Make certificates for development, for peers and for HTTP.')
  const place = (command: Command, days: string): Command =>
    command
      .option('--dir <DIR>', 'directory of the authority and its certificates', 'tls')
      .option('--days <N>', 'validity in days', days)
  place(tls.command('init'), '3650')
    .description('Create a certificate authority: ca.pem and ca.key.')
    .action(run(async () => (await load()).init))
  place(tls.command('issue <NAME>'), '365')
    .description('Issue a certificate for the node NAME: NAME.pem and NAME.key.')
    .option('--san <NAME...>', 'further DNS names and addresses of the node')
    .action(run(async () => (await load()).issue))
}
