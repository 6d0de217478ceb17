/**
 * The figures that other pages repeat. Each is a copy of a cell of performance.md, the only place where the published
 * figures are kept. A page marks a copy as `<!--figure:NAME-->2,100<!--/-->`, but never at the start of a line, where
 * Markdown would take the whole line for HTML.
 */
import { globSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

export const ROOT = fileURLToPath(new URL('../../', import.meta.url))
export const PERFORMANCE = 'docs/internals/performance.md'

/** The text of pages, by their path from the root of the repository. */
export type Pages = ReadonlyMap<string, string>

type Cell = readonly [row: string, column: string]

const FIGURES: Readonly<Record<string, Cell>> = {
  'put-1': ['durable put, 1 caller', 'Concord'],
  'put-256': ['durable put, 256 callers', 'Concord'],
  'socket-1': ['by socket: put, 1 caller', 'Concord'],
  'socket-256': ['by socket: put, 256 callers, settled', 'Concord'],
  'socket-256-first': ['by socket: put, 256 callers, first seconds', 'Concord'],
  'voters-1': ['three nodes: put, 1 caller', 'Concord'],
  'voters-256': ['three nodes: put, 256 callers', 'Concord'],
  'postgres-1': ['on PostgreSQL: put, 1 caller', 'Concord'],
  'postgres-64': ['on PostgreSQL: put, 64 callers', 'Concord'],
  'memory-1m': ['process, MiB', '1,000,000'],
  'memory-10m': ['process, MiB', '10,000,000'],
  'restart-1m': ['restart with 1,000,000 keys, in s', 'result'],
  'mirrors-1': ['single writes, per second', '1'],
  'mirrors-200': ['single writes, per second', '200'],
}

export function readPages(): Map<string, string> {
  const paths = globSync(['*.md', 'bench/*.md', 'docs/**/*.md'], { cwd: ROOT })
  return new Map(paths.map((path) => [path.replaceAll('\\', '/'), readFileSync(ROOT + path, 'utf8')]))
}

/**
 * The same pages, with the current figure in each mark.
 * @throws if a mark has an unknown name or no end, or if performance.md does not have its cell exactly once.
 */
export function withQuotes(pages: Pages): Pages {
  const source = pages.get(PERFORMANCE)!
  const quoted = (path: string, text: string): string =>
    text.replaceAll(/<!--figure:([\w-]+)-->([^<\n]*<!--\/-->)?/g, (_, name: string, rest?: string) => {
      const cell = FIGURES[name]
      if (cell === undefined)
        throw new Error(`${path}: found the figure ${name}, expected ${Object.keys(FIGURES).join(', ')}`)
      if (rest === undefined) throw new Error(`${path}: the figure ${name} does not end with <!--/-->`)
      return `<!--figure:${name}-->${figureAt(source, cell)}<!--/-->`
    })
  return new Map([...pages].map(([path, text]) => [path, quoted(path, text)]))
}

/** The rows with this title in all tables of a page. Each cell comes with the head of its column. */
export const rowsOf = (page: string, title: string): [column: string, cell: string][][] =>
  (page.match(/(?:^\|.*\n)+/gm) ?? []).flatMap((table) => {
    const [head, ...rows] = table.trim().split('\n').map(cellsOf)
    return rows
      .filter(([first]) => first === title)
      .map((row) => row.map((cell, at): [string, string] => [head![at]!, cell.replaceAll('*', '')]))
  })

function figureAt(page: string, [row, column]: Cell): string {
  const found = rowsOf(page, row).flatMap((cells) => new Map(cells).get(column) ?? [])
  if (found.length === 1 && found[0] !== '') return found[0]!
  throw new Error(
    `${PERFORMANCE}: expected one figure in row "${row}" and column "${column}", found ${JSON.stringify(found)}`,
  )
}

const cellsOf = (line: string): string[] =>
  line
    .split('|')
    .slice(1, -1)
    .map((cell) => cell.trim())
