/**
 * Declares the built-in verbs of the `concord` command to commander, with their arguments, flags and help texts. A verb
 * is a subcommand, such as `put` in `concord put KEY VALUE`. Plugins add their own verbs elsewhere. `createProgram` in
 * program.ts calls this file, and declares the flags that all verbs share.
 *
 * The code that does a verb's work is its action. Each action is imported only when its verb runs, so that parsing a
 * command line does not load the code of all verbs.
 */
import { Argument, type Command, Option } from 'commander'
import type { Cli } from './cli.ts'
import { COMMAND } from './failure.ts'
import { acceptEmpty } from './missing-values.ts'

/** The exit code that an action returns. Returning nothing means 0. */
export type Outcome = number | void
/** Does the work of a verb. `given` is the arguments of the verb, followed by an object with its own flags. */
export type Action = (cli: Cli, ...given: never[]) => Promise<Outcome>

/** Takes a function that imports an action, and returns the handler that commander calls to run the verb. */
type Run = (load: () => Promise<Action>) => (...given: unknown[]) => Promise<void>

const TXN = `
This example takes a lock for 30 seconds if the lock is free. Revision 0 means
that the key does not exist.

  ${COMMAND} txn <<'END'
  { "compare": [{ "key": "lock", "revision": 0 }],
    "success": [{ "op": "put", "key": "lock", "value": "me", "ttl": 30 }],
    "failure": [{ "op": "get", "key": "lock" }] }
  END

The operations are get, put, delete, touch and increment. If a condition in
compare does not hold, the exit code is 6.`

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
    .description('Run a node in the foreground. Ctrl-C stops it.')
    .option(
      '--accept-loss',
      'let this node vote even though a power loss may have erased its latest writes, or start without an old write on which a plugin now fails; pass it for one start only',
    )
    .action(run(async () => (await import('./commands/start.ts')).start))
  program
    .command('dev')
    .summary('Run a test cluster on this machine.')
    .description(
      'Run a test cluster on this machine. You can press keys to make its nodes fail, and watch what happens.',
    )
    .option('--nodes <n>', 'the number of nodes, 1 to 9 (default 3)')
    .option('--dir <path>', 'data directory (default .concord-dev)')
    .option('--fresh', 'delete the existing data first')
    .action(run(async () => (await import('./commands/dev.ts')).dev))
  program
    .command('init')
    .description('Write a concord.config.ts that you can start from.')
    .addOption(
      new Option(
        '--plugins <names>',
        'turn on these plugins (such as http,auth, or all), and print which packages to install',
      )
        .argParser((names, before: string | undefined) =>
          before === undefined ? names : `${before},${names}`,
        )
        .conflicts('template'),
    )
    .addOption(
      new Option('--template <name>', 'write deployment files into ./deploy instead of a config').choices([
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
    .summary('Check whether the cluster can serve calls.')
    .description(
      'Check whether the cluster can serve calls. The exit code is 0 if it can, and 5 if no node can be reached. It is 7 if the node has no leader, or cannot reach a majority of the cluster or its PostgreSQL database.',
    )
    .option('--live', 'check only whether the node responds')
    .action(run(async () => (await import('./commands/health.ts')).health))
  program
    .command('snapshot')
    .summary('Take a snapshot of the node now.')
    .description(
      'Save the data of the node as a snapshot now, and delete the older part of its log of writes.',
    )
    .action(run(async () => (await import('./commands/cluster.ts')).snapshot))
  program
    .command('doctor')
    .summary('Check the setup for problems.')
    .description(
      'Check the config, the certificates, the members, the clocks and the disk. The exit code is 9 if a check fails.',
    )
    .action(run(async () => (await import('./commands/doctor.ts')).doctor))
  program
    .command('bench [KIND]')
    .summary('Measure the throughput and latency of the node.')
    .description(
      'Measure the throughput and latency of the node with a short load test. KIND is put, get or mixed (the default). The test uses keys of its own, and deletes them afterwards.',
    )
    .option('--duration <duration>', 'how long the test runs (default 10s)')
    .option('--clients <n>', 'the number of concurrent callers, 1 to 256 (default 16)')
    .option('--value-size <bytes>', 'the size of each value (default 256)')
    .action(run(async () => (await import('./commands/bench.ts')).bench))
  program
    .command('fsck [DIR]')
    .summary('Check the data files of a stopped node.')
    .description(
      'Check that the data files of a stopped node are undamaged, and that the data in them can be loaded.',
    )
    .option('--no-load', 'only check the files, and do not load their data into memory')
    .action(run(async () => (await import('./offline/fsck.ts')).fsck))
  program
    .command('recover [DIR]')
    .summary('Start a new cluster from one surviving member.')
    .description(
      'Turn one surviving member into a new cluster. Use this only if a majority of the voting members is lost for good. The command asks for confirmation first.',
    )
    .option('--unasked', 'continue even if the command cannot check that the other members are down')
    .action(run(async () => (await import('./offline/recover.ts')).recover))
  program
    .command('version')
    .summary('Print the versions of Concord and Node.js.')
    .description('Print the versions of Concord and Node.js. Add -o json to see all details.')
    .action(run(async () => (await import('./commands/version.ts')).version))
}

/** Collects the values of an option that may be repeated. */
export const gathered = (text: string, before: readonly string[] = []): string[] => [...before, text]

const requestId = (): Option =>
  new Option(
    '--request-id <id>',
    'a unique id of your choice; if you retry with the same id, the write is applied only once',
  )
const valueType = (description: string): Option =>
  new Option('--type <type>', description).choices(['json', 'text', 'bytes'])
const guard = (): Option =>
  new Option(
    '--guard <revision:key>',
    'write only if the guard key still exists and was created at this revision; under concord lock, pass $CONCORD_LOCK_GUARD',
  ).argParser(gathered)
const listedPrefix = (): Argument => acceptEmpty(new Argument('[PREFIX]'))

function addKeys(program: Command, run: Run): void {
  const data = () => import('./commands/keys.ts')
  program.commandsGroup('Keys:')
  program
    .command('get <KEY>')
    .description('Print the value of a key.')
    .option('--meta', 'also print the revisions and the time to live of the key')
    .option('--min-revision <n>', 'wait until the node has reached this revision')
    .action(run(async () => (await data()).get))
  program
    .command('put <KEY>')
    .addArgument(acceptEmpty(new Argument('<VALUE>')))
    .summary('Set the value of a key.')
    .description(
      'Set the value of a key. VALUE is stored as JSON if it is valid JSON, and otherwise as text (or as bytes, if it is not UTF-8). Pass @FILE to read the value from a file, or - to read it from stdin.',
    )
    .addOption(valueType('store VALUE as this type'))
    .option('--ttl <duration>', 'let the key expire after this time')
    .option('--if-absent', 'write only if the key does not exist')
    .option('--if-revision <n>', 'do this only if the key is still at this revision')
    .addOption(requestId())
    .addOption(guard())
    .action(run(async () => (await data()).put))
  program
    .command('del [KEY...]')
    .summary('Delete keys.')
    .description(
      'Delete the given keys in one atomic write. With --prefix or --all, the keys are deleted in several batches.',
    )
    .option('--prefix', 'delete all keys that begin with KEY, after asking for confirmation')
    .addOption(new Option('--all', 'delete every key, after asking for confirmation').conflicts('prefix'))
    .option('--if-revision <n>', 'do this only if the key is still at this revision')
    .option('--dry-run', 'print what would be deleted, and delete nothing')
    .addOption(requestId())
    .addOption(guard())
    .action(run(async () => (await data()).del))
  program
    .command('touch <KEY...>')
    .description('Set the time to live of existing keys.')
    .requiredOption('--ttl <duration>', 'let the keys expire after this time')
    .addOption(guard())
    .action(run(async () => (await data()).touch))
  program
    .command('ttl <KEY>')
    .description('Show the remaining time to live of a key.')
    .action(run(async () => (await data()).ttl))
  program
    .command('list')
    .addArgument(listedPrefix())
    .summary('List keys and their values.')
    .description(
      'List keys and their values, sorted by key. The list shows the data as it was at one moment.',
    )
    .option('--keys-only', 'print the keys without their values')
    .option('--count', 'print only the number of keys')
    .option('--limit <n>', 'print at most this many keys')
    .option('--after <key>', 'start after this key')
    .action(run(async () => (await data()).list))
  program
    .command('txn')
    .summary('Run a transaction that is given as JSON.')
    .description(
      'Run a transaction that is given as JSON: { compare, success, failure }. If all conditions in compare hold, the operations in success run. Otherwise the operations in failure run.',
    )
    .option('-f, --file <file>', 'read the transaction from this file instead of stdin')
    .addOption(requestId())
    .addOption(guard())
    .addHelpText('after', TXN)
    .action(run(async () => (await import('./commands/txn.ts')).txn))
  const transfer = () => import('./commands/export-import.ts')
  program
    .command('export')
    .addArgument(listedPrefix())
    .summary('Export keys as lines of JSON.')
    .description(
      'Print each key with its value and its time to live as one line of JSON. The export shows the data as it was at one moment.',
    )
    .option('--after <key>', 'start after this key')
    .action(run(async () => (await transfer()).exportKeys))
  program
    .command('import <FILE>')
    .summary('Import keys from Concord, Consul or etcd.')
    .description(
      'Import keys from a file that was exported from Concord, Consul or etcd. Pass - as FILE to read from stdin. Keys that already exist are refused, unless you pass --overwrite.',
    )
    .option('--overwrite', 'replace existing keys')
    .addOption(valueType('store the values from Consul or etcd as this type (default text)'))
    .option(
      '--lease-ttl <duration>',
      'also import keys that have a lease in etcd, and give them this time to live',
    )
    .option('--dry-run', 'check every line, and write nothing')
    .action(run(async () => (await transfer()).importKeys))
}

/** Declares a verb that only holds further verbs, such as `config` in `concord config print`. */
const parentVerb = (program: Command, name: string, usage: string): Command =>
  program.command(name).usage(usage).helpCommand(false)

function addConfig(program: Command, run: Run): void {
  const load = () => import('./commands/config.ts')
  program.commandsGroup('Config and plugins:')
  const config = parentVerb(program, 'config', 'validate|print|explain KEY|schema').description(
    'Check, print and explain the config.',
  )
  config
    .command('validate')
    .summary('Report every problem in the config.')
    .description(
      'Report every problem in the config, including its sections for other modes, such as production.',
    )
    .action(run(async () => (await load()).validate))
  config
    .command('print')
    .description('Print the config that is in effect, with secrets hidden.')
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
  const member = parentVerb(program, 'member', 'add ADDRESS|remove NAME|promote NAME|demote NAME|leave')
    .helpGroup('The cluster:')
    .description('Change the members and the voters of the cluster.')
  member
    .command('add <ADDRESS>')
    .summary('Add a new node to the cluster.')
    .description(
      'Add a running node that has no data yet to the cluster. ADDRESS is the host:port on which that node listens for other members.',
    )
    .action(run(async () => (await load()).add))
  member
    .command('remove <NAME>')
    .description('Remove a member permanently. The removed node stops.')
    .action(run(async () => (await load()).remove))
  member
    .command('promote <NAME>')
    .summary('Give a member a vote.')
    .description(
      'Give a vote to a learner, which is a member that has the data but does not vote. The learner must have caught up with the leader.',
    )
    .action(run(async () => (await load()).promote))
  member
    .command('demote <NAME>')
    .summary('Take the vote away from a member.')
    .description(
      'Take the vote away from a member. It becomes a learner, which keeps a copy of the data but does not vote.',
    )
    .action(run(async () => (await load()).demote))
  member
    .command('leave')
    .summary("Hand over the node's vote before you stop it.")
    .description(
      'Make the node hand over its vote, so that you can stop it safely. This needs the plugin autopilot. The command waits up to 20 seconds, unless you pass --timeout.',
    )
    .action(run(async () => (await load()).leave))
  const leader = parentVerb(program, 'leader', 'show|transfer [NAME]')
    .helpGroup('The cluster:')
    .description('Show the leader, or transfer leadership.')
  leader
    .command('show')
    .summary('Show the leader and its term.')
    .description('Show which member is the leader, and its term (a number that rises with each election).')
    .action(run(async () => (await load()).leader))
  leader
    .command('transfer [NAME]')
    .summary('Make another member the leader.')
    .description(
      'Make the member NAME the leader. Without NAME, the voting member that is most up to date becomes the leader.',
    )
    .action(run(async () => (await load()).transfer))
}

function addPlugins(program: Command, run: Run): void {
  const load = () => import('./commands/plugin.ts')
  const plugin = parentVerb(program, 'plugin', 'list|new NAME|retire NAME').description(
    'List, write and retire plugins.',
  )
  plugin
    .command('list')
    .summary('List the available plugins.')
    .description(
      'List the available plugins, whether the config turns them on, and the commands that they add.',
    )
    .action(run(async () => (await load()).list))
  plugin
    .command('new <NAME>')
    .summary('Create the package for a new plugin.')
    .description('Create a package named concord-plugin-NAME as a starting point for your own plugin.')
    .action(run(async () => (await load()).create))
  plugin
    .command('retire <NAME>')
    .summary("Remove a plugin's state from the store.")
    .description(
      "Remove a plugin's part of the replicated state, so that you can turn the plugin off. The keys that the plugin has written are kept.",
    )
    .action(run(async () => (await load()).retire))
}

function addTls(program: Command, run: Run): void {
  const load = () => import('./commands/tls.ts')
  const tls = parentVerb(program, 'tls', 'init|issue NAME')
    .summary('Create TLS certificates for development.')
    .description(
      'Create TLS certificates for development. You can use them between the members of a cluster, and for HTTP.',
    )
  const place = (command: Command, days: string): Command =>
    command
      .option('--dir <DIR>', 'directory of the authority and its certificates', 'tls')
      .option('--days <N>', 'how many days the certificate is valid', days)
  place(tls.command('init'), '3650')
    .description('Create a certificate authority in ca.pem and ca.key.')
    .action(run(async () => (await load()).init))
  place(tls.command('issue <NAME>'), '365')
    .summary('Issue a certificate for the node NAME.')
    .description('Issue a certificate for the node NAME, and write it to NAME.pem and NAME.key.')
    .option('--san <NAME...>', 'more DNS names and IP addresses for which the certificate is valid')
    .action(run(async () => (await load()).issue))
}
