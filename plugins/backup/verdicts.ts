/** What the verifications of backups have found. The members share the latest verdicts, so that they outlive an instance. */
import { createHash } from 'node:crypto'
import type { Clock, PluginSpace } from '../../engine/plugin.ts'
import type { KeptFile } from './targets/place.ts'

const KEY = 'verdicts'
/** A file can decay without a change of its size or time, so a successful verification counts only for this long. */
export const VERIFIED_MS = 7 * 86_400_000
/** About 30 kB. The backup lock needs room in the same reserve of the memory quota. */
const MAX_SHARED = 1000
/** A cleanup needs no leader, and must not wait long for one. */
const SHARING = { timeoutMs: 2000 }
const SHARING_ATTEMPTS = 3

/** `atMs` is a wall time. */
type Verdict = [id: string, atMs: number, problem: string | null]

export class Verdicts {
  readonly #place: string
  readonly #clock: Clock
  readonly #byId = new Map<string, Verdict>()
  /** Numbers of this node's verifications: all, and those that it has shared. */
  #recorded = 0
  #shared = 0

  /** @param place the name of the storage place. */
  constructor(place: string, clock: Clock) {
    this.#place = place
    this.#clock = clock
  }

  problemOf(file: KeptFile): string | null {
    return this.#byId.get(this.#idOf(file))?.[2] ?? null
  }

  isVerified(file: KeptFile): boolean {
    const verdict = this.#byId.get(this.#idOf(file))
    return verdict?.[2] === null && this.#counts(verdict)
  }

  record(file: KeptFile, problem: string | null): void {
    const id = this.#idOf(file)
    const [, formerMs = 0, former = problem] = this.#byId.get(id) ?? []
    // It must replace a contrary verdict also if that came from a clock that is ahead.
    this.#byId.set(id, [id, Math.max(this.#clock.wallMs(), former === problem ? 0 : formerMs + 1), problem])
    this.#recorded++
  }

  keepOnly(files: readonly KeptFile[]): void {
    const ids = new Set(files.map((file) => this.#idOf(file)))
    for (const id of this.#byId.keys()) if (!ids.has(id)) this.#byId.delete(id)
  }

  /** Adopts the shared verdicts that this node has applied. */
  load(space: PluginSpace): void {
    this.#adopt(space.local.get<Verdict[]>(KEY))
  }

  /**
   * Merges these verdicts with the shared ones, of which the latest `count` stay. Does nothing if none is new.
   *
   * @throws the errors of the store.
   */
  async share(space: PluginSpace, count: number): Promise<void> {
    for (let attempt = 0; this.#shared < this.#recorded && attempt < SHARING_ATTEMPTS; attempt++) {
      const shared = await space.getEntry<Verdict[]>(KEY, SHARING)
      this.#adopt(shared?.value)
      const value = [...this.#byId.values()]
        .filter((verdict) => this.#counts(verdict))
        .toSorted(([, a], [, b]) => b - a)
        .slice(0, Math.min(count, MAX_SHARED))
      const compare = [{ key: KEY, revision: shared?.revision ?? 0 }]
      const recorded = this.#recorded
      const { succeeded } = await space.txn({ compare, success: [{ op: 'put', key: KEY, value }] }, SHARING)
      if (succeeded) this.#shared = recorded
    }
  }

  #adopt(shared: readonly Verdict[] = []): void {
    for (const verdict of shared) {
      const [id, atMs] = verdict
      if (this.#counts(verdict) && atMs > (this.#byId.get(id)?.[1] ?? -Infinity)) this.#byId.set(id, verdict)
    }
  }

  #counts([, atMs, problem]: Verdict): boolean {
    return problem !== null || Math.abs(this.#clock.wallMs() - atMs) < VERIFIED_MS
  }

  /** Changes when the file is replaced, or copied to another place. */
  #idOf({ modifiedMs, sizeBytes, name }: KeptFile): string {
    const file = `${this.#place}/${modifiedMs}/${sizeBytes}/${name}`
    return createHash('sha256').update(file).digest('base64url').slice(0, 10)
  }
}
