/**
 * A terminal whose bottom part is kept up to date, with lines that scroll above it. Reads single keys, and
 * restores the terminal, whatever ends the process. Also the texts that `concord dev` shows about its nodes.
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
  #height = 0

  /** @param press Is called with what was typed, except for the escape sequences of special keys. */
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

  line(text: string): void {
    this.#draw(`${text}\n`)
  }

  refresh(): void {
    this.#draw('')
  }

  /** Leaves the bottom as it is now. */
  end(): void {
    this.#out.off('resize', this.#redraw)
    this.#in.off('data', this.#press).pause()
    process.off('exit', this.#restore)
    this.#restore()
  }

  /** In one write, so that nothing flickers. A line that would be broken in two is cut. */
  #draw(above: string): void {
    const width = Math.max(1, this.#out.columns - 1)
    const lines = this.#bottom().map((line) => line.slice(0, width))
    const up = this.#height === 0 ? '' : `${ESCAPE}[${this.#height}A`
    this.#out.write(`\r${up}${ESCAPE}[J${above}${lines.join('\n')}\n`)
    this.#height = lines.length
  }
}

export const KEYS: readonly string[] = [
  'number pick a node   k kill   r restart   p pause   c continue',
  'x cut it off   h heal all   t hand leadership to it   q quit',
]

const ROLES = { preCandidate: 'pre-candidate' } as const

/** The state of a node, in a few words. */
function stateOf({ state, facts, isCutOff, exitCode }: NodeView): string {
  const cutOff = isCutOff ? ', cut off' : ''
  if (state === 'ended') return `ended with ${exitCode}${cutOff}`
  if (state !== 'running' || facts === undefined) return `${state}${cutOff}`
  if (!facts.belongs) return `looks for the others${cutOff}`
  return `${ROLES[facts.role as keyof typeof ROLES] ?? facts.role}${cutOff}`
}

/** The line that reports a change of a node. */
export function inWords(node: NodeView): string {
  const term = node.state === 'running' && node.facts?.belongs === true ? ` (term ${node.facts.term})` : ''
  const pid = node.state === 'starting' ? ` (pid ${node.pid})` : ''
  return `${node.name}  ${stateOf(node)}${term}${pid}`
}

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

/** A line for each node and one above them, of at most 76 characters; how far each one lags behind the first. */
export function tableOf({ nodes }: DevCluster, picked: string): string[] {
  const newest = Math.max(0, ...nodes.map(({ facts }) => facts?.commitIndex ?? 0))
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

const WIDTHS = [4, 28, 8, 12, 8, 8]
