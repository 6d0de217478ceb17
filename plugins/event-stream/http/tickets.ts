/**
 * Lets a browser open a stream, such as a watch, without putting its access token into the URL. An `EventSource` cannot
 * set headers, and a token in a URL would appear in logs and browser histories. So the page first exchanges its token
 * for a "ticket", and puts that into the URL.
 *
 * A ticket is worth less than the token. It is bound to the selection of the first stream that it opens, such as the
 * prefix that is watched, and is valid for no other call. It cannot be single-use, because an `EventSource` reconnects
 * with its original URL. Tickets are stored in the plugin's private, replicated keys, so they work on every node and
 * after a restart.
 *
 * A ticket has the form `OWNER.ID.SECRET`. `OWNER` is a hash of the token, by which the tickets of one token are
 * counted, and `ID` is random. The key `ticket/OWNER/ID` has the token, encrypted with `SECRET`. The secret is not
 * stored, so the stored data alone does not reveal the token.
 */
import { createCipheriv, createDecipheriv, createHash, randomBytes } from 'node:crypto'
import { type Clock, ConcordError, type PluginSpace, type Value } from '../../../engine/plugin.ts'

const TICKETS = 'ticket/'
const TICKET_FORMAT = /^([\w-]{16})\.([\w-]{16})\.([\w-]{43})$/

/** A ticket must open its first stream within this time. */
const FIRST_SECONDS = 30
/** A ticket remains valid for this time after its last stream, so that a page can continue after a weekend. */
const KEPT_SECONDS = 3 * 86_400
/** While a stream is open, its ticket is renewed at this interval. */
const RENEW_MS = 3_600_000
/** The limit on one token's tickets in the cluster. It is approximate, because nodes count them only now and then. */
const MAX_TICKETS = 65_536
/** After this many new tickets, the tickets of a token are counted again. */
const RECOUNT_AFTER = 1024
/** The maximum size of the map `#room`, which is cleared when it is full. */
const MAX_COUNTED_OWNERS = 1024

interface StoredTicket {
  /** The encrypted token; undefined if `auth` is off. */
  readonly sealed?: Uint8Array | undefined
  /** Hash of the stream's selection; undefined before the first stream. */
  readonly stream?: string | undefined
}

/** A ticket that was accepted for a stream. */
export interface Admission {
  /** The token that the ticket stands for. Undefined if the ticket was issued without one. */
  readonly token: string | undefined
  /** Identifies the ticket; not secret. */
  readonly id: string
  /** Call this regularly while the stream is open. */
  renewIfDue(): void
}

export class Tickets {
  readonly #space: PluginSpace
  readonly #clock: Clock
  /** By the hash of a token: how many more tickets this node may create before it counts the stored ones again. */
  readonly #room = new Map<string, number>()

  constructor(space: PluginSpace, clock: Clock) {
    this.#space = space
    this.#clock = clock
  }

  /**
   * Creates a ticket for a token. `expiresIn` is the time within which it must open its first stream, in seconds.
   *
   * @throws `OVERLOADED` - the token has the maximum number of tickets.
   */
  async issue(token: string | undefined): Promise<{ readonly ticket: string; readonly expiresIn: number }> {
    const owner = digest(token ?? '')
    this.#reserve(owner)
    const id = randomBytes(12).toString('base64url')
    const key = randomBytes(32)
    const storedTicket: StoredTicket = token === undefined ? {} : { sealed: encrypt(token, key) }
    await this.#space.put(keyOf(owner, id), storedTicket, { ttl: FIRST_SECONDS })
    return { ticket: `${owner}.${id}.${key.toString('base64url')}`, expiresIn: FIRST_SECONDS }
  }

  /**
   * Counts one more ticket against the token's limit, or throws. Counting the stored tickets needs a scan, so after
   * each scan the node allows up to `RECOUNT_AFTER` tickets without another.
   */
  #reserve(owner: string): void {
    let room = this.#room.get(owner) ?? 0
    if (room === 0) {
      let count = 0
      for (const _ of this.#space.local.scan({ prefix: keyOf(owner, ''), limit: MAX_TICKETS })) count++
      room = Math.min(RECOUNT_AFTER, MAX_TICKETS - count)
      if (this.#room.size >= MAX_COUNTED_OWNERS) this.#room.clear()
    }
    if (room === 0) {
      throw new ConcordError(
        'OVERLOADED',
        `the token has ${MAX_TICKETS} tickets, the maximum; a ticket expires three days after its last use`,
      )
    }
    this.#room.set(owner, room - 1)
  }

  /**
   * Checks a ticket, and recovers its token. The first use binds the ticket to the stream, and extends its TTL.
   *
   * @param stream the selection of the stream, as text. Later uses of the ticket must pass the same text.
   * @throws `FORBIDDEN` - the ticket does not exist, has expired, or belongs to another stream.
   */
  async admit(ticket: string, stream: string): Promise<Admission> {
    const [, owner, id, secret] = TICKET_FORMAT.exec(ticket) ?? []
    if (owner === undefined) throw invalidTicket(`ticket: it has an invalid format. ${NEW_TICKET}`)
    const key = keyOf(owner, id!)
    const entry = await this.#space.getEntry<StoredTicket>(key)
    const token = entry && decrypt(entry.value.sealed, Buffer.from(secret!, 'base64url'))
    if (entry === undefined || token === null) throw invalidTicket(UNKNOWN)
    const boundTicket = { ...entry.value, stream: digest(stream) }
    const isFirst = entry.value.stream === undefined
    if (!isFirst && entry.value.stream !== boundTicket.stream) throw invalidTicket(OTHER_STREAM)
    // Skip the write below if the ticket is bound already, and its TTL was extended within the last `RENEW_MS`.
    const isKept = !isFirst && (entry.ttl ?? 0) > KEPT_SECONDS - RENEW_MS / 1000
    // If the stored ticket has changed since the read, check again from the start. A concurrent request may have bound
    // the ticket first, and its selection then counts.
    if (!isKept && !(await this.#keep(key, boundTicket, entry.revision))) return this.admit(ticket, stream)
    let keptMs = this.#clock.monotonicMs()
    const renewIfDue = (): void => {
      if (this.#clock.monotonicMs() - keptMs < RENEW_MS) return
      keptMs = this.#clock.monotonicMs()
      // Ignore a failure, as when there is no leader. The ticket lasts for days, so the next renewal is soon enough.
      this.#keep(key, boundTicket, this.#space.local.revision(key)).catch(() => undefined)
    }
    return { token, id: `ticket ${id}`, renewIfDue }
  }

  /** Writes the ticket with the TTL `KEPT_SECONDS`. Returns false instead if it has changed since this revision. */
  async #keep(key: string, ticket: StoredTicket, revision: number): Promise<boolean> {
    const success = [{ op: 'put', key, value: ticket as Value, ttl: KEPT_SECONDS }] as const
    return (await this.#space.txn({ compare: [{ key, revision }], success })).succeeded
  }
}

const NEW_TICKET = 'Create a new one with POST /api/v1/watch/tickets'
const UNKNOWN = `ticket: it does not exist or has expired; a ticket must open its first stream within ${FIRST_SECONDS} s. ${NEW_TICKET}`
const OTHER_STREAM = `ticket: it can only reopen its first stream, which has another selection. ${NEW_TICKET}`

const invalidTicket = (text: string): ConcordError =>
  new ConcordError('FORBIDDEN', text, { details: { field: 'ticket' } })

const keyOf = (owner: string, id: string): string => `${TICKETS}${owner}/${id}`

const digest = (text: string): string => createHash('sha256').update(text).digest('base64url').slice(0, 16)

const IV_BYTES = 12
const TAG_BYTES = 16

/** Returns the initialization vector, the authentication tag and the encrypted token, one after the other. */
function encrypt(token: string, key: Uint8Array): Uint8Array {
  const iv = randomBytes(IV_BYTES)
  const cipher = createCipheriv('aes-256-gcm', key, iv)
  const text = Buffer.concat([cipher.update(token, 'utf8'), cipher.final()])
  return new Uint8Array(Buffer.concat([iv, cipher.getAuthTag(), text]))
}

/** Returns the token. Returns null if `key`, the ticket's secret, is wrong, and undefined if there was no token. */
function decrypt(sealed: Uint8Array | undefined, key: Uint8Array): string | undefined | null {
  if (sealed === undefined) return undefined
  const decipher = createDecipheriv('aes-256-gcm', key, sealed.subarray(0, IV_BYTES), {
    authTagLength: TAG_BYTES,
  })
  decipher.setAuthTag(sealed.subarray(IV_BYTES, IV_BYTES + TAG_BYTES))
  try {
    return decipher.update(sealed.subarray(IV_BYTES + TAG_BYTES), undefined, 'utf8') + decipher.final('utf8')
  } catch {
    return null
  }
}
