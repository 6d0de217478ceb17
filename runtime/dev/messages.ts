/** The messages between `concord dev` and the processes of its nodes. */
import type { Status } from '../../core/api/status.ts'

/** Descriptor of the pipe on which a paused process waits. */
export const PAUSE_FD = 4

/** One node, and how it reaches the others. */
export interface DevNode {
  readonly name: string
  /** From 0: how far the ports of its plugins are shifted. */
  readonly at: number
  readonly dir: string
  /** The config that it is made from; undefined for all defaults. */
  readonly file: string | undefined
  readonly mode: string
  /** The advertised address of each member, by name. Nothing listens there. */
  readonly members: Readonly<Record<string, string>>
  /** The address of the link through which this node dials each member, by advertised address. */
  readonly dial: Readonly<Record<string, string>>
  /** The shared secret of the nodes of this run. */
  readonly secret: string
  /** The port of its HTTP API in its last run, so that an open console finds it again. */
  readonly lastHttpPort?: number | undefined
}

/** The URL of a node's console, or why it has none. */
export type DevConsole = { readonly url: string } | { readonly off: string }

export type ToNode =
  | { readonly kind: 'start'; readonly node: DevNode }
  /** Does nothing until a byte, or the end, arrives over the pipe for pauses. */
  | { readonly kind: 'pause' }
  | { readonly kind: 'transfer'; readonly to: string | undefined }
  | { readonly kind: 'stop' }

/** The state that a node reports. */
export interface Facts extends Pick<Status, 'role' | 'term' | 'ready' | 'commitIndex' | 'appliedIndex'> {
  /** The name of the leader. */
  readonly leader: string | null
  readonly belongs: boolean
}

export type FromNode =
  /** The node listens at this address: the links of its peers must lead there. */
  | { readonly kind: 'listens'; readonly address: string }
  | {
      readonly kind: 'opened'
      readonly ports: Readonly<Record<string, number>>
      readonly console: DevConsole
    }
  | { readonly kind: 'facts'; readonly facts: Facts }
  | { readonly kind: 'note'; readonly message: string }
  | { readonly kind: 'failed'; readonly sentence: string; readonly exitCode: number }
