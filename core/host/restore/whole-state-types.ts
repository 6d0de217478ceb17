/** `ctx.state`, as types: reads the whole replicated state as bytes, and restores it. */
import type { RestoreDone } from '../../machine/index.ts'
import type { Revision } from '../../api/types.ts'

/** The keys of users and plugins, together. */
export interface WholeState {
  /**
   * A consistent view of all keys, at least as recent as the call, while writes continue. Does not contain request ids, nor
   * members, votes and secrets of the cluster, which are not part of this state.
   *
   * @throws `TIMEOUT`, `NO_LEADER` - no leader could confirm the view within 10 s.
   */
  read(options?: ReadStateOptions): Promise<StateReading>
  /**
   * A hash of what `read` would contain, as this node has applied it. It changes with any of those keys, their revisions and
   * their TTLs. Reads no key, and contacts no other member. Undefined while a new cluster waits for its first state.
   */
  hash(options?: Pick<ReadStateOptions, 'leaveOut'>): string | undefined
  /**
   * Replaces existing keys by a state from `read`, on every member at the same revision. First all of `state` is committed
   * as temporary values of this plugin's space: until then, and if the restore is refused, no key changes. Then every
   * member makes a copy of its keys and changes that; meanwhile writes and linearizable reads wait.
   *
   * @throws `UNSUPPORTED` - a member runs a version without restores, or a plugin that is too old for its data in `state`.
   *   `NOT_READY` - a member has not responded for 10 s. `CORRUPTED` - the bytes are not a state. `VALUE_TOO_LARGE`, `NOT_UNIQUE`,
   *   `RULE_BROKEN` - a key breaks a rule of this cluster. `PLUGIN_FAILED` - a slice fails for a key.
   *   `UNAUTHORIZED`, `FORBIDDEN` - `token` was revoked meanwhile. Also the
   *   errors of `check` and of a write.
   */
  restore(state: AsyncIterable<Uint8Array>, options: RestoreOptions): Promise<RestoreResult>
  /**
   * Checks whether this node accepts the state, and whether the result fits into memory. Changes nothing, and
   * contacts no other member. `leftOut` is that of a restore, as far as this node knows.
   *
   * @throws `UNSUPPORTED` - a plugin here is too old for its data in `state`. `INVALID_ARGUMENT` - `revision` is out of bounds.
   *   `MEMORY_FULL` - the result exceeds the quota of a member, or a member cannot hold the old and the new data at once.
   */
  check(state: AsyncIterable<Uint8Array>, options: CheckOptions): Promise<Pick<RestoreResult, 'leftOut'>>
  /**
   * Deletes the changes up to a revision from the change log of every member, with the values that they replaced. Resolves
   * when every member that answers has done so; the others do when they catch up. Safe to repeat.
   *
   * @throws `INVALID_ARGUMENT` - the store has not reached `revision`. `UNSUPPORTED` - the member that the error names runs a
   *   version without this call. `TIMEOUT` - no result within 30 s. `UNAUTHORIZED`, `FORBIDDEN` - `token` was revoked meanwhile.
   */
  compactHistory(options?: CompactHistoryOptions): Promise<CompactedHistory>
  /**
   * Only during `setup`: carries the state over the loss of all members. A cluster that this node founds then serves no call
   * until `keeper.restore` has succeeded. Returns false, and does nothing, unless a plugin manages the members of a cluster.
   *
   * @throws `PLUGIN_INVALID` - another plugin has done so.
   */
  keepWith(keeper: StateKeeper): boolean
  /** `shutdownMs` + `leaveMs` + `pluginTimeoutMs`: the most that `StateKeeper.save` gets, in ms. Only valid if `keepWith` returned true. */
  readonly closeMs: number
  /** What the keeper passed to `FoundingCall.restore` when this cluster was founded; undefined if it restored nothing. */
  readonly origin: object | undefined
  /** When this cluster was founded or recovered, in ms since 1970 UTC; undefined unless a plugin manages its members. */
  readonly foundedMs: number | undefined
  /**
   * How this cluster got its first state. `empty`: the keeper found none. `requested`: none was looked for, as after `recover`.
   * Undefined until this node knows, and unless a plugin manages the members.
   */
  readonly beganAs?: 'restored' | 'empty' | 'requested' | undefined
  /** `cluster.name` of the config; undefined without a `cluster` section. */
  readonly clusterName: string | undefined
}

/** Keeps the state in a place that outlives all members; see `ctx.state.keepWith`. */
export interface StateKeeper {
  /**
   * Called on the leader of a new cluster, where the store and the plugins' spaces wait meanwhile. If it resolves without a
   * restore, the cluster starts empty. If it rejects, `status().waitsFor` has the message, and it is called again within 15 s.
   */
  restore(call: FoundingCall): Promise<void>
  /**
   * Called when the last voter closes, after its last write: `ctx.state.read` still works. Has what `close()` has left of
   * `shutdownMs` + `leaveMs` + `pluginTimeoutMs`, and at least the last of these. Within that time it is called again if it
   * rejects, or beside a call that is silent for half of the rest; so is `EndKeeper.mark`. The signal ends the calls that remain.
   */
  save(signal: AbortSignal): Promise<void>
  /** Default: none, so instances that return with their disks after a stop of all wait for the last voter. */
  readonly end?: EndKeeper | undefined
  /** True if the config asks for an empty start: only `restore` is called, and any other keeper replaces this one. Default false. */
  readonly startsEmpty?: boolean | undefined
}

/**
 * Records that a saved state is the end of its cluster, and decides who goes on: for one end, `resume` and `claim` must not both
 * resolve with true. If one of the methods rejects, `status().waitsFor` has the message, and it is called again within 15 s.
 */
export interface EndKeeper {
  /** Called on the only voter after `save` has succeeded, or without `save` if the cluster still awaited its first state. */
  mark(call: EndCall): Promise<void>
  /**
   * Called first whenever a node starts on its data, and while it stays without a leader. After its start the node takes part in
   * no election before an answer, unless it reaches a member that has kept running. Default: all data is current.
   */
  judge?(call: DiskCall): Promise<DiskVerdict>
  /** Called when the last voter returns, before it accepts a write. True: the end is taken back. False: a claim has won. */
  resume(call: DiskCall): Promise<boolean>
  /**
   * Called on a node that has been without a leader for 5 s. True: a claim has won, and the node starts again as an empty
   * instance. False: none has yet; without `mayClaim`, leave a saved state to the last voter. Rejects if no end is marked in `term` or later.
   * The node deletes its former data once `formerClusters` of `ctx.state.origin` lists `clusterId`.
   */
  claim(call: DiskCall & { readonly mayClaim: boolean }): Promise<boolean>
  /**
   * Called on empty instances before they found a cluster by DNS: from now on, `resume` of the newest end resolves with false.
   * If that end was taken back already, resolves with a text that identifies it, and the founding waits 35 s for DNS to list
   * that cluster. If it rejects, the founding goes on.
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
 * What the saved states show of a node's data. `behind`: its own cluster has later writes, so it votes, but does not campaign.
 * `ended`: as if a claim had won. `outdated`: it does neither, and `status().waitsFor` has the reason.
 */
export type DiskVerdict =
  | {
      /** See `DiskVerdict`. */
      readonly data: 'current' | 'behind' | 'ended'
      /**
       * The saved state of this cluster name with the highest revision. A cluster below that revision skips revisions before
       * it accepts a write. It skips as far as a restore would with this `revision`, and with `createdMs` as `skipsSinceMs`.
       * Default: none.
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
  /** Cluster time of the last entry in this node's log, in ms. A `StateReading` with a higher one has later entries. */
  readonly clusterTime: number
  /** Wall clock time of that entry, in ms since 1970 UTC. */
  readonly wallTime: number
}

/** The argument of `StateKeeper.restore`. */
export interface FoundingCall {
  /** Aborts when this node closes, or no longer leads. */
  readonly signal: AbortSignal
  /**
   * Like `ctx.state.restore`; pass `revision`. Takes effect at most once, whichever leaders call it. The state may exceed
   * the quota, as long as the members have the memory for it.
   *
   * @param origin a small value that says where the state is from, for `ctx.state.origin` on every member. Clients
   *   follow this cluster from those whose ids (at most 100) are in its `formerClusters`. Of two clusters that continue the same
   *   one, they follow that with the higher `restoredMs`, in ms since 1970 UTC. Default: none, as for a `state` without
   *   bytes, which only skips revisions.
   */
  restore(state: AsyncIterable<Uint8Array>, options: RestoreOptions, origin?: object): Promise<RestoreResult>
}

/** The options of `ctx.state.compactHistory`. */
export interface CompactHistoryOptions extends Pick<RestoreOptions, 'actor' | 'token' | 'signal'> {
  /** The last revision whose changes are deleted. Default: the current one. */
  readonly revision?: Revision | undefined
}

/** The result of `compactHistory`. */
export interface CompactedHistory {
  /** The changes up to this revision are gone. */
  readonly revision: Revision
  /** Names of the members that did not answer. They compact their history when they catch up. */
  readonly unreached: readonly string[]
}

/** Data of a plugin that a backup has, and that a restore does not bring back into force. */
export interface LeftOut {
  /** Name of the plugin. */
  readonly plugin: string
  /** For people: what is left out, why, and what to do. */
  readonly message: string
}

/** The result of `ctx.state.restore`. */
export interface RestoreResult extends RestoreDone {
  /** Of the plugins in `spaces`; empty if all their data was restored. */
  readonly leftOut: readonly LeftOut[]
}

/** The options of `ctx.state.read`. */
export interface ReadStateOptions {
  /** Plugins whose keys are left out, besides those with `isTransient`. Default: none. */
  readonly leaveOut?: readonly string[] | undefined
  /**
   * Bound of the old versions that are kept while the state is read; beyond it the iteration throws
   * `SNAPSHOT_TOO_OLD`. Default 256 MiB.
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
   * On PostgreSQL, revisions jump after a crash or failover: by up to 1000 for each ms since this time, in ms since 1970
   * UTC. Pass it to `restore`. Undefined with other storage.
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
  /** The plugins whose keys are included: by name, the id that `restore` needs. */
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
  /** `StateReading.cluster`. Default: unknown, and most likely this cluster. */
  readonly cluster?: string | undefined
  /**
   * `StateReading.revision`. For a state of another cluster, the restored keys get a revision that is higher by more than
   * 1,000,000,000, so that fencing tokens of that cluster stay lower than new ones. At most 2^52 - 1,000,000,000. Default:
   * the revisions of this cluster continue.
   */
  readonly revision?: Revision | undefined
  /** `StateReading.skipsSinceMs`: the new revision also exceeds those that the other store may have skipped. Default: none. */
  readonly skipsSinceMs?: number | undefined
}

/** The options of `ctx.state.restore`. */
export interface RestoreOptions extends CheckOptions {
  /**
   * `StateReading.applyVersion`: members with a lower one could not read the values. Default: the first with
   * restores.
   */
  readonly applyVersion?: number | undefined
  /** The prefix of the users' keys that are replaced. `''` replaces all, and empties transient spaces. Undefined replaces none. */
  readonly prefix: string | undefined
  /** `StateReading.clusterTime`, in ms. */
  readonly clusterTime: number
  /** Time that has passed since then, in ms: it is subtracted from times to live, and expired keys are left out. */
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
   * Time limit in ms of the last step, and of each part of `state` while the cluster cannot accept it. Default
   * 600,000.
   */
  readonly timeoutMs?: number | undefined
  /** Ends the call with `AbortError`; after the last step has begun it may still take effect. */
  readonly signal?: AbortSignal | undefined
  /** Called with the number of bytes of `state` that were accepted so far. */
  readonly progress?: ((bytes: number) => void) | undefined
}
