/**
 * The command `concord dev`, which lets a developer see how a cluster copes with failures. It runs several nodes on
 * this machine, named n1, n2 and so on. The user presses a digit to pick a node, and then a letter to kill, restart,
 * pause or isolate it. For example, `2` followed by `k` kills n2.
 *
 * This file is the user interface. It turns key presses into calls of a `DevCluster`, which runs each node in a child
 * process, and it prints what has changed. The output takes one of three forms:
 * - On a terminal, each change prints a line, and a live table of the nodes stays below these lines.
 * - Without a terminal, there are only the lines. The same keys are read from stdin, so a script can send them.
 * - If the user has chosen an output format other than `table`, each change is printed as JSON. The field `event` of
 *   each record is `node`, `leader` or `ready`. The record `ready` comes once, and lists the `nodes`.
 */
import { fileURLToPath } from 'node:url'
import { relative, resolve } from 'node:path'
import { inShell } from '../../../core/base/hints.ts'
import { locateConfig } from '../../config/load/locate.ts'
import { DevCluster, type NodeView } from '../../dev/cluster.ts'
import { type DevDirectory, takeDirectory } from '../../dev/directory.ts'
import { asRecord, inWords, KEYS, Screen, tableOf } from '../../dev/screen.ts'
import { VERSION } from '../../../engine/helpers/version.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { type Cli, directoryIn } from '../cli.ts'
import { exitWhenPipeCloses } from '../exit.ts'
import { COMMAND, EXIT, invalidValue, nodeExitCodeOf, sentenceOf } from '../failure.ts'
import { SAME_SIGNAL_MS, SIGNALS, watchNpm } from '../npm.ts'
import { facts } from '../text.ts'

interface Options {
  readonly nodes?: string | undefined
  readonly dir?: string | undefined
  readonly fresh?: boolean | undefined
}

/**
 * Runs the cluster until the user quits, and resolves with the exit code. The directory with the nodes' data and logs
 * is locked meanwhile, so that a second `concord dev` cannot use it.
 */
export async function dev(cli: Cli, options: Options): Promise<number> {
  const count = options.nodes === undefined ? undefined : countOf(options.nodes)
  exitWhenPipeCloses()
  let directory: DevDirectory | undefined
  try {
    const dir = resolve(directoryIn(options.dir, '--dir') ?? '.concord-dev')
    directory = await takeDirectory(dir, count, options.fresh === true)
    const file = cli.config === undefined ? await locateConfig(process.cwd()) : resolve(cli.config)
    return await new DevSession(cli, directory).run(file)
  } catch (error) {
    process.stderr.write(`${sentenceOf(error, { verb: 'dev' })}\n`)
    return nodeExitCodeOf(error)
  } finally {
    await directory?.lock.release()
  }
}

function countOf(text: string): number {
  if (/^[1-9]$/.test(text)) return Number(text)
  throw invalidValue('--nodes', text, 'a number from 1 to 9')
}

/** The entry module of a node's process: `.ts` in the source, `.js` in the build. */
const MODULE = fileURLToPath(new URL(import.meta.url.replace(/dev(\.[jt]s)$/, 'dev-node$1')))

/** One run of the command, from the start of the nodes until all of them have stopped. */
class DevSession {
  readonly #cli: Cli
  readonly #directory: DevDirectory
  readonly #names: readonly string[]
  readonly #isJson: boolean
  /** Resolved by `#end`. `run` waits for it, and then stops the nodes. */
  readonly #quit = Promise.withResolvers<void>()
  /** The text that described each node at its last change, by the node's name. */
  readonly #shown = new Map<string, string>()
  /** The text that described the leader at its last change. It is empty until there has been a leader. */
  #shownLeader = ''
  /** The name of the node on which the letter keys act. */
  #picked: string
  #cluster!: DevCluster
  /** The live table. It is undefined without a terminal, and for JSON output. */
  #screen: Screen | undefined
  /** Whether the start has succeeded. It is set the first time that all nodes are ready and know the same leader. */
  #wasReady = false
  #isQuitting = false
  /** The exit code of the command, if a node has failed before the start had succeeded. */
  #failure: number | undefined

  constructor(cli: Cli, directory: DevDirectory) {
    this.#cli = cli
    this.#directory = directory
    this.#names = Array.from({ length: directory.count }, (_, at) => `n${at + 1}`)
    this.#picked = this.#names[0]!
    this.#isJson = cli.isOutputChosen && cli.output !== 'table'
  }

  /** @param file the user's config file, or undefined if there is none. */
  async run(file: string | undefined): Promise<number> {
    const { dir } = this.#directory
    const mode = this.#cli.mode ?? (process.env['NODE_ENV'] || 'development')
    const options = { names: this.#names, dir, module: MODULE, file, mode }
    const cluster = (this.#cluster = await DevCluster.open(options, systemPorts, {
      changed: () => this.#changed(),
      note: (message) => this.#note(message),
      failed: (name, sentence) => this.#failed(name, sentence),
    }))
    this.#printWelcome(file)
    this.#listen()
    const stopListening = this.#handleSignals()
    for (const name of this.#names) cluster.start(name)
    await this.#quit.promise
    await cluster.close()
    stopListening()
    this.#screen?.end()
    process.stdin.destroy()
    return this.#failure ?? cluster.nodes.find(({ exitCode }) => exitCode)?.exitCode ?? EXIT.ok
  }

  // ------------------------------------------------------------------------------------------- in

  /** Begins to read key presses, and shows the live table if the terminal and the output format allow it. */
  #listen(): void {
    const { stdin, stdout } = process
    if (stdin.isTTY && stdout.isTTY && !this.#isJson) {
      const bottom = () => ['', ...tableOf(this.#cluster, this.#picked), ...KEYS]
      this.#screen = new Screen(stdin, stdout, bottom, (text) => this.#press(text))
    } else {
      stdin.setEncoding('utf8').on('data', (text: string) => this.#press(text))
    }
  }

  /**
   * Calls `#end` when a signal arrives, or when the npm process that started this command has exited. Returns a
   * function that stops watching for both.
   */
  #handleSignals(): () => void {
    let sinceMs: number | undefined
    const onSignal = (): void => {
      const nowMs = systemPorts.clock.monotonicMs()
      // Under npx, one Ctrl-C arrives twice, from the terminal and from npm. Ignore a signal that closely follows the
      // first one, because a second call of `#end` would kill the nodes.
      if (sinceMs === undefined || nowMs - sinceMs > SAME_SIGNAL_MS) this.#end()
      sinceMs ??= nowMs
    }
    for (const signal of Object.keys(SIGNALS)) process.on(signal, onSignal)
    const unwatch = watchNpm(() => {
      if (!this.#isQuitting) this.#end()
    })
    return () => {
      unwatch()
      for (const signal of Object.keys(SIGNALS)) process.off(signal, onSignal)
    }
  }

  #press(text: string): void {
    for (const key of text) this.#do(key)
    this.#screen?.refresh()
  }

  #do(key: string): void {
    const cluster = this.#cluster
    const name = this.#picked
    switch (key) {
      case 'k':
        return cluster.kill(name)
      case 'r':
        return cluster.start(name)
      case 'p':
        return cluster.pause(name)
      case 'c':
        return cluster.resume(name)
      case 'x':
        return this.#try(cluster.cutOff(name))
      case 'h':
        return this.#try(cluster.heal())
      case 't':
        return cluster.transfer(name)
      // `q`, Ctrl-C and Ctrl-D quit.
      case 'q':
      case '\u0003':
      case '\u0004':
        return this.#end()
    }
    const picked = this.#names[Number(key) - 1]
    if (/\d/.test(key) && picked !== undefined) this.#picked = picked
    else if (/\S/.test(key)) this.#note(`unknown key ${JSON.stringify(key)}. ${KEYS.join('   ')}`)
  }

  /** Lets `work` run in the background, and shows its error if it fails. */
  #try(work: Promise<void>): void {
    work.catch((error: Error) => this.#note(error.message))
  }

  /** Quits. The first call lets the nodes finish their calls and stop, as on SIGTERM. A second call kills them. */
  #end(): void {
    if (this.#isQuitting) return this.#cluster.killAll()
    this.#isQuitting = true
    this.#note('the nodes are finishing calls in progress, then they stop')
    this.#quit.resolve()
  }

  // ------------------------------------------------------------------------------------------ out

  #line(text: string): void {
    if (this.#screen === undefined) this.#cli.line(text)
    else this.#screen.line(text)
  }

  /** Prints a message for the user. Without the live table it goes to stderr, so that stdout has only the data. */
  #note(text: string): void {
    if (this.#screen === undefined) this.#cli.hint(text)
    else this.#screen.line(text)
  }

  #printWelcome(file: string | undefined): void {
    const { dir, isNew, count } = this.#directory
    if (this.#isJson) return
    this.#line(`Concord ${VERSION}: ${count} ${count === 1 ? 'node' : 'nodes'} on this machine`)
    const dataNote = isNew ? 'new; kept for the next run' : 'from the last run; --fresh starts empty'
    this.#line(
      facts([
        ['  data', `${this.#short(dir)}/n1 and so on  (${dataNote})`],
        ['  logs', `${this.#short(dir)}/n1.log and so on`],
        ['  config', file === undefined ? 'none: all defaults' : this.#short(file)],
      ]),
    )
  }

  /**
   * Prints what has changed since the last call. `DevCluster` calls this whenever it learns something about a node.
   * Nodes also report at regular intervals, so often nothing has changed.
   */
  #changed(): void {
    for (const node of this.#cluster.nodes) {
      const words = inWords(node)
      const isKnown = this.#shown.get(node.name) ?? `${node.name}  stopped`
      if (words === isKnown) continue
      this.#shown.set(node.name, words)
      if (this.#isJson) this.#cli.json(asRecord(node))
      else this.#line(words)
    }
    this.#showLeader()
    // The state `ended` means that a node's process has exited without being told to. If that happens during the start,
    // give up and quit with the node's exit code.
    const ended = this.#cluster.nodes.find(({ state }) => state === 'ended')
    if (ended !== undefined && !this.#wasReady && !this.#isQuitting) {
      this.#failure = ended.exitCode
      this.#end()
    }
    this.#screen?.refresh()
  }

  /** Prints the leader if it has changed. Also notices when the start has succeeded, and then calls `#announce`. */
  #showLeader(): void {
    const { leader, nodes } = this.#cluster
    const words = leader === undefined ? 'no leader' : `${leader.name} leads (term ${leader.term})`
    // Do not print "no leader" before the first election.
    const hasChanged = words !== this.#shownLeader && (leader !== undefined || this.#shownLeader !== '')
    if (hasChanged && !this.#isQuitting) {
      this.#shownLeader = words
      if (this.#isJson)
        this.#cli.json({ event: 'leader', leader: leader?.name ?? null, term: leader?.term ?? null })
      else this.#line(words)
    }
    if (this.#wasReady || leader === undefined) return
    if (!nodes.every(({ facts: nodeFacts }) => nodeFacts?.ready === true && nodeFacts.leader === leader.name))
      return
    this.#wasReady = true
    this.#announce()
  }

  /** Tells the user that the cluster is ready. Lists the nodes' ports and web consoles, and some commands to try. */
  #announce(): void {
    const { nodes } = this.#cluster
    if (this.#isJson) {
      const all = nodes.map(({ name, pid, ports, console: page }) => ({
        name,
        pid,
        data: this.#cluster.dataOf(name),
        ports,
        console: page !== undefined && 'url' in page ? page.url : null,
      }))
      return this.#cli.json({ event: 'ready', nodes: all })
    }
    const last = this.#names.at(-1)!
    const ports = nodes.flatMap(({ name, ports: pluginPorts }) =>
      Object.entries(pluginPorts).map(
        ([plugin, port]) => [`  ${name}`, `${plugin} on port ${port}`] as const,
      ),
    )
    const at = (name: string): string => inShell(this.#short(this.#cluster.dataOf(name)))
    this.#line('ready')
    this.#line(
      facts([
        ...ports,
        ...consoleLines(nodes),
        ['  try', `${COMMAND} put hello world --data ${at(this.#names[0]!)}`],
        ['', `${COMMAND} get hello --data ${at(last)}`],
        ['', `${COMMAND} members --data ${at(last)}`],
      ]),
    )
  }

  /**
   * Reports the error with which a node has failed. During the start, only the first error is printed. The nodes have
   * the same config, so an error in it would otherwise be printed once for each node.
   */
  #failed(name: string, sentence: string): void {
    if (this.#wasReady) return this.#note(`${name}: ${sentence}`)
    if (!this.#isQuitting && this.#failure === undefined) process.stderr.write(`${sentence}\n`)
    this.#failure ??= EXIT.unexpected
  }

  /** Returns the path relative to the working directory, if that is shorter. */
  #short(path: string): string {
    const here = relative(process.cwd(), path)
    return here !== '' && here.length < path.length ? here : path
  }
}

/**
 * Returns a row with the URL of each node's web console, or with the reason why the console is off. Equal rows are
 * merged, because the nodes have the same config and so give the same reason.
 */
function consoleLines(nodes: readonly NodeView[]): (readonly [string, string])[] {
  const texts = nodes.flatMap(({ name, console: page }) =>
    page === undefined ? [] : 'url' in page ? `${page.url}  (${name})` : `off: ${page.off}`,
  )
  return [...new Set(texts)].map((text, at) => [at === 0 ? '  console' : '', text])
}
