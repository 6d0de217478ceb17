/** The input and the output of `decide`: the evidence, the questions and the decisions. decide.ts explains the terms. */
import type { Ancestry, Header, Point } from '../format/header.ts'
import type { Descent, DiskDescent } from './lineage.ts'
import type { Mark, StoredMark } from './marks.ts'

/**
 * A file at the backup destination. Its file time is left out, so that a copy of the destination gives the same
 * decision.
 */
interface BackupFile {
  readonly name: string
  /** True if the file was uploaded through Concord, and so may come from another deployment: see history.ts. */
  readonly isUploaded?: boolean | undefined
}

/** A backup, as its header describes it. The header has not been authenticated yet. */
export interface Backup extends BackupFile, Point, Descent, Pick<Header, 'clusterName'> {}

/** A backup whose writes cannot be restored. `createdMs` is NaN if neither its header nor its name tells it. */
export interface Damaged extends BackupFile {
  readonly createdMs: number
  readonly problem: string
}

/** A backup whose header cannot be read now. */
export interface Unreadable extends Damaged {
  /** True if reading has failed. False if the file is merely in an archive, or has a newer format. */
  readonly hasFailed: boolean
}

/**
 * An operator has ended a fork: `chosen` continues, and the writes that only the clusters of `givenUp` have are lost.
 */
export interface Choice {
  readonly chosen: string
  readonly givenUp: readonly string[]
}

/** A revision that a cluster had reached at the time `createdMs`. */
export type Reached = Pick<Point, 'cluster' | 'revision' | 'createdMs'>

/** The record that a cluster has begun to serve. It exists even if the cluster has made no backup. */
export interface FoundingRecord extends Reached {
  /** The hash of the cluster name, from `tagOf`. */
  readonly tag: string
  /** How the cluster began: with a restored backup, empty because it found no backup, or empty on request. */
  readonly kind: 'restored' | 'empty' | 'requested'
}

export interface StoredRecord extends FoundingRecord {
  readonly name: string
}

/** What one listing of the backup destination shows. */
export interface Evidence {
  readonly backups: readonly Backup[]
  /** The backups whose header is damaged, and the entries of `backups` that a restore has found damaged. */
  readonly damaged: readonly Damaged[]
  readonly unreadable: readonly Unreadable[]
  readonly marks: readonly StoredMark[]
  readonly records: readonly StoredRecord[]
  /** The oldest first. */
  readonly choices: readonly Choice[]
}

/** The state that a node has in its data directory. */
export interface Disk extends DiskDescent {
  /** The term of the last entry in the node's log. */
  readonly term: number
  readonly clusterTime: number
  readonly wallTime: number
}

/** Who asks, and in which situation. The role selects the rules that `decide` applies. */
export type Asker =
  /** An empty instance that is about to found a cluster. It gets `wait` if the former cluster has resumed. */
  | { readonly role: 'candidate' }
  /** The leader of a new cluster. It asks which state to begin with. */
  | { readonly role: 'founder' }
  /** The leader of a new cluster, once it has found `backup` intact. It completes the claim. */
  | { readonly role: 'successor'; readonly backup: Point }
  /** A node that asks whether its data is still current, for example when it starts on its disk. */
  | { readonly role: 'member'; readonly disk: Disk }
  /** Like `member`, but this node has marked an end as the last voter. It asks whether it may resume. */
  | { readonly role: 'lastVoter'; readonly disk: Disk }
  /**
   * A node that has been without a leader for a while. It asks whether to claim the end, and give up its disk. The
   * answer `continue` tells it to leave the end to the last voter.
   */
  | { readonly role: 'claimant'; readonly disk: Disk; readonly mayClaim: boolean }

export type Question = Asker & {
  readonly clusterName: string | undefined
  /** The marks that earlier steps have written. They were stored before the current listing began. */
  readonly written: readonly Mark[]
  /** The results of earlier steps: the problem of each backup by its name, or null if it is intact. */
  readonly verified: ReadonlyMap<string, string | null>
}

export type Answer =
  /**
   * `isBehind`: the disk lacks writes of its own cluster, so another member has to lead. `highest`: see `Succession`.
   */
  | { readonly action: 'continue'; readonly isBehind?: boolean; readonly highest?: Reached | undefined }
  | ({ readonly action: 'restore'; readonly backup: Backup } & Succession)
  | { readonly action: 'startEmpty'; readonly highest?: Reached | undefined }
  /** A new cluster replaces that of the disk, and has or will have all its writes. */
  | { readonly action: 'giveUpDisk' }
  /** `isUnknown`: a backup that may have later writes cannot be read. */
  | { readonly action: 'wait'; readonly reason: string; readonly isUnknown?: boolean }

/** What a new cluster records of the backup that it restores. */
export interface Succession {
  readonly formerClusters: readonly string[]
  readonly ancestry: Ancestry
  /** The highest revision of this cluster name: of a record or a backup, even one that is damaged or given up. */
  readonly highest: Reached
}

/** Work that the caller must do before it asks again, with a new listing of the backup destination. */
export type Step =
  | { readonly action: 'mark'; readonly mark: Mark }
  | { readonly action: 'verify'; readonly backup: Backup }

export type Decision = Answer | Step
