/**
 * One replicated key, the "progress key", tells all members of a new cluster how far the restore of its first state is.
 * It lives in a "space" of its own, a set of keys apart from the users' keys.
 *
 * The key also guards against a change of leader. A leader writes the key before it restores, and its restore is
 * refused if the key has changed since. Suppose that leader A begins a restore and stalls. Leader B writes the key,
 * restores, and accepts writes. If A's restore arrives now, it is refused, and so cannot replace those writes.
 */
import { type Machine, pluginSpace } from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../../engine/node/replicated-log.ts'
import type { PluginSpace } from '../../../engine/plugin.ts'

/** The space of the progress key. No plugin can have this name, and no backup contains the space. */
export const FOUNDING_SPACE = '$founding'
export const PROGRESS_KEY = 'state'

export interface ProgressPorts {
  /** Returns the node's replicated log, once the node runs. Calls on this log do not wait for the first state. */
  readonly log: () => ReplicatedLog
  /** Reads and writes the keys of `FOUNDING_SPACE`. */
  readonly space: PluginSpace
}

/** The value of the progress key. It is a stored format. */
export interface Progress {
  readonly isDone?: true
  /**
   * The keeper's note of where the restored state came from (see `WholeState.origin`). Until `isDone` is set, it
   * describes the restore that was begun last.
   */
  readonly origin?: object
  /** The result of `hashesOf` right after the restore, for `isUnchanged`. Set together with `isDone` and `origin`. */
  readonly hashes?: Readonly<Record<string, string>>
  /**
   * Set with `isDone` if the leader has a keeper without `startsEmpty`, but no state was restored, normally because
   * there is no backup. COMPAT(data, 37fcb066): the build of that commit never sets it, so its empty starts are
   * reported as if the config had asked for them (see `beganAs`).
   */
  readonly foundNone?: true
  /** Why the last attempt has failed. */
  readonly problem?: string
}

/** The name of the users' keys in `hashesOf`; no plugin has it. */
export const USERS_KEYS = '$users'

/**
 * Returns one hash for the users' keys, and one for the space of each plugin. The hashes also cover the revisions of
 * the keys. Empty spaces are left out.
 */
export function hashesOf(machine: Machine): Record<string, string> {
  const names = [USERS_KEYS, ...machine.spaceIds.keys()]
  return Object.fromEntries(
    names.flatMap((name) => {
      const space = name === USERS_KEYS ? machine.users : pluginSpace(machine, name)
      return space === undefined || space.count === 0 ? [] : [[name, `${space.hashA}.${space.hashB}`]]
    }),
  )
}

/** The value in this node's copy of the store. Undefined if the key is missing, or the node has stopped. */
export const progressOf = ({ log, space }: ProgressPorts): Progress | undefined =>
  log().isStopped ? undefined : space.local.get<Progress>(PROGRESS_KEY)
