/**
 * Finds out for a dry run whether a batch of writes, or the restore of a backup, would be refused. The answer can
 * depend on the whole state, for example on a unique index or on a plugin that checks writes. So a `Trial` copies the
 * machine, which is the whole replicated state, and runs the real code on the copy. The log and the real machine stay
 * unchanged.
 *
 * A restore has two phases. First the bytes of the backup are "staged", which means that they are stored as numbered
 * keys in a plugin's space (its own set of keys). Then one command restores the state from those keys. A trial does the
 * same, through `stage` and `restore`.
 *
 * Long work is done by generators. They yield after each short step, so that the caller can let the event loop run.
 */
import type { Command, Header } from './commands/command.ts'
import type { Refused, RestoreDone } from './commands/result.ts'
import { makeSpace } from './facts.ts'
import type { Keyspace } from './keyspace/keyspace.ts'
import { type Machine, USERS } from './machine.ts'
import { applyBatch } from './ops.ts'
import { encode } from './slices/slice-space.ts'
import { RESTORED_OBSERVERS_VERSION, copied, restorePlanned } from './restore/restore.ts'
import { type RestorePlan, STAGED_PREFIX } from './restore/restore-plan.ts'
import { type Run, nextRevision, putKey } from './write.ts'

const STAGED = `${STAGED_PREFIX}trial/`

export class Trial {
  readonly #machine: Machine
  #parts = 0

  private constructor(copy: Machine) {
    this.#machine = copy
  }

  /**
   * Copies the machine in short steps. The node may apply entries to the original between the steps.
   *
   * @param replaced for the trial of a restore, the plugins' spaces that it will replace. If the restore would only
   *   empty a space, the copy may leave out that space's keys, to save memory.
   */
  static *of(machine: Machine, replaced?: RestorePlan['spaces']): Generator<void, Trial> {
    return new Trial(yield* copied(machine, replaced))
  }

  /** Applies a batch to the users' keys in the copy. Returns its refusal, or undefined if it is accepted. */
  batch({ header, ops }: Command & { readonly kind: 'batch' }): Refused | undefined {
    const result = applyBatch(this.#run(header), this.#machine.users, ops)
    return 'refused' in result ? result : undefined
  }

  /** Stages the next part of the backup for `restore`, as a new key in the space of this plugin. */
  stage(plugin: string, part: Uint8Array): void {
    const run = this.#run({ space: USERS })
    putKey(
      run,
      this.#spaceOf(plugin),
      -1,
      `${STAGED}${this.#parts++}`,
      encode(part, Infinity),
      0,
      nextRevision(run),
    )
  }

  /** Restores what was staged, in short steps. The trial cannot be used afterwards. */
  restore(
    plugin: string,
    actor: string | undefined,
    plan: Omit<RestorePlan, 'staged' | 'parts'>,
  ): Generator<void, RestoreDone | Refused> {
    const machine = this.#machine
    // A real restore first raises the cluster's `applyVersion` (the version of the rules for applying the log) to the
    // version that it needs. Do the same in the copy.
    const applyVersion = Math.max(machine.settings.applyVersion, RESTORED_OBSERVERS_VERSION)
    machine.settings = { ...machine.settings, applyVersion }
    const staging = this.#spaceOf(plugin)
    const run = this.#run({ space: staging.id, actor })
    return restorePlanned(run, { ...plan, staged: STAGED, parts: this.#parts }, staging)
  }

  /** Returns the plugin's space in the copy, and creates it if there is none. */
  #spaceOf(plugin: string): Keyspace {
    const machine = this.#machine
    const id = machine.spaceIds.get(plugin)
    return id === undefined ? makeSpace(machine, plugin, machine.revision + 1) : machine.spaces.get(id)!
  }

  /** Makes up the context for a command, as if it were in the next log entry. No watcher or change log sees it. */
  #run(header: Header): Run {
    const machine = this.#machine
    const { appliedIndex, appliedTerm: term, clusterTime, wallTime } = machine
    return {
      machine,
      entry: {
        index: appliedIndex + 1,
        term,
        kind: 'commands',
        clusterTime,
        wallTime,
        data: new Uint8Array(),
      },
      changes: undefined,
      recorder: undefined,
      header: { ...header, call: '' },
      position: 0,
      effects: 0,
      history: undefined,
    }
  }
}
