/**
 * What the protocol adds for a standby: a client that shares the node, and takes over when it ends. Only clients that ask
 * for it in their hello, through the node's own socket, get any of this.
 */
import type { ClientHello, NodeHello } from './messages.ts'

export interface Candidacy {
  /** Wall time since which the process has shared the node; the latest takes over. Absent: it does not take over. */
  readonly sinceMs?: number | undefined
}

export interface StandbyHello extends ClientHello {
  readonly standby?: Candidacy | undefined
}

export interface HelloToStandby extends NodeHello {
  /** A hash of each section of the node's config. Absent on nodes of earlier versions. */
  readonly config?: Readonly<Record<string, string>> | undefined
}

/** The head of `KIND.closing`: the node closes, and starts no further request of this client. */
export interface ClosingNotice {
  /** Requests up to this id are answered. Later ones have no effect. */
  readonly lastId: number
  /** This client takes over at once; the others give it time. */
  readonly isSuccessor: boolean
}
