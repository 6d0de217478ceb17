/**
 * Remembers which backup files were found intact, and which damaged. To verify a backup, a node has to read the whole
 * file, which is expensive. The result is called a verdict. The cleanup of old backups uses the verdicts, so that it
 * need not read every file each time.
 *
 * A node keeps its verdicts in memory, where they are lost when it stops. So it also shares them: `share` merges them
 * into one key of `space`, the plugin's private part of the replicated store, and `load` reads that key. If two
 * verdicts concern the same file, the later one wins.
 *
 * The verdict "intact" expires after seven days. The verdict "damaged" does not expire, but a later verification can
 * replace it.
 */
import { createHash } from 'node:crypto'
import type { Clock, PluginSpace } from '../../engine/plugin.ts'
import type { KeptFile } from './targets/place.ts'

const KEY = 'verdicts'
/** A file can decay without a change of its size or time, so a successful verification counts only for this long. */
export const VERIFIED_MS = 7 * 86_400_000
/**
 * The maximum number of shared verdicts, which then take about 30 kB. They must stay small, because they share a memory
 * allowance with the lock that a node takes to make a backup.
 */
const MAX_SHARED = 1000
/**
 * The options of the store calls in `share`. These calls wait while the cluster has no leader. The cleanup of old
 * backups, which calls `share`, needs no leader otherwise, so a short timeout keeps it from being held up.
 */
const SHARING = { timeoutMs: 2000 }
const SHARING_ATTEMPTS = 3

/**
 * `id` identifies the file (see `#idOf`). `atMs` is the time of the verification, in ms since 1970. `problem` says what
 * is wrong with the file, and is null if the file is intact.
 */
type Verdict = [id: string, atMs: number, problem: string | null]

export class Verdicts {
  readonly #place: string
  readonly #clock: Clock
  readonly #byId = new Map<string, Verdict>()
  /** How many verdicts this node has recorded since its start. */
  #recorded = 0
  /** The value of `#recorded` at the last successful write of `share`. If it is lower, some verdicts are unshared. */
  #shared = 0

  /** @param place the name of the directory, bucket or other place that holds the backups. */
  constructor(place: string, clock: Clock) {
    this.#place = place
    this.#clock = clock
  }

  /** Returns what is wrong with the file. Returns null if the file was found intact, or has no verdict. */
  problemOf(file: KeptFile): string | null {
    return this.#byId.get(this.#idOf(file))?.[2] ?? null
  }

  /** Whether the file was found intact within the last `VERIFIED_MS`. */
  isVerified(file: KeptFile): boolean {
    const verdict = this.#byId.get(this.#idOf(file))
    return verdict?.[2] === null && this.#counts(verdict)
  }

  /** Records the result of a verification that this node has just made. */
  record(file: KeptFile, problem: string | null): void {
    const id = this.#idOf(file)
    const [, formerMs = 0, former = problem] = this.#byId.get(id) ?? []
    // If the result has changed, date the new verdict at least 1 ms after the former one. The former verdict may come
    // from a node whose clock is ahead, and would otherwise win again at the next merge.
    this.#byId.set(id, [id, Math.max(this.#clock.wallMs(), former === problem ? 0 : formerMs + 1), problem])
    this.#recorded++
  }

  /** Forgets the verdicts of all files but these. */
  keepOnly(files: readonly KeptFile[]): void {
    const ids = new Set(files.map((file) => this.#idOf(file)))
    for (const id of this.#byId.keys()) if (!ids.has(id)) this.#byId.delete(id)
  }

  /** Merges the shared verdicts into this node's. It reads the node's local copy of the store, which may lag behind. */
  load(space: PluginSpace): void {
    this.#adopt(space.local.get<Verdict[]>(KEY))
  }

  /**
   * Merges the shared verdicts into this node's, and writes the newest `count` of them back, but at most `MAX_SHARED`.
   * Does nothing if this node has recorded no verdict since it last shared.
   *
   * The write succeeds only if no other node has changed the key since it was read. After `SHARING_ATTEMPTS` attempts,
   * what is still unshared is left for the next call.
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

  /**
   * Whether a verdict is still valid. "Damaged" always is. "Intact" is valid if its date is less than `VERIFIED_MS`
   * away from now, in the past or in the future.
   */
  #counts([, atMs, problem]: Verdict): boolean {
    return problem !== null || Math.abs(this.#clock.wallMs() - atMs) < VERIFIED_MS
  }

  /**
   * Returns a short hash of the file's location, time, size and name. So a file that is replaced, or copied to another
   * storage place, does not inherit the old verdict.
   */
  #idOf({ modifiedMs, sizeBytes, name }: KeptFile): string {
    const file = `${this.#place}/${modifiedMs}/${sizeBytes}/${name}`
    return createHash('sha256').update(file).digest('base64url').slice(0, 10)
  }
}
