/** The head of a chain as text, `SEQ:HASH`, for the command line and the HTTP API. */
import { ConcordError } from '../../../core/plugin.ts'
import type { Head } from './chain.ts'

/** @throws `INVALID_ARGUMENT` - the text has another form. */
export function headIn(text: string | undefined): Head | undefined {
  if (text === undefined) return undefined
  const [, seq, hash] = /^(\d+):([0-9a-f]{64})$/.exec(text) ?? []
  if (hash !== undefined) return { seq: Number(seq), hash }
  throw new ConcordError(
    'INVALID_ARGUMENT',
    `head: found ${JSON.stringify(text)}, expected SEQ:HASH, from the head that an earlier verify printed`,
    { details: { field: 'head' } },
  )
}
