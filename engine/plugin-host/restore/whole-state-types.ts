/**
 * The types of `ctx.state`, with which a plugin such as `backup` saves all data of the store and brings it back.
 * whole-state.ts implements them. Plugins import them from `concord-kv/plugin`, so the docstrings address the author of
 * a plugin. The types cover two jobs:
 *
 * 1. Backup and restore in a running cluster. `WholeState.read` produces the state as bytes, and `WholeState.restore`
 *    replaces keys with such bytes.
 * 2. Surviving the loss of all members. A "keeper" (`StateKeeper`) saves the state outside the cluster when the "last
 *    voter" closes, which is the last remaining member that has a vote. That is the "end" of the cluster. When nodes
 *    later "found" (create) a new cluster, the keeper restores the saved state as that cluster's "first state". The
 *    last voter may also return with its disk, so an `EndKeeper` decides whether the old cluster or a new one goes on.
 *    This job needs a plugin that "manages the members", which means that it adds and removes them automatically.
 *
 * Other terms:
 * - The "state" consists of the application's keys (also called the users' keys) and the plugins' spaces. A "space" is
 *   a plugin's own set of keys. A "slice" is a plugin's code that every node runs to update that space.
 * - A plugin with `isTransient`, such as a cache, has data that may be dropped. Its keys are not saved.
 * - A "revision" is the value of a counter that rises as the store changes. Locks hand out revisions as "fencing
 *   tokens", by which other systems recognize an outdated holder. So a cluster that continues from the state of another
 *   one skips ahead, past the revisions that the other may have used.
 * - "Cluster time" is the clock on which times to live are measured. The leader records it in each entry of the log.
 */
import type { RestoreDone } from '../../../core/machine/index.ts'
import type { Revision } from '../../../core/api/types.ts'

/**
 * Reads and restores the store's whole state, which consists of the keys of the application and of all
 * plugins.
 */
export interface WholeState {
  /**
   * Opens a consistent snapshot of all keys, which is at least as recent as this call. Writes continue while
   * you read it. The snapshot does not contain request ids, or the cluster's members, votes and secrets.
   *
   * It contains all data and the hashes of the access tokens, and this call checks no permission. So check the
   * caller before you hand the snapshot out.
   *
   * @throws `TIMEOUT`, `NO_LEADER` - no leader could confirm within 10 s that the snapshot is current.
   */
  read(options?: ReadStateOptions): Promise<StateReading>
  /**
   * Returns a hash of what `read` would contain, according to this node's state. The hash changes whenever
   * one of those keys, its revision or its TTL changes. The call is cheap, because it reads no key and
   * contacts no other member. It returns undefined while a new cluster is waiting for its first state.
   */
  hash(options?: Pick<ReadStateOptions, 'leaveOut'>): string | undefined
  /**
   * Replaces existing keys with a state that `read` has produced. All members switch at the same revision.
   *
   * The restore has two steps. First, all the bytes of `state` are committed as temporary values in this
   * plugin's space. No key changes during that step, or if the restore is refused. Then every member copies
   * its keys and changes the copy. Writes and linearizable reads wait during the second step.
   *
   * The keys of the plugin that calls it are not replaced. If `spaces` lists that plugin, the result names it in
   * `leftOut`.
   *
   * @throws `UNSUPPORTED` - a member's version of Concord, or of a plugin, is too old for the data in `state`.
   *   `NOT_READY` - a member that had to be asked about that has not responded for 10 s. `CORRUPTED` - the bytes are not a whole state, or there are none. `VALUE_TOO_LARGE`, `NOT_UNIQUE`,
   *   `RULE_BROKEN` - a key breaks a rule of this cluster. `PLUGIN_FAILED` - a slice fails for a key.
   *   `UNAUTHORIZED`, `FORBIDDEN` - `token` was revoked meanwhile. Also the
   *   errors of `check` and of a write.
   */
  restore(state: AsyncIterable<Uint8Array>, options: RestoreOptions): Promise<RestoreResult>
  /**
   * Checks whether this node would accept the state, and whether the result would fit into memory. It changes
   * nothing, and contacts no other member. `leftOut` in the result lists what a restore would leave out, as
   * far as this node knows.
   *
   * It does not apply the keys, so `restore` may still refuse them, for example with `NOT_UNIQUE`. To find that
   * out as well, call `restore` with `isDryRun`.
   *
   * @throws `UNSUPPORTED` - a plugin here is too old for its data in `state`, or a unique index or a slice would get
   *   values that a plugin has transformed. `INVALID_ARGUMENT` - `revision` is out of bounds.
   *   `MEMORY_FULL` - the result exceeds the quota of a member, or a member cannot hold the old and the new data at once.
   */
  check(state: AsyncIterable<Uint8Array>, options: CheckOptions): Promise<Pick<RestoreResult, 'leftOut'>>
  /**
   * Deletes all changes up to a revision from the change log of every member, together with the values that
   * those changes replaced. It resolves when every member that answers has done so. The other members do it
   * when they catch up. It is safe to repeat the call.
   *
   * @throws `INVALID_ARGUMENT` - the store has not reached `revision`. `TIMEOUT` - no result within 30 s.
   *   `UNAUTHORIZED`, `FORBIDDEN` - `token` was revoked meanwhile.
   */
  compactHistory(options?: CompactHistoryOptions): Promise<CompactedHistory>
  /**
   * Registers a *keeper*, which saves the state outside the cluster so that it survives the loss of all
   * members. If this node then founds a new cluster, that cluster serves no call until `keeper.restore` has
   * succeeded. Call `keepWith` only during `setup`.
   *
   * It needs a plugin that manages the members of the cluster, such as `autopilot`. Otherwise it does nothing
   * and returns false.
   *
   * @throws `PLUGIN_INVALID` - another plugin has already registered a keeper.
   */
  keepWith(keeper: StateKeeper): boolean
  /**
   * The longest time that `StateKeeper.save` can get, in ms. It is the sum of `shutdownMs`, `leaveMs` and
   * `pluginTimeoutMs`. The value is valid only if `keepWith` returned true.
   */
  readonly closeMs: number
  /**
   * The `origin` that the keeper passed to `FoundingCall.restore` when this cluster was founded. Undefined if
   * the keeper restored nothing.
   */
  readonly origin: object | undefined
  /** When this cluster was founded or recovered, in ms since 1970 UTC; undefined unless a plugin manages its members. */
  readonly foundedMs: number | undefined
  /**
   * Says how this cluster got its first state:
   * - `restored`: the keeper restored a saved state.
   * - `empty`: the keeper found no saved state.
   * - `requested`: no saved state was looked for, as after `recover`.
   *
   * It is undefined until this node knows the answer, and if no plugin manages the members.
   */
  readonly beganAs?: 'restored' | 'empty' | 'requested' | undefined
  /** `cluster.name` of the config; undefined without a `cluster` section. */
  readonly clusterName: string | undefined
}

/** Keeps the state in a place that outlives all members; see `ctx.state.keepWith`. */
export interface StateKeeper {
  /**
   * Restores the saved state into a new cluster. It is called on that cluster's leader, and calls of the
   * store and of the plugins' spaces wait until it has finished. If it resolves without having called
   * `call.restore`, the cluster starts empty. In either case, its revisions begin above the time in microseconds
   * since 1970, so that they exceed those of earlier clusters.
   *
   * If it rejects, `status().waitsFor` shows the message, and it is called again within 15 s.
   */
  restore(call: FoundingCall): Promise<void>
  /**
   * Saves the state when the last voting member closes. It is called after the last write, while
   * `ctx.state.read` still works.
   *
   * Its time limit is whatever `close()` has left of the sum of `shutdownMs`, `leaveMs` and
   * `pluginTimeoutMs`, but at least `pluginTimeoutMs`. Within that limit, it is called again if it rejects.
   * If a call has not settled after half of the remaining time, another call starts beside it.
   * `EndKeeper.mark` is repeated in the same way. `signal` aborts the calls that are still running at the
   * end.
   */
  save(signal: AbortSignal): Promise<void>
  /**
   * Records when the cluster has ended, so that the other nodes can go on without the last voter. Without it,
   * nodes that come back with their disks after all nodes were stopped wait for the last voter.
   */
  readonly end?: EndKeeper | undefined
  /**
   * Set it to true if the config asks for an empty start. Concord then calls only `restore`, and any other
   * plugin's keeper replaces this one. Default false.
   */
  readonly startsEmpty?: boolean | undefined
}

/**
 * Records that a cluster has ended with a saved state, and decides who continues from there. Either the last
 * voter returns and *resumes* the cluster, or other nodes *claim* the saved state for a new cluster. For the
 * same end, `resume` and `claim` must never both resolve with true.
 *
 * If one of the methods rejects, `status().waitsFor` shows the message, and the method is called again within
 * 15 s.
 */
export interface EndKeeper {
  /**
   * Records that the cluster has ended. It is called on the last voter after `save` has succeeded. If the
   * cluster was still waiting for its first state, it is called without `save`.
   */
  mark(call: EndCall): Promise<void>
  /**
   * Decides whether the data on a node's disk is still current. It is the first method to be called when a
   * node starts with existing data, and it is called again while the node has no leader.
   *
   * A node that has just started takes part in no election until it has an answer, unless it reaches a member
   * that has kept running. Without this method, all data counts as current.
   */
  judge?(call: DiskCall): Promise<DiskVerdict>
  /**
   * Asks whether the last voter may continue its cluster. It is called when that node returns, before the
   * node accepts a write. Resolve with true after you have taken back the record of the end. Resolve with
   * false if a claim has already won.
   */
  resume(call: DiskCall): Promise<boolean>
  /**
   * Asks whether the saved state goes to a new cluster. It is called on a node that has had no leader for 5
   * s.
   * - Resolve with true if a claim has won. The node then starts again without data.
   * - Resolve with false if no claim has won yet. If `mayClaim` is false, make no new claim to a saved state,
   *   but leave that state to the last voter.
   * - Reject if no end has been recorded in `term` or later.
   *
   * The node deletes its former data once `formerClusters` in `ctx.state.origin` lists `clusterId`.
   */
  claim(call: DiskCall & { readonly mayClaim: boolean }): Promise<boolean>
  /**
   * Keeps the last voter from resuming a cluster that is about to be replaced. It is called on nodes without
   * data, before they found a cluster through DNS. From then on, `resume` must resolve with false for the
   * newest end.
   *
   * If that end was already taken back, resolve with a text that identifies it. The nodes then wait 35 s for
   * DNS to list the resumed cluster. If the method rejects, the nodes found their cluster anyway.
   */
  beforeFounding(signal: AbortSignal): Promise<string | undefined>
}

/** The argument of the methods of an `EndKeeper`. */
export interface EndCall {
  /** Id of the cluster that this node's data belongs to. */
  readonly clusterId: string
  /** The term of the last entry in this node's log. A cluster that goes on after an end does so in a higher term. */
  readonly term: number
  /** Aborts when the node no longer waits for the result. */
  readonly signal: AbortSignal
}

/**
 * Says how the data on a node's disk compares with the saved states:
 * - `current`: the node takes part in elections as usual.
 * - `behind`: the node's own cluster has later writes. The node votes, but does not try to become the leader.
 * - `ended`: the cluster has ended, and the node acts as if a claim had won.
 * - `outdated`: the node neither votes nor tries to become the leader. `status().waitsFor` shows the reason.
 */
export type DiskVerdict =
  | {
      /** See `DiskVerdict`. */
      readonly data: 'current' | 'behind' | 'ended'
      /**
       * Describes the saved state with the highest revision among all states of this cluster name. If the
       * cluster is below that revision, it skips revisions before it accepts a write. It skips as far as a
       * restore would with this `revision`, and with `createdMs` as its `skipsSinceMs`. Default: none.
       */
      readonly highest?:
        | {
            /** `StateReading.revision`. */
            readonly revision: Revision
            /** When it was saved, in ms since 1970 UTC. */
            readonly createdMs: number
          }
        | undefined
    }
  | {
      /** See `DiskVerdict`. */
      readonly data: 'outdated'
      /** For people: what the data lacks, and what to do. */
      readonly reason: string
    }

/** The argument of the methods of an `EndKeeper` that decide on a node's data. */
export interface DiskCall extends EndCall {
  /**
   * The cluster time of the last entry in this node's log, in ms. A `StateReading` with a higher
   * `clusterTime` includes later entries.
   */
  readonly clusterTime: number
  /** Wall clock time of that entry, in ms since 1970 UTC. */
  readonly wallTime: number
}

/** The argument of `StateKeeper.restore`. */
export interface FoundingCall {
  /** Aborts when this node closes, or no longer leads. */
  readonly signal: AbortSignal
  /**
   * Restores a state into the new cluster, like `ctx.state.restore`. Always pass the option `revision`. The
   * restore takes effect at most once, even if several leaders call it. The state may exceed the memory
   * quota, as long as the members have enough memory for it. To only skip revisions, pass a `state`
   * without bytes, and no `prefix`, `spaces` or `origin`.
   *
   * @param origin a small value that says where the state came from. Every member gets it as
   *   `ctx.state.origin`. In its field `formerClusters`, list the ids of up to 100 clusters whose clients
   *   should move to this one. If two clusters continue the same cluster, clients choose the one with the
   *   higher `restoredMs`, in ms since 1970 UTC. Default: none.
   */
  restore(state: AsyncIterable<Uint8Array>, options: RestoreOptions, origin?: object): Promise<RestoreResult>
}

/** The options of `ctx.state.compactHistory`. */
export interface CompactHistoryOptions extends Pick<RestoreOptions, 'actor' | 'token' | 'signal'> {
  /** The last revision whose changes are deleted. Default: the current one. */
  readonly revision?: Revision | undefined
}

/** The result of `db.compactHistory`, which deletes the record of old changes on every member of the cluster. */
export interface CompactedHistory {
  /** The changes up to and including this revision were deleted from the history. */
  readonly revision: Revision
  /**
   * The names of the members that did not answer. Each of them deletes those changes later, when it catches up with the
   * cluster.
   */
  readonly unreached: readonly string[]
}

/** Describes a plugin's data that is in the backup, but that the restore does not put back into effect. */
export interface LeftOut {
  /** Name of the plugin. */
  readonly plugin: string
  /** For people: what is left out, why, and what to do. */
  readonly message: string
}

/** The result of `ctx.state.restore`. */
export interface RestoreResult extends RestoreDone {
  /**
   * Lists what was left out of the data of the plugins in `spaces`. It is empty if all their data was
   * restored.
   */
  readonly leftOut: readonly LeftOut[]
}

/** The options of `ctx.state.read`. */
export interface ReadStateOptions {
  /** Plugins whose keys are left out, besides those with `isTransient`. Default: none. */
  readonly leaveOut?: readonly string[] | undefined
  /**
   * Limits the memory for old values, which Concord has to keep when keys change while you read the snapshot.
   * Beyond this many bytes, the iteration throws `SNAPSHOT_TOO_OLD`. Default 256 MiB, or an eighth of the process's
   * memory if that is less. With the default, the node slows down writes as the old values near the limit.
   */
  readonly limitBytes?: number | undefined
  /** Ends the reading with `AbortError`. */
  readonly signal?: AbortSignal | undefined
}

/** A consistent view of the state. Iterate over it once, or close it: while it is open, writes cost more. */
export interface StateReading extends AsyncIterable<Uint8Array> {
  /** Id of the cluster; not secret. */
  readonly cluster: string | undefined
  /** Version of the rules by which the state was made; pass it to `restore`. */
  readonly applyVersion: number
  /** Revision of the store in this view. */
  readonly revision: Revision
  /**
   * On PostgreSQL, revisions jump ahead after a crash or failover, by up to 1000 for each ms that has passed
   * since this time. The time is in ms since 1970 UTC. Pass it to `restore`. It is undefined with other kinds
   * of storage.
   */
  readonly skipsSinceMs?: number | undefined
  /** Cluster time of the view, in ms. */
  readonly clusterTime: number
  /** Wall clock time of the leader, in ms since 1970 UTC. */
  readonly wallTime: number
  /** True if this cluster has restored a state at founding, and no key of this view has changed since. */
  readonly isUnchanged: boolean
  /** What `ctx.state.hash` returned at the moment of this view. */
  readonly hash: string
  /** Number of keys of the users. */
  readonly keys: number
  /** The plugins whose keys are included. It maps each plugin's name to the id that `restore` needs. */
  readonly spaces: Readonly<Record<string, number>>
  /** How much of the view was read, from 0 to 1. */
  readonly share: number
  /** Releases the view if it is not iterated to its end. */
  close(): void
}

/** The options of `ctx.state.check`. */
export interface CheckOptions {
  /** As in `RestoreOptions`. Default: all keys of the users are replaced. */
  readonly prefix?: string | undefined
  /** Plugins whose keys are replaced, as `StateReading.spaces` has them. Default: none. */
  readonly spaces?: Readonly<Record<string, number>> | undefined
  /**
   * The id of the cluster that the state came from, as in `StateReading.cluster`. Without it, the origin is
   * unknown, and most likely this cluster.
   */
  readonly cluster?: string | undefined
  /**
   * The revision of the saved state, as in `StateReading.revision`. It can be at most 2^52 - 1,000,000,000.
   * Without it, the revisions of this cluster simply continue.
   *
   * If the state comes from another cluster, the restored keys get a revision that is more than 1,000,000,000
   * above this one. That keeps the fencing tokens of the other cluster lower than new ones.
   */
  readonly revision?: Revision | undefined
  /**
   * Pass `StateReading.skipsSinceMs` here. The new revision is then also higher than any revision to which
   * the other store may have jumped. Default: none.
   */
  readonly skipsSinceMs?: number | undefined
}

/** The options of `ctx.state.restore`. */
export interface RestoreOptions extends CheckOptions {
  /**
   * Pass `StateReading.applyVersion` here, because members with a lower version could not read the values.
   * The default is a version that every member supports.
   */
  readonly applyVersion?: number | undefined
  /**
   * The restore replaces the application's keys that start with this prefix. `''` replaces all of them, and
   * also deletes the keys of plugins with `isTransient`. With undefined, none of the application's keys are
   * replaced.
   */
  readonly prefix: string | undefined
  /** `StateReading.clusterTime`, in ms. */
  readonly clusterTime: number
  /**
   * How many ms have passed since the state was read. This time is subtracted from each time to live, and
   * keys that have expired by now are left out.
   */
  readonly elapsedMs: number
  /**
   * Restores into a copy of this node's state, which is then discarded: the result and the errors are those of a restore,
   * and nothing changes. Default false.
   */
  readonly isDryRun?: boolean | undefined
  /** The caller, for the log. */
  readonly actor?: string | undefined
  /** The caller's token, if it has one: it must permit `admin` when the restore takes effect. */
  readonly token?: string | undefined
  /**
   * A time limit in ms, 600,000 by default. It applies to the last step, in which the keys are replaced. It
   * also limits how long each part of `state` may wait while the cluster cannot accept it.
   */
  readonly timeoutMs?: number | undefined
  /** Ends the call with `AbortError`; after the last step has begun it may still take effect. */
  readonly signal?: AbortSignal | undefined
  /** Called with the number of bytes of `state` that were accepted so far. */
  readonly progress?: ((bytes: number) => void) | undefined
}
