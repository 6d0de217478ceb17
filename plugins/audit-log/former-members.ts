/**
 * Removes from the store what the audit logs of former members have left there, since each deploy may bring new names. The
 * leader does that after each change of the members.
 *
 * It records what it removes in the audit entry `audit.forgotten`. That includes the anchor of the member's log, so a
 * copy of that log can still be checked with `concord audit verify --head`.
 */
import type { Context, TelemetryEvents } from '../../engine/plugin.ts'
import { ANCHORS } from './chain/anchors.ts'
import { KEY_USES } from './chain/key-record.ts'
import { FAILURE_FLAGS } from './failure-flag.ts'
import { REPORTS } from './member-reports.ts'

/** The records of so many former members stay: a member may return with its log. */
const KEPT_NAMES = 32

/** What the store knew of the log of a former member. */
export type Forgotten = Readonly<Record<string, unknown>> & { readonly node: string }

const KINDS = { anchor: ANCHORS, keys: KEY_USES, unwritten: FAILURE_FLAGS } as const

export class FormerMembers {
  readonly #ctx: Context
  readonly #record: (forgotten: Forgotten) => Promise<void>
  #members: ReadonlySet<string> | undefined
  #isLeader = false
  #isSweeping = false
  #isDue = false

  /** @param record adds an entry to the audit log, and resolves once it is written, or cannot be. */
  constructor(ctx: Context, record: (forgotten: Forgotten) => Promise<void>) {
    this.#ctx = ctx
    this.#record = record
  }

  membersChanged({ voters, learners }: TelemetryEvents['members.change']): void {
    this.#members = new Set([...voters, ...learners].map((id) => id.split('/')[0]!))
    void this.#sweepIfLeader()
  }

  leaderChanged(isSelf: boolean): void {
    this.#isLeader = isSelf
    void this.#sweepIfLeader()
  }

  /** Never rejects: the next change tries again. */
  async #sweepIfLeader(): Promise<void> {
    this.#isDue = true
    if (this.#isSweeping) return
    this.#isSweeping = true
    while (this.#isDue && this.#isLeader && !this.#ctx.signal.aborted) {
      this.#isDue = false
      await this.#sweep().catch(() => undefined)
    }
    this.#isSweeping = false
  }

  async #sweep(): Promise<void> {
    const { space } = this.#ctx
    for (const name of this.#formerNames(REPORTS)) await space.delete(REPORTS + name)
    const prefixes = Object.values(KINDS)
    const lastChange = (name: string): number =>
      Math.max(...prefixes.map((prefix) => space.local.revision(prefix + name)))
    const names = [...new Set(prefixes.flatMap((prefix) => this.#formerNames(prefix)))]
    for (const name of names.sort((a, b) => lastChange(b) - lastChange(a)).slice(KEPT_NAMES)) {
      const records = Object.entries(KINDS).flatMap(([kind, prefix]) => {
        const value = space.local.get(prefix + name)
        return value === undefined ? [] : [[kind, value] as const]
      })
      const keys = prefixes.map((prefix) => prefix + name)
      const compare = keys.map((key) => ({ key, revision: space.local.revision(key) }))
      await this.#record({ node: name, ...Object.fromEntries(records) })
      await space.txn({ compare, success: keys.map((key) => ({ op: 'delete', key })) })
    }
  }

  #formerNames(prefix: string): string[] {
    const names = Array.from(this.#ctx.space.local.scan({ prefix }), ({ key }) => key.slice(prefix.length))
    return names.filter((name) => this.#members?.has(name) === false)
  }
}
