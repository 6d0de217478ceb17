/** Arbitrary memberships and their parts, for tests of codecs. */
import * as fc from 'fast-check'
import type { Membership } from '../../../core/raft/types.ts'

export const text = fc.string({ unit: 'grapheme' })
export const natural = fc.maxSafeNat()
/** Decoded records are plain objects. */
export const plainly = { noNullPrototype: true } as const
const member = fc.record(
  { name: text, incarnation: text, address: text, staysLearner: fc.constant(true as const) },
  { ...plainly, requiredKeys: ['name', 'incarnation', 'address'] },
)
export const membership: fc.Arbitrary<Membership> = fc.record(
  {
    voters: fc.array(text),
    outgoing: fc.array(text),
    learners: fc.array(text),
    members: fc.dictionary(text, member, plainly),
    removed: fc.array(text),
  },
  plainly,
)
