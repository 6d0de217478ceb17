/** Which data of plugins in a saved state a restore brings back, and which it leaves out. */
import { deepEqualValues } from '../../codec/index.ts'
import type { IndexDefinition, Machine } from '../../machine/index.ts'
import type { SavedSlices } from './saved-slices.ts'
import type { LeftOut } from './whole-state-types.ts'

/** What a restore replaces, as in `RestoreOptions`. */
export interface RestoreScope {
  readonly spaces: Readonly<Record<string, number>>
  readonly prefix: string | undefined
}

/** What the other members have answered. */
export interface MemberSupport {
  /** Plugins that are on here, and off at another member. */
  readonly offElsewhere?: ReadonlySet<string>
  /** Why the members cannot restore the keys of slices with `change`; undefined if they can. */
  readonly objection?: string | undefined
}

/**
 * The slices with `change` whose saved keys match the restored keys of the users: the slice was in force when the state
 * was saved, and all of the users' keys are replaced.
 */
export const observersIn = (
  saved: SavedSlices,
  machine: Machine,
  { spaces, prefix }: RestoreScope,
): string[] =>
  Object.keys(spaces).filter(
    (name) => prefix === '' && saved.versions.has(name) && machine.slices.get(name)?.change !== undefined,
  )

export function leftOutOf(
  saved: SavedSlices,
  machine: Machine,
  scope: RestoreScope,
  support: MemberSupport = {},
): LeftOut[] {
  return Object.keys(scope.spaces).flatMap((plugin) =>
    reasonsFor(plugin, saved, machine, scope, support).map((message) => ({ plugin, message })),
  )
}

function reasonsFor(
  plugin: string,
  saved: SavedSlices,
  machine: Machine,
  { prefix }: RestoreScope,
  { offElsewhere, objection }: MemberSupport,
): string[] {
  const slice = machine.slices.get(plugin)
  const isSaved = saved.versions.has(plugin)
  const indexes = [...saved.indexes].filter(([id]) => id.startsWith(`${plugin}/`))
  const nameOf = (id: string): string => JSON.stringify(id.slice(plugin.length + 1))
  if (isSaved && (slice === undefined || offElsewhere?.has(plugin) === true)) {
    const what =
      indexes.length === 0
        ? 'rules, if it has any,'
        : `indexes (${indexes.map(([id]) => nameOf(id)).join(', ')})`
    const where = slice === undefined ? 'on this node' : 'on another member'
    return [
      `its ${what} are not in force: the plugin is off ${where}. Turn it on at every member, and restore again`,
    ]
  }
  const reasons: string[] = []
  const isActive = [...machine.active.values()].some(({ name }) => name === plugin)
  if (slice?.change !== undefined && (isSaved || isActive)) {
    const why = !isSaved
      ? 'its slice was not in force when the backup was made'
      : prefix === ''
        ? objection
        : NOT_ALL_KEYS
    if (why !== undefined)
      reasons.push(`its keys, such as the settings of its rules, are not restored: ${why}`)
  }
  for (const [id, definition] of indexes) {
    const here = machine.indexes.get(id)?.definition
    if (here === undefined ? prefix === '' : isSameIndex(here, definition)) continue
    const why =
      here === undefined
        ? NOT_ALL_KEYS
        : 'this cluster has another index of that name. Drop it, and restore again'
    reasons.push(`the index ${nameOf(id)} is not restored: ${why}`)
  }
  return reasons
}

const NOT_ALL_KEYS = "not all of the users' keys are restored"

const isSameIndex = (a: IndexDefinition, b: IndexDefinition): boolean =>
  deepEqualValues([a.prefix, a.paths, a.unique, a.multi], [b.prefix, b.paths, b.unique, b.multi])
