// Replaces the part of a page that a script generates.

/**
 * Returns `page` with `text` between the lines `<!-- NAME: made by `npm run schema` -->` and `<!-- /NAME -->`.
 *
 * @throws if the page lacks one of the two lines.
 */
export function withBlock(page: string, name: string, text: string): string {
  const start = `<!-- ${name}: made by \`npm run schema\` -->`
  const end = `<!-- /${name} -->`
  const from = page.indexOf(start)
  const to = page.indexOf(end)
  if (from < 0 || to < from) {
    throw new Error(`the page "${page.split('\n', 1)[0]}" needs the lines ${start} and ${end}`)
  }
  return `${page.slice(0, from + start.length)}\n\n${text.trim()}\n\n${page.slice(to)}`
}

/** Escapes `text` for a cell of a table. */
export const cell = (text: string): string => text.replaceAll('|', '\\|')
