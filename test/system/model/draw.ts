/** The parts of a program, and the random arguments of its calls. */
import type { Guard, ReadOptions, Store, TxnOperation, Value } from '../../../runtime/index.ts'
import { type RandomInteger, pick } from '../../support/seeds.ts'
import type { Kind } from './kinds.ts'
import { DAY, FENCE, type Model, PREFIX, type Write } from './model.ts'

/** One call, and what it must do. */
export interface Call {
  readonly run: (db: Store) => Promise<unknown>
  /** Changes the model, and returns the expected result. Runs once for each order of the step that is tried. */
  readonly expect: (model: Model) => unknown
  /** The call is not atomic, so it gets a step of its own, without a restart. */
  readonly isAlone?: boolean
  /** It reads one moment of one node, so it may be lost in every restart. */
  readonly isStream?: boolean
  /** The call is repeated while its outcome is unknown, and at random later. */
  readonly requestId?: string | undefined
}

/** Something that stays open for several steps, such as a watch or a lock. It checks itself. */
export interface Hold {
  /** @param wasRestarted the node has changed since the hold was opened. */
  readonly end: (model: Model, wasRestarted: boolean) => Promise<void>
  /** It needs the history after this revision. */
  readonly after?: number
}

export type Calls = Readonly<Record<string, (draw: Draw) => Call>>
export type Holds = Readonly<Record<string, (draw: Draw, db: Store) => Promise<Hold>>>

/** What a generator knows about the run. */
export interface Situation {
  readonly kind: Kind
  /** Before the step. */
  readonly model: Model
  /** Earlier calls with a request id. */
  readonly repeatable: Call[]
  /** The open holds need the history after this revision. */
  readonly neededAfter: number
  /** A restart or takeover will begin while the call is in flight. */
  readonly isDisturbed: boolean
}

const GROUPS = [`${PREFIX}a/`, `${PREFIX}b/`]
/** The last two have another order in UTF-16 than in UTF-8. */
const NAMES = ['1', '2', 'ü %2F', '\uFFFD', '\u{1F600}']
const RARE_VALUES: readonly Value[] = [
  null,
  '',
  false,
  2n ** 70n,
  Number.MAX_SAFE_INTEGER,
  'compressible '.repeat(400),
  new Date(5),
  new Uint8Array([0, 255]),
  [1.5, -0, NaN, undefined],
  new Map([[1, new Set(['x'])]]),
  { $date: 'no date', absent: undefined },
]

/** Each call has a generator of its own, so a seed gives the same calls whatever the order of earlier steps was. */
export class Draw {
  readonly below: RandomInteger
  readonly situation: Situation
  /** Unique in the program. */
  readonly name: string

  constructor(below: RandomInteger, situation: Situation, name: string) {
    this.below = below
    this.situation = situation
    this.name = name
  }

  oneIn = (count: number): boolean => this.below(count) === 0
  pick = <const T>(from: readonly T[]): T => pick(this.below, from)
  /** One to four items. */
  some = <T>(make: () => T): T[] => Array.from({ length: 1 + this.below(4) }, make)
  /** The fields, or none of them. */
  maybe = <T extends object>(fields: T): Partial<T> => (this.oneIn(2) ? fields : {})

  group = (): string => this.pick(GROUPS)
  prefix = (): string => this.pick([PREFIX, ...GROUPS])
  key = (): string => this.group() + this.pick(NAMES)
  ttl = (): number => DAY * (1 + this.below(3))
  by = (): number | bigint => this.pick([1, 2, -3, 5n])
  value = (): Value => this.pick([this.below(9), { n: this.below(5) }, this.pick(RARE_VALUES)])

  /** Mostly the current revision of the key. */
  revisionOf = (key: string): number => this.situation.model.revisionOf(key) + (this.oneIn(4) ? 1 : 0)

  /** The revision of one of the last changes, of one key or of all. */
  pastRevision = (key?: string): number => {
    const { changes, revision } = this.situation.model
    const found = changes.filter((change) => change.key === (key ?? change.key))
    return found.at(-1 - this.below(key === undefined ? 40 : 4))?.revision ?? revision
  }

  operation = (): TxnOperation => {
    const key = this.key()
    return this.pick<TxnOperation>([
      { op: 'get', key },
      { op: 'put', key, value: this.value(), ...this.maybe({ ttl: this.ttl() }) },
      { op: 'delete', key },
      { op: 'touch', key, ttl: this.ttl() },
      { op: 'increment', key, ...this.maybe({ by: this.by() }) },
    ])
  }

  read = (): ReadOptions =>
    this.pick<ReadOptions>([
      {},
      { consistency: 'strong' },
      { consistency: 'eventual', minRevision: this.situation.model.revision },
    ])

  /** @param key by default one that no concurrent call changes. */
  guard = (key: string = FENCE): Guard => {
    const createRevision = this.situation.model.keys.get(key)?.createRevision ?? 1
    return { key, createRevision: createRevision + (this.oneIn(4) ? 1e6 : 0) }
  }

  write = (guarded: string = this.key()): Write => {
    const guard = this.guard(guarded)
    return { ...this.maybe({ requestId: this.name }), ...(this.oneIn(5) && { guard }) }
  }
}
