// The text of docs/errors.md, from the table `ERROR_CODES`. `npm run schema` writes it.

import { ERROR_CODES, type ErrorCode } from '../core/errors.ts'

const INTRODUCTION = `# Errors

<!-- Generated from core/errors.ts by \`npm run schema\`. -->

When a call fails, it rejects with a \`ConcordError\`. You can test for that with \`ConcordError.is(error)\`. If you cancel a call
through its \`signal\`, it rejects with an \`AbortError\` instead, which also has the field \`outcome\`. A conditional write whose
condition does not hold is not an error: it resolves with [a result that says so](api.md#conditions).

A \`ConcordError\` has these fields:

| field | what it tells you |
|---|---|
| \`code\` | What went wrong, as one of the codes below. The same codes are used [over HTTP](http.md#errors) and [on the command line](cli.md#exit-codes). |
| \`outcome\` | Whether the call changed anything. \`not-applied\` means that it had no effect, and never will. \`unknown\` means that it may have been applied, or may still be applied later. |
| \`retryable\` | Whether you can safely make the same call again. That is safe if nothing was applied, or if the call has a \`requestId\`, which keeps it from being applied twice. |
| \`details\` | Facts for your program to read, such as which field was invalid and what was expected. They never include a stored value or a secret. |

The tables below give the typical case for each code: whether you can retry, and the outcome if it is \`unknown\`. An actual error can
differ from its row, so **check the error's own \`retryable\` and \`outcome\`**. For example, \`TIMEOUT\` is listed as \`unknown\`, but its outcome
is \`not-applied\` for a read. And if a plugin's operation fails after it has written something, the outcome is \`unknown\`.
`

const TABLE_HEAD = '| code | meaning | retry |\n|---|---|---|\n'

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
  const retry = outcome === 'unknown' ? 'with `requestId` (outcome `unknown`)' : retryable ? 'yes' : 'no'
  return `| \`${code}\` | ${meaning} | ${retry} |\n`
}
