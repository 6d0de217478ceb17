/** A copy of the machine on which commands are tried, for dry runs: the same rules refuse them, and nothing is kept. */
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

  /** Copies the machine in short steps. Entries may be applied to it in between. */
  static *of(machine: Machine, replaced?: RestorePlan['spaces']): Generator<void, Trial> {
    return new Trial(yield* copied(machine, replaced))
  }

  /** Applies a batch on the users' keys, and returns its refusal. */
  batch({ header, ops }: Command & { readonly kind: 'batch' }): Refused | undefined {
    const result = applyBatch(this.#run(header), this.#machine.users, ops)
    return 'refused' in result ? result : undefined
  }

  /** Stores the next bytes of the state for `restore`, in the space of this plugin. */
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
    // A restore raises the version before its command.
    const applyVersion = Math.max(machine.settings.applyVersion, RESTORED_OBSERVERS_VERSION)
    machine.settings = { ...machine.settings, applyVersion }
    const staging = this.#spaceOf(plugin)
    const run = this.#run({ space: staging.id, actor })
    return restorePlanned(run, { ...plan, staged: STAGED, parts: this.#parts }, staging)
  }

  #spaceOf(plugin: string): Keyspace {
    const machine = this.#machine
    const id = machine.spaceIds.get(plugin)
    return id === undefined ? makeSpace(machine, plugin, machine.revision + 1) : machine.spaces.get(id)!
  }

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
