/**
 * Computes the difference between two values of a key, which the web console shows in the key's history and in its
 * editor. A value can be large, so both the work and the size of the result are limited. There are three steps:
 *
 * 1. `diffOf` turns each value into lines of text.
 * 2. `shortestEdit` finds the fewest edits that turn the old lines into the new ones. An edit removes or adds one line.
 *    If that takes too many edits, `replacement` gives a cruder answer.
 * 3. `shortened` leaves out most unchanged lines, and cuts long changes short.
 */
import { formatOf, textOf } from './text.ts'

export interface DiffLine {
  /** `gap` stands for lines that are left out. */
  readonly kind: 'same' | 'removed' | 'added' | 'gap'
  readonly text: string
}

/** How many unchanged lines are shown before and after a change. */
const CONTEXT_LINES = 3
/**
 * Splits a line into pieces of up to 500 characters, which are then compared like lines. That way, unchanged parts can
 * be left out even if a large value has no line breaks.
 */
const PIECES = /[^]{1,500}/gu
const MAX_EDITS = 1000
/** At most `run` consecutive removed or added lines are shown, and at most `all` lines in the whole result. */
const MAX_LINES = { run: 100, all: 600 } as const

/** Returns the lines to show, or none if the values are equal. Pass undefined for a key that does not exist. */
export function diffOf(before: unknown, after: unknown): DiffLine[] {
  // A value is shown as plain text with LF line breaks, as plain text with CRLF, or as JSON. If the two values need
  // different formats, compare both as JSON. As plain text, "1" would look like 1, and CRLF like LF.
  const formats = new Set([before, after].filter((value) => value !== undefined).map(formatOf))
  const format = formats.size === 1 ? [...formats][0]! : 'json'
  const linesOf = (value: unknown): string[] =>
    (value === undefined ? [] : textOf(value, format).split('\n')).flatMap((line) => line.match(PIECES) ?? '')
  const [old, now] = [linesOf(before), linesOf(after)]
  return shortened(shortestEdit(old, now) ?? replacement(old, now))
}

/** Consecutive lines of the same kind. */
interface Run {
  readonly kind: DiffLine['kind']
  readonly lines: string[]
}

/**
 * A way to turn the beginning of the old text into the beginning of the new one, as a linked list of steps. Each step
 * makes one `edit`, and then passes the unchanged lines `old.slice(from, to)`. The first step has no edit.
 */
interface Path {
  readonly previous: Path | undefined
  readonly edit: DiffLine | undefined
  readonly from: number
  readonly to: number
}

/**
 * Finds the fewest edits with Myers' algorithm. Returns undefined if more than `MAX_EDITS` are needed.
 *
 * It tries the paths with 0 edits, then those with 1, and so on, until one reaches the end of both texts. A path's
 * `diagonal` is its removals minus its additions. So a path that has consumed `to` old lines has produced
 * `to - diagonal` new lines. For each diagonal, only the path that has got furthest is kept.
 *
 * For example, from [a, b, c] to [a, c], the path with 0 edits passes `a` and stops. Removing `b` takes it to diagonal
 * 1, where it passes `c` and reaches both ends.
 */
function shortestEdit(old: readonly string[], now: readonly string[]): Run[] | undefined {
  const furthest = new Map<number, Path>()
  for (let edits = 0; edits <= MAX_EDITS; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      // Two paths with one edit fewer can be extended to this diagonal: `left` by removing a line, and `above` by
      // adding one. Choose the path that then gets further in the old text.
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

/** Follows a path back from its last step, and returns its lines as runs, in the order of the text. */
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

/**
 * Keeps the lines with which both texts begin. Shows all other old lines as removed, and all other new ones as added.
 */
function replacement(old: readonly string[], now: readonly string[]): Run[] {
  let same = 0
  while (same < old.length && old[same] === now[same]) same++
  return [
    { kind: 'same', lines: old.slice(0, same) },
    { kind: 'removed', lines: old.slice(same) },
    { kind: 'added', lines: now.slice(same) },
  ]
}

/** Turns the runs into the lines to show, with a `gap` wherever lines are left out. */
function shortened(runs: readonly Run[]): DiffLine[] {
  if (runs.every(({ kind }) => kind === 'same')) return []
  const all = runs.flatMap(({ kind, lines }, at): DiffLine[] => {
    // Show `head` lines from the start of the run, and `tail` lines from its end. An unchanged run shows only the lines
    // next to a change, so it has no head if it is the first run, and no tail if it is the last.
    const head = kind !== 'same' ? MAX_LINES.run : at === 0 ? 0 : CONTEXT_LINES
    const tail = kind !== 'same' || at === runs.length - 1 ? 0 : CONTEXT_LINES
    const hidden = lines.length - head - tail
    const shown = (from: number, to?: number): DiffLine[] =>
      lines.slice(from, to).map((text) => ({ kind, text }))
    // A gap takes a line itself, so hiding a single line would save nothing.
    if (hidden < 2) return shown(0)
    const text = `${hidden} ${kind === 'same' ? 'unchanged' : `more ${kind}`} lines`
    return [...shown(0, head), { kind: 'gap', text }, ...shown(head + hidden)]
  })
  if (all.length <= MAX_LINES.all) return all
  return [...all.slice(0, MAX_LINES.all), { kind: 'gap', text: 'further changes are not shown' }]
}
