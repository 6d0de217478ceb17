/** A known bug: a patch of the source. */
import type { DEPLOY_DIRECTIONS } from '../../node/deploys/plan.ts'
import type { OLDER_COPY } from '../../node/older-copy.ts'
import type { DIRECTIONS } from '../../node/plan.ts'
import type { SLOW } from '../../node/slow/plan.ts'
import type { Direction } from '../directed.ts'

export interface Edit {
  readonly file: string
  /** Must match exactly once, so that mutants are reviewed when the core changes. */
  readonly find: string
  readonly put: string
}

/** An ordinary test. It runs on the sources, without `dist/`. */
export interface NamedTest {
  readonly file: string
  /** Matches its name, and not that of its suite. */
  readonly pattern: RegExp
}

export interface Mutant {
  readonly id: string
  /** What the core does wrong: "a core that …". */
  readonly name: string
  /** The bug needs a rare coincidence. The output marks it with a star. */
  readonly starred?: true
  /** The coincidence that reveals it; without one, random faults are sufficient. */
  readonly directed?:
    | Direction
    | (typeof DIRECTIONS | typeof DEPLOY_DIRECTIONS)[number]
    | typeof OLDER_COPY
    | typeof SLOW
  /** The code is outside the Raft core, and runs only in the simulator of whole nodes. */
  readonly needs?: 'node'
  /** For a rule that no simulator reaches: the test that must fail instead. */
  readonly test?: NamedTest
  readonly edits: readonly Edit[]
}

export const edit = (file: string, find: string, put: string): Edit => ({
  file: `core/raft/${file}`,
  find,
  put,
})
