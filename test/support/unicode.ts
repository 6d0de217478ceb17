import * as fc from 'fast-check'

const SURROGATES = { first: 0xd800, count: 0x800 }

const codePoint = fc
  .integer({ min: 0, max: 0x10ffff - SURROGATES.count })
  .map((n) => String.fromCodePoint(n < SURROGATES.first ? n : n + SURROGATES.count))

/** Any well-formed string. For its own unit `binary`, fast-check takes two seconds to build a table of all code points. */
export const unicodeText = fc.string({ unit: codePoint })
