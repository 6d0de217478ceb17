/**
 * The terminal display of `concord dev`, the command that runs a trial cluster on the developer's machine.
 *
 * The user needs to see both what has happened and how the nodes are doing now. So messages scroll up as usual, while a
 * live table of the nodes stays below them. A terminal can only do that by redrawing. For each update, `Screen` erases
 * the table, prints the new message if there is one, and prints the table again. It also reads key presses.
 *
 * The functions after `Screen` describe the nodes: as a message, as JSON, and as the table. They read these fields of a
 * node's `NodeView`:
 * - `state` describes the node's process, such as `running` or `paused`.
 * - `facts` is the node's latest report about itself. It includes the node's role, such as leader or follower, and its
 *   term, a number that rises with each election. It is undefined before the first report and after the process exits.
 */
import type { ReadStream, WriteStream } from 'node:tty'
import type { DevCluster, NodeView } from './cluster.ts'

const ESCAPE = '\u001b'

export class Screen {
  readonly #in: ReadStream
  readonly #out: WriteStream
  readonly #bottom: () => readonly string[]
  readonly #restore = (): void => void this.#in.setRawMode(false)
  readonly #redraw = (): void => this.#draw('')
  readonly #press: (text: string) => void
  /** The number of lines that the bottom part had when it was last drawn. */
  #height = 0

  /**
   * Puts the terminal into raw mode, in which each key arrives at once, without Enter. The normal mode is restored by
   * `end`, or when the process exits.
   *
   * @param bottom Returns the lines that stay at the bottom. It is called for each redraw.
   * @param press Is called with what was typed, except for the escape sequences of special keys such as the arrows.
   */
  constructor(
    input: ReadStream,
    output: WriteStream,
    bottom: () => readonly string[],
    press: (text: string) => void,
  ) {
    this.#in = input
    this.#out = output
    this.#bottom = bottom
    this.#press = (text) => {
      if (!text.startsWith(ESCAPE)) press(text)
    }
    process.on('exit', this.#restore)
    input.setRawMode(true).setEncoding('utf8').on('data', this.#press)
    output.on('resize', this.#redraw)
  }

  /** Prints a message above the bottom part. */
  line(text: string): void {
    this.#draw(`${text}\n`)
  }

  refresh(): void {
    this.#draw('')
  }

  /** Stops reading keys and following resizes, and restores the terminal. The bottom part stays visible as it is. */
  end(): void {
    this.#out.off('resize', this.#redraw)
    this.#in.off('data', this.#press).pause()
    process.off('exit', this.#restore)
    this.#restore()
  }

  /**
   * Erases the bottom part, prints `above` in its place, and prints the current bottom part below that. All of this is
   * one write, so that nothing flickers.
   */
  #draw(above: string): void {
    // Shorten lines that are too long. A line that wrapped would take two rows, and `#height` would then be wrong.
    const width = Math.max(1, this.#out.columns - 1)
    const lines = this.#bottom().map((line) => line.slice(0, width))
    // `ESC [ n A` moves the cursor up n rows. `ESC [ J` erases from the cursor to the end of the screen.
    const up = this.#height === 0 ? '' : `${ESCAPE}[${this.#height}A`
    this.#out.write(`\r${up}${ESCAPE}[J${above}${lines.join('\n')}\n`)
    this.#height = lines.length
  }
}

/** The help text that lists the keys. It is shown below the table. */
export const KEYS: readonly string[] = [
  'number pick a node   k kill   r restart   p pause   c continue',
  'x cut it off   h heal all   t hand leadership to it   q quit',
]

/** The roles that are spelled differently for the user. Other roles are shown as they are. */
const ROLES = { preCandidate: 'pre-candidate' } as const

/**
 * Describes a node in a few words, such as `leader`, `paused` or `follower, cut off`. A node is cut off while the user
 * has blocked its traffic with the other nodes.
 */
function stateOf({ state, facts, isCutOff, exitCode }: NodeView): string {
  const cutOff = isCutOff ? ', cut off' : ''
  // `ended` means that the process has exited without being told to.
  if (state === 'ended') return `ended with ${exitCode}${cutOff}`
  if (state !== 'running' || facts === undefined) return `${state}${cutOff}`
  // The node runs, but does not belong to a cluster yet.
  if (!facts.belongs) return `looks for the others${cutOff}`
  return `${ROLES[facts.role as keyof typeof ROLES] ?? facts.role}${cutOff}`
}

/** Returns the message that is printed when a node has changed, such as `n2  follower (term 3)`. */
export function inWords(node: NodeView): string {
  const term = node.state === 'running' && node.facts?.belongs === true ? ` (term ${node.facts.term})` : ''
  const pid = node.state === 'starting' ? ` (pid ${node.pid})` : ''
  return `${node.name}  ${stateOf(node)}${term}${pid}`
}

/** Returns the object that is printed instead of that message if the output is JSON. */
export function asRecord({ name, state, isCutOff, pid, facts, exitCode }: NodeView): object {
  return {
    event: 'node',
    node: name,
    state,
    cutOff: isCutOff,
    pid: pid ?? null,
    role: facts?.role ?? null,
    term: facts?.term ?? null,
    exitCode: exitCode ?? null,
  }
}

/**
 * Returns the lines of the table: a heading, and a row for each node. The row of `picked`, the node on which the keys
 * act, begins with `>`. A line has 75 characters, unless a value is too wide for its column.
 *
 * The nodes share a log of numbered entries. An entry is committed once a majority has stored it, and each node then
 * applies it to its own data. The column `applied` shows the last entry that a node has applied. `lag` shows how far
 * that is behind the highest committed entry that any node reports. For example, if the leader has committed entry 120
 * and n2 has applied entry 100, the lag of n2 is 20.
 */
export function tableOf({ nodes }: DevCluster, picked: string): string[] {
  const newest = Math.max(0, ...nodes.map(({ facts }) => facts?.commitIndex ?? 0))
  // The first two columns are text and are aligned left. The others are numbers and are aligned right.
  const row = (mark: string, cells: readonly string[]): string =>
    `${mark} ${cells.map((cell, at) => (at < 2 ? cell.padEnd(WIDTHS[at]!) : cell.padStart(WIDTHS[at]!))).join(' ')}`
  return [
    row(' ', ['node', 'state', 'term', 'applied', 'lag', 'pid']),
    ...nodes.map((node) => {
      const { name, facts, pid } = node
      const numbers =
        facts === undefined
          ? ['', '', '']
          : [facts.term, facts.appliedIndex, newest - facts.appliedIndex].map(String)
      return row(name === picked ? '>' : ' ', [name, stateOf(node), ...numbers, String(pid ?? '')])
    }),
  ]
}

/** The width of each column of the table, in characters. */
const WIDTHS = [4, 28, 8, 12, 8, 8]
