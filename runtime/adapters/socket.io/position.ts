/**
 * How far a server has delivered events to its sockets. It delivers its own at the call, before they have a revision, and those of
 * other servers in the order of the log. So a position has both: a revision, and the number of the server's last own message.
 */

export type Position = {
  readonly revision: number
  /** Empty for a position that is only a revision. */
  readonly server: string
  readonly number: number
}

/** The most servers whose positions a session keeps. The messages of earlier servers are covered by the revision. */
const MAX_SERVERS = 4

export const atRevision = (revision: number): Position => ({ revision, server: '', number: 0 })

/** False for a position that is only a revision. */
export const hasServer = ({ server }: Position): boolean => server !== ''

/** The highest revision in a list that `withPosition` has built. */
export const highestRevision = (list: readonly Position[]): number => list[0]?.revision ?? 0

/** Whether a message was delivered before `position`. */
export const covers = (
  position: Position,
  { revision, from, number }: { readonly revision: number; readonly from: string; readonly number: number },
): boolean => revision <= position.revision || (from === position.server && number <= position.number)

/** Adds to a list that has one position for each server. The first of the list has the highest revision. */
export function withPosition(list: readonly Position[], { revision, server, number }: Position): Position[] {
  const earlier = list.find((position) => position.server === server)
  const first = {
    revision: Math.max(revision, highestRevision(list)),
    server,
    number: Math.max(number, earlier?.number ?? 0),
  }
  return [first, ...list.filter((position) => position !== earlier)].slice(0, MAX_SERVERS)
}

/** The text of a position. A client takes the last string of any event as its offset, so `@` tells it from a number in the data. */
export const offsetOf = ({ revision, server, number }: Position): string =>
  server === '' ? `@${revision}` : `@${revision}.${server}.${number}`

export function parseOffset(offset: string): Position | undefined {
  const [, revision, server = '', number = 0] =
    /^@(\d{1,15})(?:\.([\da-f]{16})\.(\d{1,15}))?$/.exec(offset) ?? []
  return revision === undefined ? undefined : { revision: Number(revision), server, number: Number(number) }
}
