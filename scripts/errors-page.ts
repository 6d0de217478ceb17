// The text of docs/errors.md, from the table `ERROR_CODES`. `npm run schema` writes it.

import { ERROR_CODES, type ErrorCode } from '../core/errors.ts'

const INTRODUCTION = `# Errors

<!-- Generated from core/errors.ts by \`npm run schema\`. -->

A failed call rejects with a \`ConcordError\`; test for it with \`ConcordError.is(error)\`. A call whose signal aborts rejects with an
\`AbortError\`, which also has an \`outcome\`. A condition that does not hold is [a result](api.md#conditions), not an error.

| field | |
|---|---|
| \`code\` | one of the codes below, also [over HTTP](http.md#errors) and [on the command line](cli.md#exit-codes) |
| \`outcome\` | \`not-applied\`: the call had no effect, and will have none. \`unknown\`: it may have been applied, or may still be |
| \`retryable\` | the same call can safely be made again: nothing was applied, or its \`requestId\` prevents a second application |
| \`details\` | facts for programs, such as the field and what was expected; never a value or a secret |

The tables show each code's defaults. **Decide by the fields of the error itself**: a read that timed out is \`not-applied\`, and a
plugin's operation that failed after a write is \`unknown\`.
`

const TABLE_HEAD = '| code | meaning | outcome | retry |\n|---|---|---|---|\n'

/** A line comment, which starts a group, or a code with its docstring. */
const ITEM = /^ {2}\/\/ (?<group>.+)$|^ {2}(?:\/\*\*(?<docstring>[^]*?)\*\/\s+)?(?<code>[A-Z_]+): /gm

/** @param source The text of core/errors.ts. */
export function errorsPage(source: string): string {
  const table = source.slice(
    source.indexOf('export const ERROR_CODES'),
    source.indexOf('} as const satisfies'),
  )
  let page = INTRODUCTION
  for (const match of table.matchAll(ITEM)) {
    const { group, docstring, code } = match.groups!
    page += group === undefined ? row(code as ErrorCode, docstring) : `\n## ${group}\n\n${TABLE_HEAD}`
  }
  return page
}

function row(code: ErrorCode, docstring: string | undefined): string {
  if (docstring === undefined) throw new Error(`core/errors.ts: ${code} has no docstring`)
  const meaning = docstring.replaceAll(/\n +\*?/g, '').trim()
  const { outcome, retryable } = ERROR_CODES[code]
  const retry = retryable ? 'yes' : outcome === 'unknown' ? 'with `requestId`' : 'no'
  return `| \`${code}\` | ${meaning} | ${outcome} | ${retry} |\n`
}
