/** The difference between two values, line by line, in bounded time and size. */
import { formatOf, textOf } from './text.ts'

export interface DiffLine {
  /** `gap` stands for lines that are left out. */
  readonly kind: 'same' | 'removed' | 'added' | 'gap'
  readonly text: string
}

const CONTEXT_LINES = 3
/** Longer lines are split, so that a change in a large value without line breaks is shown without the rest. */
const PIECES = /[^]{1,500}/gu
const MAX_EDITS = 1000
/** Of consecutive removed or added lines, and of the whole result. */
const MAX_LINES = { run: 100, all: 600 } as const

/** Undefined stands for an absent key. The result is empty if the values are equal. */
export function diffOf(before: unknown, after: unknown): DiffLine[] {
  // Values of different formats are compared as JSON, in which "1" differs from 1, and CRLF from LF.
  const formats = new Set([before, after].filter((value) => value !== undefined).map(formatOf))
  const format = formats.size === 1 ? [...formats][0]! : 'json'
  const linesOf = (value: unknown): string[] =>
    (value === undefined ? [] : textOf(value, format).split('\n')).flatMap((line) => line.match(PIECES) ?? '')
  const [old, now] = [linesOf(before), linesOf(after)]
  return shortened(shortestEdit(old, now) ?? replacement(old, now))
}

interface Run {
  readonly kind: DiffLine['kind']
  readonly lines: string[]
}

/** A path through the edit graph: its last edit, and the equal lines of the old text from `from` to `to` after it. */
interface Path {
  readonly previous: Path | undefined
  readonly edit: DiffLine | undefined
  readonly from: number
  readonly to: number
}

/** Myers' algorithm. Undefined if it takes more than `MAX_EDITS` edits. */
function shortestEdit(old: readonly string[], now: readonly string[]): Run[] | undefined {
  const furthest = new Map<number, Path>()
  for (let edits = 0; edits <= MAX_EDITS; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [left, above] = [furthest.get(diagonal - 1), furthest.get(diagonal + 1)]
      const isRemoval = left !== undefined && (above === undefined || left.to >= above.to)
      const previous = isRemoval ? left : above
      const from = isRemoval ? left.to + 1 : (above?.to ?? 0)
      const text = isRemoval ? old[from - 1] : now[from - diagonal - 1]
      const edit = text === undefined ? undefined : ({ kind: isRemoval ? 'removed' : 'added', text } as const)
      let to = from
      while (to < old.length && old[to] === now[to - diagonal]) to++
      const path = { previous, edit, from, to }
      if (to >= old.length && to - diagonal >= now.length) return runsOf(path, old)
      furthest.set(diagonal, path)
    }
  }
  return undefined
}

function runsOf(last: Path, old: readonly string[]): Run[] {
  const runs: Run[] = []
  for (let path: Path | undefined = last; path !== undefined; path = path.previous) {
    const { edit, from, to } = path
    if (to > from) runs.unshift({ kind: 'same', lines: old.slice(from, to) })
    if (edit === undefined) continue
    if (runs[0]?.kind === edit.kind) runs[0].lines.unshift(edit.text)
    else runs.unshift({ kind: edit.kind, lines: [edit.text] })
  }
  return runs
}

function replacement(old: readonly string[], now: readonly string[]): Run[] {
  let same = 0
  while (same < old.length && old[same] === now[same]) same++
  return [
    { kind: 'same', lines: old.slice(0, same) },
    { kind: 'removed', lines: old.slice(same) },
    { kind: 'added', lines: now.slice(same) },
  ]
}

function shortened(runs: readonly Run[]): DiffLine[] {
  if (runs.every(({ kind }) => kind === 'same')) return []
  const all = runs.flatMap(({ kind, lines }, at): DiffLine[] => {
    const head = kind !== 'same' ? MAX_LINES.run : at === 0 ? 0 : CONTEXT_LINES
    const tail = kind !== 'same' || at === runs.length - 1 ? 0 : CONTEXT_LINES
    const hidden = lines.length - head - tail
    const shown = (from: number, to?: number): DiffLine[] =>
      lines.slice(from, to).map((text) => ({ kind, text }))
    if (hidden < 2) return shown(0)
    const text = `${hidden} ${kind === 'same' ? 'unchanged' : `more ${kind}`} lines`
    return [...shown(0, head), { kind: 'gap', text }, ...shown(head + hidden)]
  })
  if (all.length <= MAX_LINES.all) return all
  return [...all.slice(0, MAX_LINES.all), { kind: 'gap', text: 'further changes are not shown' }]
}
